"""Exponential backoff."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class Backoff:
    """Produces retry delays, in seconds, that grow exponentially from ``first`` to ``longest``."""

    first: float
    longest: float
    factor: float = 2.0
    _last: float = 0.0

    def next(self) -> float:
        self._last = min(self._last * self.factor, self.longest) if self._last else self.first
        return self._last

    def reset(self) -> None:
        self._last = 0.0
