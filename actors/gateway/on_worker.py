"""What gateways need on worker nodes, which lack the head's files and can lose contact with it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import replace
from typing import Any, cast

from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from actors.clients import GatewayClient, LeaderClient, TopologyClient
from actors.gateway.api_node import ApiNode
from actors.leadership import LeaderClock
from services.config import Settings
from services.host.clock import boottime
from services.host.tls_files import install_copies, local_path
from services.model.request_errors import NodeError
from services.store.errors import StoreUnavailableError
from services.store.store import Store

_CLOCK_SECONDS = 1.0
_STALE_SECONDS = 3.0  # Topology pushes about once a second
_SELF_REPORTS = ("leader-check", "health", "status")
_WILDCARD_HOSTS = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - only compared with the configured address
_LOOPBACK_HOSTS = frozenset({"localhost", "127.0.0.1", "::1"})


def listen_endpoint(settings: Settings, ray_address: str) -> tuple[str, int]:
    """Derive the listen address of a worker node's gateway from the head's ``ListenAddress``.

    Wildcard and loopback addresses are kept. Any other host is replaced with ``ray_address``.
    """
    host, port = settings.listen_endpoint
    return (host if host in _WILDCARD_HOSTS | _LOOPBACK_HOSTS else ray_address), port


class _StorePartProxy:
    def __init__(self, head: GatewayClient, part: str) -> None:
        self._head, self._part = head, part

    def __getattr__(self, method: str) -> Callable[..., Any]:
        if method.startswith("_"):
            raise AttributeError(method)

        async def read(*arguments: Any, **named: Any) -> Any:
            try:
                return await self._head.read(self._part, method, arguments, named)
            except NodeError as error:
                raise StoreUnavailableError(f"cannot reach the store on the head node: {error}") from None

        return read


class _StoreProxy:
    def __init__(self, head: GatewayClient) -> None:
        self._head = head

    def __getattr__(self, part: str) -> _StorePartProxy:
        if part.startswith("_"):
            raise AttributeError(part)
        return _StorePartProxy(self._head, part)


def head_store_proxy() -> Store:
    """Return a proxy that reads the store through the head's gateway, as the store may be a file there."""
    return cast(Store, _StoreProxy(GatewayClient()))


async def follow_leader(name: str, clock: LeaderClock) -> None:
    """Request the Leader's time forever, which also subscribes gateway ``name`` to election updates."""
    leader = LeaderClient()
    while True:
        sent_at = boottime()
        with contextlib.suppress(NodeError):
            clock.measured(sent_at, await leader.follow(name))
        await asyncio.sleep(_CLOCK_SECONDS)


async def copy_listener_files() -> None:
    install_copies(await TopologyClient().listener_files())


async def with_listener_files(settings: Settings) -> Settings:
    """Return the settings with TLS paths that this process can read. Raises NodeError."""
    if settings.UseSSL:
        await copy_listener_files()
    return replace(
        settings,
        SSLCertFile=local_path(settings.SSLCertFile),
        SSLPrivateKeyFile=local_path(settings.SSLPrivateKeyFile),
        SSLCAFile=local_path(settings.SSLCAFile),
    )


def refusing_when_stale(application: ASGIApp, node: ApiNode) -> ASGIApp:
    """Refuse API requests while the head is silent, because it may have replaced a master meanwhile."""

    async def guarded(scope: Scope, receive: Receive, send: Send) -> None:
        route = scope.get("path", "").partition("/api/")[2]
        if node.state_age_seconds < _STALE_SECONDS or not route or route.startswith(_SELF_REPORTS):
            await application(scope, receive, send)
            return
        message = "this Ray worker has lost contact with its head: ask the head or another worker"
        await JSONResponse({"Code": "ERROR", "Message": message, "Details": None}, 503)(scope, receive, send)

    return guarded
