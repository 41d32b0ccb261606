"""Wait for a condition, and fail with a description after a timeout."""

from __future__ import annotations

import asyncio
import inspect
import os
import time
from collections.abc import Awaitable, Callable

IS_TIMED = bool(os.environ.get("ORCHESTRAY_TEST_TIMED"))
"""Whether ``scripts/bench promises`` runs the tests, on an idle machine and without margins."""
MARGIN = 1 if IS_TIMED else 4
"""Tests state timeouts for an idle machine. They are multiplied by this, so that a busy one passes too."""
_PAUSE_SECONDS = 0.02


def _pause(began: float) -> float:
    """Return the next pause. Longer waits poll less often, to leave CPU for the awaited processes."""
    return min(max(_PAUSE_SECONDS, (time.monotonic() - began) / 10), 5 * _PAUSE_SECONDS)


def wait_until[T](
    condition: Callable[[], T | None],
    timeout_seconds: float = 10,
    describe: str | Callable[[], object] = "",
    *,
    margin: float = MARGIN,
) -> T:
    """Call ``condition`` until it returns a true value, and return that value. Fail after the timeout.

    ``describe`` is the failure message, or a function that returns it. Pass ``margin=1`` if the timeout is
    itself a rule, or is expected to expire.
    """
    timeout_seconds *= margin
    deadline = time.monotonic() + timeout_seconds
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise AssertionError(_failure(condition, timeout_seconds, describe, value))
        time.sleep(_pause(deadline - timeout_seconds))


async def wait_until_async[T](
    condition: Callable[[], T | Awaitable[T | None] | None],
    timeout_seconds: float = 10,
    describe: str | Callable[[], object] = "",
    *,
    margin: float = MARGIN,
) -> T:
    """Like ``wait_until``, but let the event loop run. ``condition`` may be a coroutine function."""
    timeout_seconds *= margin
    deadline = time.monotonic() + timeout_seconds
    while True:
        given = condition()
        value = await asyncio.wait_for(given, timeout_seconds) if inspect.isawaitable(given) else given
        if value:
            return value
        if time.monotonic() > deadline:
            raise AssertionError(_failure(condition, timeout_seconds, describe, value))
        await asyncio.sleep(_pause(deadline - timeout_seconds))


def _failure(condition: object, timeout_seconds: float, describe: object, value: object) -> str:
    text = describe() if callable(describe) else describe
    name = getattr(condition, "__qualname__", condition)
    return f"not within {timeout_seconds} s: {text or name}; last value: {value!r}"
