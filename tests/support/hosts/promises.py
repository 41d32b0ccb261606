"""Promised time limits. Tests allow a wide margin, and ``scripts/bench promises`` checks the exact limit."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from tests.support.waiting import IS_TIMED, wait_until

_MARGIN = 8


def check_speed(took: float, promised: float, describe: Callable[[], Any] = lambda: "") -> None:
    """Assert that a promised time was met. Tests allow several times as long, as the machine may be busy."""
    limit = promised if IS_TIMED else promised * _MARGIN
    assert took <= limit, f"took {took:.2f}, promised {promised:g}: {describe()}"


class Promise:
    """A time limit that starts at its creation: ``promise = Promise(3)``, then ``promise.wait_for(...)``."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._began = time.monotonic()

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self._began

    def wait_for[T](self, condition: Callable[[], T | None], describe: Callable[[], Any] = lambda: "") -> T:
        """Wait for the condition and return its value. Fail if it is met too late or never."""
        found = wait_until(condition, self._seconds * _MARGIN - self.elapsed, describe, margin=1)
        check_speed(self.elapsed, self._seconds, describe)
        return found
