"""An event loop whose clock jumps to the next deadline instead of waiting for it."""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Coroutine
from typing import Any

START_TIME = 1000.0
"""The clock does not start at 0, because that means "never" in a server's timestamps."""


class _JumpingSelector(selectors.SelectSelector):
    now = START_TIME

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        assert timeout is not None, "everything waits for something that never comes"
        self.now += max(0.0, timeout)
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._jumping_selector = _JumpingSelector()
        super().__init__(self._jumping_selector)

    def time(self) -> float:
        return self._jumping_selector.now

    monotonic = time
    """This alias lets the loop stand in for the ``time`` module."""


def run(loop: VirtualLoop, work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine in the given loop, and clean up as ``asyncio.run`` does."""
    try:
        loop.run_until_complete(work)
    finally:
        left = asyncio.all_tasks(loop)
        for task in left:
            task.cancel()
        if left:
            loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))
        loop.close()
