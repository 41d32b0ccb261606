"""Estimates how long a probe's report was on its way. On a busy node, it can wait seconds to be merged.

Without that time, an old poll would look as if it had been made after a change that it does not show.
"""

from __future__ import annotations

import math

from msgspec.structs import replace

from services.model.poll_reports import DeltaReport, FullReport, Report
from services.monitoring.transport.report_exchange import Sent

_NEGLIGIBLE_SECONDS = 0.005
_DRIFT = 0.001
"""The rate at which the clocks of two hosts can drift apart. NTP slews a clock by at most half of this."""


class ReportDelays:
    """Compares each probe's clock with ours. The fastest delivery so far counts as having taken no time."""

    def __init__(self) -> None:
        self._last: dict[str, tuple[str, float, float]] = {}
        """By probe: its host, our clock minus its clock, and the arrival time of its last report."""
        self._arrived_at: dict[tuple[str, bool], float] = {}
        """By probe and lane."""

    def delay(self, probe: str, host: str, *, sent_at: float, now: float, is_urgent: bool = False) -> float:
        """Return the delay of reports that a probe sent at ``sent_at`` on its own clock."""
        known_host, offset, measured_at = self._last.get(probe, ("", 0.0, 0.0))
        if known_host != host:
            offset = now - sent_at
        else:
            # A lane waits for a reply before it sends again, which limits the error if the clock jumps.
            arrived_at = self._arrived_at.get((probe, is_urgent), -math.inf)
            earliest = max(offset + _DRIFT * (now - measured_at), arrived_at - sent_at)
            offset = min(earliest, now - sent_at)
        self._last[probe], self._arrived_at[probe, is_urgent] = (host, offset, now), now
        return now - sent_at - offset


def with_delay(reports: list[Sent], seconds: float) -> list[Sent]:
    """Add a delay to the ages of the polls."""
    if seconds < _NEGLIGIBLE_SECONDS:
        return reports
    return [(key, _aged(report, seconds)) for key, report in reports]


def _aged(report: Report, seconds: float) -> Report:
    if isinstance(report, DeltaReport):
        return replace(report, age_seconds=report.age_seconds + seconds)
    seen = report.observation
    return FullReport(report.number, replace(seen, age_seconds=seen.age_seconds + seconds))
