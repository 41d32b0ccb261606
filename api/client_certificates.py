"""Checks client certificates when mutual TLS is enabled."""

from __future__ import annotations

from collections.abc import Collection

from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from services.node.interface import Node


class ClientCertificateMiddleware:
    """Rejects callers that have no certificate signed by the CA, or whose OU is not in ``SSLValidOUs``.

    The ``status`` paths require a certificate only with ``StatusOUVerify``. Forwarded requests do not require
    one, because the forwarding node signs them.
    """

    def __init__(self, app: ASGIApp, node: Node, *, status: Collection[str]) -> None:
        self._app = app
        self._node = node
        self._status = frozenset(status)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        reason = self._rejection_reason(scope) if scope["type"] == "http" else ""
        if reason:
            await PlainTextResponse(reason, status_code=401)(scope, receive, send)
            return
        await self._app(scope, receive, send)

    def _rejection_reason(self, scope: Scope) -> str:
        settings, state = self._node.settings, scope.get("state", {})
        if not settings.UseMutualTLS or "caller" in state:
            return ""
        if scope["path"] in self._status and not settings.StatusOUVerify:
            return ""
        if state.get("is_own"):
            return ""
        units = state.get("units")
        if units is None:
            return "Not Authorized: a client certificate signed by the CA in SSLCAFile is required"
        if settings.SSLValidOUs and units.isdisjoint(settings.SSLValidOUs):
            names = ", ".join(sorted(units)) or "none"
            return f"Not Authorized: the certificate's organisational unit ({names}) is not in SSLValidOUs"
        return ""
