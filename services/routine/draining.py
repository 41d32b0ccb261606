"""Waits for the readers of a server to leave, before it is restarted or retired."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from contextlib import suppress
from dataclasses import replace
from functools import partial

from services.analysis.families import family_of
from services.changes.patience import before_any_change, patiently
from services.model.durability_policy import is_excluded_from_automation
from services.model.keys import InstanceKey
from services.model.plurals import pluralize
from services.model.request_errors import NodeError
from services.node.interface import Node
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.registrations.servers import BeginDowntime, EndDowntime
from services.routine.healing_pauses import is_healing_paused

_NOTICE_SECONDS = 3.0
"""How long the proxies need to learn that a reader has left. HAProxy's default is a check every 2 s."""
_DRAIN_SECONDS = 20.0
_COUNT_SECONDS = 0.1
_SAMPLES = 8
"""One sample would often miss a client that connects for each request."""
_RETIRING_SECONDS = 120


async def await_readers(node: Node, key: InstanceKey) -> int:
    """Wait for the clients of a downtimed server to leave, and return how many are still active."""
    deadline, count = time.monotonic() + _DRAIN_SECONDS, partial(node.count_clients, key)
    await asyncio.sleep(_NOTICE_SECONDS)
    counts = deque([await patiently(count)], maxlen=_SAMPLES)
    while (any(counts) or len(counts) < _SAMPLES) and time.monotonic() < deadline:
        await asyncio.sleep(_COUNT_SECONDS)
        counts.append(await patiently(count))
    return max(counts)


async def retire(node: Node, request: OperationRequest, *, dry_run: bool) -> OperationResult:
    """Drain a server, and run the operation that retires it. Raises NodeError."""
    key, by = request.key, request.by
    family = family_of(node.topology, key)
    is_paused = await is_healing_paused(node, family.cluster, node.topology)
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
