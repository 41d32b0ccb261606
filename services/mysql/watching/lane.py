"""A watcher's place in the queue for connections to unreachable servers."""

from __future__ import annotations

import asyncio
from typing import Literal


class Lane:
    """Waits for a shared semaphore. In a mass failure that can take a minute, so the wait can be skipped."""

    __slots__ = ("_places", "_queued")

    def __init__(self, places: asyncio.Semaphore) -> None:
        self._places = places
        self._queued: asyncio.Task[Literal[True]] | None = None

    async def enter(self) -> bool:
        """Wait for a place, which the caller must `leave`. Return False, without a place, after `skip`."""
        if not self._places.locked():
            return await self._places.acquire()
        queued = self._queued = asyncio.ensure_future(self._places.acquire())
        try:
            await asyncio.wait({queued})
        except asyncio.CancelledError:
            if not queued.cancel() and not queued.cancelled():
                self.leave()
            raise
        finally:
            self._queued = None
        return not queued.cancelled()

    def leave(self) -> None:
        self._places.release()

    def skip(self) -> None:
        if self._queued is not None:
            self._queued.cancel()
