"""A deposed master comes back while a client keeps writing to it.

At first contact, it is set read-only and its connections are killed. None of those writes is acknowledged,
not even the ones that are waiting for a semi-sync acknowledgement when it is fenced.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path

import pymysql
import pytest

from services.changes.steps.fencing import fence
from services.model.keys import InstanceKey
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession
from services.sandbox.accounts import Account
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.conftest import MakeTopology
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.hosts.promises import check_speed
from tests.support.mysql.faulty_ports import Proxy
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.nodes.live_node import LiveNode, live_node
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(semi_sync="lossless", replicas=2))
    yield shared
    shared.stop()


@pytest.fixture
def harness(shared: ReusableTopology) -> RecoveryHarness:
    """Return a cluster with one row on every server."""
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    harness.write(1)
    return harness


class ReconnectingWriter:
    """Writes to one server continuously, reconnects at once, and records when each row was acknowledged."""

    def __init__(self, topology: MySQLTopology, server: MySQLServer) -> None:
        self.acknowledged: dict[int, float] = {}
        self.refused = 0
        self._server, self._account = server, topology.accounts.application
        self._rows = count(1000)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self._thread.join(15)

    def acknowledged_since(self, moment: float) -> list[int]:
        return [row for row, at in dict(self.acknowledged).items() if at > moment]

    def _run(self) -> None:
        while not self._stop.is_set():
            with suppress(pymysql.MySQLError, OSError), connect(self._server, self._account) as session:
                while not self._stop.is_set():
                    self._write(session)
            time.sleep(0.005)

    def _write(self, session: pymysql.connections.Connection) -> None:  # type: ignore[type-arg]
        row = next(self._rows)
        try:
            with session.cursor() as cursor:
                cursor.execute(f"INSERT INTO app.t VALUES ({row})")
        except pymysql.OperationalError as error:
            if error.args[0] != 1290:
                raise
            self.refused += 1
            time.sleep(0.01)
        else:
            self.acknowledged[row] = time.monotonic()
            time.sleep(0.002)


@asynccontextmanager
async def writing_to_master(harness: RecoveryHarness) -> AsyncIterator[ReconnectingWriter]:
    client = ReconnectingWriter(harness.topology, harness.master)
    try:
        await asyncio.to_thread(wait_until, lambda: client.acknowledged)
        yield client
    finally:
        await asyncio.to_thread(client.stop)


async def wait_for_promotion(node: LiveNode, harness: RecoveryHarness) -> tuple[MySQLServer, float]:
    await node.until(lambda: node.promoted_to)
    moment = time.monotonic()
    await node.until(lambda: not node.coordinator.busy_clusters)
    return harness.server(node.promoted_to[0]), moment


async def assert_fenced(
    node: LiveNode, harness: RecoveryHarness, client: ReconnectingWriter, moment: float
) -> None:
    """Assert that the old master is read-only, rejects writes, and has acknowledged none since the promotion.

    One write may be acknowledged late: the one in flight, if a replica's acknowledgement of it was waiting in
    a socket. In that case, the new master has the row.
    """
    await node.until(lambda: harness.master.variable("super_read_only") == "1")
    await node.until(lambda: node.messages_containing("reachable again: it is now read-only"))
    before = client.refused
    await node.until(lambda: client.refused > before)
    promoted = harness.server(node.promoted_to[0])
    late = client.acknowledged_since(moment)
    assert len(late) <= 1
    assert client.acknowledged.keys() <= harness.rows(promoted), "nothing that was acknowledged is missing"
    assert harness.writable() == [promoted]


@pytest.mark.essential
async def test_a_paused_master_is_fenced_when_it_resumes(harness: RecoveryHarness, tmp_path: Path) -> None:
    async with live_node(harness.topology, tmp_path) as node, writing_to_master(harness) as client:
        idle = connect(harness.master, harness.topology.accounts.application)
        harness.master.pause()
        _, moment = await wait_for_promotion(node, harness)
        harness.master.resume()
        await assert_fenced(node, harness, client, moment)
        with (
            pytest.raises(pymysql.OperationalError, match=r"Lost connection|gone away|closed"),
            idle.cursor() as cursor,
        ):
            cursor.execute("SELECT 1")
        idle.close()


@pytest.mark.essential
async def test_a_crashed_master_is_fenced_when_it_restarts(harness: RecoveryHarness, tmp_path: Path) -> None:
    """The old master starts writable, as its option file says."""
    async with live_node(harness.topology, tmp_path) as node, writing_to_master(harness) as client:
        harness.master.kill()
        _, moment = await wait_for_promotion(node, harness)
        await asyncio.to_thread(harness.master.start)
        await assert_fenced(node, harness, client, moment)


async def test_a_deposed_master_that_is_made_writable_is_set_read_only_again(
    harness: RecoveryHarness, tmp_path: Path
) -> None:
    """This holds for as long as it is deposed. A supervisor's script, for example, could make it writable."""
    async with live_node(harness.topology, tmp_path, InstancePollSeconds=1) as node:
        harness.master.kill()
        promoted, _ = await wait_for_promotion(node, harness)
        await asyncio.to_thread(harness.master.start)
        await node.until(lambda: node.messages_containing("reachable again: it is now read-only"))
        for number in (1, 2):
            harness.master.execute("SET GLOBAL read_only = 0")
            message = "was writable: made read-only again"
            await node.until(
                lambda message=message, number=number: len(node.messages_containing(message)) == number
            )
            assert harness.writable() == [promoted]


