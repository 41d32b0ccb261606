"""A master that stalls or is partly reachable is replaced only once no replica or node can reach it."""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path

import pytest

from services.analysis import AnalysisCode
from services.model.keys import InstanceKey
from services.mysql.dialect import dialect_for, modern_columns
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology
from tests.conftest import MakeTopology
from tests.support.changes.operation_runner import OperationRunner
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.findings import advice_of
from tests.support.hosts.partitions import Partition
from tests.support.hosts.promises import check_speed
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.writing_client import writing
from tests.support.nodes.live_node import LiveNode, live_node
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long


def status(server: MySQLServer, column: str) -> object:
    return modern_columns(server.query("SHOW REPLICA STATUS")[0])[column]


def source_keyword(server: MySQLServer) -> str:
    return "master" if "MariaDB" in server.variable("version") else "source"


async def configure(topology: MySQLTopology, **options: object) -> None:
    dialect = dialect_for(topology.master.variable("version"))
    change = dialect.change_options({name: str(value) for name, value in options.items()})
    for server in topology.replicas:
        await asyncio.to_thread(server.execute, "STOP REPLICA", change, "START REPLICA")
    await wait_until_async(
        lambda: all(status(replica, "Replica_IO_Running") == "Yes" for replica in topology.replicas)
    )


@asynccontextmanager
async def partitioned(
    topology: MySQLTopology, folder: Path, heartbeat: float = 30, **settings: object
) -> AsyncIterator[tuple[LiveNode, Partition]]:
    RecoveryHarness(topology).create_table()
    async with Partition(
        topology.master.key, os.getpid(), *(replica.pid for replica in topology.replicas)
    ) as network:
        await configure(topology, PORT=network.key.port, HEARTBEAT_PERIOD=heartbeat)
        async with live_node(topology, folder, master=network.key, **settings) as node:
            yield node, network


@pytest.mark.essential_cases("mariadb-1-stalls0")
@pytest.mark.alone  # a witness has half a second to connect
@pytest.mark.parametrize(("limit", "stalls"), [(1, (0.3, 0.8)), (3, (2.0, 2.8)), (6, (5.7,))])
async def test_a_stall_under_the_limit_does_no_harm(
    make_each_topology: MakeTopology, tmp_path: Path, limit: int, stalls: tuple[float, ...]
) -> None:
    topology = make_each_topology(replicas=2)
    master, account = topology.master, topology.accounts.application
    RecoveryHarness(topology).create_table()
    await configure(topology, CONNECT_RETRY=60)
    timeouts = "SHOW GLOBAL VARIABLES LIKE '%timeout'"
    before = [replica.query(timeouts) for replica in topology.replicas]
    async with live_node(
        topology, tmp_path, ClusterSettings={"*": {"UnresponsiveMasterSeconds": limit}}
    ) as node:
        with master.root() as session, writing([master], account) as client:
            for seconds in stalls:
                master.pause()
                await asyncio.sleep(seconds)
                master.resume()
                count = len(client.acknowledged_at)
                await node.until(lambda count=count: len(client.acknowledged_at) > count + 5, 4)
                await asyncio.sleep(2)  # past the limit
                assert await node.recoveries() == (), node.messages
                session.query("DO 1")
        await node.until(lambda: all(replicates_from(replica, master) for replica in topology.replicas), 3)
        assert master.status(f"Rpl_semi_sync_{source_keyword(master)}_no_tx") == "0"
        assert node.seen(master.key).semi_sync_unbroken
        assert [replica.query(timeouts) for replica in topology.replicas] == before


@pytest.mark.alone
async def test_the_shortest_wait_is_not_extended_by_a_second_connection_timeout(make_each_topology, tmp_path):
    topology = make_each_topology(replicas=2)
    async with live_node(topology, tmp_path, UnresponsiveMasterSeconds=1) as node:
        began = time.monotonic()
        topology.master.pause()
        first, second = topology.replicas
        await node.until(lambda: replicates_from(first, second) or replicates_from(second, first), 8)
        took = time.monotonic() - began
        assert took >= 1, node.messages
        check_speed(took, 1.85, lambda: node.messages)
        await node.until(lambda: not node.coordinator.busy_clusters)


