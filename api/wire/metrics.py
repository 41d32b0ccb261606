"""Serializes discovery, queue and backend metrics for the API."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, cast

from api.wire import json_types
from api.wire.codecs import ZERO_TIME
from services.config import Settings
from services.monitoring.measuring.distribution import SummaryStats, summary_stats
from services.monitoring.measuring.samples import CheckSample, FlushSample, QuerySample

_NANOSECONDS = 1_000_000_000
_MIN_WITHOUT_SAMPLES = 9e9
"""The minimum that orchestrator reports when there are no samples."""


def _format_time(at: float) -> str:
    """Format a Unix time as RFC 3339 with nanoseconds."""
    whole = datetime.fromtimestamp(int(at), UTC).strftime("%Y-%m-%dT%H:%M:%S")
    return f"{whole}.{int((at - int(at)) * _NANOSECONDS):09d}Z"


def check_to_wire(check: CheckSample) -> json_types.DiscoveryMetric:
    return {
        "Timestamp": _format_time(check.at),
        "Hostname": check.key.hostname,
        "Port": check.key.port,
        "BackendLatencySeconds": 0.0,  # a check does not wait for the store
        "InstanceLatencySeconds": check.seconds,
        "TotalLatencySeconds": check.seconds,
        "Err": check.error,
    }


def checks_to_wire(checks: Sequence[CheckSample]) -> json_types.AggregatedDiscoveryMetrics:
    succeeded = [check for check in checks if not check.error]
    failed = [check for check in checks if check.error]
    wire: dict[str, Any] = {
        "FirstSeen": _format_time(min(check.at for check in checks)) if checks else ZERO_TIME,
        "LastSeen": _format_time(max(check.at for check in checks)) if checks else ZERO_TIME,
        "CountDistinctInstanceKeys": len({check.key for check in checks}),
        "CountDistinctOkInstanceKeys": len({check.key for check in succeeded}),
        "CountDistinctFailedInstanceKeys": len({check.key for check in failed}),
        "FailedDiscoveries": len(failed),
        "SuccessfulDiscoveries": len(succeeded),
    }
    spreads = [("", summary_stats([check.seconds for check in succeeded]))]
    spreads.append(("Failed", summary_stats([check.seconds for check in failed])))
    for name, attribute in (("Mean", "mean"), ("Max", "most"), ("Median", "median"), ("P95", "p95")):
        for prefix, spread in spreads:
            value = getattr(spread, attribute)
            wire[f"{prefix}{name}TotalSeconds"] = value
            wire[f"{prefix}{name}BackendSeconds"] = 0.0
            wire[f"{prefix}{name}InstanceSeconds"] = value
    return cast(json_types.AggregatedDiscoveryMetrics, wire)


def queue_to_wire(counts: Sequence[int]) -> json_types.AggregatedQueueMetrics:
    active = summary_stats([float(count) for count in counts])
    least = active.least if counts else _MIN_WITHOUT_SAMPLES
    return {
        "ActiveMinEntries": least,
        "ActiveMeanEntries": active.mean,
        "ActiveMedianEntries": active.median,
        "ActiveP95Entries": active.p95,
        "ActiveMaxEntries": active.most,
        "QueuedMinEntries": 0.0 if counts else _MIN_WITHOUT_SAMPLES,
        "QueuedMeanEntries": 0.0,
        "QueuedMedianEntries": 0.0,
        "QueuedP95Entries": 0.0,
        "QueuedMaxEntries": 0.0,
    }


def query_to_wire(query: QuerySample) -> json_types.BackendMetric:
    return {
        "Timestamp": _format_time(query.at),
        "WaitLatency": int(query.wait_seconds * _NANOSECONDS),
        "ExecuteLatency": int(query.execute_seconds * _NANOSECONDS),
        "Err": query.error,
    }


def queries_to_wire(queries: Sequence[QuerySample]) -> json_types.AggregatedBackendMetrics:
    wire = {
        "Count": len(queries),
        **_statistics_to_wire("LatencySeconds", summary_stats([query.execute_seconds for query in queries])),
        **_statistics_to_wire("WaitSeconds", summary_stats([query.wait_seconds for query in queries])),
    }
    return cast(json_types.AggregatedBackendMetrics, wire)


def flush_to_wire(flush: FlushSample) -> json_types.WriteMetric:
    return {
        "Timestamp": _format_time(flush.at),
        "Instances": flush.instances,
        "WaitLatency": int(flush.wait_seconds * _NANOSECONDS),
        "WriteLatency": int(flush.write_seconds * _NANOSECONDS),
    }


def flushes_to_wire(flushes: Sequence[FlushSample], settings: Settings) -> json_types.AggregatedWriteMetrics:
    wire = {
        "InstanceWriteBufferSize": settings.InstanceWriteBufferSize,
        "InstanceFlushIntervalMilliseconds": settings.InstanceFlushIntervalMilliseconds,
        "CountInstances": sum(flush.instances for flush in flushes),
        **_statistics_to_wire("Instances", summary_stats([float(flush.instances) for flush in flushes])),
        **_statistics_to_wire("WaitSeconds", summary_stats([flush.wait_seconds for flush in flushes])),
        **_statistics_to_wire("WriteSeconds", summary_stats([flush.write_seconds for flush in flushes])),
    }
    return cast(json_types.AggregatedWriteMetrics, wire)


def _statistics_to_wire(suffix: str, spread: SummaryStats) -> dict[str, float]:
    return {
        f"Max{suffix}": spread.most,
        f"Mean{suffix}": spread.mean,
        f"Median{suffix}": spread.median,
        f"P95{suffix}": spread.p95,
    }
