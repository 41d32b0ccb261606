"""Serves ``/metrics`` for Prometheus. docs/operate/monitoring.md lists the metrics."""

from __future__ import annotations

import asyncio

from starlette.responses import Response

from api.replies import not_found
from api.routes.call import Call, ToCall
from api.routes.routing import read_router, route
from services.host.timeouts import wait_for
from services.recovery.failover.outlook import Outlook, build_outlook
from services.views.overview import read_recovery_blockers

__all__ = ["PATHS", "reads"]

reads = read_router()
PATHS = ("/metrics",)

_STORE_SECONDS = 1.0
"""The longest time that a scrape waits for the store. Metrics matter most when something is hanging."""


@route(reads, "metrics")
async def metrics(call: ToCall) -> Response:
    """Return this node's counters and the state of the clusters in Prometheus format."""
    if not call.settings.PrometheusEnabled:
        return not_found()
    # Import on the first scrape, so that a node that is never scraped does not load these modules.
    from api.exposition.clusters import cluster_families
    from api.exposition.families import CONTENT_TYPE, render_metrics
    from api.exposition.node import node_families
    from api.exposition.requests import request_families

    outlooks = await _failover_outlooks(call)
    families = [
        *node_families(call.node),
        *cluster_families(call.node, outlooks),
        *request_families(call.api.requests),
    ]
    return Response(render_metrics(families), headers={"content-type": CONTENT_TYPE})


async def _failover_outlooks(call: Call) -> tuple[Outlook, ...]:
    """Return the failover predictions. If the store is unavailable, return none rather than wrong ones."""
    try:
        holding = await wait_for(read_recovery_blockers(call.node), _STORE_SECONDS)
    except asyncio.TimeoutError:
        return ()
    if holding.store_error:
        return ()
    scenarios = await call.api.outlooks.predict_all(call.topology, call.settings)
    return tuple(build_outlook(scenario, call.settings, holding) for scenario in scenarios)
