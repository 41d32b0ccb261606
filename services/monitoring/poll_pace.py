"""How much the probes have slowed their routine polls down, and when they must make way for a failover."""

from __future__ import annotations

__all__ = ["HOLD_SECONDS", "NOTICEABLE_SLOWDOWN", "PollPace"]

HOLD_SECONDS = 0.5
"""How long routine work waits for a failover. Most have ended by then."""
NOTICEABLE_SLOWDOWN = 1.5
_REMEMBERED_SECONDS = 30.0


class PollPace:
    """Times are on the inventory's monotonic clock."""

    def __init__(self) -> None:
        self._slowdowns: dict[str, tuple[float, float]] = {}
        self._held_until = -HOLD_SECONDS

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
        """Begin a hold, unless that would leave routine work less than half of the time."""
        if now < self._held_until + HOLD_SECONDS:
            return False
        self._held_until = now + HOLD_SECONDS
        return True

    def held_seconds(self, now: float) -> float:
        return max(0.0, self._held_until - now)
