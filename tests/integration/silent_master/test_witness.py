"""A witness replica determines whether an unresponsive master is dead or alive.

The tests run a complete node without Ray. It polls every 5 s and pings every 500 ms, as by default.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pymysql
import pytest
from pymysql.cursors import DictCursor

from services.changes.cluster_states import ClusterStates
from services.changes.witness_checks import Witnesses
from services.model.instance import CheckOutcome
from services.planning.failover.witness import choose_witnesses
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.hosts.promises import check_speed
from tests.support.mysql.faulty_ports import Proxy
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.live_node import CLUSTER, LiveNode, live_node
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(semi_sync="lossless"))
    yield shared
    shared.stop()


@pytest.fixture
def topology(shared: ReusableTopology) -> MySQLTopology:
    return shared.topology()


def write_first_row(topology: MySQLTopology) -> RecoveryHarness:
    """Create the test table on all servers and insert one row."""
    harness = RecoveryHarness(topology)
    harness.create_table()
    harness.write(1)
    return harness


async def assert_no_failover(node: LiveNode, seconds: float = 4.0) -> None:
    """Wait several times as long as a failover takes, and assert that the master is still writable."""
    await asyncio.sleep(seconds)
    assert node.promoted_to == []
    assert await node.recoveries() == (), node.messages
    assert RecoveryHarness(node.topology).writable() == [node.topology.master]


def io_thread_state(server: MySQLServer) -> str:
    return str(server.query("SHOW REPLICA STATUS")[0]["Replica_IO_Running"])


def dump_threads(server: MySQLServer) -> set[int]:
    rows = server.query("SHOW PROCESSLIST")
    return {int(row["Id"]) for row in rows if str(row["Command"]).startswith("Binlog Dump")}


@pytest.mark.parametrize("net_timeout", [60, pytest.param(2, marks=pytest.mark.long)])
async def test_a_hung_master_is_confirmed_dead_by_a_witness_and_replaced(
    topology: MySQLTopology, tmp_path: Path, net_timeout: int
) -> None:
    harness = write_first_row(topology)
    before = dump_threads(topology.master)
    for server in topology.replicas:
        server.execute(
            f"SET GLOBAL replica_net_timeout = {net_timeout}",
            "STOP REPLICA IO_THREAD",
            "START REPLICA IO_THREAD",
        )
    # The master counts old connections until it notices that they have ended. Until then it appears to have
    # unknown semi-sync replicas.
    wait_until(
        lambda: (
            not dump_threads(topology.master) & before
            and topology.master.status("Rpl_semi_sync_source_clients") == str(len(topology.replicas))
        )
    )
    async with live_node(topology, tmp_path) as node:
        began = time.monotonic()
        topology.master.pause()
        await node.until(lambda: node.promoted_to)
        took = time.monotonic() - began
        (promoted,) = node.promoted_to
        await node.until(lambda: not node.coordinator.busy_clusters)
        assert node.messages_containing("testing it through its replicas")
        assert node.messages_containing(f"{topology.master.key} is dead")
        (recovery,) = await node.recoveries()
        assert recovery.is_successful
        assert recovery.lost_replicas == ()
        assert recovery.analysis_entry.analysis == "DeadMaster"
        audit = await node.store.audit.page()
        assert [entry.type for entry in audit] == [
            "begin-downtime",
            "witness",
            "witness",
        ]  # newest first; the lost master is downtimed
        topology.master.resume()
        await node.until(lambda: harness.writable() == [harness.server(promoted)])
        for server in topology.replicas:
            if server.key != promoted:
                await node.until(lambda server=server: replicates_from(server, harness.server(promoted)))
            assert server.variable("replica_net_timeout") == str(net_timeout)
        assert took >= 3
        check_speed(took, 10)  # about 3.5 s on an idle machine
        print(f"promoted after {took:.3f} s")
    for server in topology.servers:
        server.execute("SET GLOBAL replica_net_timeout = 60")


@pytest.mark.essential
async def test_a_master_that_only_the_node_cannot_reach_is_found_alive_and_not_retested(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    write_first_row(topology)
    master = topology.master.key
    async with Proxy(master) as proxy, live_node(topology, tmp_path, {master: proxy.key}) as node:
        proxy.cut()
        await node.until(lambda: node.messages_containing(f"{master} is alive"))
        await assert_no_failover(node)
        assert len(node.messages_containing("is alive")) == 1
        assert node.seen(master).last_check_outcome.is_connection_failure
        assert all(io_thread_state(server) == "Yes" for server in topology.replicas)
        assert {server.variable("replica_net_timeout") for server in topology.replicas} == {"60"}
        assert await node.store.witnesses.open() == {}
        proxy.reconnect()
        await node.until(lambda: node.seen(master).is_last_check_valid)


async def test_a_hang_shorter_than_the_timeouts_changes_nothing(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    write_first_row(topology)
    async with live_node(topology, tmp_path) as node:
        topology.master.pause()
        await asyncio.sleep(0.4)  # less than a heartbeat
        topology.master.resume()
        await assert_no_failover(node)
        assert not node.messages_containing("is dead")
        assert all(io_thread_state(server) == "Yes" for server in topology.replicas)


# Any response means that the master is alive. The default of half a second is too tight for a new login while
# two other test processes are running.
SLOW_HEARTBEAT = {"InstanceHeartbeatMilliseconds": 3000}


async def test_a_master_that_has_all_connections_in_use_is_not_dead(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    """The node and the IO threads all get error 1040."""
    write_first_row(topology)
    master = topology.master
    async with live_node(topology, tmp_path, **SLOW_HEARTBEAT) as node:
        # Two connections are in use, including the one reserved for administrators, which the node could
        # otherwise take.
        with master.root(), master.root() as admin, admin.cursor() as cursor:
            cursor.execute("SET GLOBAL max_connections = 1")
            _kill_connections(cursor)
            await node.until(lambda: node.seen(master.key).last_check_outcome is CheckOutcome.REJECTED)
            await node.until(
                lambda: any(node.seen(replica.key).last_io_errno for replica in topology.replicas)
            )
            assert node.seen(master.key).last_check_error.startswith("Too many connections")
            await asyncio.sleep(3)
            assert node.promoted_to == []
            assert not node.messages_containing("testing it through its replicas")
            cursor.execute("SET GLOBAL max_connections = 151")
        await node.until(lambda: node.seen(master.key).is_last_check_valid)
        await assert_no_failover(node, 0.5)


def _kill_connections(cursor: DictCursor) -> None:
    """Kill all client connections except root's, including the dump threads."""
    cursor.execute(
        "SELECT ID AS id FROM information_schema.processlist "
        "WHERE USER NOT IN ('root', 'system user', 'event_scheduler')"
    )
    for row in cursor.fetchall():
        with suppress(pymysql.MySQLError):  # it may have ended by itself
            cursor.execute(f"KILL {row['id']}")