async def test_a_deposed_master_is_fenced_after_the_node_has_restarted(
    harness: RecoveryHarness, tmp_path: Path
) -> None:
    async with writing_to_master(harness) as client:
        async with live_node(harness.topology, tmp_path) as node:
            harness.master.kill()
            promoted, moment = await wait_for_promotion(node, harness)
        async with live_node(harness.topology, tmp_path) as node:
            node.promoted_to.append(promoted.key)
            await asyncio.to_thread(harness.master.start)
            await assert_fenced(node, harness, client, moment)


@pytest.mark.essential
async def test_a_partitioned_master_is_fenced_when_the_network_is_restored(
    make_topology: MakeTopology, tmp_path: Path
) -> None:
    """The master is cut off from its replicas and the node. Its clients reach it, but no write is
    acknowledged.
    """
    harness = RecoveryHarness(make_topology(replicas=2))
    harness.create_table()
    harness.write(1)
    async with Proxy(harness.master.key) as proxy:
        await asyncio.to_thread(_replicate_through, harness, proxy.key)
        async with (
            live_node(harness.topology, tmp_path, master=proxy.key) as node,
            writing_to_master(harness) as client,
        ):
            proxy.cut()
            await node.until(lambda: node.promoted_to)
            moment = time.monotonic()
            await node.until(lambda: not node.coordinator.busy_clusters)
            assert harness.master.variable("read_only") == "0", "the node could not reach the old master"
            proxy.reconnect()
            await assert_fenced(node, harness, client, moment)


def _replicate_through(harness: RecoveryHarness, key: InstanceKey) -> None:
    for server in harness.replicas:
        server.execute(
            "STOP REPLICA",
            f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{key.hostname}', SOURCE_PORT = {key.port}",
            "START REPLICA",
        )
    for server in harness.replicas:
        wait_until(
            lambda server=server: server.query("SHOW REPLICA STATUS")[0]["Replica_IO_Running"] == "Yes"
        )
    wait_until(lambda: harness.master.status("Rpl_semi_sync_source_clients") == "2")


