"""A failover that waits for an SQL thread takes the fastest safe way out."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace

import pymysql
import pytest

from services.analysis import RecoveryKind
from services.host.times import add_seconds, utc_now
from services.model.records.durability_record import NO_RECORD
from services.model.records.registrations import CandidateRule
from services.recovery.recovery_change import RecoveryRequest
from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.integration.healing.watched import watched
from tests.support.changes.dba_actions import back_up, commit, is_writable, restore, rows_of
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.sick_replicas import backup_lock
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long
both = pytest.mark.parametrize("find", [find_mysqld, find_mariadbd], ids=["mysql", "mariadb"])
PATIENT = {"ReasonableReplicationLagSeconds": 600}
"""No failover gives up on a blocked SQL thread while a test runs."""
ALTER, UPDATE = "ALTER TABLE app.written COMMENT 'altered'", "UPDATE app.other SET n = 2"
READ = ("BEGIN", "SELECT * FROM app.written")
UNRELATED = ("BEGIN", "SELECT * FROM app.other")


def pair(find, folder, replicas=1, **settings):
    """Return a cluster whose servers have their flavour's default for the Performance Schema."""
    options = {"performance-schema": "ON"} if find is find_mysqld else {}
    return watched(find(), folder, replicas, options, OnLastReplicaLost="continue", **settings)


@contextlib.contextmanager
def clients(server, *scripts):
    with contextlib.ExitStack() as stack:
        links = [stack.enter_context(server.root(60)) for _ in scripts]
        for link, script in zip(links, scripts, strict=True):
            for statement in script:
                link.cursor().execute(statement)
        yield links


def is_connected(link):
    with contextlib.suppress(pymysql.Error):
        link.ping(reconnect=False)
        return True
    return False


def add_other_table(setup, engine="InnoDB"):
    setup.master.execute(
        f"CREATE TABLE app.other (id INT PRIMARY KEY, n INT) ENGINE = {engine}",
        "INSERT INTO app.other VALUES (1, 1)",
    )
    setup.cluster.synchronise()


async def fail_after(setup, statement):
    """Kill the master after this statement and some commits. Return the rows of those."""
    setup.master.execute(statement)
    rows = await setup.commit(setup.master)
    setup.master.kill()
    return rows


async def until_waiting(setup, seconds=2):
    await setup.until(lambda: setup.node.messages_containing(f"still waiting after {seconds} s"), 30)


@both
async def test_a_master_that_restarts_is_reopened_and_its_next_failure_is_recovered(find, tmp_path):
    async with pair(find, tmp_path, RecoveryPeriodBlockSeconds=3600, **PATIENT) as setup:
        master, replica = setup.master, setup.sick
        with backup_lock(replica):
            rows = await setup.commit(master)
            master.kill()
            await until_waiting(setup)
            await asyncio.to_thread(master.start)
            await setup.until(lambda: is_writable(master))
            assert setup.node.messages_containing(f"{master.key} is back with all its data")
            assert setup.cluster.is_semi_sync_source(master)
            rows |= await setup.commit(master)
        await setup.settle(master, replica)
        master.kill()
        await setup.until(lambda: is_writable(replica))
        assert rows <= rows_of(replica)


@both
async def test_a_master_that_wakes_up_gets_its_replica_back(find, tmp_path):
    async with pair(find, tmp_path, **PATIENT) as setup:
        master, replica = setup.master, setup.sick
        with backup_lock(replica):
            await setup.commit(master)
            master.pause()
            try:
                await setup.until(lambda: setup.node.messages_containing("transactions in its relay log"), 40)
            finally:
                master.resume()
            insert = "INSERT INTO app.written VALUES (1, 0)"
            await asyncio.to_thread(master.execute, insert, timeout_seconds=30)
            await setup.until(lambda: setup.node.messages_containing("is back with all its data"))
            assert setup.cluster.is_semi_sync_source(master)


@both
async def test_a_master_that_returns_without_its_last_commits_is_replaced(find, tmp_path):
    async with pair(find, tmp_path, **PATIENT) as setup:
        master, replica = setup.master, setup.sick
        await setup.until(lambda: int(master.status("Uptime")) > 2)  # or its restart would go unnoticed
        settings = setup.node.settings
        setup.node.settings = replace(settings, RecoverMasterClusterFilters=())
        await asyncio.to_thread(back_up, master)
        await setup.until(lambda: is_writable(master))
        setup.node.settings = settings
        await setup.settle(master, replica)
        with backup_lock(replica):
            rows = await setup.commit(master)
            master.kill()
            restore(master)
            await until_waiting(setup)
            await asyncio.to_thread(master.start)
            await until_waiting(setup, 15)
            assert not is_writable(master)
        await setup.until(lambda: is_writable(replica))
        assert rows <= rows_of(replica)


@both
@pytest.mark.parametrize(
    ("script", "statement"),
    [
        (READ, ALTER),
        (READ, "TRUNCATE app.written"),
        (("BEGIN", "SELECT * FROM app.other LOCK IN SHARE MODE"), UPDATE),
    ],
    ids=["alter", "truncate", "row"],
)
async def test_the_client_that_blocks_the_only_candidate_is_killed(find, script, statement, tmp_path):
    async with pair(find, tmp_path, **PATIENT) as setup:
        add_other_table(setup)
        # On MariaDB, a second open transaction leaves it unknown which one holds a table.
        other = UNRELATED if find is find_mysqld or statement == UPDATE else UNRELATED[1:]
        earlier_dump = ("LOCK TABLES app.written READ", "UNLOCK TABLES")
        with clients(setup.sick, other, earlier_dump, script) as (*bystanders, blocker):
            rows = await fail_after(setup, statement)
            await setup.until(
                lambda: setup.node.messages_containing(f"killed session {blocker.thread_id()} ")
            )
            assert is_writable(setup.sick)
            assert rows <= rows_of(setup.sick)
            assert all(map(is_connected, bystanders))


