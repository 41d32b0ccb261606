"""How the polls of the last hour went, minute by minute."""

from __future__ import annotations

import math
import statistics
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from services.model.keys import InstanceKey
from services.monitoring.measuring.samples import CheckSample

__all__ = ["PollMinute", "PollMinutes"]

_MINUTES = 60
_MINUTE = 60
_TIMES_MAX = 5000
"""Of a minute with more polls, the first ones give its median."""


@dataclass(frozen=True, slots=True)
class PollMinute:
    """``minute`` counts from 1970. Times are those of polls that succeeded.

    Polls of a server that did not answer the one before are not counted.
    """

    minute: int
    polls: int
    failed: int
    median_seconds: float
    p99_seconds: float


@dataclass(slots=True)
class _Present:
    minute: int
    polls: int = 0
    failed: int = 0
    times: list[float] = field(default_factory=list)

    def ended(self) -> PollMinute:
        ordered = sorted(self.times) or [0.0]
        p99 = ordered[math.ceil(0.99 * len(ordered)) - 1]
        return PollMinute(self.minute, self.polls, self.failed, statistics.median(ordered), p99)


class PollMinutes:
    """Of one process; the present minute is not among them."""

    def __init__(self) -> None:
        self._ended: deque[PollMinute] = deque(maxlen=_MINUTES)
        self._present = _Present(0)
        self._silent: set[InstanceKey] = set()
        """Servers whose last poll failed: that they go on failing says nothing about the polls."""

    def add(self, checks: Iterable[CheckSample]) -> None:
        """In the order in which they are reported; a late one counts for the present minute."""
        for check in checks:
            minute = int(check.at // _MINUTE)
            if minute > self._present.minute:
                if self._present.minute:
                    self._ended.append(self._present.ended())
                self._present = _Present(minute)
            present = self._present
            if check.error and check.key in self._silent:
                continue
            self._silent.add(check.key) if check.error else self._silent.discard(check.key)
            present.polls += 1
            if check.error:
                present.failed += 1
            elif len(present.times) < _TIMES_MAX:
                present.times.append(check.seconds)

    @property
    def ended(self) -> tuple[PollMinute, ...]:
        """The newest last."""
        return tuple(self._ended)
