"""Discovery in the background: each server is checked once, a few at a time, and no request waits for it.

A server that does not answer is not added, as with a request that waits; an event reports it. What is queued
here is lost with the actor: its client has to request it again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from services.model.keys import InstanceKey
from services.model.request_errors import NodeError, UnavailableError

__all__ = ["BackgroundDiscovery"]

AT_ONCE = 32
WAITING_MAX = 10_000


class BackgroundDiscovery:
    """``check`` raises NodeError if it does not add the server; ``failed`` is called with the reason."""

    def __init__(
        self,
        check: Callable[[InstanceKey], Coroutine[Any, Any, object]],
        failed: Callable[[InstanceKey, str], None],
        spawn: Callable[[Coroutine[Any, Any, None]], None],
    ) -> None:
        self._check, self._failed, self._spawn = check, failed, spawn
        self._waiting: set[InstanceKey] = set()
        self._slots = asyncio.Semaphore(AT_ONCE)

    def add(self, key: InstanceKey) -> None:
        """Raises UnavailableError if too many wait; nothing is done then."""
        if key in self._waiting:
            return
        if len(self._waiting) >= WAITING_MAX:
            raise UnavailableError(
                f"{key}: {WAITING_MAX} servers are queued for discovery already; try again later"
            )
        self._waiting.add(key)
        self._spawn(self._one(key))

    async def _one(self, key: InstanceKey) -> None:
        try:
            async with self._slots:
                await self._check(key)
        except NodeError as error:
            self._failed(key, str(error))
        finally:
            self._waiting.discard(key)
