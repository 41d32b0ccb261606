"""Takeovers on clusters that are not ideal, and dry runs that predict them."""

import threading
from contextlib import suppress
from dataclasses import replace

import pymysql
import pytest

from services.changes.errors import ChangeRefusedError
from services.model.records.recoveries import JournalPhase
from services.planning.operations.takeover import END_TRANSACTIONS
from services.planning.step_kinds import StepKind
from tests.support.changes.operation_runner import operation_runner
from tests.support.changes.takeovers import take_over
from tests.support.hosts.promises import check_speed
from tests.support.mysql.replica_setup import (
    channel,
    dialect,
    execute_unlogged,
    replicate,
    semi_sync,
    stop_acknowledging,
)
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.mysql.writing_client import writing
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

TAKEOVER = "graceful-master-takeover-auto"


def writing_client(harness):
    return writing(harness.topology.servers, harness.topology.accounts.application)


def assert_commits(client, master):
    before = len(client.acknowledged[master.port])
    wait_until(lambda: len(client.acknowledged[master.port]) > before + 5, describe=f"writes on {master}")
    assert not client.missing_on(master)
    check_speed(client.longest_gap, 1)


def run_in_background(harness, *statements):
    def run():
        with (
            suppress(pymysql.Error),
            connect(harness.master, harness.topology.accounts.application, timeout_seconds=60) as connection,
        ):
            for statement in statements:
                connection.query(statement)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


def wait_for_statement(server, part, seconds):
    def runs():
        return any(
            part in str(row["Info"]) and row["Time"] >= seconds
            for row in server.query("SHOW FULL PROCESSLIST")
        )

    wait_until(runs, 20)


async def test_a_replica_without_semi_sync_can_take_over(make_cluster):
    harness = make_cluster(semi_sync="lossless")
    new, other = harness.replicas
    stop_acknowledging(new)
    with writing_client(harness) as client:
        assert_commits(client, harness.master)
        outcome = await take_over(harness, new.key)
        assert (outcome.error, outcome.failures) == ("", {})
        assert_commits(client, new)
    assert replicates_from(other, new) and replicates_from(harness.master, new)


async def test_a_demoted_co_master_gets_semi_sync_unless_the_takeover_is_rolled_back(make_cluster):
    harness = make_cluster(replicas=1, semi_sync="lossless")
    old, new = harness.topology.servers
    old.execute(f"SET GLOBAL {semi_sync(old, 'replica_enabled')} = 0")
    replicate(harness.topology, old, new)
    before = harness.state()

    async def fall_behind():
        new.execute("STOP REPLICA SQL_THREAD")
        harness.write(1)

    harness.journal.at(StepKind.SWITCH, JournalPhase.INTENT, fall_behind)
    assert "has not caught up" in (await take_over(harness)).error
    new.execute("START REPLICA SQL_THREAD")
    assert harness.state() == before
    with writing_client(harness) as client:
        assert_commits(client, old)
        assert (await take_over(harness)).successor == new.key
        assert_commits(client, new)


async def test_a_semi_sync_replica_that_both_masters_need_is_moved_during_the_switch(make_cluster):
    """MariaDB waits for only one replica, so there the needed replica is the old master of a pair."""
    harness = make_cluster(semi_sync="lossless")
    old, new, other = harness.topology.servers
    if dialect(old).mariadb:
        stop_acknowledging(other)
    else:
        old.execute("SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 2")
    before, account = (
        harness.state(),
        f"ALTER USER '{harness.topology.accounts.replication.user}'@'%' ACCOUNT",
    )

    async def lock():
        execute_unlogged(new, f"{account} LOCK")

    harness.journal.at(StepKind.SWITCH, JournalPhase.INTENT, lock)
    outcome = await take_over(harness, new.key)
    assert "it cannot replicate from" in outcome.error and not outcome.failures
    assert harness.state() == before
    execute_unlogged(new, f"{account} UNLOCK")
    with writing_client(harness) as client:
        assert_commits(client, old)
        assert (await take_over(harness, new.key)).successor == new.key
        assert_commits(client, new)


