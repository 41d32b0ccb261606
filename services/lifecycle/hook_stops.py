"""What ends hooks before their time: an operator, or the end of the right to act."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from services.mysql.session import Mandate
from services.publish.processes import StopReason, never
from services.topology.records import AnalysisEntry, Recovery

__all__ = ["Cancellations", "while_leading"]

_LAPSE_SECONDS = 5.0
"""A store that hangs for a moment interrupts a term, and does not end it."""


def while_leading(mandate: Mandate, stop_reason: StopReason = never) -> StopReason:
    """Also a reason: the term is over. The next one begins the recovery again, with its hooks."""
    over_since = math.inf

    def reason() -> str:
        nonlocal over_since
        now = time.monotonic()
        over_since = math.inf if mandate.remaining_seconds() > 0 else min(over_since, now)
        if now - over_since > _LAPSE_SECONDS:
            return f"term {mandate.term} is over"
        return stop_reason()

    return reason


@dataclass(slots=True)
class _Cancellable:
    entry: AnalysisEntry
    by: str = ""


class Cancellations:
    """The recoveries that run ``PreFailoverProcesses``: nothing is changed yet, so they can be cancelled."""

    def __init__(self) -> None:
        self._open: dict[str, _Cancellable] = {}

    @contextmanager
    def allowed(self, recovery: Recovery) -> Iterator[StopReason]:
        """While the body runs."""
        one = self._open[recovery.uid] = _Cancellable(recovery.analysis_entry)
        try:
            yield lambda: f"{one.by} cancelled the recovery" if one.by else ""
        finally:
            del self._open[recovery.uid]

    def failure_of(self, uid: str) -> AnalysisEntry | None:
        """That of a recovery that can be cancelled now; None if there is none with this uid."""
        one = self._open.get(uid)
        return one.entry if one is not None else None

    def cancel(self, uid: str, by: str) -> None:
        if uid in self._open:
            self._open[uid].by = by or "an operator"
