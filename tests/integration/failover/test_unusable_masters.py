"""Masters that are up but unusable: full disk, locks, no free connections, or cut off from their replicas.

Each failure is detected from the servers' state and is only reported by default. If the master is to be
replaced, it is set read-only first.
"""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pymysql
import pytest

from services.analysis import facts
from services.changes.failover.failover_run import DeadMasterRecovery
from services.changes.results import ChangeResult
from services.model.commit_wait import WaitCause
from services.model.records.recoveries import JournalPhase
from services.planning.eligibility import PromotionPolicy
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.conftest import MakeTopology
from tests.support.changes.fakes import FakeLease
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.hosts.namespaces import cut, switched_namespaces, why_no_namespaces
from tests.support.mysql.full_disk import Writers, small_disk, why_no_disk
from tests.support.mysql.hosted_servers import HostedTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.nodes.live_node import LiveNode, live_node
from tests.support.nodes.node import orchestray
from tests.support.waiting import wait_until

QUICK = {"StuckCommitSeconds": 2, "InstancePollSeconds": 1, "MySQLDiscoveryReadTimeoutSeconds": 3}


@pytest.fixture(params=["mysql", "mariadb"])
def topology(request: pytest.FixtureRequest) -> MySQLTopology:
    make: MakeTopology = request.getfixturevalue(
        "make_topology" if request.param == "mysql" else "make_mariadb_topology"
    )
    return make(replicas=2, semi_sync=None)


def finding(node: LiveNode, code: str) -> str:
    """Return the description and reasons of the finding with this code, or "" if there is none."""
    found = [entry for view in node.views() for entry in view.findings if entry.analysis.value == code]
    return "; ".join((found[0].description, *found[0].reasons)) if found else ""


# A full disk


@pytest.fixture
def needs_disk() -> None:
    if reason := why_no_disk():
        pytest.skip(reason)


@contextmanager
def full_disk(topology: MySQLTopology) -> Iterator[None]:
    with small_disk(topology.master):
        topology.master.execute("CREATE TABLE app.big (id INT PRIMARY KEY, t LONGTEXT)")
        yield


def has_rows(server: MySQLServer, rows: set[int]) -> bool:
    return rows <= {row["id"] for row in server.query("SELECT id FROM app.big")}


@pytest.mark.usefixtures("needs_disk")
@pytest.mark.long
async def test_a_full_disk_is_detected_and_only_reported(topology: MySQLTopology, tmp_path: Path) -> None:
    """The polls hang too, because they read the end of the binary log."""
    with full_disk(topology):
        async with live_node(topology, tmp_path, **QUICK) as node:
            Writers(topology.master, topology.accounts.application)
            await node.until(lambda: finding(node, "MasterWithStuckCommits"))
            # Only MariaDB's process list says that a commit waits for disk space.
            is_certain = "MariaDB" in topology.master.variable("version")
            cause = "disk is full, so its commits hang" if is_certain else "the disk is full or stalled"
            assert cause in finding(node, "MasterWithStuckCommits")
            await node.until(lambda: is_certain or node.messages_containing("only reported"))
            await asyncio.sleep(2)
            assert node.promoted_to == []
            assert RecoveryHarness(topology).writable() == [topology.master]


REPLACE_STUCK = {**QUICK, "ReplaceLivingMasterAfterSeconds": {"MasterWithStuckCommits": 1}}


@pytest.mark.long
@pytest.mark.usefixtures("needs_disk")
async def test_a_master_with_a_full_disk_is_replaced_if_configured(
    make_topology: MakeTopology, tmp_path: Path
) -> None:
    """MySQL exits when the connection that waits for space is killed. It is then a dead master."""
    topology = make_topology(replicas=2, semi_sync=None)
    with full_disk(topology):
        async with live_node(topology, tmp_path, **REPLACE_STUCK) as node:
            writers = Writers(topology.master, topology.accounts.application)
            await node.until(lambda: node.promoted_to, 40)
            (promoted,) = node.promoted_to
            assert not topology.master.is_running
            assert writers.written
            assert has_rows(topology.server(promoted), writers.written)
            assert [server.key for server in RecoveryHarness(topology).writable()] == [promoted]


@pytest.mark.long
@pytest.mark.usefixtures("needs_disk")
def test_mariadb_with_a_full_disk_is_left_alone_until_the_advised_command_replaces_it(
    mariadbd: Mysqld,
) -> None:
    """MariaDB assigns GTIDs to transactions that it could not write, so no replica can catch up."""
    with self_healing_cluster(mariadbd, 1) as cluster, full_disk(topology := cluster.topology):
        old, new = cluster.servers
        old.execute("SET GLOBAL read_only = 0")
        cluster.start_node(**REPLACE_STUCK, OnLastReplicaLost="continue").wait_settled()
        writers = Writers(old, topology.accounts.application)

        def advice() -> re.Match[str] | None:
            shown = " ".join(orchestray("show", str(old.key), "-U", cluster.node.url).stdout.split())
            return re.search("free space.*`orchestray -c (.+?)`", shown)

        command = cluster.until(advice, 60)[1].split()
        for other in ("recover", "force-master-failover"):
            assert "free space" in cluster.client(other, "-i", old.key).stderr
        assert not cluster.node.api("audit-recovery") and writers.are_waiting

        assert (done := cluster.client(*command)).returncode == 0, done.stderr
        assert RecoveryHarness(topology).writable() == [new]
        assert writers.written and has_rows(new, writers.written)


