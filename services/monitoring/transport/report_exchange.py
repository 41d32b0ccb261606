"""Transfers poll reports from a `ReportSender` in a probe to the `ReportReader` in the Topology actor.

Either process may be killed, and calls may fail or be delivered twice. If the reader lacks the base report
for a delta, it returns the server's key, and the sender follows up with a full report.

Urgent reports have a lane of their own, with one call at a time, so they can overtake routine ones.
"""

from __future__ import annotations

import pickle
import secrets
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from itertools import count

from services.model.instance import Observation
from services.model.keys import InstanceKey, shared_key
from services.model.poll_reports import ChangeLevel, Changes, DeltaReport, FullReport, Report, difference

__all__ = [
    "REPORTS_MAX",
    "ReceivedReports",
    "ReportReader",
    "ReportSender",
    "Sent",
    "decode_reports",
    "encode_reports",
]

Sent = tuple[InstanceKey, Report]

REPORTS_MAX = 200
"""The limit per call. Thousands of reports would block the Topology actor until it is considered hung."""
_MINOR_REPORTS_MAX = 800
"""The separate limit for routine reports, which are cheap to merge and must not starve in a mass failure."""
_MINOR_PER_MAJOR = 3
"""Each report of a change displaces this many routine ones, so that the next changes need not wait long."""
_OVERTAKEN_MAX = 2**32
"""A report whose number is lower than the last one by less than this is from the same sender, and older."""


@dataclass(frozen=True, slots=True)
class _QueuedObservation:
    observation: Observation
    since: float
    delta: tuple[ChangeLevel, Changes] | None
    """The `difference` from the last report sent, or None if a full report is needed."""

    @property
    def is_minor(self) -> bool:
        is_routine = self.delta is not None and self.delta[0] is not ChangeLevel.STATE
        return is_routine and not self.observation.is_awaited


def encode_reports(reports: Iterable[Sent]) -> bytes:
    """Serialize reports for transfer. Tuples are used because objects take ten times as long to pickle."""
    rows = [
        (key.hostname, key.port, tuple(report) if isinstance(report, DeltaReport) else report)
        for key, report in reports
    ]
    return pickle.dumps(rows, protocol=5)


def decode_reports(sent: bytes) -> list[Sent]:
    return [
        (shared_key(host, port), DeltaReport._make(report) if type(report) is tuple else report)
        for host, port, report in pickle.loads(sent)  # noqa: S301 - sent by this node's own probe
    ]