@pytest.mark.parametrize(
    ("command", "waiting"),
    [
        ("enable-semi-sync-replica", 4),
        pytest.param("enable-semi-sync-replica", 1, marks=pytest.mark.long),
        pytest.param("disable-semi-sync-master", 4, marks=pytest.mark.long),
    ],
)
async def test_semi_sync_commands_release_waiting_commits(make_cluster, tmp_path, command, waiting):
    harness = make_cluster(replicas=1, semi_sync="lossless")
    master, replica = harness.topology.servers
    stop_acknowledging(replica)
    by_gtid = channel(replica).get("Using_Gtid")
    async with operation_runner(harness.topology, tmp_path) as operate:
        for row in range(waiting):  # each in a commit group of its own
            run_in_background(harness, f"INSERT INTO app.t VALUES ({row})").join(0.1)
            wait_for_statement(master, f"VALUES ({row})", 0)
        assert not harness.rows(master)
        assert not (await operate(command, replica if "replica" in command else master)).failures
    wait_until(lambda: len(harness.rows(master)) == len(harness.rows(replica)) == waiting)
    assert replicates_from(replica, master) and channel(replica).get("Using_Gtid") == by_gtid


async def test_a_lagging_candidate_catches_up_before_writes_are_stopped(make_cluster):
    harness = make_cluster(replicas=1, options={"loose-replica-parallel-workers": "1"})
    old, new = harness.topology.servers
    old.execute("CREATE TABLE app.slow (n INT)", "SET GLOBAL binlog_format = STATEMENT")
    new.execute("STOP REPLICA SQL_THREAD")
    run_in_background(harness, *["INSERT INTO app.slow VALUES (SLEEP(0.1))", "DO SLEEP(0.1)"] * 200)
    wait_until(lambda: len(old.query("SELECT n FROM app.slow")) > 35, 20)
    old.execute(f"SET GLOBAL binlog_format = {new.variable('binlog_format')}")
    new.execute("START REPLICA SQL_THREAD")
    with writing_client(harness) as client:
        assert (await take_over(harness)).error == ""
        assert_commits(client, new)


async def test_a_takeover_waits_for_the_rollback_of_a_killed_statement(make_cluster):
    harness = make_cluster(replicas=1)
    rows = ", ".join(f"({row})" for row in range(500))
    harness.master.execute(f"INSERT INTO app.t VALUES {rows}", "CREATE TABLE app.big (k INT, KEY (k))")
    run_in_background(harness, "INSERT INTO app.big SELECT a.id * b.id * c.id FROM app.t a, app.t b, app.t c")
    wait_for_statement(harness.master, "INTO app.big", 5)
    assert (await take_over(harness, argument=END_TRANSACTIONS)).error == ""
    assert not any("trying again" in line for line in harness.journal.messages)
    assert not harness.master.query("SELECT 1 FROM app.big LIMIT 1")


async def test_a_commented_select_and_a_stopped_sql_thread_are_left_alone(make_cluster, tmp_path):
    harness = make_cluster()
    old, new, stopped = harness.topology.servers
    stopped.execute("STOP REPLICA SQL_THREAD")
    harness.write(1)
    run_in_background(harness, f"/* {'long tag ' * 20} */ SELECT SLEEP(30) FROM app.t")
    async with operation_runner(harness.topology, tmp_path) as operate:
        wait_for_statement(old, "long tag", 1)
        notes = (await operate(TAKEOVER, old, dry_run=True)).plan.notes
        assert f"the SQL thread of {stopped.key} is stopped and stays stopped" in notes
        assert not (await operate(TAKEOVER, old)).failures
    assert (channel(stopped)["Source_Port"], channel(stopped)["Replica_SQL_Running"]) == (new.port, "No")
    assert not harness.rows(stopped)
    stopped.execute("START REPLICA SQL_THREAD")
    wait_until(lambda: harness.rows(stopped) == {1})


