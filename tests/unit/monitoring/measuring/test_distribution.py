"""Retention of samples, and the statistics computed from them."""

from __future__ import annotations

import time

from hypothesis import given
from hypothesis import strategies as st

from services.model.keys import InstanceKey
from services.monitoring.measuring.distribution import NO_SPREAD, concurrent_checks, summary_stats
from services.monitoring.measuring.samples import SAMPLES_KEPT, CheckSample, Samples

KEY = InstanceKey("db1", 3306)


def check(at: float, seconds: float = 0.1) -> CheckSample:
    return CheckSample(at, KEY, seconds, "")


def test_the_statistics_of_no_values_are_zero() -> None:
    assert summary_stats([]) == NO_SPREAD


def test_the_statistics_of_the_numbers_1_to_100() -> None:
    stats = summary_stats([float(number) for number in range(1, 101)])
    assert (stats.least, stats.mean, stats.median, stats.p95, stats.most) == (1.0, 50.5, 50.5, 95.0, 100.0)


@given(st.lists(st.floats(min_value=0, max_value=1e6), min_size=1))
def test_mean_and_percentiles_lie_between_minimum_and_maximum(values: list[float]) -> None:
    stats = summary_stats(values)
    assert stats.least <= stats.median <= stats.p95 <= stats.most
    assert stats.least <= stats.mean * (1 + 1e-9)
    assert stats.mean <= stats.most * (1 + 1e-9)


def test_checks_are_counted_in_every_second_in_which_they_ran() -> None:
    checks = [check(96.5), check(98.2, seconds=2.0), check(99.9), check(50.0)]
    assert concurrent_checks(checks, now=100.3, seconds=5) == [0, 2, 1, 1, 1]
    assert concurrent_checks([], now=100.3, seconds=3) == [0, 0, 0]
    assert concurrent_checks(checks, now=100.3, seconds=0) == []


def test_samples_are_limited_by_age_and_by_number() -> None:
    samples = Samples()
    samples.check(KEY, 0.5, "", age_seconds=0.5)
    samples.query(0.1, 0.2, "")
    samples.flush(3, 0.1, 0.2)
    assert abs(samples.checks[0].at - time.time()) < 5
    samples.forget_before(time.time() + 10)
    assert (len(samples.checks), len(samples.queries), len(samples.flushes)) == (0, 0, 0)
    for number in range(SAMPLES_KEPT + 5):
        samples.checks.append(check(float(number)))
    assert len(samples.checks) == SAMPLES_KEPT
    assert samples.checks[0].at == 5.0


def test_take_removes_the_samples_that_it_returns() -> None:
    samples, other = Samples(), Samples()
    samples.query(0.1, 0.2, "late")
    other.extend(samples.take())
    assert [query.error for query in other.queries] == ["late"]
    assert len(samples.queries) == 0
