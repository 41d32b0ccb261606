"""The rules of recovery (docs/concepts/failover.md) on real MariaDB servers, grouped by rule.

MariaDB discards the relay log at every CHANGE MASTER, and at any START while both threads are stopped. It has
GTID states and positions instead of GTID sets, and it has no ``super_read_only``. Scenarios that are the same
on MySQL are in ``test_recovery_rules_common.py``.
"""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pymysql
import pytest

from api.cli.analyze import analyze_text
from api.wire.analyses import analysis_to_wire
from api.wire.instances import instance_to_wire
from services.analysis import AnalysisPolicy
from services.changes.executor import Executor
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.records.recoveries import JournalPhase
from services.mysql.dialect import modern_columns
from services.mysql.errors import LostError
from services.mysql.session import FencedSession, LeaseEndedError, NewerTermError
from services.planning.eligibility import PromotionPolicy
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.sandbox.server import MySQLServer
from tests.conftest import MakeTopology
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.changes.recovery_rules import await_received, restart_master_during_recovery
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.server_state import replicates_from, state_of
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until


@pytest.fixture
def harness(make_mariadb_topology: MakeTopology) -> RecoveryHarness:
    """Return a master and three replicas with lossless semi-sync, and a table ``app.t`` on all of them."""
    harness = RecoveryHarness(make_mariadb_topology())
    harness.create_table()
    return harness


def _channel(server: MySQLServer) -> dict[str, Any]:
    return modern_columns(server.query("SHOW REPLICA STATUS")[0])


def _await_executed(harness: RecoveryHarness, *servers: MySQLServer) -> None:
    state = harness.master.variable("gtid_binlog_pos")
    for server in servers or harness.replicas:
        wait_until(lambda server=server: server.variable("gtid_slave_pos") == state)


def _insert_conflicting_row(server: MySQLServer, row: int) -> None:
    """Insert a local row that will cause a duplicate key error in the applier."""
    server.execute("SET SESSION sql_log_bin = 0", f"INSERT INTO app.t VALUES ({row})")


_DISABLE_SEMI_SYNC = "SET GLOBAL rpl_semi_sync_master_enabled = 0"


# Relay logs are applied first (rule 1)


async def test_failover_is_refused_if_the_only_copy_is_on_a_replica_with_both_threads_stopped(
    harness: RecoveryHarness,
) -> None:
    """The replica is not started, because any START would discard the transactions that only it received."""
    stopped_replica, *others = harness.replicas
    harness.replicate_only_to(stopped_replica)
    harness.stop_appliers(stopped_replica)
    harness.write(1, 2)
    await_received(harness, stopped_replica)
    stopped_replica.execute("STOP REPLICA")
    await harness.poll_all()
    harness.master.kill()
    held, before = _channel(stopped_replica)["Gtid_IO_Pos"], harness.state()
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert "starting one would discard its relay log" in outcome.refusal.reason
    assert harness.state() == before, "no replica is promoted or started"
    assert _channel(stopped_replica)["Gtid_IO_Pos"] == held
    assert harness.writable() == []
    assert all(harness.rows(server) == set() for server in others)


@pytest.mark.long
async def test_a_fully_stopped_replica_without_unique_transactions_is_repointed(
    harness: RecoveryHarness,
) -> None:
    stopped_replica, *_ = harness.replicas
    harness.stop_appliers(stopped_replica)
    harness.write(1, 2)
    await_received(harness)
    stopped_replica.execute("STOP REPLICA")
    await harness.poll_all()
    harness.register(stopped_replica, promotion_rule="must")
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.successor != stopped_replica.key
    harness.assert_sound(outcome, rows=(1, 2), stopped=[stopped_replica])


@pytest.mark.long
async def test_a_candidate_with_a_failed_applier_is_replaced_by_an_equally_complete_one(
    harness: RecoveryHarness,
) -> None:
    stuck = harness.replicas[0]
    _insert_conflicting_row(stuck, 5)
    harness.write(5, 6)
    await_received(harness)
    await harness.poll_all()
    harness.register(stuck, promotion_rule="must")
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.has_successor, outcome
    promoted = harness.server(outcome.successor)
    assert promoted is not stuck
    assert harness.rows(promoted) == {5, 6}
    assert harness.writable() == [promoted]