@pytest.mark.alone
@pytest.mark.parametrize("sign", ["events", "heartbeats", "reconnect"])
async def test_a_replica_that_reaches_the_master_vetoes_failover_until_the_master_hangs(
    make_each_topology: MakeTopology, tmp_path: Path, sign: str
) -> None:
    topology = make_each_topology(replicas=2, semi_sync=None)
    connected, first_witness = sorted(topology.replicas, key=lambda replica: replica.key)
    async with partitioned(topology, tmp_path, 0.5 if sign == "heartbeats" else 30) as (node, network):
        with writing([topology.master], topology.accounts.application) if sign == "events" else nullcontext():
            network.links[os.getpid()].cut()
            network.links[first_witness.pid].cut()
            if sign != "reconnect":  # one-way: it receives, but could not connect again
                network.links[connected.pid].hold()
            await node.until(lambda: node.messages_containing(f"is alive: {connected.key}"))
            await asyncio.sleep(4)
            assert await node.recoveries() == (), node.messages
        topology.master.pause()
        await node.until(lambda: node.promoted_to, 12)
        await node.until(lambda: not node.coordinator.busy_clusters)


@pytest.mark.alone
async def test_a_replica_that_reached_the_master_still_vetoes_while_it_reconnects(
    make_each_topology, tmp_path
):
    topology = make_each_topology(replicas=2, semi_sync=None)
    connected, cut_off = topology.replicas
    cut_off.execute(f"SET GLOBAL {dialect_for(cut_off.variable('version')).net_timeout} = 1")
    async with partitioned(topology, tmp_path) as (node, network):
        network.links[cut_off.pid].cut()
        await node.until(lambda: status(cut_off, "Last_IO_Errno"), 20)
        network.links[os.getpid()].cut()
        await node.until(lambda: node.messages_containing(f"is alive: {connected.key}"))
        # The replica is disconnected when UnresponsiveMasterSeconds (3) expires, but is connected again at
        # the next witness test, after 5 s.
        for seconds, statement in ((1.5, "STOP"), (2.7, "START")):
            await asyncio.sleep(seconds)
            await asyncio.to_thread(connected.execute, f"{statement} REPLICA IO_THREAD")
            node.request_poll(connected.key, cut_off.key)
        await asyncio.sleep(5)
        assert await node.recoveries() == (), node.messages

        topology.master.pause()

        await node.until(lambda: node.promoted_to, 15)
        await node.until(lambda: not node.coordinator.busy_clusters)


async def test_a_takeover_yields_to_a_new_witness_test_of_a_master_that_was_found_alive(
    make_topology, tmp_path
):
    topology = make_topology(replicas=2)
    master = topology.master
    async with partitioned(topology, tmp_path, 0.5, PreGracefulTakeoverProcesses=["sleep 40"]) as (
        node,
        network,
    ):
        takeover = asyncio.ensure_future(
            OperationRunner(node)("graceful-master-takeover", network, topology.replicas[0].key)
        )
        await node.until(lambda: node.messages_containing("PreGracefulTakeoverProcesses"))
        network.links[os.getpid()].cut()
        await node.until(lambda: node.messages_containing("is alive"))
        with socket.create_server(
            ("127.0.0.1", 0), backlog=999
        ) as silent:  # the node's checks keep timing out
            network.links[os.getpid()]._target = InstanceKey(*silent.getsockname())

            master.kill()

            await node.until(lambda: node.promoted_to, 20)
            await asyncio.gather(takeover, return_exceptions=True)
            await node.until(lambda: not node.coordinator.busy_clusters)


