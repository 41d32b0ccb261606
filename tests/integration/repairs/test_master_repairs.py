"""Repairs of dead co-masters and read-only masters, on real servers."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from services.host.times import utc_now
from services.model.records.cluster_record import WriteState
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.integration.repairs.repair_steps import SETTINGS, source_names, wait_for_recoveries
from tests.support.changes.dba_actions import detach, execute, is_writable
from tests.support.changes.replica_moves import Moves, running_topology
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long


@pytest.fixture(scope="module", params=["mysql", "mariadb"])
def topology(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    with running_topology(program, TopologySpec(replicas=3, replica_net_timeout=4)) as topology:
        yield topology


@pytest.mark.essential_cases("mariadb")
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


@pytest.mark.essential_cases("mariadb")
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


async def test_a_scripted_switch_is_not_interrupted_by_the_repair_of_a_read_only_master(
    topology: MySQLTopology, tmp_path: Path
) -> None:
    Moves.fresh(topology)
    old, new, *others = topology.servers
    async with live_node(topology, tmp_path, RecoverNonWriteableMaster=True, **SETTINGS) as node:
        await node.until(lambda: node.seen(old.key).cluster_record.writes is WriteState.WRITABLE)
        old.execute("SET GLOBAL read_only = 1")
        await node.until(lambda: node.seen(old.key).read_only)
        node.analyze_now()
        await asyncio.sleep(1)  # the script waits for the replicas to catch up
        assert not is_writable(old)

        detach(new)
        new.execute("SET GLOBAL read_only = 0")
        assert list(filter(is_writable, topology.servers)) == [new]
        for replica in (*others, old):
            execute(replica, "STOP REPLICA")
            topology._replicate(replica, new)
        await node.until(lambda: node.seen(old.key).cluster_name == str(new.key))
        assert not await node.recoveries()
