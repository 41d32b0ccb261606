"""Routes that report this node's measurements of polls, store queries and instance writes.

Each server has its own probe, so there is no poll queue: ``Active`` is the number of polls that ran in a
given second, and ``Queued`` is always 0. Polls do not wait for the store, which is written asynchronously.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare
from api.routes.routing import read_router, route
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
from services.monitoring.measuring.samples import CheckSample, FlushSample, QuerySample

reads = read_router()

_QUEUES: dict[str, Callable[[CheckSample], bool]] = {
    "DEFAULT": lambda check: not check.error,
    "DEADINSTANCES": lambda check: bool(check.error),
}
_SECONDS_MAX = 24 * 3600


def _requested_seconds(call: Call) -> int:
    return min(call.number(call.param("seconds"), "a number of seconds"), _SECONDS_MAX)


def _recent[Sample: (CheckSample, QuerySample, FlushSample)](
    call: Call, samples: Iterable[Sample]
) -> list[Sample]:
    """Return the samples that were taken in the requested period."""
    since = time.time() - _requested_seconds(call)
    return [sample for sample in samples if sample.at >= since]


@route(reads, "discovery-metrics-raw/:seconds", reply=Bare(list[json_types.DiscoveryMetric]))
async def checks(call: ToCall) -> Response:
    """List all polls in the last ``seconds`` seconds."""
    return json_reply([check_to_wire(check) for check in _recent(call, call.node.measured.checks)])


@route(reads, "discovery-metrics-aggregated/:seconds", reply=Bare(json_types.AggregatedDiscoveryMetrics))
async def checks_aggregated(call: ToCall) -> Response:
    """Return statistics on the polls in the last ``seconds`` seconds."""
    return json_reply(checks_to_wire(_recent(call, call.node.measured.checks)))


@route(
    reads,
    "discovery-queue-metrics-raw/:seconds",
    "discovery-queue-metrics-raw/:queue/:seconds",
    reply=Bare(list[json_types.QueueMetric]),
)
async def queue(call: ToCall) -> Response:
    """List the number of polls in each second of the period. DEADINSTANCES counts only failed polls."""
    return json_reply([{"Active": count, "Queued": 0} for count in _polls_per_second(call)])


@route(
    reads,
    "discovery-queue-metrics-aggregated/:seconds",
    "discovery-queue-metrics-aggregated/:queue/:seconds",
    reply=Bare(json_types.AggregatedQueueMetrics),
)
async def queue_aggregated(call: ToCall) -> Response:
    """Return statistics on the number of polls per second."""
    return json_reply(queue_to_wire(_polls_per_second(call)))


def _polls_per_second(call: Call) -> Sequence[int]:
    name = call.param("queue") or "DEFAULT"
    if name not in _QUEUES:
        raise BadRequestError(f"Unknown queue {name}: the queues are {' and '.join(_QUEUES)}")
    kept = min(_requested_seconds(call), call.settings.DiscoveryCollectionRetentionSeconds)
    keep = _QUEUES[name] if call.param("queue") else lambda _check: True
    return concurrent_checks([check for check in call.node.measured.checks if keep(check)], time.time(), kept)


@route(reads, "backend-query-metrics-raw/:seconds", reply=Bare(list[json_types.BackendMetric]))
async def queries(call: ToCall) -> Response:
    """List all store transactions in the last ``seconds`` seconds."""
    return json_reply([query_to_wire(query) for query in _recent(call, call.node.measured.queries)])


@route(reads, "backend-query-metrics-aggregated/:seconds", reply=Bare(json_types.AggregatedBackendMetrics))
async def queries_aggregated(call: ToCall) -> Response:
    """Return statistics on store transactions."""
    return json_reply(queries_to_wire(_recent(call, call.node.measured.queries)))


@route(reads, "write-buffer-metrics-raw/:seconds", reply=Bare(list[json_types.WriteMetric]))
async def flushes(call: ToCall) -> Response:
    """List all writes of instances to the store in the last ``seconds`` seconds."""
    return json_reply([flush_to_wire(flush) for flush in _recent(call, call.node.measured.flushes)])


@route(reads, "write-buffer-metrics-aggregated/:seconds", reply=Bare(json_types.AggregatedWriteMetrics))
async def flushes_aggregated(call: ToCall) -> Response:
    """Return statistics on the writes of instances to the store."""
    return json_reply(flushes_to_wire(_recent(call, call.node.measured.flushes), call.settings))
