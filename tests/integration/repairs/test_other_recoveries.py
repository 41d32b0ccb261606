"""Dead co-masters, read-only masters, and masters that are blocked by semi-sync, on real servers."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from services.host.times import utc_now
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.integration.repairs.repair_steps import SETTINGS, source_names, wait_for_recoveries
from tests.support.changes.replica_moves import Moves, running_topology
from tests.support.mysql.servers import wait_until_async
from tests.support.nodes.live_node import live_node

pytestmark = pytest.mark.long


@pytest.fixture(scope="module", params=["mysql", "mariadb"])
def topology(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    with running_topology(program, TopologySpec(replicas=3, replica_net_timeout=4)) as topology:
        yield topology


async def test_a_dead_co_master_is_replaced_by_the_other_one(topology: MySQLTopology, tmp_path: Path) -> None:
    moves = Moves.fresh(topology)
    await moves("make-co-master c")
    other = moves.servers["c"]
    async with live_node(topology, tmp_path) as node:
        topology.master.kill()
        await node.until(lambda: node.promoted_to, 30)
        assert node.promoted_to == [other.key], node.messages
        await wait_for_recoveries(node)
        assert source_names(moves, "a", "b") == ["c", "c"]
        assert moves.harness.writable() == [other]


async def test_replicas_of_a_dead_passive_co_master_move_to_the_active_co_master(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    moves = Moves.fresh(topology)
    await moves("make-co-master c")
    await moves("relocate a c")
    async with live_node(topology, tmp_path) as node:
        moves.servers["c"].kill()
        await wait_for_recoveries(node)
        (recovery,) = await node.recoveries()
        assert (recovery.is_successful, recovery.successor_key) == (True, topology.master.key), node.messages
        assert source_names(moves, "m", "a", "b") == ["c", "m", "m"]
        assert moves.harness.writable() == [topology.master]
        (downtime,) = await wait_until_async(lambda: node.store.registrations.downtimes(utc_now()))
        assert (downtime.key, downtime.reason) == (moves.servers["c"].key, "lost-in-recovery")


async def test_a_read_only_master_is_made_writable_but_not_during_an_operation(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    Moves.fresh(topology)
    master = topology.master
    async with live_node(topology, tmp_path, RecoverNonWriteableMaster=True, **SETTINGS) as node:
        with node.coordinator.runner.locks.hold(node.seen(master.key).cluster_id, "a takeover"):
            master.execute("SET GLOBAL read_only = 1")
            await node.until(lambda: node.seen(master.key).read_only)
            node.analyze_now()
            assert master.variable("read_only") == "1"
        await node.until(lambda: master.variable("read_only") == "0", 30)
        await wait_for_recoveries(node)
        (recovery,) = await node.recoveries()
        assert (recovery.is_successful, recovery.successor_key) == (True, master.key)


@pytest.fixture(params=["mysql", "mariadb"])
def lossless(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    with running_topology(program, TopologySpec(replicas=2, semi_sync="lossless")) as topology:
        yield topology


async def test_a_master_blocked_by_semi_sync_gets_an_acknowledging_replica(
    lossless: MySQLTopology, tmp_path: Path
) -> None:
    """Semi-sync is enabled on as many replicas as the master waits for, in order of priority."""
    master, (other, preferred) = lossless.master, lossless.replicas
    is_mariadb = lossless.flavour.name == "mariadb"
    name = f"rpl_semi_sync_{'slave' if is_mariadb else 'replica'}_enabled"
    thread = f"{'SLAVE' if is_mariadb else 'REPLICA'} IO_THREAD"
    settings = {
        "RecoverLockedSemiSyncMaster": True,
        "ReasonableLockedSemiSyncMasterSeconds": 1,
        "DetectSemiSyncEnforcedQuery": f"SELECT IF(@@port = {preferred.port}, 2, 1)",
    }
    async with live_node(lossless, tmp_path, **settings) as node:
        for server in lossless.replicas:
            server.execute(f"SET GLOBAL {name} = 0", f"STOP {thread}", f"START {thread}")
        await wait_for_recoveries(node)
        (recovery, *_) = await node.recoveries()
        assert (recovery.is_successful, recovery.successor_key) == (True, master.key), node.messages
        assert (other.variable(name), preferred.variable(name)) == ("0", "1")
        master.execute("CREATE DATABASE is_acknowledged")
