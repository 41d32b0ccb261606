"""Summary statistics of samples (mean, median, p95, maximum), and the number of concurrent checks."""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass

from services.monitoring.measuring.samples import CheckSample


@dataclass(frozen=True, slots=True, kw_only=True)
class SummaryStats:
    least: float
    mean: float
    median: float
    p95: float
    most: float


NO_SPREAD = SummaryStats(least=0.0, mean=0.0, median=0.0, p95=0.0, most=0.0)


def summary_stats(values: Sequence[float]) -> SummaryStats:
    """Return summary statistics of the values, or zeros if there are none."""
    if not values:
        return NO_SPREAD
    ordered = sorted(values)
    return SummaryStats(
        least=ordered[0],
        mean=statistics.fmean(ordered),
        median=statistics.median(ordered),
        p95=ordered[math.ceil(0.95 * len(ordered)) - 1],
        most=ordered[-1],
    )


def concurrent_checks(checks: Sequence[CheckSample], now: float, seconds: int) -> list[int]:
    """Return the number of checks that were running in each of the last ``seconds`` seconds, oldest first."""
    first = math.floor(now) - seconds
    counts = [0] * seconds
    for check in checks:
        begun = max(math.floor(check.at - check.seconds) - first, 0)
        for second in range(begun, min(math.floor(check.at) - first, seconds - 1) + 1):
            counts[second] += 1
    return counts
