"""Serves ``/metrics`` for Prometheus. docs/reference/metrics.md lists the metrics."""

from __future__ import annotations

from starlette.responses import Response

from api.replies import not_found
from api.routes.call import ToCall
from api.routes.routing import read_router, route

reads = read_router()
PATHS = ("/metrics",)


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

    overview = await call.api.overviews.of(call.node)  # it does not wait for a store that hangs
    families = [
        *node_families(call.node),
        *cluster_families(call.node, overview),
        *request_families(call.api.requests, call.api.failed_logins.count),
    ]
    return Response(render_metrics(families), headers={"content-type": CONTENT_TYPE})
