"""Tests the routes for internal metrics."""

from __future__ import annotations

import time
from types import SimpleNamespace

import httpx
import pytest

from services.model.keys import InstanceKey
from services.monitoring.measuring import samples
from tests.support.outside.orchestrator_shapes import shape_mismatches
from tests.unit.api.app_client import error_of, get_json
from tests.unit.api.memory_node import M, MemoryNode


async def test_internal_metrics_are_served_raw_and_aggregated(
    node: MemoryNode, http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = time.time()
    monkeypatch.setattr(samples, "time", SimpleNamespace(time=lambda: now))  # the checks must overlap
    measured = node.measured
    for seconds in (0.1, 0.2, 0.3):
        measured.check(M, seconds, "", age_seconds=10)
    measured.check(InstanceKey("dead", 3306), 2.0, "refused", age_seconds=10)
    measured.query(0.001, 0.004, "")
    measured.flush(7, 0.25, 0.5)
    raw = await get_json(http, "discovery-metrics-raw/60")
    assert shape_mismatches(raw, "[DiscoveryMetric]") == []
    assert [metric["Err"] for metric in raw] == ["", "", "", "refused"]
    figures = await get_json(http, "discovery-metrics-aggregated/60")
    assert shape_mismatches(figures, "AggregatedDiscoveryMetrics") == []
    assert (figures["CountDistinctInstanceKeys"], figures["SuccessfulDiscoveries"]) == (2, 3)
    assert (figures["MedianTotalSeconds"], figures["FailedMaxInstanceSeconds"]) == (0.2, 2.0)
    queue = await get_json(http, "discovery-queue-metrics-raw/60")
    assert shape_mismatches(queue, "[QueueMetric]") == []
    assert len(queue) == 60
    assert (await get_json(http, "discovery-queue-metrics-aggregated/DEFAULT/60"))["ActiveMaxEntries"] == 3
    assert (await get_json(http, "discovery-queue-metrics-aggregated/DEADINSTANCES/60"))[
        "ActiveMaxEntries"
    ] == 1
    assert "Unknown queue X" in await error_of(http, "discovery-queue-metrics-raw/X/60")
    (query,) = await get_json(http, "backend-query-metrics-raw/60")
    assert (query["WaitLatency"], query["ExecuteLatency"]) == (1_000_000, 4_000_000)
    assert (await get_json(http, "backend-query-metrics-aggregated/60"))["P95LatencySeconds"] == 0.004
    (flush,) = await get_json(http, "write-buffer-metrics-raw/60")
    assert shape_mismatches(flush, "WriteMetric") == []
    assert (await get_json(http, "write-buffer-metrics-aggregated/60"))["CountInstances"] == 7


async def test_aggregated_metrics_are_zero_without_samples(http: httpx.AsyncClient) -> None:
    for path in (
        "discovery-metrics-aggregated",
        "backend-query-metrics-aggregated",
        "write-buffer-metrics-aggregated",
    ):
        figures = await get_json(http, f"{path}/60")
        assert {value for value in figures.values() if isinstance(value, float)} == {0.0}
    assert (await get_json(http, "discovery-queue-metrics-aggregated/0"))["ActiveMinEntries"] == 9e9
    assert "Not a number of seconds" in await error_of(http, "discovery-metrics-raw/x")
