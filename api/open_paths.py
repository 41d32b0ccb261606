"""Exempts some paths from authentication, because load balancers, kubelets and scrapers have no password."""

from __future__ import annotations

from collections.abc import Collection

from starlette.types import ASGIApp, Receive, Scope, Send

from api.auth import Caller
from services.node.interface import Node

__all__ = ["PublicPathsMiddleware"]


class PublicPathsMiddleware:
    """Middleware that runs before authentication and grants read-only access to the public paths.

    The ``metrics`` paths reveal cluster and server names, so they require ``PrometheusWithoutPassword``.
    """

    def __init__(
        self, app: ASGIApp, node: Node, *, always: Collection[str], metrics: Collection[str]
    ) -> None:
        self._app = app
        self._node = node
        self._always = frozenset(always)
        self._metrics = frozenset(metrics)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        is_known = "caller" in scope.get("state", {})
        if scope["type"] == "http" and not is_known and self._is_public(scope["path"]):
            scope.setdefault("state", {})["caller"] = Caller(may_change=False)
        await self._app(scope, receive, send)

    def _is_public(self, path: str) -> bool:
        is_open_scrape = path in self._metrics and self._node.settings.PrometheusWithoutPassword
        return is_open_scrape or path in self._always
