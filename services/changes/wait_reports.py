"""Reports what a recovery is waiting for while it takes long. Most recoveries end before the first report."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from itertools import chain, count

__all__ = ["Waits"]

_AFTER_SECONDS = (2.0, 5.0, 15.0, 60.0)
"""Time of each report since the wait began; the last one repeats."""


class Waits:
    """The waits of one recovery. Belongs to one event loop."""

    def __init__(
        self,
        report: Callable[[str], None] | None = None,
        *,
        after: tuple[float, ...] = _AFTER_SECONDS,
    ) -> None:
        self._report = report
        self._after = after

    @contextlib.contextmanager
    def for_(self, what: str) -> Iterator[None]:
        """Report ``what`` from time to time while the body runs."""
        reporting = asyncio.ensure_future(self._repeat(what)) if self._report is not None else None
        try:
            yield
        finally:
            if reporting is not None:
                reporting.cancel()

    async def _repeat(self, what: str) -> None:
        assert self._report is not None
        began = time.monotonic()
        for due in chain(self._after, count(2 * self._after[-1], self._after[-1])):
            await asyncio.sleep(began + due - time.monotonic())
            self._report(f"still waiting after {time.monotonic() - began:.0f} s: {what}")