async def test_blocked_commits_on_a_cut_off_master_are_reported(make_each_topology, tmp_path):
    topology = make_each_topology(replicas=2)
    connected, acknowledging = topology.replicas
    name = "slave" if source_keyword(connected) == "master" else "replica"
    connected.execute(f"SET GLOBAL rpl_semi_sync_{name}_enabled = 0")

    def warning():
        findings = node.inventory.analysis(time.monotonic())
        return "".join(advice_of(entry).get(AnalysisCode.COMMITS_BLOCKED, "") for entry in findings)

    async with partitioned(topology, tmp_path, 0.5) as (node, network):
        network.links[os.getpid()].cut()
        await asyncio.sleep(12)  # past the time from which a master counts as cut off
        await asyncio.to_thread(topology.master.execute, "CREATE DATABASE acknowledged")
        assert not warning()

        network.links[acknowledging.pid].cut()
        commit = asyncio.ensure_future(asyncio.to_thread(topology.master.execute, "CREATE DATABASE waiting"))

        await node.until(lambda: f"force-master-failover -i {network.key}" in warning(), 15)
        assert not commit.done()
        topology.master.kill()
        await asyncio.gather(commit, return_exceptions=True)
        await node.until(lambda: node.promoted_to, 15)
        await node.until(lambda: not node.coordinator.busy_clusters)


async def test_a_replica_that_missed_the_crash_does_not_block_the_failover(
    make_each_topology: MakeTopology, tmp_path: Path
) -> None:
    topology = make_each_topology(replicas=2, semi_sync=None)
    async with partitioned(topology, tmp_path) as (node, network):
        network.links[topology.replicas[0].pid].cut()
        RecoveryHarness(topology).write(
            1
        )  # the proxy holds back this event, and the disconnect that follows it
        await node.until(lambda: RecoveryHarness.rows(topology.replicas[1]))
        topology.master.kill()
        await node.until(lambda: node.promoted_to, 8)
        await node.until(lambda: not node.coordinator.busy_clusters)


async def test_a_crashed_master_needs_no_witness_test_before_or_after_the_failover(
    make_each_topology: MakeTopology, tmp_path: Path
) -> None:
    topology = make_each_topology(replicas=2)
    async with live_node(topology, tmp_path) as node:
        topology.master.kill()
        await node.until(lambda: node.promoted_to)
        await asyncio.sleep(3.5)  # past the limit
        assert not node.messages_containing("witness: ")


async def test_two_servers_with_the_default_semi_sync_timeout_fail_over(
    make_each_topology: MakeTopology, tmp_path: Path
) -> None:
    topology = make_each_topology(replicas=1)
    topology.master.execute(f"SET GLOBAL rpl_semi_sync_{source_keyword(topology.master)}_timeout = 10000")
    async with live_node(topology, tmp_path) as node:
        began = time.monotonic()
        topology.master.pause()
        await node.until(lambda: node.promoted_to, 8)
        assert time.monotonic() - began >= 3
        await node.until(lambda: not node.coordinator.busy_clusters)


@pytest.mark.parametrize("net_timeout", [60, 1], ids=["connected", "disconnected"])
async def test_a_replica_with_a_stopped_sql_thread_does_not_outvote_a_failed_witness(
    make_each_topology: MakeTopology, tmp_path: Path, net_timeout: int
) -> None:
    topology = make_each_topology(replicas=2, semi_sync=None)
    stopped, witness = topology.replicas
    witness.execute(f"SET GLOBAL {dialect_for(witness.variable('version')).net_timeout} = {net_timeout}")
    await configure(topology, HEARTBEAT_PERIOD=0.3)
    stopped.execute("STOP REPLICA SQL_THREAD")
    async with live_node(topology, tmp_path) as node:
        topology.master.pause()
        await node.until(lambda: node.promoted_to == [witness.key], 15)
        await node.until(lambda: not node.coordinator.busy_clusters)


async def test_a_stall_leaves_a_stopped_sql_thread_and_its_relay_log_alone(
    make_each_topology: MakeTopology, tmp_path: Path
) -> None:
    topology = make_each_topology(replicas=1)
    harness, (replica,) = RecoveryHarness(topology), topology.replicas
    harness.create_table()
    async with live_node(topology, tmp_path) as node:
        harness.stop_appliers()  # since the last poll
        harness.write(1)
        events = f"SHOW RELAYLOG EVENTS IN '{status(replica, 'Relay_Log_File')}'"
        before = list(replica.query(events))
        topology.master.pause()
        await node.until(lambda: node.messages_containing("testing it through its replicas"))
        topology.master.resume()
        await node.until(lambda: node.seen(topology.master.key).is_last_check_valid)
        assert status(replica, "Replica_SQL_Running") == "No"
        assert list(replica.query(events))[: len(before)] == before
