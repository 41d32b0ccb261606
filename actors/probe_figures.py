"""Probe metrics: each server's state, the polling delay, and the outcomes of the latest polls.

The values go to Ray's metrics and to the actor's log, which the dashboard shows without additional software.
Nothing is collected if Ray's metrics are disabled, as in ``serve`` without the dashboard.
"""

from __future__ import annotations

import asyncio
import math
import os
import time
from collections import Counter
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

import structlog

from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey

if TYPE_CHECKING:
    from ray.util.metrics import Gauge


PUBLISHED_SECONDS = 10.0
"""The publishing interval, which matches Ray's default reporting interval."""
_LOG_INTERVAL_SECONDS = 600.0
_LAGGING_SECONDS = 10
_SERVER_GAUGES: dict[str, tuple[str, Callable[[Instance], float | None]]] = {
    "is_master": ("1 if the server is not a replica.", lambda server: not server.is_replica),
    "read_only": ("1 if the server is read-only.", lambda server: server.read_only),
    "lag_seconds": ("Replication lag.", lambda server: server.replication_lag_seconds),
    "io_errno": ("Last error of the IO thread, or 0.", lambda server: server.last_io_errno or 0),
    "sql_errno": ("Last error of the SQL thread, or 0.", lambda server: server.last_sql_errno or 0),
}
_RAY_METRICS_VARIABLE = "RAY_enable_metrics_collection"
_log = structlog.get_logger(__name__)


def metrics_enabled() -> bool:
    return os.environ.get(_RAY_METRICS_VARIABLE, "1").lower() not in ("0", "false")


def _role(server: Instance) -> str:
    if server.is_group_member:
        return "group member"
    return "replica" if server.is_replica else "master"


def _state(seen: Observation) -> dict[str, object]:
    """Return the facts whose change is logged."""
    state: dict[str, object] = {"reachable": seen.outcome.has_replied, "outcome": seen.outcome.value}
    if (server := seen.instance) is not None:
        state |= {"role": _role(server), "read_only": server.read_only}
        if server.is_replica:
            state |= {
                "io_thread": server.receiver_state.name.lower(),
                "sql_thread": server.applier_state.name.lower(),
                "io_errno": server.last_io_errno,
                "sql_errno": server.last_sql_errno,
                "lagging": (server.replication_lag_seconds or 0) >= _LAGGING_SECONDS,
            }
    return state


def _log_state(seen: Observation) -> None:
    server = seen.instance or Instance(key=seen.key)
    error = "; ".join(filter(None, (seen.error, server.last_io_error, server.last_sql_error)))
    _log.info(
        "server state",
        server=str(seen.key),
        **_state(seen),
        lag_seconds=server.replication_lag_seconds,
        error=error,
    )


class ProbeMetrics:
    """The metrics of one probe. ``label`` identifies the probe."""

    def __init__(self, label: str) -> None:
        self._tags = {"probe": label}
        self._began: dict[InstanceKey, float] = {}
        self._last: dict[InstanceKey, Observation] = {}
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
            del self._began[key], self._last[key]
            self._publish_server(key, None)

    def polled(self, seen: Observation) -> None:
        began, key = time.monotonic() - seen.age_seconds, seen.key
        before, last = self._began.get(key), self._last.get(key)
        self._began[key], self._last[key] = began, seen
        self._polls += 1
        if last is None or _state(last) != _state(seen):
            _log_state(seen)
        elif before is not None and seen.outcome is CheckOutcome.OK:  # failing servers are polled less often
            self._delay = max(self._delay, began - before - self._interval)

    async def publish(self) -> None:
        """Update the gauges and periodically log a summary. Called every `PUBLISHED_SECONDS`."""
        last = Counter(seen.outcome.value for seen in self._last.values())
        self._shown |= last.keys()  # reset past outcomes to 0, or Ray would show their last value forever
        self._set("servers", "Number of servers polled by the probe.", len(self._last))
        self._set("late_seconds", "Longest delay of a poll in the last 10 s.", self._delay)
        for outcome in self._shown:
            self._set("outcomes", "Number of servers by last poll outcome.", last[outcome], outcome=outcome)
        self._max_delay, self._delay = max(self._max_delay, self._delay), 0.0
        if time.monotonic() - self._logged_at >= _LOG_INTERVAL_SECONDS:
            late = f"{self._max_delay:.3f} s"
            _log.info("polled", servers=len(self._last), polls=self._polls, latest=late, last=dict(last))
            self._logged_at, self._polls, self._max_delay = time.monotonic(), 0, 0.0
        for key in list(self._last):
            self._publish_server(key, self._last.get(key))
            await asyncio.sleep(0)  # a large pack must not delay its polls

    def _publish_server(self, key: InstanceKey, seen: Observation | None) -> None:
        """Set a server's gauges. Unknown values are NaN, because Ray cannot remove a series."""
        reachable = math.nan if seen is None else float(seen.outcome.has_replied)
        self._set("server_reachable", "1 if the server replied to the last poll.", reachable, server=str(key))
        for name, (meaning, read) in _SERVER_GAUGES.items():
            value = None if seen is None or seen.instance is None else read(seen.instance)
            self._set(f"server_{name}", meaning, math.nan if value is None else float(value), server=str(key))

    def _set(self, name: str, meaning: str, value: float, **tags: str) -> None:
        gauge = self._gauges.get(name)
        if gauge is None:
            from ray.util.metrics import Gauge

            names = ("probe", *tags)
            gauge = self._gauges[name] = Gauge(f"orchestray_probe_{name}", meaning, tag_keys=names)
        gauge.set(value, tags={**self._tags, **tags})
