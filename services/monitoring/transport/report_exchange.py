"""The two ends between which reports of polls go: `ReportSender` in a probe, `ReportReader` in Topology.

Either end may be killed, and calls may fail or arrive twice. The reader returns the servers of which it lacks
what a difference refers to, and the sender sends these whole.
"""

from __future__ import annotations

import pickle
import secrets
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from itertools import count

from services.model.instance import Observation
from services.model.keys import InstanceKey
from services.model.poll_reports import Changes, Difference, News, Report, WholeReport, difference

__all__ = ["ReadReports", "ReportReader", "ReportSender", "decoded", "encoded"]

Sent = tuple[InstanceKey, Report]

_REPORTS_MAX = 200
"""In one call. Thousands at once would block Topology until its supervisor takes it for hung."""


@dataclass(frozen=True, slots=True)
class _Waiting:
    observation: Observation
    since: float
    found: tuple[News, Changes] | None
    """As `difference` from what was sent last; None: send it whole."""

    @property
    def can_wait(self) -> tuple[bool, bool]:
        """For sorting: first those that somebody awaits, then changes of state."""
        return not self.observation.is_awaited, self.found is not None and self.found[0] is not News.STATE


def encoded(reports: Iterable[Sent]) -> bytes:
    """What goes from one end to the other. Objects take ten times as long to pickle as tuples."""
    rows = [
        (key.hostname, key.port, tuple(report) if isinstance(report, Difference) else report)
        for key, report in reports
    ]
    return pickle.dumps(rows, protocol=5)


def decoded(sent: bytes) -> list[Sent]:
    return [
        (InstanceKey(host, port), Difference._make(report) if type(report) is tuple else report)
        for host, port, report in pickle.loads(sent)  # noqa: S301 - of a probe of this node
    ]


class ReportSender:
    """Keeps the newest observation of each server until it is sent. Times are of the caller's clock."""

    def __init__(self) -> None:
        self._numbers = count(secrets.randbits(62))  # of other probes, and of an earlier run: others
        self._sent: dict[InstanceKey, tuple[int, Observation]] = {}
        self._waiting: dict[InstanceKey, _Waiting] = {}
        self._under_way: dict[InstanceKey, _Waiting] = {}
        self._has_backlog = False

    def add(self, observation: Observation, now: float) -> News:
        """Returns how much is new in it."""
        sent = self._sent.get(observation.key)
        found = difference(sent[1], observation) if sent is not None else None
        self._waiting[observation.key] = _Waiting(observation, now, found)
        return News.STATE if found is None else found[0]

    @property
    def number_waiting(self) -> int:
        return len(self._waiting)

    def take(self, now: float) -> list[Sent]:
        """What to send now. Call `taken_over` or `failed` before the next time."""
        keys = list(self._waiting)
        if len(keys) > _REPORTS_MAX:
            keys.sort(key=lambda key: self._waiting[key].can_wait)
        self._under_way = {key: self._waiting.pop(key) for key in keys[:_REPORTS_MAX]}
        self._has_backlog = bool(self._waiting)
        return [(key, self._report(key, waiting, now)) for key, waiting in self._under_way.items()]

    def taken_over(self, lacking: Collection[InstanceKey]) -> bool:
        """The call has succeeded, except for these. True if that leaves something to send."""
        self._again(lacking)
        self._under_way = {}
        return bool(lacking) or self._has_backlog

    def failed(self) -> None:
        """It is not known what has arrived: all of it is sent again, and whole."""
        self._again(self._under_way)
        self._under_way = {}

    def keep(self, keys: Collection[InstanceKey]) -> None:
        """The other servers are not watched any more."""
        self._sent = {key: sent for key, sent in self._sent.items() if key in keys}

    def _again(self, keys: Iterable[InstanceKey]) -> None:
        for key in keys:
            self._sent.pop(key, None)
            newest = self._waiting.get(key) or self._under_way.get(key)
            if newest is not None:
                self._waiting[key] = replace(newest, found=None)

    def _report(self, key: InstanceKey, waiting: _Waiting, now: float) -> Report:
        seen, age = waiting.observation, waiting.observation.age_seconds + now - waiting.since
        sent = self._sent.get(key)
        if waiting.found is None or sent is None or waiting.found[0] is News.STATE:
            number = next(self._numbers)
            self._sent[key] = number, seen
            return WholeReport(number, replace(seen, age_seconds=age, is_awaited=False))
        base, (_, changes) = sent[0], waiting.found
        number = next(self._numbers) if changes else base
        self._sent[key] = number, seen  # also without changes: the uptime is compared with the last one
        uptime = 0 if seen.instance is None else seen.instance.uptime_seconds
        return Difference(base, number, age, seen.latency_seconds, uptime, changes)


@dataclass(frozen=True, slots=True)
class ReadReports:
    """One poll of each server at most."""

    whole: tuple[Observation, ...]
    differences: tuple[tuple[InstanceKey, Difference], ...]
    """From what is known of these servers."""
    lacking: tuple[InstanceKey, ...]
    """Servers that have to be sent whole."""


class ReportReader:
    """Keeps the number of the last report of each server, as differences refer to it."""

    def __init__(self) -> None:
        self._last: dict[InstanceKey, int] = {}

    def read(self, reports: Iterable[Sent]) -> ReadReports:
        whole: list[Observation] = []
        differences: list[tuple[InstanceKey, Difference]] = []
        lacking: list[InstanceKey] = []
        for key, report in reports:
            if isinstance(report, WholeReport):
                whole.append(report.observation)
            elif self._last.get(key) in (report.base, report.number):  # the latter: it came twice
                differences.append((key, report))
            else:
                lacking.append(key)
                continue
            self._last[key] = report.number
        return ReadReports(tuple(whole), tuple(differences), tuple(lacking))

    def forget(self, keys: Iterable[InstanceKey]) -> None:
        """What is known of these was changed by something else: their next reports are to be whole."""
        for key in keys:
            self._last.pop(key, None)
