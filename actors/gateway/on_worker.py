"""Address, store and clock of a gateway on a worker node, which cannot read the head's files."""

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
from services.node.store_reads import StoreReads
from services.store.errors import StoreUnavailableError

__all__ = ["follow_leader", "listen_endpoint", "reads_of_the_head"]

_CLOCK_SECONDS = 1.0
_EVERYWHERE = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - an address that is configured
_LOCAL = frozenset({"localhost", "127.0.0.1", "::1"})


def listen_endpoint(settings: Settings, ray_address: str) -> tuple[str, int]:
    """Where a gateway on the Ray node at ``ray_address`` listens, by the head's ``ListenAddress``.

    As the head's where that means the same on each host; an address of the head becomes that of the Ray node.
    """
    host, port = settings.listen_endpoint
    return (host if host in _EVERYWHERE | _LOCAL else ray_address), port


class _Part:
    def __init__(self, head: GatewayClient, part: str) -> None:
        self._head, self._part = head, part

    def __getattr__(self, method: str) -> Callable[..., Any]:
        if method.startswith("_"):
            raise AttributeError(method)

        async def read(*arguments: Any, **named: Any) -> Any:
            try:
                return await self._head.read(self._part, method, arguments, named)
            except NodeError as error:
                raise StoreUnavailableError(f"the head has the store, and is not reached: {error}") from None

        return read


class _Reads:
    def __init__(self, head: GatewayClient) -> None:
        self._head = head

    def __getattr__(self, part: str) -> _Part:
        if part.startswith("_"):
            raise AttributeError(part)
        return _Part(self._head, part)


def reads_of_the_head() -> StoreReads:
    """The store, which may be a file of the head's, read by the gateway there."""
    return cast(StoreReads, _Reads(GatewayClient()))


async def follow_leader(name: str, clock: LeaderClock) -> None:
    """Run this for ever in the gateway ``name``: the Leader informs gateways that request its time."""
    leader = LeaderClient()
    while True:
        sent_at = boottime()
        with contextlib.suppress(NodeError):
            clock.measured(sent_at, await leader.follow(name))
        await asyncio.sleep(_CLOCK_SECONDS)
