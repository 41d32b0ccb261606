"""``/health/…`` serves checks for Kubernetes and load balancers, with the same responses as orchestrator 4.

These routes need no password and return only a short status. ``/api/health`` gives the details.
"""

from __future__ import annotations

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import ToCall
from api.routes.routing import read_router, route

reads = read_router()
PATHS = ("/health/live", "/health/ready", "/health/leader")


@route(reads, "health/live")
async def live(_call: ToCall) -> Response:
    """Report that this process is serving requests."""
    return json_reply({"status": "alive"})


@route(reads, "health/ready")
async def ready(call: ToCall) -> Response:
    """Report whether this node is healthy and knows a leader."""
    is_ready = call.node.status().healthy
    return json_reply({"status": "ready" if is_ready else "not ready"}, 200 if is_ready else 503)


@route(reads, "health/leader")
async def leader(call: ToCall) -> Response:
    """Report whether this node is the leader."""
    is_leader = call.node.status().is_leader
    return json_reply({"status": "leader" if is_leader else "not leader"}, 200 if is_leader else 503)
