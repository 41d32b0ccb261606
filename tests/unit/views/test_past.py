"""Tests the 30-minute lag trend, replication stop times, per-minute poll statistics and the headline."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.channel import ThreadState
from services.monitoring.measuring.past import ReplicationHistory
from services.monitoring.measuring.poll_minutes import PollMinutes
from services.monitoring.measuring.samples import CheckSample
from services.views.headline import ClusterHealth, Health, build_headline
from tests.unit.api.memory_node import R1, M, replica

MINUTE = 60.0


def test_the_lag_trend_has_each_minutes_maximum_and_none_if_unknown() -> None:
    past = ReplicationHistory()
    for minute, lag in ((100, 0), (101, 7), (101, 5), (103, 2)):
        past.note([replica(R1, M, replication_lag_seconds=lag)], minute * MINUTE, "")
    assert past.trend([R1], 103 * MINUTE)[-5:] == [None, 0, 7, 0, 2]
    assert past.trend([M], 103 * MINUTE) == []
    assert past.trend([R1], 200 * MINUTE) == []
    past.forget([R1])
    assert past.trend([R1], 103 * MINUTE) == []


def test_the_lag_trend_keeps_only_30_minutes() -> None:
    past = ReplicationHistory()
    for minute in range(1000):
        past.note([replica(R1, M, replication_lag_seconds=1)], minute * MINUTE, "")
    assert past.trend([R1], 999 * MINUTE) == [1] * 30
    assert len(past._lags[R1]) == 30


def test_a_stop_time_is_recorded_only_if_the_replica_was_seen_running() -> None:
    stopped = replica(R1, M, applier_state=ThreadState.STOPPED)
    past = ReplicationHistory()
    past.note([stopped], 0, "02:00")
    assert past.stopped_at(R1) == ""
    past.note([replica(R1, M)], 0, "02:01")
    past.note([stopped], 0, "02:02")
    past.note([replace(stopped, replication_lag_seconds=5)], 0, "02:03")
    assert past.stopped_at(R1) == "02:02"


def test_polls_are_counted_by_the_minute() -> None:
    minutes = PollMinutes()
    samples = [
        CheckSample(60.0 + second, M, second / 1000, "x" if second == 59 else "") for second in range(60)
    ]
    minutes.add(samples)
    assert minutes.ended == ()
    minutes.add([CheckSample(180.0, M, 0.1, "")])
    (ended,) = minutes.ended
    assert (ended.minute, ended.polls, ended.failed) == (1, 60, 1)
    assert (ended.median_seconds, ended.p99_seconds) == pytest.approx((0.029, 0.058))


@pytest.mark.parametrize(
    ("ranks", "text", "detail", "title"),
    [
        ([], "No servers are known yet.", "", "No servers"),
        ([9, 9], "All is well.", "2 of 2 clusters are healthy.", "All is well"),
        ([4, 9], "a has failed over.", "1 of 2 clusters is healthy.", "a has failed over"),
        ([3, 5, 9], "a is degraded. b is lagging.", "1 of 3 clusters is healthy.",
         "a is degraded. b is lagging"),
        ([3, 3, 4, 9], "3 clusters need attention.", "1 of 4 clusters is healthy.",
         "3 clusters need attention"),
        ([1, 9], "a is recovering.", "1 of 2 are healthy.", "(…) a: recovering"),
        ([0, 0, 1, 4, 9], "a and b have no master.",
         "c is recovering. Needing attention: 1 more. Healthy: 1.",
         "(!) a and b: no master"),
    ],
)  # fmt: skip
def test_the_headline_summarizes_the_least_healthy_clusters(
    ranks: list[int], text: str, detail: str, title: str
) -> None:
    found = build_headline(
        [
            ClusterHealth(f"{alias}:3306", alias, next(state for state in Health if state.rank == rank))
            for alias, rank in zip("abcde", ranks, strict=False)
        ]
    )
    assert (found.text, found.detail, found.title) == (text, detail, title)
