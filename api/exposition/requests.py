"""Counts the requests served by this gateway, by route and HTTP status."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from starlette.types import ASGIApp, Message, Receive, Scope, Send

from services.monitoring.measuring.totals import Histogram

if TYPE_CHECKING:
    from prometheus_client.metrics_core import Metric


_BOUNDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0)
_API = "/api/"
_LONG_LIVED_ROUTES = frozenset({"/events", "/v2/stream"})
"""Long-polling and streaming routes, which are excluded from the duration histogram."""


@dataclass(slots=True)
class RequestTotals:
    """Request counts by route template and status. Unknown routes count as "", which bounds the series."""

    requests: Counter[tuple[str, str]] = field(default_factory=Counter)
    seconds: Histogram = field(default_factory=lambda: Histogram(_BOUNDS))


class RequestCounter:
    def __init__(self, app: ASGIApp, totals: RequestTotals) -> None:
        self._app = app
        self._totals = totals

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        began, status = time.perf_counter(), 500  # stays 500 if the handler crashes

        async def send_noting_status(message: Message) -> None:
            nonlocal status
            if message["type"] == "http.response.start":
                status = message["status"]
            await send(message)

        try:
            await self._app(scope, receive, send_noting_status)
        finally:
            route = _route_label(scope)
            self._totals.requests[route, str(status)] += 1
            if route not in _LONG_LIVED_ROUTES:
                self._totals.seconds.add(time.perf_counter() - began)


def _route_label(scope: Scope) -> str:
    """Return the route's path template without the API prefix, which only some FastAPI versions include."""
    path: str = getattr(scope.get("route"), "path_format", "")
    return "/" + path.partition(_API)[2] if _API in path else path


def request_families(totals: RequestTotals, failed_logins: int) -> Iterator[Metric]:
    from api.exposition.families import counter, histogram

    help_text = "Number of requests served by this gateway."
    yield counter("orchestray_api_requests_total", help_text, ("route", "status"), totals.requests)
    help_text = "Number of passwords and tokens that this gateway has refused."
    yield counter("orchestray_api_failed_logins_total", help_text, (), {(): failed_logins})
    help_text = "Request duration, excluding requests that wait for events."
    yield histogram("orchestray_api_request_duration_seconds", help_text, totals.seconds)
