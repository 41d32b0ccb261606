"""Probe metrics: the number of polled servers, the polling delay, and the outcomes of the latest polls.

The values go to Ray's metrics and to the actor's log, which the dashboard shows without additional software.
Nothing is collected if Ray's metrics are disabled, as in ``serve`` without the dashboard.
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

__all__ = ["PUBLISHED_SECONDS", "ProbeMetrics", "metrics_enabled"]

PUBLISHED_SECONDS = 10.0
"""The publishing interval, which matches Ray's default reporting interval."""
_LOG_INTERVAL_SECONDS = 600.0
_RAY_METRICS_VARIABLE = "RAY_enable_metrics_collection"
_log = structlog.get_logger(__name__)


def metrics_enabled() -> bool:
    return os.environ.get(_RAY_METRICS_VARIABLE, "1").lower() not in ("0", "false")


class ProbeMetrics:
    """The metrics of one probe. ``label`` identifies the probe; there are few probes, so few series."""

    def __init__(self, label: str) -> None:
        self._tags = {"probe": label}
        self._began: dict[InstanceKey, float] = {}
        self._outcomes: dict[InstanceKey, CheckOutcome] = {}
        self._interval = 0.0
        self._polls = 0
        self._delay = self._max_delay = 0.0
        self._shown: set[str] = set()
        self._logged_at = time.monotonic()
        self._gauges: dict[str, Gauge] = {}

    def set_servers(self, keys: Collection[InstanceKey], interval: float) -> None:
        """Set the polling interval, and drop the data of servers that are not in ``keys``."""
        self._interval = interval
        for key in self._began.keys() - set(keys):
            del self._began[key], self._outcomes[key]

    def polled(self, seen: Observation) -> None:
        began, key = time.monotonic() - seen.age_seconds, seen.key
        before, outcome = self._began.get(key), self._outcomes.get(key)
        self._began[key], self._outcomes[key] = began, seen.outcome
        self._polls += 1
        if outcome is not seen.outcome:
            _log.info("poll outcome changed", server=str(key), outcome=seen.outcome.value, error=seen.error)
        elif before is not None and outcome is CheckOutcome.OK:  # failing servers are polled less often
            self._delay = max(self._delay, began - before - self._interval)

    async def publish(self) -> None:
        """Update the gauges and periodically log a summary. Called every `PUBLISHED_SECONDS`."""
        last = Counter(outcome.value for outcome in self._outcomes.values())
        self._shown |= last.keys()  # reset past outcomes to 0, or Ray would show their last value forever
        self._set("servers", "Number of servers polled by the probe.", len(self._outcomes))
        self._set("late_seconds", "Longest delay of a poll in the last 10 s.", self._delay)
        for outcome in self._shown:
            self._set("outcomes", "Number of servers by last poll outcome.", last[outcome], outcome=outcome)
        self._max_delay, self._delay = max(self._max_delay, self._delay), 0.0
        if time.monotonic() - self._logged_at >= _LOG_INTERVAL_SECONDS:
            late = f"{self._max_delay:.3f} s"
            _log.info("polled", servers=len(self._outcomes), polls=self._polls, latest=late, last=dict(last))
            self._logged_at, self._polls, self._max_delay = time.monotonic(), 0, 0.0

    def _set(self, name: str, meaning: str, value: float, **tags: str) -> None:
        gauge = self._gauges.get(name)
        if gauge is None:
            from ray.util.metrics import Gauge

            names = ("probe", *tags)
            gauge = self._gauges[name] = Gauge(f"orchestray_probe_{name}", meaning, tag_keys=names)
        gauge.set(value, tags={**self._tags, **tags})