async def test_a_read_only_master_is_taken_over_and_never_made_writable(make_cluster):
    harness = make_cluster()
    old, dying, new = harness.topology.servers
    old.execute("SET GLOBAL read_only = 1")
    before = harness.state(old, new)

    async def die():
        dying.kill()

    harness.journal.at(StepKind.SWITCH, JournalPhase.INTENT, die)
    assert (await take_over(harness, dying.key)).error
    assert harness.state(old, new) == before
    del harness.seen[dying.key]
    assert (await take_over(harness, new.key)).error == ""
    assert harness.writable() == [new] and replicates_from(old, new)


async def test_a_dry_run_is_refused_for_the_same_reasons_as_the_takeover(make_cluster, tmp_path):
    harness = make_cluster()
    old, new, other = harness.topology.servers
    orchestray_user, replication_user = (
        f"'{account.user}'@'%'"
        for account in (harness.topology.accounts.orchestray, harness.topology.accounts.replication)
    )
    async with operation_runner(harness.topology, tmp_path) as operate:

        async def assert_refused(reason):
            before = harness.state()
            for dry_run in (False, True):  # after two refused logins, only a real takeover tries again
                with pytest.raises(ChangeRefusedError, match=reason):
                    await operate(TAKEOVER, old, new.key, dry_run=dry_run)
                assert harness.state() == before

        for harm, fix, reason in (
            (
                f"REVOKE RELOAD ON *.* FROM {orchestray_user}",
                f"GRANT RELOAD ON *.* TO {orchestray_user}",
                "lacks RELOAD: GRANT",
            ),
            (
                f"ALTER USER {replication_user} ACCOUNT LOCK",
                f"ALTER USER {replication_user} ACCOUNT UNLOCK",
                "refuses the replication",
            ),
            (
                f"REVOKE REPLICATION SLAVE ON *.* FROM {replication_user}",
                f"GRANT REPLICATION SLAVE ON *.* TO {replication_user}",
                "lacks REPLICATION SLAVE",
            ),
        ):
            execute_unlogged(new, harm)
            await assert_refused(reason)
            execute_unlogged(new, fix)

        settings, query = (
            operate.node.settings,
            f"SELECT '{harness.topology.accounts.replication.user}', 'wrong'",
        )
        operate.node.settings = replace(settings, ReplicationCredentialsQuery=query)
        await assert_refused("check ReplicationCredentialsQuery")
        operate.node.settings = settings

        other.execute("STOP REPLICA SQL_THREAD")
        harness.write(1)
        wait_until(lambda: harness.rows(new))
        new.execute("FLUSH LOCAL BINARY LOGS")
        purge = f"PURGE BINARY LOGS TO '{new.query('SHOW BINARY LOGS')[-1]['Log_name']}'"
        wait_until(
            lambda: new.execute("FLUSH LOCAL ENGINE LOGS", purge) or len(new.query("SHOW BINARY LOGS")) == 1
        )
        await assert_refused("has purged GTID entries")

        other.execute("START REPLICA SQL_THREAD")
        wait_until(lambda: harness.rows(other))
        for dry_run in (True, False):
            assert not (await operate(TAKEOVER, old, new.key, dry_run=dry_run)).failures


async def test_a_server_error_quotes_no_part_of_the_password(make_cluster, tmp_path, capfd):
    harness, secret = make_cluster(replicas=1), "Abcdefghij0123456789" * 10
    async with operation_runner(harness.topology, tmp_path) as operate:
        for query in (
            f"SELECT 'repl', '{secret}'",
            f"SELECT 'repl',, '{secret}'",
        ):  # too long; a syntax error
            operate.node.settings = replace(operate.node.settings, ReplicationCredentialsQuery=query)
            with pytest.raises(ChangeRefusedError, match=r"\[error \d+\]") as refusal:
                await operate("change-master-credentials", harness.replicas[0])
            assert secret[:6] not in f"{refusal.value} {operate.node.messages}"
    assert secret[:6] not in str(capfd.readouterr())
    assert not any(secret[:6].encode() in file.read_bytes() for file in tmp_path.glob("orchestray.db*"))
