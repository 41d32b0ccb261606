"""Waiting in an event loop: for an event, a while at most, and for an answer that is late."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

__all__ = ["Alarm", "ReplyTimeout"]

_OWN_DELAY = 0.25
"""If this process is late by this part of the time, the answer may have come long ago."""
_MORE_TIMES = 3


class Alarm:
    """``asyncio.wait_for`` on an Event does the same with a task for each wait."""

    def __init__(self) -> None:
        self._waiter: asyncio.Future[None] | None = None
        self.rings = False

    def ring(self) -> None:
        self.rings = True
        _end(self._waiter)

    def reset(self) -> None:
        self.rings = False

    async def wait(self, seconds: float) -> None:
        """Return when it rings, or after so many seconds."""
        if self.rings or seconds <= 0:
            return
        loop = asyncio.get_running_loop()
        self._waiter = loop.create_future()
        timer = loop.call_later(seconds, _end, self._waiter)
        try:
            await self._waiter
        finally:
            timer.cancel()
            self._waiter = None


class ReplyTimeout:
    """Calls ``act`` once unless it is cancelled within so many seconds.

    A process that is late itself waits again, up to three times: an answer that it has not read yet is no
    reason to act, and acting would add to its load.
    """

    def __init__(self, seconds: float, act: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._seconds = seconds
        self._act = act
        self._more_times = _MORE_TIMES
        self._wait()

    def _wait(self) -> None:
        self._due = self._loop.time() + self._seconds
        self._timer = self._loop.call_at(self._due, self._is_over)

    def _is_over(self) -> None:
        if self._more_times and self._loop.time() - self._due > _OWN_DELAY * self._seconds:
            self._more_times -= 1
            self._wait()
        else:
            self._act()

    def cancel(self) -> None:
        self._timer.cancel()


def _end(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)
