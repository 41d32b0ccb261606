"""How much the probes have slowed their routine polls down, and when they must make way for a failover."""

from __future__ import annotations

import asyncio
import time

HOLD_SECONDS = 0.5
"""How long routine work waits for a failover. Most have ended by then."""
_HOLD_SECONDS_MAX = 1.5
NOTICEABLE_SLOWDOWN = 1.5
_REMEMBERED_SECONDS = 30.0


class PollPace:
    """Times are on the monotonic clock."""

    def __init__(self) -> None:
        self._slowdowns: dict[str, tuple[float, float]] = {}
        self._held_since = self._held_until = 0.0

    def reported(self, probe: str, slowdown: float, now: float) -> None:
        self._slowdowns[probe] = slowdown, now

    @property
    def probes(self) -> tuple[str, ...]:
        """Return the probes that pace their polls. A small fleet has none."""
        return tuple(self._slowdowns)

    def slowdown(self, now: float) -> float:
        """Return the time between polls in the slowest probe, in poll intervals."""
        self._slowdowns = {
            probe: entry for probe, entry in self._slowdowns.items() if now - entry[1] < _REMEMBERED_SECONDS
        }
        return max((slowdown for slowdown, _ in self._slowdowns.values()), default=1.0)

    def try_hold(self, now: float) -> bool:
        """Begin or extend a hold, unless that would leave routine work less than half of the time."""
        if now >= self._held_until:
            if now - self._held_until < self._held_until - self._held_since:
                return False
            self._held_since = now
        before, self._held_until = (
            self._held_until,
            min(now + HOLD_SECONDS, self._held_since + _HOLD_SECONDS_MAX),
        )
        return self._held_until > before

    async def make_way(self) -> None:
        """Yield to other tasks, and wait until no hold is in force."""
        await asyncio.sleep(0)
        while held := self.held_seconds(time.monotonic()):  # noqa: ASYNC110 - a hold can be extended
            await asyncio.sleep(held)

    def held_seconds(self, now: float) -> float:
        return max(0.0, self._held_until - now)