# Setting the master read-only


async def _replace_running_master(harness: RecoveryHarness) -> ChangeResult:
    """Replace the healthy master, as if it were up but unusable."""
    env, key = harness.environment(), harness.master.key
    replicas = [instance for instance in harness.seen.values() if instance.master_key == key]
    try:
        work = DeadMasterRecovery(env, "c", key)
        return await work.run(harness.seen[key], replicas, PromotionPolicy(), is_alive=True)
    finally:
        await env.sessions.close()


async def test_replacing_a_busy_master_loses_no_acknowledged_write(topology: MySQLTopology) -> None:
    harness = RecoveryHarness(topology)
    harness.create_table()
    await harness.poll_all()
    written: set[int] = set()

    def write() -> None:
        with suppress(pymysql.MySQLError), connect(harness.master, topology.accounts.application) as session:
            for row in range(1, 100_000):
                session.cursor().execute(f"INSERT INTO app.t VALUES ({row})")
                written.add(row)

    client = threading.Thread(target=write, daemon=True)
    client.start()
    await asyncio.to_thread(wait_until, lambda: len(written) > 50)
    outcome = await _replace_running_master(harness)
    client.join(10)
    assert not client.is_alive()
    assert outcome.has_successor, outcome
    promoted = harness.server(outcome.successor)
    assert harness.writable() == [promoted]
    assert written <= harness.rows(promoted)


@pytest.mark.long
async def test_the_next_term_makes_the_master_writable_if_the_leader_dies_after_fencing_it(
    topology: MySQLTopology,
) -> None:
    harness = RecoveryHarness(topology)
    await harness.poll_all()

    class DiedError(Exception):
        pass

    async def die() -> None:
        raise DiedError

    harness.journal.at(StepKind.STOP_RECEIVER, JournalPhase.INTENT, die)
    with pytest.raises(DiedError):
        await _replace_running_master(harness)
    assert harness.writable() == []
    outcome = await harness.resume(FakeLease(term=8))
    assert not outcome.has_successor
    assert harness.writable() == [harness.master]
    assert all(replicates_from(server, harness.master) for server in harness.replicas)


# Conditions that resemble a full disk


class _LockHolder:
    """A connection that holds a lock until ``release`` is called, and a client that waits for the lock."""

    def __init__(self, topology: MySQLTopology, *statements: str) -> None:
        self._holder = connect(topology.master, topology.accounts.application)
        self._root = topology.master.root()
        with self._root.__enter__().cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
        self._client = threading.Thread(target=self._write, args=(topology,), daemon=True)
        self._client.start()

    @staticmethod
    def _write(topology: MySQLTopology) -> None:
        with suppress(pymysql.MySQLError), connect(topology.master, topology.accounts.application) as session:
            session.cursor().execute("CREATE TABLE app.waits (id INT PRIMARY KEY)")

    def release(self) -> None:
        self._root.__exit__(None, None, None)
        self._holder.close()
        self._client.join(10)


