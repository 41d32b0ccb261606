"""Logging for actors: key=value on a terminal, otherwise JSON lines, with UTC timestamps in milliseconds.

`services.changes.journal.store_journal` adds the id of a recovery or operation to all its log lines, in the
``recovery`` field.
"""

from __future__ import annotations

import re
import sys
import time

import structlog
from structlog.typing import EventDict

_TRACKED_LINES_MAX = 200
_PERIOD_SECONDS = 60.0
_DURATION = re.compile(r"\d+(?:\.\d+)?(?= ?m?s\b)")


class RepeatFilter:
    """Drops warnings and errors that were already logged within the last minute.

    Failed work is retried about once a second, which would flood the log. Lines that differ only in a
    duration count as identical. The next line that is logged includes the number of dropped repeats.
    """

    def __init__(self) -> None:
        self._logged: dict[str, tuple[float, int]] = {}
        """For each line, the time it was last logged and the number of repeats dropped since then."""

    def __call__(self, _logger: object, method: str, line: EventDict) -> EventDict:
        if method in ("debug", "info"):
            return line
        text, now = _DURATION.sub("", repr(sorted(line.items()))), time.monotonic()
        at, dropped = self._logged.pop(text, (-_PERIOD_SECONDS, 0))
        if now - at < _PERIOD_SECONDS:
            self._logged[text] = at, dropped + 1
            raise structlog.DropEvent
        while len(self._logged) >= _TRACKED_LINES_MAX:
            del self._logged[next(iter(self._logged))]
        self._logged[text] = now, 0
        return {**line, "repeated": dropped} if dropped else line


def configure_logging() -> None:
    """Configure logging for an actor's process. Safe to call more than once."""
    terminal = sys.stderr.isatty()
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.format_exc_info,
            RepeatFilter(),
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.dev.ConsoleRenderer(exception_formatter=structlog.dev.plain_traceback)
            if terminal
            else structlog.processors.JSONRenderer(),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(20),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        cache_logger_on_first_use=False,
    )
