"""Reports what a slow recovery is waiting for. Most recoveries finish before the first report."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from itertools import chain, count

WAIT_KIND = "wait"
"""The kind of the journal entries that say what a slow switch waits for. An empty one ends the wait."""
_REPORT_AFTER_SECONDS = (2.0, 5.0, 15.0, 60.0)
"""The report times, counted from the start of the wait. The last value is also the repeat interval."""


class WaitReporter:
    """Reports the long waits of one recovery. Use it from a single event loop.

    ``record`` is called with what it waits for at the first report, and with "" when that wait ends.
    """

    def __init__(
        self,
        report: Callable[[str], None] | None = None,
        record: Callable[[str], None] | None = None,
        *,
        after: tuple[float, ...] = _REPORT_AFTER_SECONDS,
    ) -> None:
        self._report = report
        self._record = record
        self._after = after
        self._recorded = ""

    @contextlib.contextmanager
    def waiting_for(self, what: str) -> Iterator[None]:
        """Periodically report that the recovery is waiting for ``what``, until the block exits."""
        reporting = asyncio.ensure_future(self._report_loop(what)) if self._report is not None else None
        try:
            yield
        finally:
            if reporting is not None:
                reporting.cancel()
            if self._recorded == what:
                self._set_recorded("")

    def _set_recorded(self, what: str) -> None:
        if self._record is not None and what != self._recorded:
            self._recorded = what
            self._record(what)

    async def _report_loop(self, what: str) -> None:
        assert self._report is not None
        began = time.monotonic()
        for due in chain(self._after, count(2 * self._after[-1], self._after[-1])):
            await asyncio.sleep(began + due - time.monotonic())
            self._set_recorded(what)
            self._report(f"still waiting after {time.monotonic() - began:.0f} s: {what}")