class ReportSender:
    """Holds the latest observation of each server until it is sent. Times are on the caller's clock."""

    def __init__(self) -> None:
        self._numbers = count(secrets.randbits(62))  # avoids collisions with other probes and earlier runs
        self._sent: dict[InstanceKey, tuple[int, Observation]] = {}
        self._waiting: dict[InstanceKey, _QueuedObservation] = {}
        self._urgent: dict[InstanceKey, _QueuedObservation] = {}
        self._in_flight: tuple[dict[InstanceKey, _QueuedObservation], ...] = {}, {}
        """The routine and the urgent reports whose delivery is not confirmed."""
        self._has_backlog = False

    def add(self, observation: Observation, now: float, *, is_urgent: bool = False) -> ChangeLevel:
        """Queue an observation, and return how significantly it differs from the last one sent."""
        key = observation.key
        sent = self._sent.get(key)
        delta = difference(sent[1], observation) if sent is not None else None
        if is_urgent or key in self._urgent:
            self._waiting.pop(key, None)
            # A delta could overtake its base.
            self._urgent[key] = _QueuedObservation(
                observation, now, None if key in self._in_flight[0] else delta
            )
        else:
            self._waiting[key] = _QueuedObservation(observation, now, delta)
        return ChangeLevel.STATE if delta is None else delta[0]

    @property
    def queue_length(self) -> int:
        return len(self._waiting)

    def take(self, now: float, *, is_urgent: bool = False) -> list[Sent]:
        """Return a lane's next batch. Call `confirm_delivery` or `failed` before taking another from it."""
        queue, in_flight = self._urgent if is_urgent else self._waiting, self._in_flight[is_urgent]
        keys = list(queue)
        if len(keys) > REPORTS_MAX:
            minor = [key for key, waiting in queue.items() if waiting.is_minor]
            major = [key for key, waiting in queue.items() if not waiting.is_minor]
            major.sort(key=lambda key: not queue[key].observation.is_awaited)
            keys = major[:REPORTS_MAX]
            keys += minor[: _MINOR_REPORTS_MAX - _MINOR_PER_MAJOR * len(keys)]
        in_flight.clear()
        in_flight.update((key, queue.pop(key)) for key in keys)
        if not is_urgent:
            self._has_backlog = bool(queue)
        return [(key, self._build_report(key, waiting, now)) for key, waiting in in_flight.items()]

    def confirm_delivery(self, lacking: Collection[InstanceKey], *, is_urgent: bool = False) -> bool:
        """Confirm delivery, requeue the servers in ``lacking``, and return whether more must be sent."""
        self._requeue_in_full(lacking, is_urgent=is_urgent)
        return bool(self._urgent) if is_urgent else bool(lacking) or self._has_backlog

    def failed(self, *, is_urgent: bool = False) -> None:
        """Requeue the whole batch as full reports, because it is unknown which of them arrived."""
        self._requeue_in_full(self._in_flight[is_urgent], is_urgent=is_urgent)

    def keep(self, keys: Collection[InstanceKey]) -> None:
        """Drop the state of all servers except ``keys``, which are the ones still monitored."""
        self._sent = {key: sent for key, sent in self._sent.items() if key in keys}

    def _requeue_in_full(self, keys: Iterable[InstanceKey], *, is_urgent: bool) -> None:
        in_flight = self._in_flight[is_urgent]
        for key in keys:
            _, last_sent = self._sent.pop(key, (0, None))
            if queue := next((queue for queue in (self._urgent, self._waiting) if key in queue), None):
                queue[key] = replace(queue[key], delta=None)
            elif key in in_flight and last_sent in (
                None,
                in_flight[key].observation,
            ):  # else it was overtaken
                (self._urgent if is_urgent else self._waiting)[key] = replace(in_flight[key], delta=None)
        in_flight.clear()

    def _build_report(self, key: InstanceKey, waiting: _QueuedObservation, now: float) -> Report:
        seen, age = waiting.observation, waiting.observation.age_seconds + now - waiting.since
        sent = self._sent.get(key)
        if waiting.delta is None or sent is None or waiting.delta[0] is ChangeLevel.STATE:
            number = next(self._numbers)
            self._sent[key] = number, seen
            return FullReport(number, replace(seen, age_seconds=age, is_awaited=False))
        base, (_, changes) = sent[0], waiting.delta
        number = next(self._numbers) if changes else base
        self._sent[key] = number, seen  # even if unchanged, because the next uptime is compared with it
        uptime = 0 if seen.instance is None else seen.instance.uptime_seconds
        return DeltaReport(base, number, age, seen.latency_seconds, uptime, changes)


@dataclass(frozen=True, slots=True)
class ReceivedReports:
    """A batch of received reports, with at most one poll per server."""

    whole: tuple[Observation, ...]
    differences: tuple[tuple[InstanceKey, DeltaReport], ...]
    """Deltas relative to the last known state of each server."""
    lacking: tuple[InstanceKey, ...]
    """Servers for which a full report is needed."""


class ReportReader:
    """Tracks the number of each server's last report, which the next delta must refer to."""

    def __init__(self) -> None:
        self._last: dict[InstanceKey, int] = {}

    def read(self, reports: Iterable[Sent]) -> ReceivedReports:
        whole: list[Observation] = []
        differences: list[tuple[InstanceKey, DeltaReport]] = []
        lacking: list[InstanceKey] = []
        for key, report in reports:
            if 0 < self._last.get(key, 0) - report.number < _OVERTAKEN_MAX:
                continue
            if isinstance(report, FullReport):
                whole.append(report.observation)
            elif self._last.get(key) in (report.base, report.number):  # number matches on a redelivery
                differences.append((key, report))
            else:
                lacking.append(key)
                continue
            self._last[key] = report.number
        return ReceivedReports(tuple(whole), tuple(differences), tuple(lacking))

    def forget(self, keys: Iterable[InstanceKey]) -> None:
        """Require full reports for these servers, because their state was changed by other means."""
        for key in keys:
            self._last.pop(key, None)
