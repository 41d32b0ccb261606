"""Discovers servers in the background, checking each once with limited concurrency.

As with synchronous discovery, an unreachable server is not added; an event reports the failure. The queue is
lost if the actor dies, in which case the client must repeat its request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from services.model.keys import InstanceKey
from services.model.request_errors import NodeError, UnavailableError

AT_ONCE = 32
WAITING_MAX = 10_000


class BackgroundDiscovery:
    """The discovery queue. If ``check`` raises NodeError, ``failed`` is called with the reason."""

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
        """Queue a server for discovery. Raises UnavailableError if the queue is full."""
        if key in self._waiting:
            return
        if len(self._waiting) >= WAITING_MAX:
            raise UnavailableError(
                f"{key}: {WAITING_MAX} servers are already queued for discovery; try again later"
            )
        self._waiting.add(key)
        self._spawn(self._discover(key))

    async def _discover(self, key: InstanceKey) -> None:
        try:
            async with self._slots:
                await self._check(key)
        except NodeError as error:
            self._failed(key, str(error))
        finally:
            self._waiting.discard(key)
