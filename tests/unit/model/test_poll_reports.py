"""Polls sent as deltas: the Topology actor gets the last state despite losses, repeats and restarts."""

from __future__ import annotations

import pickle
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.model.channel import Channel, ThreadState
from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.poll_reports import (
    ChangeLevel,
    DeltaReport,
    FullReport,
    QuietPoll,
    Report,
    shows_same_state,
)
from services.model.progress import progress_fields, progress_of
from services.monitoring.transport.report_exchange import (
    ReceivedReports,
    ReportReader,
    ReportSender,
    decode_reports,
    encode_reports,
)
from services.mysql.polling.classification import _parse_lag

A, B = InstanceKey("a", 1), InstanceKey("b", 2)
KEYS = (A, B)


def polled(key: InstanceKey = A, **fields: Any) -> Observation:
    return Observation(
        key=key, outcome=CheckOutcome.OK, partial_success=True, instance=Instance(key=key, **fields)
    )


def refused(key: InstanceKey = A, error: str = "refused") -> Observation:
    return Observation(key=key, outcome=CheckOutcome.REFUSED, error=error)


_CHANNELS = st.builds(
    Channel,
    name=st.sampled_from(["", "east"]),
    receiver_state=st.sampled_from(ThreadState),
    read_coordinates=st.builds(BinlogCoordinates, st.just("b.1"), st.integers(4, 6)),
)
_POLLS = st.builds(
    polled,
    st.sampled_from(KEYS),
    uptime_seconds=st.integers(0, 3),
    read_only=st.booleans(),
    master_key=st.sampled_from([InstanceKey("", 0), B]),
    self_coordinates=st.builds(BinlogCoordinates, st.just("b.1"), st.integers(4, 6)),
    executed_gtid_set=st.sampled_from(["", "u:1-5", "u:1-6"]),
    channels=st.lists(_CHANNELS, max_size=2).map(tuple),
)
_OBSERVATIONS = _POLLS | st.builds(refused, st.sampled_from(KEYS), st.sampled_from(["refused", "reset"]))
_EVENTS = st.lists(
    _OBSERVATIONS
    | st.sampled_from(
        [
            "sent", "not sent", "its reply is lost", "it arrives twice", "topology restarts",
            "the probe restarts", "a is forgotten",
        ]
    ),
    max_size=30,
)  # fmt: skip


def without_times(observation: Observation) -> Observation:
    return replace(observation, age_seconds=0.0, latency_seconds=0.0)


def pickled_copy(reports: list[tuple[InstanceKey, Report]]) -> Any:
    return decode_reports(encode_reports(reports))


def read_into(known: dict[InstanceKey, Observation], read: ReceivedReports) -> None:
    """Apply received reports to the known observations, as the inventory does."""
    known |= {observation.key: without_times(observation) for observation in read.whole}
    for key, report in read.differences:
        instance = known[key].instance
        if instance is not None:
            moved = with_fields(
                instance, progress_fields(instance, report.progress) if report.progress else {}
            )
            known[key] = replace(
                known[key], instance=with_fields(moved, {"uptime_seconds": report.uptime_seconds})
            )


class Exchange:
    """A probe and the Topology actor, either of which may be restarted."""

    def __init__(self) -> None:
        self.sender, self.reader = ReportSender(), ReportReader()
        self.seen: dict[InstanceKey, Observation] = {}
        self.bases: dict[InstanceKey, Observation] = {}
        self.known: dict[InstanceKey, Observation] = {}

    def observe(self, observation: Observation) -> None:
        """Queue the poll, as a quiet one if a watcher could."""
        self.seen[observation.key], new = observation, observation.instance
        base = self.bases.get(observation.key)
        if base and new and shows_same_state(base, observation) and new.uptime_seconds % 2:
            self.sender.add(QuietPoll(base, progress_of(new), new.uptime_seconds, 0.0), 0.0)
        else:
            self.bases[observation.key] = observation
            self.sender.add(observation, 0.0)

    def read(self, reports: Any) -> tuple[InstanceKey, ...]:
        read = self.reader.read(pickled_copy(reports))
        read_into(self.known, read)
        return read.lacking

    def send(self, how: str = "sent") -> bool:
        reports = self.sender.take(0.0)
        if how == "not sent":
            self.sender.failed()
            return True
        lacking = self.read(reports)
        if how == "it arrives twice":
            lacking = self.read(reports)
        if how == "its reply is lost":
            self.sender.failed()
            return True
        return self.sender.confirm_delivery(lacking)

    def apply_event(self, event: str) -> None:
        if event == "topology restarts":
            self.reader, self.known = ReportReader(), {}
        elif event == "the probe restarts":
            self.sender = ReportSender()
            for observation in self.seen.values():  # it polls all its servers at once
                self.sender.add(observation, 0.0)
        elif event == "a is forgotten":
            self.reader.forget([A])
            self.known.pop(A, None)
        else:
            self.send(event)


