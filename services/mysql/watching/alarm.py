"""Event loop timers: an interruptible sleep, and a callback for overdue replies."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

from services.host.timers import call_later

_LOOP_LAG_FRACTION = 0.25
"""If the timer fires late by this fraction of the timeout, the reply may have arrived but not been read."""
_MAX_RESTARTS = 3


class Alarm:
    """An event with a timed wait. Unlike ``asyncio.wait_for`` on an Event, a wait creates no task."""

    def __init__(self) -> None:
        self._waiter: asyncio.Future[None] | None = None
        self.rings = False

    def wake_up(self) -> None:
        self.rings = True
        _wake(self._waiter)

    def interrupt(self) -> None:
        """End the current wait without ringing."""
        _wake(self._waiter)

    def reset(self) -> None:
        self.rings = False

    async def wait(self, seconds: float) -> None:
        if self.rings or seconds <= 0:
            return
        loop = asyncio.get_running_loop()
        waiter = self._waiter = loop.create_future()
        timer = call_later(loop, seconds, _wake, waiter) if seconds < math.inf else None
        try:
            await waiter
        finally:
            if timer is not None:
                timer.cancel()
            if self._waiter is waiter:  # a cancelled wait can end after the next one has begun
                self._waiter = None


class ReplyTimeout:
    """Calls ``act`` once after ``seconds``, unless the timeout is cancelled first.

    If this process is itself running late, the timer restarts, up to three times. The reply may simply not
    have been read yet, and the callback would add to the load.
    """

    def __init__(self, seconds: float, act: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._seconds = seconds
        self._callback = act
        self._restarts_left = _MAX_RESTARTS
        self._start_timer()

    def _start_timer(self) -> None:
        self._due = self._loop.time() + self._seconds
        self._timer = call_later(self._loop, self._seconds, self._on_timeout)

    def _on_timeout(self) -> None:
        if self._restarts_left and self._loop.time() - self._due > _LOOP_LAG_FRACTION * self._seconds:
            self._restarts_left -= 1
            self._start_timer()
        else:
            self._callback()

    def cancel(self) -> None:
        self._timer.cancel()


def _wake(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)
