"""Counts the requests that this gateway answers, by route and status."""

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

__all__ = ["RequestCounter", "RequestTotals", "request_families"]

_BOUNDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0)
_API = "/api/"
_WAITING = frozenset({"/events", "/v2/stream"})
"""Requests for these routes last long on purpose."""


@dataclass(slots=True)
class RequestTotals:
    """By the path of the route, with its parameters by name, and by status. A route that does not exist is
    "": so there are no more than the application has."""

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
        began, status = time.perf_counter(), 500  # of a request that crashes

        async def send_noting_status(message: Message) -> None:
            nonlocal status
            if message["type"] == "http.response.start":
                status = message["status"]
            await send(message)

        try:
            await self._app(scope, receive, send_noting_status)
        finally:
            route = _name_of(scope)
            self._totals.requests[route, str(status)] += 1
            if route not in _WAITING:
                self._totals.seconds.add(time.perf_counter() - began)


def _name_of(scope: Scope) -> str:
    """Without what is before the paths of the API, which not every version of FastAPI has here."""
    path: str = getattr(scope.get("route"), "path_format", "")
    return "/" + path.partition(_API)[2] if _API in path else path


def request_families(totals: RequestTotals) -> Iterator[Metric]:
    from api.exposition.families import counter, histogram

    meaning = "Requests that this gateway answered."
    yield counter("orchestray_api_requests_total", meaning, ("route", "status"), totals.requests)
    meaning = "Time that it took, without requests that wait for events."
    yield histogram("orchestray_api_request_duration_seconds", meaning, totals.seconds)