@given(_EVENTS)
def test_topology_eventually_has_the_last_observation_of_every_server(
    events: list[Observation | str],
) -> None:
    exchange = Exchange()
    for event in events:
        if isinstance(event, Observation):
            exchange.observe(event)
        else:
            exchange.apply_event(event)
        for key, known in exchange.known.items():
            if known.instance is not None:
                assert known.instance.key == key
    for observation in exchange.seen.values():  # one more poll of each
        exchange.observe(observation)
    sends = 1
    while exchange.send():
        sends += 1
    assert exchange.known == exchange.seen
    assert sends <= 2, "what lacks its base is sent whole the next time"


@given(st.lists(_POLLS, min_size=1, max_size=10))
def test_every_poll_is_reconstructed_exactly(polls: list[Observation]) -> None:
    exchange = Exchange()
    for poll in polls:
        exchange.observe(poll)
        assert not exchange.send()
        assert exchange.known[poll.key] == poll


def sent_after(first: Observation, second: Observation) -> tuple[ChangeLevel, Report]:
    sender, reader, known = ReportSender(), ReportReader(), dict[InstanceKey, Observation]()
    sender.add(first, 0.0)
    read_into(known, reader.read(sender.take(0.0)))
    sender.confirm_delivery(())
    level = sender.add(second, 10.0)
    ((key, report),) = sender.take(10.5)
    read = reader.read(pickled_copy([(key, report)]))
    read_into(known, read)
    assert read.lacking == ()
    assert known == {first.key: without_times(second)}
    poll = report.observation if isinstance(report, FullReport) else report
    assert poll.age_seconds == second.age_seconds + 0.5
    return level, report


EAST = Channel(name="east", receiver_state=ThreadState.RUNNING)


@pytest.mark.parametrize(
    ("before", "after", "wanted", "has_progress"),
    [
        ({"uptime_seconds": 5}, {"uptime_seconds": 9}, ChangeLevel.NOTHING, False),
        ({"uptime_seconds": 9}, {"uptime_seconds": 5}, ChangeLevel.STATE, None),  # it was restarted
        ({"executed_gtid_set": "u:1"}, {"executed_gtid_set": "u:1-2"}, ChangeLevel.MOVED, True),
        ({}, {"replication_lag_seconds": _parse_lag("1e30")}, ChangeLevel.MOVED, True),
        ({"gtid_io_pos": "0-1-10"}, {"gtid_io_pos": "0-1-9"}, ChangeLevel.STATE, None),
        ({"read_only": True}, {"read_only": False}, ChangeLevel.STATE, None),
        ({"version": "9.6.0"}, {"version": "9.7.0", "executed_gtid_set": "u:1"}, ChangeLevel.STATE, None),
        ({"channels": (EAST,)}, {"channels": (replace(EAST, gtid_io_pos="0-1-2"),)}, ChangeLevel.MOVED, True),
        ({"channels": (EAST,)}, {"channels": (replace(EAST, last_io_errno=1236),)}, ChangeLevel.STATE, None),
        ({"channels": (EAST,)}, {"channels": (EAST, replace(EAST, name="west"))}, ChangeLevel.STATE, None),
    ],
)
def test_the_change_level_and_the_kind_of_report_reflect_the_changed_fields(
    before: dict[str, Any], after: dict[str, Any], wanted: ChangeLevel, has_progress: bool | None
) -> None:
    level, report = sent_after(polled(**before), polled(**after))
    assert level is wanted
    assert (report.progress is not None if isinstance(report, DeltaReport) else None) == has_progress


