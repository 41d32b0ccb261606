"""The listen address, store access and clock for gateways on worker nodes, which lack the head's files."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any, cast

from actors.clients import GatewayClient, LeaderClient
from actors.leadership import LeaderClock
from services.config import Settings
from services.host.clock import boottime
from services.model.request_errors import NodeError
from services.store.errors import StoreUnavailableError
from services.store.store import Store

__all__ = ["follow_leader", "head_store_proxy", "listen_endpoint"]

_CLOCK_SECONDS = 1.0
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
