"""Routes with measurements of this node: polls, queries of the store, writes of instances.

There is no queue of polls, as each server has its own probe: ``Active`` is the number of polls that ran in a
second, and ``Queued`` is always 0. Polls do not wait for the store, which is written later.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from starlette.responses import Response

from api.replies import bare
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare
from api.routes.routing import reading_router, route
from api.wire import json_types
from api.wire.metrics import (
    check_to_wire,
    checks_to_wire,
    flush_to_wire,
    flushes_to_wire,
    queries_to_wire,
    query_to_wire,
    queue_to_wire,
)
from services.monitoring.measuring.distribution import concurrent_checks
from services.monitoring.measuring.samples import CheckSample

__all__ = ["reads"]

reads = reading_router()

_QUEUES: dict[str, Callable[[CheckSample], bool]] = {
    "DEFAULT": lambda check: not check.error,
    "DEADINSTANCES": lambda check: bool(check.error),
}
_SECONDS_MAX = 24 * 3600


def _since(call: Call) -> tuple[float, int]:
    """The begin of the period, and its length in seconds."""
    seconds = min(call.number(call.param("seconds"), "a number of seconds"), _SECONDS_MAX)
    return time.time() - seconds, seconds


def _checks(call: Call) -> list[CheckSample]:
    since, _ = _since(call)
    return [check for check in call.node.measured.checks if check.at >= since]


@route(reads, "discovery-metrics-raw/:seconds", reply=Bare(list[json_types.DiscoveryMetric]))
async def checks(call: ToCall) -> Response:
    """Every poll of the last seconds."""
    return bare([check_to_wire(check) for check in _checks(call)])


@route(reads, "discovery-metrics-aggregated/:seconds", reply=Bare(json_types.AggregatedDiscoveryMetrics))
async def checks_aggregated(call: ToCall) -> Response:
    """Statistics of the polls of the last seconds."""
    return bare(checks_to_wire(_checks(call)))


@route(
    reads,
    "discovery-queue-metrics-raw/:seconds",
    "discovery-queue-metrics-raw/:queue/:seconds",
    reply=Bare(list[json_types.QueueMetric]),
)
async def queue(call: ToCall) -> Response:
    """The number of polls in each of the last seconds; DEADINSTANCES: of those that failed."""
    return bare([{"Active": count, "Queued": 0} for count in _counts(call)])


@route(
    reads,
    "discovery-queue-metrics-aggregated/:seconds",
    "discovery-queue-metrics-aggregated/:queue/:seconds",
    reply=Bare(json_types.AggregatedQueueMetrics),
)
async def queue_aggregated(call: ToCall) -> Response:
    """Statistics of the number of polls per second."""
    return bare(queue_to_wire(_counts(call)))


def _counts(call: Call) -> Sequence[int]:
    name = call.param("queue") or "DEFAULT"
    if name not in _QUEUES:
        raise BadRequestError(f"No queue has the name {name}: there are {' and '.join(_QUEUES)}")
    _, seconds = _since(call)
    kept = min(seconds, call.settings.DiscoveryCollectionRetentionSeconds)
    fits = _QUEUES[name] if call.param("queue") else lambda _check: True
    return concurrent_checks([check for check in call.node.measured.checks if fits(check)], time.time(), kept)


@route(reads, "backend-query-metrics-raw/:seconds", reply=Bare(list[json_types.BackendMetric]))
async def queries(call: ToCall) -> Response:
    """Every transaction in the store in the last seconds."""
    since, _ = _since(call)
    return bare([query_to_wire(one) for one in call.node.measured.queries if one.at >= since])


@route(reads, "backend-query-metrics-aggregated/:seconds", reply=Bare(json_types.AggregatedBackendMetrics))
async def queries_aggregated(call: ToCall) -> Response:
    """Statistics of the transactions in the store."""
    since, _ = _since(call)
    return bare(queries_to_wire([one for one in call.node.measured.queries if one.at >= since]))


@route(reads, "write-buffer-metrics-raw/:seconds", reply=Bare(list[json_types.WriteMetric]))
async def flushes(call: ToCall) -> Response:
    """Every write of instances to the store in the last seconds."""
    since, _ = _since(call)
    return bare([flush_to_wire(one) for one in call.node.measured.flushes if one.at >= since])


@route(reads, "write-buffer-metrics-aggregated/:seconds", reply=Bare(json_types.AggregatedWriteMetrics))
async def flushes_aggregated(call: ToCall) -> Response:
    """Statistics of the writes of instances."""
    since, _ = _since(call)
    found = [one for one in call.node.measured.flushes if one.at >= since]
    return bare(flushes_to_wire(found, call.settings))
