"""Which servers may serve reads."""

from dataclasses import replace

import pytest

from services.analysis.readers import ReaderTracker, ReadState
from services.model.coordinates import BinlogCoordinates
from services.model.downtime_kinds import DowntimeKind
from services.model.instance import CheckOutcome, ThreadState
from tests.unit.api.memory_node import NOW, R1, R2, M, master, replica, snapshot

STOPPED = {"receiver_state": ThreadState.STOPPED}
END = BinlogCoordinates("binlog.000002", 900)


def lag(seconds):
    return {"replication_lag_seconds": seconds}


@pytest.fixture
def poll():
    """Return a function that applies changes, polls three seconds later and returns the serving replicas."""
    tracker, clock = ReaderTracker(), iter(range(0, 100, 3))

    def poll(first=(), second=(), top=()):
        at = NOW + next(clock)
        usual = {"checked_at": at, "seen_at": at, "exec_coordinates": END, "self_coordinates": END}
        servers = zip((master(M), replica(R1, M), replica(R2, M)), (top, first, second), strict=True)
        verdicts = tracker.update(
            snapshot([replace(server, **usual | dict(changes)) for server, changes in servers]), 10
        )
        return {key for key, verdict in verdicts.items() if verdict.state is ReadState.SERVING}

    assert poll() == {R1, R2}
    return poll


def test_a_short_interruption_is_ignored_and_a_long_one_is_not(poll):
    assert poll(STOPPED) == poll(STOPPED) == poll() == poll(STOPPED) == poll(STOPPED) == {R1, R2}
    assert poll(STOPPED) == {R2}


def test_readers_keep_serving_while_their_master_is_down(poll):
    dead = {"last_check_outcome": CheckOutcome.REFUSED}
    assert [poll(STOPPED, dead, dead) for _ in range(4)][-1] == {R1}


def test_a_rebuilding_server_stops_serving_at_once_and_returns_when_caught_up(poll):
    assert poll({"is_downtimed": True, "downtime_kind": DowntimeKind.REBUILD}) == {R2}
    behind = {"exec_coordinates": BinlogCoordinates("binlog.000002", 4), "executed_gtid_set": "", **lag(0)}
    assert poll(behind) == poll(behind) == {R2}
    assert poll() == {R1, R2}


def test_a_lagging_reader_returns_at_half_the_limit(poll):
    assert [poll(lag(11)) for _ in range(3)][-1] == poll(lag(9)) == {R2}
    assert poll(lag(5)) == {R1, R2}


def test_lag_alone_never_removes_the_last_reader(poll):
    assert [poll(lag(60), STOPPED) for _ in range(5)][-1] == {R1}


def test_a_lagging_replica_that_has_caught_up_before_serves_as_a_last_resort(poll):
    poll({"is_downtimed": True})
    assert poll(lag(6)) == {R2}
    assert [poll(lag(6), STOPPED) for _ in range(3)][-1] == {R1}


def test_the_replica_of_a_stopped_replica_also_stops_serving(poll):
    assert [poll(STOPPED, {"master_key": R1}) for _ in range(3)][-1] == set()


def test_a_replica_that_returns_while_the_master_is_down_is_a_last_resort(poll):
    dead = {"last_check_outcome": CheckOutcome.REFUSED}
    assert [poll(dead, dead, dead) for _ in range(3)][-1] == set()
    assert poll(STOPPED, dead, dead) == {R1}