async def test_a_deposed_master_with_a_lost_replica_is_not_failed_over_again(
    make_topology: MakeTopology, tmp_path: Path
) -> None:
    """A replica that was unreachable during the failover stays with the old master, even if that crashes
    again.
    """
    harness = RecoveryHarness(make_topology(replicas=2, semi_sync=None))
    harness.create_table()
    harness.write(1)
    lost = harness.replicas[0]
    async with live_node(harness.topology, tmp_path, InstancePollSeconds=1) as node:
        lost.pause()
        harness.master.kill()
        promoted, _ = await wait_for_promotion(node, harness)
        lost.resume()
        await asyncio.to_thread(harness.master.start)
        await node.until(lambda: node.messages_containing("reachable again: it is now read-only"))
        await node.until(lambda: replicates_from(lost, harness.master))
        await node.until(lambda: node.seen(lost.key).is_last_check_valid)
        harness.master.kill()
        fragment = str(harness.master.key)
        await node.until(
            lambda: any(
                view.cluster.is_fragment and view.cluster.name == fragment and view.findings
                for view in node.views()
            )
        )
        await asyncio.sleep(3)
        (recovery,) = await node.recoveries()
        assert recovery.lost_replicas == (lost.key,)
        assert lost.query("SHOW REPLICA STATUS")[0]["Source_Port"] == harness.master.port
        assert lost.variable("read_only") == "1"
        assert harness.writable() == [promoted]


async def test_a_deposed_master_that_was_made_a_replica_is_left_alone(
    harness: RecoveryHarness, tmp_path: Path
) -> None:
    """A DBA makes the old master, which has no errant transactions, a replica of the new master."""
    async with live_node(harness.topology, tmp_path, InstancePollSeconds=1) as node:
        harness.master.kill()
        promoted, _ = await wait_for_promotion(node, harness)
        await asyncio.to_thread(harness.master.start)
        await node.until(lambda: node.messages_containing("reachable again: it is now read-only"))
        account = harness.topology.accounts.replication
        harness.master.execute(
            f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{promoted.host}', SOURCE_PORT = {promoted.port},"
            f" SOURCE_USER = '{account.user}', SOURCE_PASSWORD = '{account.password}',"
            " SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1",
            "START REPLICA",
        )
        await node.until(lambda: node.messages_containing("it is no longer deposed"))
        assert await node.store.clusters.deposed_masters() == ()
        assert "deposed" in [entry.type for entry in await node.store.audit.page(instance=harness.master.key)]
        harness.master.execute("SET GLOBAL read_only = 0")
        await node.until(lambda: not node.seen(harness.master.key).read_only)
        await asyncio.sleep(2)
        assert harness.master.variable("read_only") == "0", "a former deposed master is no longer fenced"


# The order of the fencing statements, tested without a node


async def _fence(harness: RecoveryHarness) -> float:
    began = time.monotonic()
    session = await FencedSession.open(harness.master.key, login_of(harness.topology), FakeLease())
    try:
        await fence(session, step="t")
    finally:
        await session.close()
    return time.monotonic() - began


@pytest.mark.parametrize("in_transaction", [False, True], ids=["autocommit", "transaction"])
async def test_fencing_disconnects_a_waiting_commit_without_confirming_it(
    harness: RecoveryHarness, in_transaction: bool
) -> None:
    for server in harness.replicas:
        server.execute("STOP REPLICA IO_THREAD")
    outcomes: list[str] = []

    def write() -> None:
        with (
            connect(harness.master, harness.topology.accounts.application) as session,
            session.cursor() as cursor,
        ):
            try:
                cursor.execute("BEGIN" if in_transaction else "SELECT 1")
                cursor.execute("INSERT INTO app.t VALUES (2)")
                cursor.execute("COMMIT")
                outcomes.append("acknowledged")
            except pymysql.MySQLError as error:
                outcomes.append(str(error.args[0]))

    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    waits = "SELECT 1 FROM information_schema.processlist WHERE STATE LIKE '%semi-sync ACK%'"
    await asyncio.to_thread(wait_until, lambda: harness.master.query(waits))
    took = await _fence(harness)
    await asyncio.to_thread(thread.join, 10)
    assert outcomes == ["2013"], "the connection is lost: whether it was committed is not known"
    assert harness.master.variable("super_read_only") == "1"
    check_speed(took, 5)


