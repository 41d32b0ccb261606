"""Per-minute poll statistics for the last hour."""

from __future__ import annotations

import math
import statistics
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from services.model.keys import InstanceKey
from services.monitoring.measuring.samples import CheckSample

_MINUTES = 60
_MINUTE = 60
_TIMES_MAX = 5000
"""The maximum number of durations kept per minute. Later polls do not affect that minute's median."""


@dataclass(frozen=True, slots=True)
class PollMinute:
    """The poll statistics for one minute since the epoch. Durations cover successful polls only.

    Repeated failures of the same server are not counted.
    """

    minute: int
    polls: int
    failed: int
    median_seconds: float
    p99_seconds: float


@dataclass(slots=True)
class _CurrentMinute:
    minute: int
    polls: int = 0
    failed: int = 0
    times: list[float] = field(default_factory=list)

    def summarize(self) -> PollMinute:
        ordered = sorted(self.times) or [0.0]
        p99 = ordered[math.ceil(0.99 * len(ordered)) - 1]
        return PollMinute(self.minute, self.polls, self.failed, statistics.median(ordered), p99)


class PollMinutes:
    """Collects the poll statistics of this process by minute."""

    def __init__(self) -> None:
        self._ended: deque[PollMinute] = deque(maxlen=_MINUTES)
        self._current = _CurrentMinute(0)
        self._failing: set[InstanceKey] = set()
        """Servers whose last poll failed. Their further failures say nothing about the health of polling."""

    def add(self, checks: Iterable[CheckSample]) -> None:
        """Add checks in the order of their arrival. A late check is counted in the current minute."""
        for check in checks:
            minute = int(check.at // _MINUTE)
            if minute > self._current.minute:
                if self._current.minute:
                    self._ended.append(self._current.summarize())
                self._current = _CurrentMinute(minute)
            current = self._current
            if check.error and check.key in self._failing:
                continue
            self._failing.add(check.key) if check.error else self._failing.discard(check.key)
            current.polls += 1
            if check.error:
                current.failed += 1
            elif len(current.times) < _TIMES_MAX:
                current.times.append(check.seconds)

    @property
    def ended(self) -> tuple[PollMinute, ...]:
        """Return the completed minutes, oldest first."""
        return tuple(self._ended)
