"""Slows a process's routine polls down evenly while it lacks CPU time, so that urgent checks stay fast.

Without it, an overloaded event loop delays everything alike, heartbeats too, and its timeouts make healthy
servers look dead.
"""

from __future__ import annotations

import asyncio
import heapq
import math
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum

_TICK_SECONDS = 0.05
_WINDOW_SECONDS = 0.5
_LATE_SHARE = 0.3
"""The process is overloaded if its timers are late for this share of the time."""
_BUSY_SHARE = 0.25
"""If it works for less than this share of the remaining time, fewer polls would not reduce the delay."""
_SLOW_REPORT_SECONDS = 0.5
_DECREASE, _INCREASE, _INCREASE_WHEN_IDLE = 0.75, 1.08, 1.3
_SLOWDOWN_MAX = 12.0
_CATCH_UP = 2.0
"""Waiting polls are released at no more than this multiple of the normal rate."""
_SMOOTHING = 0.1


class Rank(float, Enum):
    """How much longer than others a server waits for its turn, as a share of the delay."""

    HAS_FINDING = -0.5
    ORDINARY = 0.0
    CANNOT_ACKNOWLEDGE = 0.3


@dataclass(order=True, slots=True)
class Turn:
    """A poll that waits. Turns are ordered by a time, so the longest wait always ends first in the end."""

    at: float
    wake: Callable[[], None] | None = field(compare=False)

    def cancel(self) -> None:
        self.wake = None


class Pacer:
    """Paces the polls of one process. It has no effect unless `run` is running and has a demand."""

    def __init__(self) -> None:
        self.late_seconds = 0.0
        """The total time by which this process's timer has been late."""
        self.slowdown = 1.0
        """The recent time between a server's polls, in poll intervals."""
        self._interval = self._demand = 0.0
        self._rate = math.inf  # polls per second
        self._credit = 0.0
        self._turns: list[Turn] = []
        self._held_until = 0.0
        self._is_reporting_slow = False
        self._has_demand = asyncio.Event()

    def set_demand(self, servers: int, interval: float) -> None:
        """Set how many servers are polled in each interval. With none, nothing is paced or measured."""
        self._interval, self._demand = interval, servers / interval
        (self._has_demand.set if servers else self._has_demand.clear)()

    @property
    def is_active(self) -> bool:
        return bool(self._demand)

    def queue(self, wake: Callable[[], None], rank: Rank) -> Turn | None:
        """Return None if a poll may start now. Otherwise ``wake`` is called when it may."""
        now = time.monotonic()
        if not self._demand or (self._rate == math.inf and not self._turns and now >= self._held_until):
            return None
        turn = Turn(now + rank * (self.slowdown - 1) * self._interval, wake)
        heapq.heappush(self._turns, turn)
        return turn

    def hold(self, seconds: float) -> None:
        """Start no routine poll for a moment, because a failover needs the CPU."""
        self._held_until = time.monotonic() + seconds

    @property
    def held_seconds(self) -> float:
        return max(0.0, self._held_until - time.monotonic())

    def reported(self, seconds: float) -> None:
        """Note how long the delivery of a report took. More polls would not help a reader that is behind."""
        self._is_reporting_slow |= seconds > _SLOW_REPORT_SECONDS

    async def run(self) -> None:
        while await self._has_demand.wait():
            began, late_before, used_before = time.monotonic(), self.late_seconds, time.process_time()
            while (now := time.monotonic()) - began < _WINDOW_SECONDS:
                await asyncio.sleep(_TICK_SECONDS)
                elapsed = time.monotonic() - now
                self.late_seconds += max(0.0, elapsed - _TICK_SECONDS)
                self.release(min(elapsed, 2 * _TICK_SECONDS))
            late, used = self.late_seconds - late_before, time.process_time() - used_before
            self.adjust(late / (now - began), used / (now - began))

    def release(self, seconds: float) -> None:
        """Wake as many waiting polls as the rate allows in this time."""
        if self.held_seconds:
            return
        rate = min(self._rate, _CATCH_UP * self._demand)
        self._credit = self._credit % 1 + rate * seconds
        while self._turns and (self._credit >= 1 or not self._demand):
            if (wake := heapq.heappop(self._turns).wake) is not None:
                self._credit -= 1
                wake()

    def adjust(self, late_share: float, cpu_share: float) -> None:
        """Lower the rate quickly after a period of overload, and raise it slowly unless the load is light."""
        is_behind = late_share > _LATE_SHARE and cpu_share > _BUSY_SHARE * (1 - late_share)
        is_overloaded, self._is_reporting_slow = is_behind or self._is_reporting_slow, False
        if is_overloaded and self._demand:
            self._rate = max(min(self._rate, self._demand) * _DECREASE, self._demand / _SLOWDOWN_MAX)
        else:
            self._rate *= _INCREASE if late_share > _LATE_SHARE / 3 else _INCREASE_WHEN_IDLE
        if self._rate >= _CATCH_UP * self._demand:
            self._rate = math.inf
        self.slowdown += _SMOOTHING * (max(1.0, self._demand / self._rate) - self.slowdown)
