"""Gathers what the plan of a rolling restart needs from the node."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from services.analysis.families import Family, family_of
from services.config import settings_for
from services.host.times import add_seconds, utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY
from services.model.request_errors import UnknownInstanceError
from services.model.topology.tree import Cluster, Topology
from services.node.interface import Node
from services.planning.operations.rolling_restart import RestartPlan, plan_rolling_restart
from services.planning.setup.model import ServerSetup
from services.policies.operations import operation_policy
from services.routine.healing_pauses import is_healing_paused
from services.store.recoveries import RecoveryFilter


async def restart_plan(
    node: Node, member: InstanceKey, since: str, setup: ServerSetup | None
) -> tuple[RestartPlan, Cluster, Topology]:
    """Plan a rolling restart in which the servers that started at ``since`` or later are done.

    Return the plan with the snapshot that it was made from.
    """
    topology = node.topology
    family = family_of(topology, member)
    cluster, servers = family.cluster, family.servers(topology)
    if (master := topology.instances.get(cluster.master_key)) is None:
        raise UnknownInstanceError(f"Cannot read instance: {cluster.master_key}")
    policy = operation_policy(settings_for(node.settings, cluster.name, cluster.alias), "").takeover.promotion
    durability = replace(policy.durability, is_paused=await is_healing_paused(node, cluster, topology))
    policy = replace(policy, durability=durability)
    done = _started_since(servers, since) if since else ()
    plan = plan_rolling_restart(
        master, servers, policy, deposed=family.old_masters, done=done, is_resumed=bool(since), setup=setup
    )
    return plan, cluster, topology


async def master_at(node: Node, family: Family, since: str) -> InstanceKey:
    """Return the server that was the master at that time, according to the latest changes of master."""
    which = RecoveryFilter(cluster_id=family.cluster.id)
    replaced = [
        change.analysis_entry.analyzed_instance_key
        for change in await node.store.recoveries.page(which, now=utc_now())
        if change.recovery_start_timestamp >= since
        and change.is_successful
        and change.recovery_type != NOT_MASTER_RECOVERY
    ]
    return replaced[-1] if replaced else family.cluster.master_key


def _started_since(servers: Collection[Instance], since: str) -> set[InstanceKey]:
    """Compare on this node's clock, because those of the servers may differ from it."""
    return {
        server.key
        for server in servers
        if server.last_seen_timestamp
        and add_seconds(server.last_seen_timestamp, -server.uptime_seconds) >= since
    }
