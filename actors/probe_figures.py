"""What Ray shows of a probe: how many servers it polls, how late it is, and how their last polls ended.

In the metrics that Ray collects, and in the log of the actor, which the dashboard shows without any other
program. Where Ray collects nothing, as in ``serve`` without its dashboard, neither does this.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Collection
from typing import TYPE_CHECKING

import structlog

from services.model.instance import CheckOutcome, Observation
from services.model.keys import InstanceKey

if TYPE_CHECKING:
    from ray.util.metrics import Gauge

__all__ = ["PUBLISHED_SECONDS", "ProbeFigures", "are_collected"]

PUBLISHED_SECONDS = 10.0
"""As often as Ray reports by default."""
_LOGGED_SECONDS = 600.0
_RAYS_SWITCH = "RAY_enable_metrics_collection"
_log = structlog.get_logger(__name__)


def are_collected() -> bool:
    """Whether Ray collects metrics on this node."""
    return os.environ.get(_RAYS_SWITCH, "1").lower() not in ("0", "false")


class ProbeFigures:
    """Belongs to a probe; ``label`` is its only label, and there are few probes."""

    def __init__(self, label: str) -> None:
        self._tags = {"probe": label}
        self._began: dict[InstanceKey, float] = {}
        self._outcomes: dict[InstanceKey, CheckOutcome] = {}
        self._interval = 0.0
        self._polls = 0
        self._late = self._latest = 0.0
        self._shown: set[str] = set()
        self._logged_at = time.monotonic()
        self._gauges: dict[str, Gauge] = {}

    def watches(self, keys: Collection[InstanceKey], interval: float) -> None:
        """It polls these, this often."""
        self._interval = interval
        for key in self._began.keys() - set(keys):
            del self._began[key], self._outcomes[key]

    def polled(self, seen: Observation) -> None:
        began, key = time.monotonic() - seen.age_seconds, seen.key
        before, outcome = self._began.get(key), self._outcomes.get(key)
        self._began[key], self._outcomes[key] = began, seen.outcome
        self._polls += 1
        if outcome is not seen.outcome:
            _log.info("met", server=str(key), outcome=seen.outcome.value, error=seen.error)
        elif before is not None and outcome is CheckOutcome.OK:  # others are polled less often
            self._late = max(self._late, began - before - self._interval)

    async def publish(self) -> None:
        """Called every `PUBLISHED_SECONDS`."""
        last = Counter(outcome.value for outcome in self._outcomes.values())
        self._shown |= last.keys()  # what has ended is 0, or Ray would show its last value for ever
        self._set("servers", "Servers that it polls.", len(self._outcomes))
        self._set("late_seconds", "Longest delay of a poll in the last 10 s.", self._late)
        for outcome in self._shown:
            self._set("outcomes", "Servers by how their last poll ended.", last[outcome], outcome=outcome)
        self._latest, self._late = max(self._latest, self._late), 0.0
        if time.monotonic() - self._logged_at >= _LOGGED_SECONDS:
            late = f"{self._latest:.3f} s"
            _log.info("polled", servers=len(self._outcomes), polls=self._polls, latest=late, last=dict(last))
            self._logged_at, self._polls, self._latest = time.monotonic(), 0, 0.0

    def _set(self, name: str, meaning: str, value: float, **tags: str) -> None:
        gauge = self._gauges.get(name)
        if gauge is None:
            from ray.util.metrics import Gauge

            names = ("probe", *tags)
            gauge = self._gauges[name] = Gauge(f"orchestray_probe_{name}", meaning, tag_keys=names)
        gauge.set(value, tags={**self._tags, **tags})