@pytest.mark.long
async def test_failover_is_refused_if_the_only_copy_of_a_transaction_cannot_be_applied(
    harness: RecoveryHarness,
) -> None:
    """The replica is not restarted either, because that would discard the only copy."""
    stuck, *others = harness.replicas
    _insert_conflicting_row(stuck, 5)
    harness.replicate_only_to(stuck)
    harness.write(5)
    await_received(harness, stuck)
    wait_until(lambda: _channel(stuck)["Replica_SQL_Running"] == "No")
    await harness.poll_all()
    harness.master.kill()
    held, before = _channel(stuck)["Gtid_IO_Pos"], harness.state(*others)
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert harness.state(*others) == before
    assert _channel(stuck)["Gtid_IO_Pos"] == held
    assert _channel(stuck)["Replica_IO_Running"] != "No", "with both threads stopped, a start would lose it"
    assert harness.writable() == []


async def test_repointing_does_not_discard_a_relay_log_that_is_ahead_of_the_new_source(
    harness: RecoveryHarness,
) -> None:
    """No plan contains such a step, but the step also refuses, in case of a bug or manual interference."""
    source, holder, _ = harness.replicas
    harness.replicate_only_to(holder)
    _insert_conflicting_row(holder, 1)
    harness.write(1)
    await_received(harness, holder)
    harness.master.kill()
    step = Step(
        number=1, stage=1, kind=StepKind.REPOINT, instance=holder.key, source=source.key, required=False
    )
    env = harness.environment()
    failures = await Executor(env).run([step])
    await env.sessions.close()
    assert "its relay log has transactions that" in failures[holder.key]
    assert state_of(holder)["source"][:2] == (harness.master.host, harness.master.port)  # type: ignore[index]


async def test_failover_is_refused_if_a_replica_restart_discarded_the_only_copy(
    harness: RecoveryHarness,
) -> None:
    """A restarted replica starts both threads, and so begins with an empty relay log."""
    ahead, *_ = harness.replicas
    harness.replicate_only_to(ahead)
    harness.stop_appliers(ahead)
    harness.write(1, 2)
    await_received(harness, ahead)
    await harness.poll_all()
    harness.master.kill()
    ahead.restart()
    others = harness.replicas[1:]
    before = harness.state(*others)
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert f"{ahead.key} discarded its relay log" in outcome.refusal.reason
    assert harness.state(*others) == before
    assert harness.writable() == []


# The new master gets the most complete data (rule 2)


@pytest.mark.long
async def test_a_replica_with_errant_transactions_is_not_preferred(harness: RecoveryHarness) -> None:
    errant = min(harness.replicas, key=lambda server: server.key)  # it would win a tie
    errant.execute("SET SESSION gtid_domain_id = 7", "CREATE DATABASE its_own")
    harness.write(1)
    _await_executed(harness)
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.successor != errant.key
    assert any(f"candidate {errant.key}" in line and "errant" in line for line in harness.journal.messages)
    harness.assert_sound(outcome, rows=(1,))


async def test_failover_is_refused_if_the_replicas_have_another_history_than_the_master(
    harness: RecoveryHarness,
) -> None:
    """The master's binary log was reset while it had replicas, so its sequence numbers start again."""
    harness.write(1, 2, 3)
    _await_executed(harness)
    harness.master.execute(_DISABLE_SEMI_SYNC, "RESET MASTER", "INSERT INTO app.t VALUES (4)")
    for server in harness.replicas:
        server.execute("STOP REPLICA", "START REPLICA")
        wait_until(lambda server=server: _channel(server)["Last_IO_Errno"] == 1236)
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert outcome.refusal.rule == "rule 10"
    assert "it may have a different history" in outcome.refusal.reason
    assert harness.state() == before


@pytest.mark.long
async def test_a_replica_without_log_slave_updates_is_repointed_instead_of_promoted(
    harness: RecoveryHarness,
) -> None:
    silent = min(harness.replicas, key=lambda server: server.key)
    silent.options["log-slave-updates"] = "OFF"
    silent.restart()
    wait_until(lambda: replicates_from(silent, harness.master))
    harness.write(1)
    _await_executed(harness)
    await harness.poll_all()
    harness.register(silent, promotion_rule="must")
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.successor != silent.key
    harness.assert_sound(outcome, rows=(1,))


@pytest.mark.long
async def test_a_replica_restored_from_a_backup_can_be_promoted(harness: RecoveryHarness) -> None:
    """Its binary log lacks the earlier transactions. Only its position places it in the master's history."""
    harness.write(1, 2)
    _await_executed(harness)
    restored = min(harness.replicas, key=lambda server: server.key)
    restored.execute("STOP REPLICA")
    position = restored.variable("gtid_slave_pos")
    restored.execute("RESET MASTER", f"SET GLOBAL gtid_slave_pos = '{position}'", "START REPLICA")
    wait_until(lambda: replicates_from(restored, harness.master))
    harness.write(3)
    _await_executed(harness)
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover(PromotionPolicy(designated=restored.key))
    assert outcome.successor == restored.key
    harness.assert_sound(outcome, rows=(1, 2, 3))