async def test_a_master_whose_credentials_were_rotated_is_not_dead(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    """The node and the IO threads all get error 1045."""
    write_first_row(topology)
    master, accounts = topology.master, topology.accounts
    async with live_node(topology, tmp_path, **SLOW_HEARTBEAT) as node:
        _set_passwords(topology, "another", "another")
        with master.root() as admin, admin.cursor() as cursor:
            _kill_connections(cursor)
        try:
            await node.until(lambda: node.seen(master.key).last_check_outcome is CheckOutcome.DENIED)
            await node.until(
                lambda: all(node.seen(replica.key).last_io_errno == 1045 for replica in topology.replicas)
            )
            await assert_no_failover(node)
            assert not node.messages_containing("testing it through its replicas")
        finally:
            _set_passwords(topology, accounts.orchestray.password, accounts.replication.password)


def _set_passwords(topology: MySQLTopology, orchestray: str, replication: str) -> None:
    accounts = topology.accounts
    topology.master.execute(
        "SET SESSION sql_log_bin = 0",
        f"ALTER USER '{accounts.orchestray.user}'@'%' IDENTIFIED BY '{orchestray}'",
        f"ALTER USER '{accounts.replication.user}'@'%' IDENTIFIED BY '{replication}'",
    )


async def test_manually_stopped_replicas_are_no_evidence_of_a_dead_master(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    """This holds even if the master hangs: no replica can be a witness, and no IO thread is started."""
    write_first_row(topology)
    async with live_node(topology, tmp_path) as node:
        for server in topology.replicas:
            server.execute("STOP REPLICA IO_THREAD")
        node.request_poll(*(server.key for server in topology.replicas))
        await assert_no_failover(node, 2)
        topology.master.pause()
        await node.until(lambda: node.messages_containing("no reachable replica has a running IO thread"))
        await asyncio.sleep(1)
        topology.master.resume()
        await assert_no_failover(node, 0.5)
        assert all(io_thread_state(server) == "No" for server in topology.replicas)


async def test_a_witness_left_changed_by_a_dead_leader_is_restored(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    write_first_row(topology)
    witness = topology.replicas[0]
    async with live_node(topology, tmp_path) as node:
        await node.store.witnesses.begin(CLUSTER, witness.key, 60, term=1)
        witness.execute("SET GLOBAL replica_net_timeout = 1", "STOP REPLICA IO_THREAD")
        await node.until(lambda: node.messages_containing("was restored after an interrupted witness test"))
        assert io_thread_state(witness) in ("Yes", "Connecting")
        assert witness.variable("replica_net_timeout") == "60"
        assert await node.store.witnesses.open() == {}


async def test_a_witness_that_now_replicates_from_another_source_gives_no_evidence(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    """It was moved after the last poll, so its running IO thread says nothing about the master."""
    write_first_row(topology)
    master = topology.master
    async with live_node(topology, tmp_path) as node:
        (view,) = node.views()
        chosen, *_ = choose_witnesses(node.seen(master.key), view.replicas_of(master.key))
        witness = topology.server(chosen.replica.key)
        source = next(server for server in topology.replicas if server is not witness)
        witness.execute(
            "STOP REPLICA", f"CHANGE REPLICATION SOURCE TO SOURCE_PORT = {source.port}", "START REPLICA"
        )
        wait_until(lambda: replicates_from(witness, source))
        connected = wait_until(lambda: dump_threads(source))
        witnesses = Witnesses(
            node.store, lambda: node.settings, lambda: node.lease, node.event, ClusterStates()
        )
        report = await witnesses.test(CLUSTER, node.seen(master.key), chosen, 0.5)
        assert report.text == f"{witness.key} gives no evidence: it now replicates from {source.key}"
        assert witness.variable("replica_net_timeout") == "60"
        assert dump_threads(source) == connected, "its IO thread was not restarted"
        assert await node.store.witnesses.open() == {}
