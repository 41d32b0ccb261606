"""``GET /api/v2/stream`` sends server-sent events to the web UI. orchestrator has no such route."""

from __future__ import annotations

from starlette.responses import Response, StreamingResponse

from api.replies import plain
from api.routes.call import ToCall
from api.routes.routing import read_router, route

reads = read_router()
"""This router is left out of the OpenAPI document, which covers only finite responses."""

_HEADERS = {"cache-control": "no-store", "x-accel-buffering": "no"}  # stop nginx from buffering


@route(reads, "v2/stream")
async def stream(call: ToCall) -> Response:
    """Stream the status every second, plus events and changes to clusters, recoveries and watched servers."""
    if call.api.broadcast.is_full:
        return plain("Too many pages are open: close some browser tabs and try again\n", 503)
    if call.request.method == "HEAD":
        return Response(headers=_HEADERS, media_type="text/event-stream")
    hint = call.query("cluster")
    cluster = call.cluster(hint) if hint else None
    events = call.api.broadcast.read(cluster, call.request.headers.get("last-event-id", ""))
    return StreamingResponse(events, headers=_HEADERS, media_type="text/event-stream")
