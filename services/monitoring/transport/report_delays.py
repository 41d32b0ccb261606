"""Estimates how long a probe's report was on its way. On a busy node, it can wait seconds to be merged.

Without that time, an old poll would look as if it had been made after a change that it does not show.
"""

from __future__ import annotations

from dataclasses import replace

from services.model.poll_reports import DeltaReport, FullReport, Report
from services.monitoring.transport.report_exchange import Sent

__all__ = ["ReportDelays"]

_NEGLIGIBLE_SECONDS = 0.005
_DRIFT = 0.001
"""The rate at which the clocks of two hosts can drift apart. NTP slews a clock by at most half of this."""


class ReportDelays:
    """Compares each probe's clock with ours. The fastest delivery so far counts as having taken no time."""

    def __init__(self) -> None:
        self._last: dict[str, tuple[str, float, float]] = {}
        """By probe: its host, our clock minus its clock, and the arrival time of its last report."""

    def with_delay(
        self, reports: list[Sent], probe: str, host: str, *, sent_at: float, now: float
    ) -> list[Sent]:
        """Add the delay to the ages of the polls that a probe sent at ``sent_at`` on its own clock."""
        delay = self._delay(probe, host, sent_at, now)
        return (
            reports
            if delay < _NEGLIGIBLE_SECONDS
            else [(key, _aged(report, delay)) for key, report in reports]
        )

    def _delay(self, probe: str, host: str, sent_at: float, now: float) -> float:
        known_host, offset, arrived_at = self._last.get(probe, ("", 0.0, 0.0))
        if known_host != host:
            offset = now - sent_at
        else:
            # A probe waits for a reply before it sends again, which limits the error if its clock jumps.
            earliest = max(offset + _DRIFT * (now - arrived_at), arrived_at - sent_at)
            offset = min(earliest, now - sent_at)
        self._last[probe] = host, offset, now
        return now - sent_at - offset


def _aged(report: Report, seconds: float) -> Report:
    if isinstance(report, DeltaReport):
        return report._replace(age_seconds=report.age_seconds + seconds)
    seen = report.observation
    return FullReport(report.number, replace(seen, age_seconds=seen.age_seconds + seconds))