async def test_a_reader_of_a_locked_table_is_spared(tmp_path):
    async with pair(find_mysqld, tmp_path, **PATIENT) as setup:
        with clients(setup.sick, READ, ["LOCK TABLES app.written READ"]) as (reader, locker):
            await fail_after(setup, "DO 1")
            await setup.until(lambda: is_writable(setup.sick))
            assert (is_connected(reader), is_connected(locker)) == (True, False)


@pytest.mark.parametrize(
    ("find", "scripts", "statement"),
    [
        (find_mysqld, [["FLUSH TABLES WITH READ LOCK"]], ALTER),
        (find_mysqld, [["LOCK INSTANCE FOR BACKUP", *READ]], "TRUNCATE app.written"),
        (find_mariadbd, [["FLUSH TABLES WITH READ LOCK", *READ]], "TRUNCATE app.written"),
        (find_mariadbd, [["BACKUP STAGE START", *READ]], ALTER),
        (find_mariadbd, [READ, ["BEGIN", "SELECT * FROM mysql.innodb_table_stats"]], ALTER),
        (find_mariadbd, [["LOCK TABLES app.written READ"], READ], ALTER),
        (find_mariadbd, [UNRELATED, READ], "ALTER TABLE app.other COMMENT 'altered'"),
    ],
    ids=["read-lock", "backup-lock", "mariadb-read-lock", "backup-stage", "two", "lock-tables", "myisam"],
)
async def test_without_a_proof_or_under_a_backup_the_first_remedy_is_a_kill(
    find, scripts, statement, tmp_path
):
    async with pair(find, tmp_path, ReasonableReplicationLagSeconds=3) as setup:
        add_other_table(setup, "MyISAM")
        with clients(setup.sick, *scripts) as links:
            rows = await fail_after(setup, statement)
            await setup.until(lambda: setup.node.messages_containing("nobody was promoted"))
            refusal = setup.node.messages_containing("nobody was promoted")[0]
            assert refusal.index(f"on {setup.sick.key}, run `KILL ") < refusal.index("--accept-loss")
            assert all(map(is_connected, links))
            setup.sick.execute(*(f"KILL {link.thread_id()}" for link in links))
            await setup.until(lambda: is_writable(setup.sick))
        assert rows <= rows_of(setup.sick)


@both
async def test_a_replica_that_is_ready_is_promoted_instead_of_a_kill(find, tmp_path):
    async with pair(find, tmp_path, 2, **PATIENT) as setup:
        preferred, (other,) = setup.sick, setup.others
        rule = CandidateRule(
            key=preferred.key,
            promotion_rule="prefer",
            last_suggested=utc_now(),
            expires_at=add_seconds(utc_now(), 600),
        )
        await setup.node.store.registrations.register_candidate(rule)
        setup.node.changed(())
        await setup.until(lambda: setup.node.seen(preferred.key).promotion_rule == "prefer")
        with clients(preferred, READ) as (reader,):
            rows = await fail_after(setup, ALTER)
            await setup.until(lambda: is_writable(other))
            assert rows <= rows_of(other)
            assert is_connected(reader)


@both
async def test_a_forced_failover_kills_the_blocker_before_it_accepts_a_loss(find, tmp_path):
    async with pair(find, tmp_path, RecoverMasterClusterFilters=[], **PATIENT) as setup:
        node = setup.node
        node.settings = replace(node.settings, DurabilityPolicy="unmanaged")
        await setup.until(lambda: node.seen(setup.master.key).durability == NO_RECORD)
        await setup.until(lambda: not node.coordinator.busy_clusters)
        with clients(setup.sick, READ):
            rows = await fail_after(setup, ALTER)

            def failures():
                found = ((view, finding) for view in node.views() for finding in view.findings)
                return [
                    one for one in found if one[1].recovery is RecoveryKind.DEAD_MASTER and one[1].actionable
                ]

            await setup.until(failures)
            request = RecoveryRequest(accept_loss=True, is_forced=True)
            await asyncio.wait_for(node.coordinator.recover(*failures()[0], request), 60)
        assert rows <= rows_of(setup.sick)


def test_show_prints_the_kill_before_the_command_that_loses_writes(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster:
        master = cluster.start_node(OnLastReplicaLost="continue").wait_settled()
        replica = cluster.servers[1]
        with backup_lock(replica) as backup:
            rows = commit(master)
            master.kill()

            def remedy():
                shown = " ".join(orchestray("show", str(master.key), "-U", cluster.node.url).stdout.split())
                return shown if "--accept-loss" in shown and "is blocked" in shown else ""

            shown = cluster.until(remedy, 40)
            assert shown.index(f"KILL {backup}") < shown.index("--accept-loss"), shown
            replica.execute(f"KILL {backup}")
            assert cluster.master() is replica
        assert rows <= rows_of(replica)
