"""Merging the result of a poll into the known state of a server."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.channel import Channel, ThreadState
from services.model.commit_wait import CommitWait, WaitCause
from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey
from services.model.records.cluster_record import ClusterRecord
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS, as_master, as_promoted, merge

KEY = InstanceKey("db1", 3306)
LOSSLESS = Instance(
    key=KEY,
    uptime_seconds=100,
    semi_sync_master_enabled=True,
    semi_sync_master_status=True,
    semi_sync_master_wait_point="AFTER_SYNC",
    semi_sync_master_timeout_ms=LOSSLESS_TIMEOUT_MS,
)


def successful_poll(instance: Instance, age: float = 0.0) -> Observation:
    return Observation(key=KEY, outcome=CheckOutcome.OK, age_seconds=age, instance=instance)


def merged(known: Instance | None, observation: Observation, now: float) -> Instance:
    return merge(known, observation, now=now, utc="2026-11-22T20:46:24Z")


def test_a_failed_poll_keeps_the_fields_and_adds_its_outcome() -> None:
    known = merged(None, successful_poll(replace(LOSSLESS, version="9.7.4")), 100.0)
    lost = Observation(key=KEY, outcome=CheckOutcome.REFUSED, error="nothing listens there", age_seconds=0.5)
    after = merged(known, lost, 110.0)
    assert (after.version, after.seen_at, after.checked_at) == ("9.7.4", 100.0, 109.5)
    assert (after.last_check_outcome, after.last_check_error) == (
        CheckOutcome.REFUSED,
        "nothing listens there",
    )


def test_registrations_survive_a_check() -> None:
    known = replace(merged(None, successful_poll(LOSSLESS), 1.0), promotion_rule="prefer", data_center="x")
    after = merged(known, successful_poll(LOSSLESS), 2.0)
    assert (after.promotion_rule, after.data_center) == ("prefer", "x")


def test_a_late_observation_does_not_move_the_poll_times_back() -> None:
    known = merged(None, successful_poll(LOSSLESS), 100.0)
    late = merged(known, successful_poll(LOSSLESS, age=30.0), 101.0)
    assert (late.seen_at, late.checked_at) == (100.0, 100.0)


def test_binlog_stale_time_accumulates_and_resets_when_the_position_moves() -> None:
    here, there = BinlogCoordinates("b.000001", 10), BinlogCoordinates("b.000001", 11)
    known = merged(None, successful_poll(replace(LOSSLESS, self_coordinates=here)), 100.0)
    known = merged(known, successful_poll(replace(LOSSLESS, self_coordinates=here)), 105.0)
    known = merged(known, successful_poll(replace(LOSSLESS, self_coordinates=here)), 111.0)
    assert known.binlog_coordinates_stale_seconds == 11.0
    known = merged(known, successful_poll(replace(LOSSLESS, self_coordinates=there)), 112.0)
    assert known.binlog_coordinates_stale_seconds == 0.0


def test_a_channel_counts_as_stopped_only_after_our_own_promotion() -> None:
    old = InstanceKey("db0", 3306)
    channel = Channel(master_key=old, receiver_state=ThreadState.OTHER)
    polled = replace(LOSSLESS, master_key=old, channels=(channel,))
    assert (as_master(polled).is_replica, as_master(polled).channels) == (False, (channel,))
    assert as_promoted(polled, None).channels[0].receiver_state is ThreadState.STOPPED


def test_binlog_stale_time_resets_on_promotion() -> None:
    replica = replace(LOSSLESS, read_only=True)
    known = merged(merged(None, successful_poll(replica), 100.0), successful_poll(replica), 200.0)
    assert known.binlog_coordinates_stale_seconds == 100.0
    assert as_promoted(known, None).binlog_coordinates_stale_seconds == 0.0
    assert merged(known, successful_poll(LOSSLESS), 201.0).binlog_coordinates_stale_seconds == 0.0


@pytest.mark.parametrize(
    "lapse",
    [
        {"semi_sync_master_status": False},
        {"semi_sync_master_timeout_ms": 10_000},
        {"semi_sync_master_wait_point": "AFTER_COMMIT"},
        {"semi_sync_master_enabled": False},
    ],
)
def test_a_semi_sync_lapse_is_remembered_until_the_server_restarts(
    lapse: dict[str, object],
) -> None:
    known = merged(None, successful_poll(LOSSLESS), 100.0)
    assert known.semi_sync_unbroken
    known = merged(known, successful_poll(replace(LOSSLESS, **lapse)), 105.0)  # type: ignore[arg-type]
    assert not known.semi_sync_unbroken
    known = merged(known, successful_poll(replace(LOSSLESS, uptime_seconds=110)), 110.0)
    assert not known.semi_sync_unbroken
    known = merged(known, successful_poll(replace(LOSSLESS, uptime_seconds=1)), 115.0)  # restarted: a new run
    assert known.semi_sync_unbroken


def test_the_no_tx_counter_reveals_a_semi_sync_lapse_between_polls() -> None:
    known = merged(None, successful_poll(LOSSLESS), 100.0)
    known = merged(known, successful_poll(replace(LOSSLESS, semi_sync_master_no_tx=1)), 105.0)
    assert not known.semi_sync_unbroken


def test_a_lapse_before_the_first_poll_counts() -> None:
    assert not merged(
        None, successful_poll(replace(LOSSLESS, semi_sync_master_no_tx=3)), 100.0
    ).semi_sync_unbroken


def test_a_promotion_clears_earlier_semi_sync_lapses() -> None:
    replica = replace(LOSSLESS, read_only=True, semi_sync_master_status=False, semi_sync_master_enabled=False)
    known = merged(None, successful_poll(replica), 100.0)
    assert merged(known, successful_poll(LOSSLESS), 101.0).semi_sync_unbroken


FENCED = replace(
    LOSSLESS, read_only=True, started_at=1000, cluster_record=ClusterRecord(master=KEY, started_at=1000)
)


def blocked_poll(cause: WaitCause = WaitCause.ACKNOWLEDGEMENT, *, is_writable: bool = True) -> Observation:
    wait = CommitWait(cause, sessions=1, seconds=2)
    return Observation(key=KEY, outcome=CheckOutcome.FAILED, commit_wait=wait, is_writable=is_writable)


def test_a_sample_shows_that_a_master_whose_polls_are_blocked_is_writable_again() -> None:
    after = merged(FENCED, blocked_poll(), 100.0)
    assert not after.read_only and after.semi_sync_unbroken


def test_a_sample_does_not_clear_the_semi_sync_lapse_of_a_master_that_stayed_writable() -> None:
    assert not merged(replace(FENCED, read_only=False), blocked_poll(), 100.0).semi_sync_unbroken


@pytest.mark.parametrize(
    ("known", "seen"),
    [
        (FENCED, blocked_poll(is_writable=False)),
        (FENCED, blocked_poll(WaitCause.READ_LOCK)),
        (replace(FENCED, cluster_record=ClusterRecord(master=InstanceKey("db2", 3306))), blocked_poll()),
        (replace(FENCED, started_at=2000), blocked_poll()),
        (replace(FENCED, semi_sync_master_enabled=False), blocked_poll()),
    ],
    ids=["read-only", "other wait", "other master", "restarted", "not lossless"],
)
def test_in_other_cases_only_a_successful_poll_shows_that(known: Instance, seen: Observation) -> None:
    after = merged(known, seen, 100.0)
    assert after.read_only and not after.semi_sync_unbroken