# Unreachable replicas (rule 3)


@pytest.mark.long
async def test_without_lossless_semi_sync_an_unreachable_replica_is_reported_as_lost(
    harness: RecoveryHarness,
) -> None:
    harness.master.execute("SET GLOBAL rpl_semi_sync_master_timeout = 1000")
    gone = harness.replicas[1]
    harness.write(1)
    await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    gone.kill()
    outcome = await harness.recover(PromotionPolicy(gives_up_unreachable=True))
    harness.assert_sound(outcome, lost=[gone])
    assert any(str(gone.key) in line and "is lost" in line for line in harness.journal.messages)


# Terms and the fences (rule 6)


async def test_the_server_side_guard_stops_statements_that_are_late_or_lack_the_lock(
    harness: RecoveryHarness,
) -> None:
    """MariaDB's DO ignores errors, so the guard uses a different statement there."""
    server, login = harness.replicas[0], login_of(harness.topology)
    lease = FakeLease()
    session = await FencedSession.open(server.key, login, lease)
    change = "SET GLOBAL slave_net_timeout = 77"
    await session.act(change, step="1")
    assert server.variable("slave_net_timeout") == "77"
    await session.read(f"DO RELEASE_LOCK('orchestray:{lease.setup}')")
    with pytest.raises(LeaseEndedError, match="guard"):
        await session.act("SET GLOBAL slave_net_timeout = 78", step="2")
    await session.close()

    session = await FencedSession.open(server.key, login, lease)
    late = "2000-01-01 00:00:00.000000"
    with pytest.raises(LeaseEndedError, match="guard"):
        await session._guarded("SET GLOBAL slave_net_timeout = 79", late, "3", 1.0)
    lease.seconds = 0.0
    with pytest.raises(LeaseEndedError):
        await session.set_writable(step="4")
    await session.close()
    assert server.variable("slave_net_timeout") == "77"
    assert server.variable("read_only") == "1"


@pytest.mark.long
async def test_a_newer_term_kills_the_session_of_an_older_term_but_not_vice_versa(
    harness: RecoveryHarness,
) -> None:
    server, login = harness.replicas[0], login_of(harness.topology)
    older = await FencedSession.open(server.key, login, FakeLease(term=7))
    newer = await FencedSession.open(server.key, login, FakeLease(term=8))
    with pytest.raises(LostError):
        await older.act("SET GLOBAL slave_net_timeout = 78", step="1")
    with pytest.raises(NewerTermError):
        await FencedSession.open(server.key, login, FakeLease(term=7))
    await newer.set_writable(step="2")
    assert server.variable("read_only") == "0"
    await newer.close()
    await older.close()


# The old master is fenced before it is read (rule 8)


async def test_the_old_master_is_set_read_only_and_accounts_that_bypass_it_are_reported(
    harness: RecoveryHarness,
) -> None:
    user, application = harness.topology.accounts.orchestray.user, harness.topology.accounts.application
    harness.master.execute(
        "CREATE USER almighty@'%' IDENTIFIED BY 'x'",
        "GRANT READ_ONLY ADMIN ON *.* TO almighty@'%'",
        f"GRANT SELECT ON mysql.* TO '{user}'@'%'",
    )
    harness.write(1)
    await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    client: list[Any] = []

    async def come_back() -> None:
        await asyncio.to_thread(harness.master.start)
        await asyncio.to_thread(start_general_log, harness.master)
        client.append(await asyncio.to_thread(connect, harness.master, application))

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, come_back)
    outcome = await harness.recover()
    promoted = harness.assert_sound(outcome, rows=(1,))
    assert promoted is not harness.master
    assert harness.master.variable("read_only") == "1"
    texts = [entry.text for entry in general_log(harness.master)]
    set_read_only_at = next(place for place, text in enumerate(texts) if "SET GLOBAL read_only = 1" in text)
    gtid_read_at = next(place for place, text in enumerate(texts) if "gtid_binlog_state" in text)
    assert set_read_only_at < gtid_read_at
    with pytest.raises(pymysql.MySQLError):
        client[0].cursor().execute("SELECT 1")
    client[0].close()
    (finding,) = (line for line in harness.journal.messages if "can write despite read_only" in line)
    assert "'almighty'@'%'" in finding
    assert user not in finding