async def test_fencing_kills_a_connection_that_holds_a_table_lock(harness: RecoveryHarness) -> None:
    """Semi-sync stays enabled, because no commit was waiting for it."""
    account = harness.topology.accounts.application
    with (
        suppress(pymysql.MySQLError),
        connect(harness.master, account) as session,
        session.cursor() as cursor,
    ):
        cursor.execute("LOCK TABLES app.t WRITE")
        await _fence(harness)
        with pytest.raises(pymysql.MySQLError):
            cursor.execute("INSERT INTO app.t VALUES (5)")
    assert harness.master.variable("super_read_only") == "1"
    assert harness.master.variable("rpl_semi_sync_source_enabled") == "1"


# Connections that orchestray's account cannot kill


@pytest.fixture
def without_system_user(harness: RecoveryHarness) -> Iterator[RecoveryHarness]:
    """Revoke SYSTEM_USER from orchestray's account on the master, and create a ``tester`` that has it."""
    user = harness.topology.accounts.orchestray.user
    harness.master.execute(
        "SET SESSION sql_log_bin = 0",
        "CREATE USER tester@'%' IDENTIFIED BY 'x'",
        "GRANT ALL ON *.* TO tester@'%'",
        f"REVOKE SYSTEM_USER ON *.* FROM '{user}'@'%'",
    )
    yield harness
    harness.master.execute(
        "SET GLOBAL super_read_only = 0",
        "SET GLOBAL read_only = 0",
        "SET SESSION sql_log_bin = 0",
        "DROP USER tester@'%'",
        f"GRANT SYSTEM_USER ON *.* TO '{user}'@'%'",
    )


def _write(harness: RecoveryHarness, account: Account, outcomes: list[str]) -> threading.Thread:
    """Start a commit and return once it waits for semi-sync. A success is added to ``outcomes``."""

    def write() -> None:
        with suppress(pymysql.MySQLError), connect(harness.master, account) as session:
            with session.cursor() as cursor:
                cursor.execute("INSERT INTO app.t VALUES (2)")
            outcomes.append("acknowledged")

    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    waits = "SELECT 1 FROM information_schema.processlist WHERE STATE LIKE '%semi-sync ACK%'"
    wait_until(lambda: harness.master.query(waits))
    return thread


async def test_an_unkillable_idle_connection_does_not_prevent_fencing(
    without_system_user: RecoveryHarness,
) -> None:
    harness, outcomes = without_system_user, list[str]()
    for server in harness.replicas:
        server.execute("STOP REPLICA IO_THREAD")
    with connect(harness.master, Account("tester", "x")) as idle, idle.cursor() as cursor:
        cursor.execute("SELECT 1")
        thread = await asyncio.to_thread(_write, harness, harness.topology.accounts.application, outcomes)
        await _fence(harness)
        assert harness.master.variable("super_read_only") == "1"
        with pytest.raises(pymysql.OperationalError, match="super-read-only"):
            cursor.execute("INSERT INTO app.t VALUES (3)")
    await asyncio.to_thread(thread.join, 10)
    assert outcomes == []


async def test_fencing_fails_and_names_an_unkillable_connection_whose_commit_is_waiting(
    without_system_user: RecoveryHarness,
) -> None:
    """Releasing the commit would report success to its client. So it keeps waiting, and the error names the
    missing grant.
    """
    harness, outcomes = without_system_user, list[str]()
    for server in harness.replicas:
        server.execute("STOP REPLICA IO_THREAD")
    thread = await asyncio.to_thread(_write, harness, Account("tester", "x"), outcomes)
    with pytest.raises(StatementError, match=r"cannot be killed: \d+ \(tester@.*SYSTEM_USER"):
        await _fence(harness)
    assert (outcomes, harness.master.variable("super_read_only")) == ([], "0")
    user = harness.topology.accounts.orchestray.user
    harness.master.execute("SET SESSION sql_log_bin = 0", f"GRANT SYSTEM_USER ON *.* TO '{user}'@'%'")
    await _fence(harness)
    await asyncio.to_thread(thread.join, 10)
    assert (outcomes, harness.master.variable("super_read_only")) == ([], "1")