@pytest.mark.long
async def test_a_global_read_lock_is_named_as_the_cause_and_starts_no_failover(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    settings = {**QUICK, "ReplaceLivingMasterAfterSeconds": {"MasterWithStuckCommits": 1}}
    async with live_node(topology, tmp_path, **settings) as node:
        holder = _LockHolder(topology, "FLUSH TABLES WITH READ LOCK")
        try:
            await node.until(lambda: finding(node, "MasterWithStuckCommits"))
            assert "wait for a global read lock" in finding(node, "MasterWithStuckCommits")
            await asyncio.sleep(2)
            assert node.promoted_to == []
        finally:
            holder.release()
        await node.until(lambda: not finding(node, "MasterWithStuckCommits"))


@pytest.mark.long
async def test_an_idle_master_is_not_reported_as_stuck_and_is_rarely_inspected(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    async with live_node(topology, tmp_path, **QUICK) as node:
        before = int(topology.master.status("Com_show_processlist") or 0)
        await asyncio.sleep(6)
        assert not finding(node, "MasterWithStuckCommits")
        if topology.flavour.name == "mariadb":
            inspections = int(topology.master.status("Com_show_processlist")) - before
            assert inspections <= 3, "after 1, 5 and 13 s"


@pytest.mark.long
async def test_a_missing_semi_sync_acknowledgement_is_named_as_the_cause(
    make_topology: MakeTopology, tmp_path: Path
) -> None:
    """Hung replicas keep their connections, so the master still counts them as semi-sync replicas."""
    topology = make_topology(replicas=1)
    async with live_node(topology, tmp_path, **QUICK) as node:
        topology.replicas[0].pause()
        client = threading.Thread(target=_LockHolder._write, args=(topology,), daemon=True)
        client.start()
        await node.until(lambda: node.seen(topology.master.key).commit_wait)
        wait = node.seen(topology.master.key).commit_wait
        assert wait is not None
        assert wait.cause is WaitCause.ACKNOWLEDGEMENT
        await node.until(lambda: "semi-sync acknowledgement" in finding(node, "MasterWithStuckCommits"))
        topology.replicas[0].resume()
        await node.until(lambda: not finding(node, "MasterWithStuckCommits"))


# No free connection


@pytest.mark.long
async def test_exhausted_connections_are_detected_over_the_nodes_existing_connection(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    """MySQL counts refused connections. On MariaDB, only a refused replica reveals the problem."""
    master, account = topology.master, topology.accounts.application
    async with live_node(topology, tmp_path, **QUICK) as node:
        with ExitStack() as clients:
            admin = clients.enter_context(master.root()).cursor()
            for _ in range(12):
                clients.enter_context(connect(master, account))
            admin.execute("SET GLOBAL max_connections = 10")
            clients.callback(admin.execute, "SET GLOBAL max_connections = 151")
            admin.execute("SHOW PROCESSLIST")
            for row in admin.fetchall():
                if str(row["Command"]).startswith("Binlog Dump"):
                    admin.execute(f"KILL {row['Id']}")

            def is_found() -> bool:
                with pytest.raises(pymysql.err.OperationalError, match="Too many connections"):
                    connect(master, account)
                return bool(finding(node, "MasterWithTooManyConnections"))

            await node.until(is_found)
            assert "raise max_connections" in finding(node, "MasterWithTooManyConnections")
            assert node.seen(master.key).is_last_check_valid, "over its existing connection"
            assert node.promoted_to == []
        await node.until(lambda: not finding(node, "MasterWithTooManyConnections"))


@pytest.mark.essential
async def test_a_master_without_free_connections_is_set_read_only_and_replaced(
    make_topology: MakeTopology, tmp_path: Path
) -> None:
    """This uses the extra connection that the server reserves for accounts with CONNECTION_ADMIN."""
    topology = make_topology(replicas=2, semi_sync=None)
    master, account = topology.master, topology.accounts.application
    settings = {**QUICK, "ReplaceLivingMasterAfterSeconds": {"MasterWithTooManyConnections": 1}}
    async with live_node(topology, tmp_path, **settings) as node:
        in_use = len([row for row in master.query("SHOW PROCESSLIST") if row["User"] != "event_scheduler"])
        master.execute(f"SET GLOBAL max_connections = {in_use + 3}")
        with ExitStack() as clients:

            def is_replaced() -> bool:
                with suppress(pymysql.MySQLError):
                    clients.push(suppress(pymysql.MySQLError))  # the failover kills these connections
                    clients.enter_context(connect(master, account))
                return bool(node.promoted_to)

            await node.until(is_replaced, 30)
            assert [server.key for server in RecoveryHarness(topology).writable()] == node.promoted_to
            assert master.variable("super_read_only") == "1"


# A network partition between the master and its replicas


@pytest.mark.long
async def test_a_master_cut_off_from_its_replicas_is_set_read_only_before_it_is_replaced(
    mysqld: Mysqld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if reason := why_no_namespaces():
        pytest.skip(reason)
    monkeypatch.setattr(facts, "_JUST_STARTED_SECONDS", 0)
    settings = {**QUICK, "ReplaceLivingMasterAfterSeconds": {"MasterCutOffFromReplicas": 3}}
    spec = TopologySpec(replicas=2, replica_net_timeout=2)
    with switched_namespaces(3) as (ours, first, second), ExitStack() as endings:
        topology = HostedTopology(mysqld, spec, endings, master=first, replicas=second).start()
        with ours.inside():
            async with live_node(topology, tmp_path, **settings) as node:
                cut(first, second)
                await node.until(lambda: finding(node, "MasterCutOffFromReplicas"))
                assert "IO thread reports a network error (2003)" in finding(node, "MasterCutOffFromReplicas")
                assert node.promoted_to == []
                await node.until(lambda: node.promoted_to)
                (promoted,) = node.promoted_to
                assert [server.key for server in RecoveryHarness(topology).writable()] == [promoted]
                other = next(replica for replica in topology.replicas if replica.key != promoted)
                wait_until(lambda: replicates_from(other, topology.server(promoted)))
                await node.until(lambda: not node.coordinator.busy_clusters)
                (recovery,) = await node.recoveries()
                steps = "; ".join(step.message for step in await node.store.journal.steps(recovery.uid))
                assert steps.index(f"{topology.master.key} is read-only") < steps.index("is writable")