@pytest.mark.long
async def test_the_grant_needed_to_list_accounts_that_bypass_read_only_is_reported(
    harness: RecoveryHarness,
) -> None:
    await harness.poll_all()
    harness.master.kill()
    restart_master_during_recovery(harness)
    outcome = await harness.recover()
    assert outcome.has_successor, outcome
    assert any("GRANT SELECT ON mysql.* TO" in line for line in harness.journal.messages)


# GTID states, and what the API shows


@pytest.mark.long
async def test_api_fields_of_mariadb_servers_match_those_of_orchestrator(harness: RecoveryHarness) -> None:
    await harness.poll_all()
    master, replica = (instance_to_wire(harness.seen[s.key]) for s in (harness.master, harness.replicas[0]))
    assert (replica["FlavorName"], replica["UsingMariaDBGTID"], replica["UsingOracleGTID"]) == (
        "MariaDB",
        True,
        False,
    )
    for instance in (master, replica):
        assert (
            instance["GTIDMode"],
            instance["ExecutedGtidSet"],
            instance["GtidPurged"],
            instance["ServerUUID"],
        ) == ("",) * 4
        assert (instance["SupportsOracleGTID"], instance["GtidErrant"]) == (False, "")
    assert (replica["MasterUUID"], replica["SemiSyncReplicaStatus"]) == ("No", True)
    assert (master["SemiSyncMasterStatus"], master["SemiSyncMasterWaitForReplicaCount"]) == (True, 0)

    dead = {**master, "IsLastCheckValid": False, "LastCheckOutcome": "refused"}
    connecting = {
        "ReplicationIOThreadState": 2,
        "ReplicationIOThreadRuning": False,
        "LastIOError": "error reconnecting to master 'repl@127.0.0.1:1' - retry-time: 1",
        "IsLastCheckValid": True,
    }
    replicas = [{**instance_to_wire(harness.seen[s.key]), **connecting} for s in harness.replicas]
    (finding,) = analyze_text(json.dumps([dead, *replicas]).encode(), AnalysisPolicy())
    assert finding.analysis == "DeadMaster"
    assert analysis_to_wire(finding)["MariaDBGTIDImmediateTopology"] is True
    assert analysis_to_wire(finding)["OracleGTIDImmediateTopology"] is False


async def test_polled_gtid_states_match_the_masters_binlog_state(harness: RecoveryHarness) -> None:
    harness.write(1, 2, 3)
    _await_executed(harness)
    await_received(harness)  # the received position may be updated just after the applier has finished
    await harness.poll_all()
    state = MariadbGtidSet.parse(harness.master.variable("gtid_binlog_state"))
    assert MariadbGtidSet.parse(harness.seen[harness.master.key].executed) == state
    for server in harness.replicas:
        seen = harness.seen[server.key]
        assert MariadbGtidSet.parse(seen.executed) == state
        assert MariadbGtidSet.parse(seen.gtid_io_pos) == state
        assert (seen.using_mariadb_gtid, seen.using_oracle_gtid) == (True, False)
        assert (seen.executed_gtid_set, seen.gtid_mode, seen.server_uuid) == ("", "", "")
        assert seen.master_server_id == harness.master.port


@pytest.mark.long
async def test_a_replica_is_detached_only_if_its_relay_log_is_applied(harness: RecoveryHarness) -> None:
    replica, unapplied, _ = harness.replicas
    unapplied.execute("STOP SLAVE SQL_THREAD")
    harness.write(3)
    await_received(harness)
    _await_executed(harness, replica)
    env = harness.environment(FakeLease(term=7))

    def step(server: MySQLServer) -> Step:
        source = harness.master.key
        return Step(
            number=server.port,
            stage=1,
            kind=StepKind.DETACH,
            instance=server.key,
            source=source,
            required=False,
            what="detach it",
        )

    try:
        failures = await Executor(env).run([step(replica), step(unapplied)])
    finally:
        await env.sessions.close()
    assert {key: "unapplied relay log" in why for key, why in failures.items()} == {unapplied.key: True}
    assert (_channel(unapplied)["Source_Host"], _channel(replica)["Source_Host"]) == (
        harness.master.host,
        f"//{harness.master.host}",
    )
    harness.write(2)
    attached = f"CHANGE MASTER TO MASTER_HOST = '{harness.master.host}', MASTER_PORT = {harness.master.port}"
    replica.execute("STOP SLAVE", attached, "START SLAVE")
    _await_executed(harness, replica)
    assert _channel(replica)["Using_Gtid"] == "Slave_Pos"
