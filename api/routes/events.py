"""``GET /api/events`` returns this node's events by long polling. orchestrator has no such route.

``since=N`` selects the events with a sequence number above N, and ``wait=S`` waits up to S seconds (at most
30) for the first one. A client starts with 0 and then passes the highest ``Seq`` it has seen. A gap in the
sequence means that the client was too slow or that the node restarted.
"""

from __future__ import annotations

import math

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Bare, Parameter
from api.routes.routing import read_router, route
from api.wire import json_types
from api.wire.events import event_to_wire

WAIT_MAX_SECONDS = 30.0
WAITING_MAX = 200
"""Once this many requests are waiting, further requests return immediately."""

reads = read_router()


@route(
    reads,
    "events",
    reply=Bare(list[json_types.Event]),
    query={
        "since": Parameter("sequence number of the last event received", {"type": "integer", "minimum": 0}),
        "wait": Parameter("seconds to wait for an event, at most 30", {"type": "number", "minimum": 0}),
    },
)
async def events(call: ToCall) -> Response:
    """List the events after a sequence number, oldest first. With ``wait``, wait for the first event."""
    since = _parse_since(call.query("since"))
    wait_seconds = _parse_wait_seconds(call.query("wait"))
    if call.api.waiting >= WAITING_MAX:
        wait_seconds = 0.0
    call.api.waiting += 1
    try:
        new_events = await call.node.events.wait(since, wait_seconds)
    finally:
        call.api.waiting -= 1
    return json_reply([event_to_wire(event) for event in new_events])


def _parse_since(text: str) -> int:
    if text and not (text.isascii() and text.isdecimal() and len(text) <= 18):
        raise BadRequestError(f"since must be an event sequence number, not {text}")
    return int(text or 0)


def _parse_wait_seconds(text: str) -> float:
    try:
        seconds = float(text or 0)
    except ValueError:
        seconds = math.nan
    if not seconds >= 0:  # also rejects NaN
        raise BadRequestError(f"wait must be a number of seconds, not {text}")
    return min(seconds, WAIT_MAX_SECONDS)
