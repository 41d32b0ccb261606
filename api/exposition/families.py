"""Builds Prometheus metric families from plain values and renders them in the text format."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate

from prometheus_client.exposition import generate_latest
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
    SummaryMetricFamily,
)
from prometheus_client.registry import Collector

from services.monitoring.measuring.totals import Histogram

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

type Labels = str | tuple[str, ...]
"""The label values of one series. A single value does not need a tuple."""


def _as_tuple(labels: str | tuple[str, ...]) -> tuple[str, ...]:
    return (labels,) if isinstance(labels, str) else labels


def gauge(name: str, meaning: str, value: float) -> Metric:
    return GaugeMetricFamily(name, meaning, value=value)


def gauges[L: Labels](
    name: str, meaning: str, names: str | tuple[str, ...], values: Mapping[L, float]
) -> Metric:
    family = GaugeMetricFamily(name, meaning, labels=_as_tuple(names))
    for labels, value in values.items():
        family.add_metric(_as_tuple(labels), value)
    return family


def counter[L: Labels](
    name: str, meaning: str, names: str | tuple[str, ...], values: Mapping[L, float]
) -> Metric:
    family = CounterMetricFamily(name, meaning, labels=_as_tuple(names))
    for labels, value in values.items():
        family.add_metric(_as_tuple(labels), value)
    return family


def histogram(name: str, meaning: str, values: Histogram) -> Metric:
    bounds = (*map(str, values.bounds), "+Inf")
    buckets = list(zip(bounds, map(float, accumulate(values.counts)), strict=True))
    return HistogramMetricFamily(name, meaning, buckets=buckets, sum_value=values.sum)


def summary(
    name: str, meaning: str, label: str, counts: Mapping[str, int], sums: Mapping[str, float]
) -> Metric:
    family = SummaryMetricFamily(name, meaning, labels=(label,))
    for value, count in counts.items():
        family.add_metric((value,), count, sums[value])
    return family


class _StaticCollector(Collector):
    def __init__(self, families: Iterable[Metric]) -> None:
        self._families = families

    def collect(self) -> Iterator[Metric]:
        yield from self._families


def render_metrics(families: Iterable[Metric]) -> bytes:
    return generate_latest(_StaticCollector(families))
