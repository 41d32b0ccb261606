"""Promised times. Tests only wait for the result; ``scripts/bench promises`` also checks how long it took."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import Any, TypeVar

from tests.support.mysql.servers import wait_until

__all__ = ["Promise", "check_speed"]

T = TypeVar("T")
_TIMED = "ORCHESTRAY_TEST_TIMED"
_PATIENCE = 8


def check_speed(took: float, promised: float, describe: Callable[[], Any] = lambda: "") -> None:
    """A test allows several times as long, because the machine may be busy."""
    limit = promised if os.environ.get(_TIMED) else promised * _PATIENCE
    assert took <= limit, f"took {took:.2f}, promised {promised:g}: {describe()}"


class Promise:
    """``promise = Promise(3)`` when it begins to count, ``promise.kept(condition)`` until it is seen."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._began = time.monotonic()

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self._began

    def kept(self, condition: Callable[[], T | None], describe: Callable[[], Any] = lambda: "") -> T:
        """What the condition gave. Fails if it came too late, or not at all."""
        found = wait_until(condition, self._seconds * _PATIENCE - self.elapsed, describe)
        check_speed(self.elapsed, self._seconds, describe)
        return found
