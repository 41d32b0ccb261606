"""Tells the routine jobs whether they can count on the durability policy."""

from __future__ import annotations

from dataclasses import replace

from services.model.topology.tree import Cluster, Topology
from services.node.interface import Node
from services.node.verdicts import read_stored_blockers
from services.recovery.failover.outlook import build_outlook, simulate_master_failure


async def is_healing_paused(node: Node, cluster: Cluster, topology: Topology) -> bool:
    supposed = simulate_master_failure(cluster, topology, node.settings)
    holding = replace(await read_stored_blockers(node.store), acting=node.acting().node)
    return build_outlook(supposed, node.settings, holding).is_healing_paused
