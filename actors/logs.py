"""How the actors log: key=value on a terminal, JSON lines elsewhere, with UTC milliseconds.

All lines of a recovery or an operation have its id as ``recovery``, which
`services.changes.journal.store_journal` sets.
"""

from __future__ import annotations

import re
import sys
import time

import structlog
from structlog.typing import EventDict

__all__ = ["Repetitions", "configure_logging"]

_KEPT = 200
_PERIOD_SECONDS = 60.0
_DURATION = re.compile(r"\d+(?:\.\d+)?(?= ?m?s\b)")


class Repetitions:
    """Drops a warning or an error that was logged less than a minute ago; the next one has their number.

    Work that fails is tried again each second or so. Texts that differ only in a duration count as the same.
    """

    def __init__(self) -> None:
        self._logged: dict[str, tuple[float, int]] = {}
        """When each was logged last, and how many were dropped since."""

    def __call__(self, _logger: object, method: str, line: EventDict) -> EventDict:
        if method in ("debug", "info"):
            return line
        text, now = _DURATION.sub("", repr(sorted(line.items()))), time.monotonic()
        at, dropped = self._logged.pop(text, (-_PERIOD_SECONDS, 0))
        if now - at < _PERIOD_SECONDS:
            self._logged[text] = at, dropped + 1
            raise structlog.DropEvent
        while len(self._logged) >= _KEPT:
            del self._logged[next(iter(self._logged))]
        self._logged[text] = now, 0
        return {**line, "repeated": dropped} if dropped else line


def configure_logging() -> None:
    """For each actor's process; safe to call again."""
    terminal = sys.stderr.isatty()
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.format_exc_info,
            Repetitions(),
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.dev.ConsoleRenderer(exception_formatter=structlog.dev.plain_traceback)
            if terminal
            else structlog.processors.JSONRenderer(),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(20),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        cache_logger_on_first_use=False,
    )
