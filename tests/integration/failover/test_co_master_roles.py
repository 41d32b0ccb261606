"""The writable one of two co-masters is treated as the master, whichever was recorded before."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.conftest import MakeTopology
from tests.integration.repairs.repair_steps import source_names, wait_for_recoveries
from tests.support.changes.replica_moves import Moves
from tests.support.nodes.live_node import live_node

pytestmark = pytest.mark.long


@pytest.mark.parametrize("dies", ["later", "at once", "while the node is down"])
async def test_failover_follows_co_master_roles_that_were_swapped_manually(
    make_each_topology: MakeTopology, tmp_path: Path, dies: str
) -> None:
    topology = make_each_topology(replicas=2, semi_sync=None)
    moves = Moves.fresh(topology)
    await moves("relocate b a")
    await moves("make-co-master a")
    passive, active = topology.master, moves.servers["a"]
    async with live_node(topology, tmp_path) as node:
        passive.execute("SET GLOBAL read_only = 1")
        active.execute("SET GLOBAL read_only = 0")
        if dies == "at once":
            node.request_poll(active.key)
            await node.until(lambda: not node.seen(active.key).read_only)
        else:
            node.request_poll(active.key, passive.key)
            await node.until(lambda: node.views()[0].cluster.master_key == active.key)
        if dies != "while the node is down":
            active.kill()
            await wait_for_recoveries(node)
        else:
            node._store_sync.save(node.inventory.instances.values())
    if active.is_running:
        active.kill()
        async with live_node(topology, tmp_path) as node:
            await wait_for_recoveries(node)
    assert node.promoted_to == [passive.key], node.messages
    assert moves.harness.writable() == [passive]
    assert source_names(moves, "b") == ["m"]
