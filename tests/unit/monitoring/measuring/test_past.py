"""Tests the 30-minute lag trend and the replication stop times."""

from __future__ import annotations

from dataclasses import replace

from services.model.channel import ThreadState
from services.monitoring.measuring.past import ReplicationHistory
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
