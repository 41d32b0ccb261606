"""Counts and durations of polls and recoveries since the node started, for metrics."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

SUCCEEDED, FAILED = "success", "failed"
"""The recovery results, named as in orchestrator's metrics."""

_POLL_BOUNDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
_RECOVERY_BOUNDS = (0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 1800.0)


@dataclass(slots=True)
class Histogram:
    """A histogram with inclusive upper ``bounds``, plus an overflow bucket for larger values."""

    bounds: tuple[float, ...]
    counts: list[int] = field(default_factory=list)
    sum: float = 0.0

    def __post_init__(self) -> None:
        self.counts = self.counts or [0] * (len(self.bounds) + 1)

    def add(self, value: float) -> None:
        self.counts[bisect_left(self.bounds, value)] += 1
        self.sum += value


@dataclass(slots=True)
class Totals:
    """Counters that only increase, except two. Recoveries are keyed by type and result."""

    polls: Counter[str] = field(default_factory=Counter)
    """The number of polls for each `CheckOutcome`."""
    poll_seconds: Histogram = field(default_factory=lambda: Histogram(_POLL_BOUNDS))
    recoveries: Counter[tuple[str, str]] = field(default_factory=Counter)
    recovery_seconds: Histogram = field(default_factory=lambda: Histogram(_RECOVERY_BOUNDS))
    outage_seconds: Histogram = field(default_factory=lambda: Histogram(_RECOVERY_BOUNDS))
    stages: Counter[str] = field(default_factory=Counter)
    """The number of recoveries that included each kind of step."""
    stage_seconds: dict[str, float] = field(default_factory=dict)
    unacknowledged: Mapping[tuple[str, str], int] = field(default_factory=dict)
    poll_slowdown: float = 1.0

    def poll(self, outcome: str, seconds: float) -> None:
        self.polls[outcome] += 1
        self.poll_seconds.add(seconds)

    def recovery(self, kind: str, result: str, seconds: float, stages: Mapping[str, float]) -> None:
        self.recoveries[kind, result] += 1
        self.recovery_seconds.add(seconds)
        for stage, took in stages.items():
            self.stages[stage] += 1
            self.stage_seconds[stage] = self.stage_seconds.get(stage, 0.0) + took
