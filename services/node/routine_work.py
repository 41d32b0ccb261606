"""The node's part of the routine jobs: draining a server, retiring it, and planning a rolling restart."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from functools import partial

from services.analysis.families import Family, families_of
from services.changes.patience import before_any_change, patiently
from services.config import settings_for
from services.host.times import add_seconds, utc_now
from services.model.durability_policy import is_excluded_from_automation
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import pluralize
from services.model.records.recoveries import NOT_MASTER_RECOVERY
from services.model.request_errors import (
    NodeError,
    UnknownInstanceError,
)
from services.model.topology.tree import Cluster, Topology
from services.node.interface import Node
from services.node.verdicts import read_stored_blockers
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.operations.rolling_restart import RestartPlan, plan_rolling_restart
from services.planning.setup.model import ServerSetup
from services.policies.operations import operation_policy
from services.recovery.failover.outlook import build_outlook, simulate_master_failure
from services.registrations.servers import BeginDowntime, EndDowntime
from services.store.recoveries import RecoveryFilter

__all__ = ["await_readers", "family_of", "master_at", "restart_plan", "retire"]

_NOTICE_SECONDS = 3.0
"""How long the proxies need to learn that a reader has left. HAProxy's default is a check every 2 s."""
_DRAIN_SECONDS = 20.0
_COUNT_SECONDS = 0.1
_SAMPLES = 8
"""One sample would often miss a client that connects for each request."""
_RETIRING_SECONDS = 120


def family_of(topology: Topology, key: InstanceKey) -> Family:
    """Return the cluster of a server, also if it is an old master. Raises UnknownInstanceError."""
    for family in families_of(topology):
        if any(key in tree.instance_keys for tree in family.trees):
            return family
    raise UnknownInstanceError(f"Cannot read instance: {key}")


async def await_readers(node: Node, key: InstanceKey) -> int:
    """Wait for the clients of a downtimed server to leave, and return how many are still active."""
    deadline, count = time.monotonic() + _DRAIN_SECONDS, partial(node.count_clients, key)
    await asyncio.sleep(_NOTICE_SECONDS)
    counts = deque([await patiently(count)], maxlen=_SAMPLES)
    while (any(counts) or len(counts) < _SAMPLES) and time.monotonic() < deadline:
        await asyncio.sleep(_COUNT_SECONDS)
        counts.append(await patiently(count))
    return max(counts)


async def _is_healing_paused(node: Node, cluster: Cluster, topology: Topology) -> bool:
    supposed = simulate_master_failure(cluster, topology, node.settings)
    holding = replace(await read_stored_blockers(node.store), acting=node.acting().node)
    return build_outlook(supposed, node.settings, holding).is_healing_paused


async def retire(node: Node, request: OperationRequest, *, dry_run: bool) -> OperationResult:
    """Drain a server, and run the operation that retires it. Raises NodeError."""
    key, by = request.key, request.by
    family = family_of(node.topology, key)
    is_paused = await _is_healing_paused(node, family.cluster, node.topology)
    request = replace(request, other=family.cluster.master_key, is_paused=is_paused)
    planned = await node.operate(request, dry_run=True)
    if dry_run:
        return planned
    server = node.topology.instances.get(key)
    is_draining = bool(planned.plan.steps) and server is not None and not is_excluded_from_automation(server)
    try:
        clients = await _drain(node, request, is_downtime_due=is_draining) if planned.plan.steps else 0
        result = await node.operate(request, dry_run=False)
    except NodeError:
        if is_draining:
            with suppress(NodeError):
                await node.register(EndDowntime(key=key, by=by))
        raise
    if clients:
        warning = f"it still has {pluralize(clients, 'client connection')}, and its data is no longer updated"
        plan = replace(result.plan, warning="; ".join(filter(None, (result.plan.warning, warning))))
        return replace(result, plan=plan)
    return result


async def _drain(node: Node, request: OperationRequest, *, is_downtime_due: bool) -> int:
    """Give the readers time to leave, and return how many client connections remain."""
    key, by = request.key, request.by
    downtime = BeginDowntime(
        key=key, owner=by or "orchestray", reason="retiring", seconds=_RETIRING_SECONDS, by=by
    )
    async with before_any_change():
        if is_downtime_due:
            await patiently(partial(node.register, downtime))
        await await_readers(node, key)
        return await patiently(partial(node.count_clients, key, with_idle=True))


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
    durability = replace(policy.durability, is_paused=await _is_healing_paused(node, cluster, topology))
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