def test_a_restart_is_detected_after_polls_that_changed_only_the_uptime() -> None:
    sender = ReportSender()
    for uptime in (5, 3600):
        sender.add(polled(uptime_seconds=uptime), 0.0)
        sender.take(0.0)
        sender.confirm_delivery(())
    assert sender.add(polled(uptime_seconds=6), 0.0) is ChangeLevel.STATE


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (polled(), refused()),
        (refused(), polled()),
        (refused(), refused(error="reset")),
        (polled(), replace(polled(), error="a query fails")),
        (polled(), replace(polled(), own_key=B)),
    ],
)
def test_a_poll_with_a_different_outcome_is_sent_in_full(before: Observation, after: Observation) -> None:
    level, report = sent_after(before, after)
    assert isinstance(report, FullReport)
    assert level is ChangeLevel.STATE


def test_a_repeated_failure_is_sent_as_an_unchanged_delta() -> None:
    level, report = sent_after(refused(), refused())
    assert isinstance(report, DeltaReport)
    assert level is ChangeLevel.NOTHING


def test_the_report_of_an_unchanged_poll_is_small() -> None:
    _, report = sent_after(polled(executed_gtid_set="u:1-5" * 1000), polled(executed_gtid_set="u:1-5" * 1000))
    assert len(pickle.dumps([(A, report)] * 100)) < 100 * 100


def test_the_sender_drops_the_state_of_servers_that_it_no_longer_watches() -> None:
    reader, sender = ReportReader(), ReportSender()
    for _ in range(2):
        for key in KEYS:
            sender.add(polled(key), 0.0)
        reports = dict(sender.take(0.0))
        sender.confirm_delivery(())
        sender.keep({A})
    assert (type(reports[A]), type(reports[B])) == (DeltaReport, FullReport)
    assert reader.read(reports.items()).lacking == (A,)


def test_a_backlog_is_sent_in_parts_and_awaited_reports_go_first() -> None:
    sender, keys = ReportSender(), [InstanceKey(f"db{number}", 3306) for number in range(450)]
    for key in keys:
        sender.add(Observation(key=key, outcome=CheckOutcome.REFUSED, is_awaited=key == keys[-1]), 0.0)
    parts = [sender.take(0.0)]
    while sender.confirm_delivery(()):
        parts.append(sender.take(0.0))
    assert [len(part) for part in parts] == [200, 200, 50]
    assert [key for part in parts for key, _ in part] == [keys[-1], *keys[:-1]]


def test_routine_reports_do_not_starve_behind_changes() -> None:
    sender, keys = ReportSender(), [InstanceKey(f"db{number}", 3306) for number in range(1300)]
    for key in keys:
        sender.add(Observation(key=key, outcome=CheckOutcome.REFUSED), 0.0)
    while sender.take(0.0):
        sender.confirm_delivery(())
    for number, key in enumerate(keys):
        sender.add(
            Observation(key=key, outcome=CheckOutcome.REFUSED if number < 1000 else CheckOutcome.LOST), 1.0
        )
    assert [key for key, _ in sender.take(1.0)] == keys[1000:1200] + keys[:200]


@pytest.mark.parametrize("is_routine_lost", [False, True])
@pytest.mark.parametrize("routine", [polled(read_only=True), polled(executed_gtid_set="u:1-9")])
def test_a_routine_report_does_not_undo_the_urgent_one_that_has_overtaken_it(routine, is_routine_lost):
    exchange = Exchange()
    exchange.observe(polled())
    exchange.send()
    exchange.observe(routine)
    slow = exchange.sender.take(0.0)
    exchange.sender.add(refused(), 0.0, is_urgent=True)
    assert not exchange.read(exchange.sender.take(0.0, is_urgent=True))
    exchange.sender.confirm_delivery((), is_urgent=True)

    if is_routine_lost:
        exchange.sender.failed()
        exchange.send()
    else:
        assert not exchange.read(slow)

    assert exchange.known[A] == refused()
