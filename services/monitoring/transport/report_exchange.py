"""Transfers poll reports from a `ReportSender` in a probe to the `ReportReader` in the Topology actor.

Either process may be killed, and calls may fail or be delivered twice. If the reader lacks the base report
for a delta, it returns the server's key, and the sender follows up with a full report.

Urgent reports have a lane of their own, with one call at a time, so they can overtake routine ones.
"""

from __future__ import annotations

import pickle
import secrets
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import count, starmap

from msgspec import msgpack
from msgspec.structs import replace

from services.model.instance import Observation
from services.model.keys import InstanceKey, shared_key
from services.model.poll_reports import (
    ChangeLevel,
    DeltaReport,
    FullReport,
    QuietPoll,
    Report,
    shows_same_state,
)
from services.model.progress import Progress, has_gone_back, progress_of
from services.model.value import Value

Sent = tuple[InstanceKey, Report]

REPORTS_MAX = 200
"""The limit per call. Thousands of reports would block the Topology actor until it is considered hung."""
_MINOR_REPORTS_MAX = 800
"""The separate limit for routine reports, which are cheap to merge and must not starve in a mass failure."""
_MINOR_PER_MAJOR = 3
"""Each report of a change displaces this many routine ones, so that the next changes need not wait long."""
_OVERTAKEN_MAX = 2**32
"""A report whose number is lower than the last one by less than this is from the same sender, and older."""
_DELTAS = msgpack.Decoder(list[DeltaReport])
"""MessagePack is many times faster than pickle for long lists of plain values."""


class _Poll(Value, frozen=True, gc=False):
    """A queued or sent poll. If it was ``quiet``, ``seen`` has its state but earlier positions and times."""

    seen: Observation
    quiet: QuietPoll | None
    progress: Progress | None
    uptime_seconds: int
    since: float
    level: ChangeLevel
    """How it differs from the last poll sent."""

    @property
    def is_awaited(self) -> bool:
        return self.quiet is None and self.seen.is_awaited

    @property
    def is_minor(self) -> bool:
        return self.level is not ChangeLevel.STATE and not self.is_awaited

    def in_full(self) -> _Poll:
        return replace(self, level=ChangeLevel.STATE)


def _level_of(sent: _Poll, progress: Progress | None, uptime_seconds: int) -> ChangeLevel:
    """Rate the progress since a poll of the same state. Only a full report is checked for lost data."""
    if uptime_seconds < sent.uptime_seconds:
        return ChangeLevel.STATE
    if progress is None or sent.progress is None or progress == sent.progress:
        return ChangeLevel.NOTHING
    return ChangeLevel.STATE if has_gone_back(sent.progress, progress) else ChangeLevel.MOVED


def encode_reports(reports: Collection[Sent]) -> bytes:
    """Serialize reports for transfer. Keys become tuples, because objects take ten times as long."""
    full = [sent for sent in reports if isinstance(sent[1], FullReport)]
    names = [(key.hostname, key.port) for key, report in reports if isinstance(report, DeltaReport)]
    deltas = [report for _, report in reports if isinstance(report, DeltaReport)]
    return pickle.dumps((full, names, msgpack.encode(deltas)), protocol=5)


def decode_reports(sent: bytes) -> list[Sent]:
    full, names, deltas = pickle.loads(sent)  # noqa: S301 - sent by this node's own probe
    return [*full, *zip(starmap(shared_key, names), _DELTAS.decode(deltas), strict=True)]


class ReportSender:
    """Holds the latest poll of each server until it is sent. Times are on the caller's clock."""

    def __init__(self) -> None:
        self._numbers = count(secrets.randbits(62))  # avoids collisions with other probes and earlier runs
        self._sent: dict[InstanceKey, tuple[int, _Poll]] = {}
        self._waiting: dict[InstanceKey, _Poll] = {}
        self._urgent: dict[InstanceKey, _Poll] = {}
        self._in_flight: tuple[dict[InstanceKey, _Poll], ...] = {}, {}
        """The routine and the urgent reports whose delivery is not confirmed."""
        self._has_backlog = False

    def add(self, poll: Observation | QuietPoll, now: float, *, is_urgent: bool = False) -> ChangeLevel:
        """Queue a poll, and return how significantly it differs from the last one sent."""
        progress: Progress | None
        if isinstance(poll, QuietPoll):
            seen, quiet, progress, uptime = poll.base, poll, poll.progress, poll.uptime_seconds
        elif poll.instance is not None:
            seen, quiet, progress, uptime = (
                poll,
                None,
                progress_of(poll.instance),
                poll.instance.uptime_seconds,
            )
        else:
            seen, quiet, progress, uptime = poll, None, None, 0
        key, level = seen.key, ChangeLevel.STATE
        _, sent = self._sent.get(key, (0, None))
        if sent is not None and (sent.seen is seen or shows_same_state(sent.seen, seen)):
            level = _level_of(sent, progress, uptime)
        queued = _Poll(seen, quiet, progress, uptime, now, level)
        if is_urgent or (self._urgent and key in self._urgent):
            self._waiting.pop(key, None)
            # A delta could overtake its base.
            self._urgent[key] = queued.in_full() if key in self._in_flight[0] else queued
        else:
            self._waiting[key] = queued
        return level

    @property
    def queue_length(self) -> int:
        return len(self._waiting)

    def take(self, now: float, *, is_urgent: bool = False) -> list[Sent]:
        """Return a lane's next batch. Call `confirm_delivery` or `failed` before taking another from it."""
        queue, in_flight = self._urgent if is_urgent else self._waiting, self._in_flight[is_urgent]
        in_flight.clear()
        if len(queue) <= REPORTS_MAX:
            in_flight.update(queue)
            queue.clear()
        else:
            minor = [key for key, waiting in queue.items() if waiting.is_minor]
            major = [key for key, waiting in queue.items() if not waiting.is_minor]
            major.sort(key=lambda key: not queue[key].is_awaited)
            keys = major[:REPORTS_MAX]
            keys += minor[: _MINOR_REPORTS_MAX - _MINOR_PER_MAJOR * len(keys)]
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
                queue[key] = queue[key].in_full()
            elif key in in_flight and last_sent in (None, in_flight[key]):  # else it was overtaken
                (self._urgent if is_urgent else self._waiting)[key] = in_flight[key].in_full()
        in_flight.clear()

    def _build_report(self, key: InstanceKey, poll: _Poll, now: float) -> Report:
        seen, quiet, (base, sent) = poll.seen, poll.quiet, self._sent.get(key, (0, None))
        latency = seen.latency_seconds if quiet is None else quiet.latency_seconds
        age = (seen.age_seconds if quiet is None else latency) + now - poll.since
        is_unchanged = sent is not None and poll.level is ChangeLevel.NOTHING
        number = base if is_unchanged else next(self._numbers)
        self._sent[key] = number, poll  # even if unchanged, because the next uptime is compared with it
        if sent is None or poll.level is ChangeLevel.STATE:
            seen = seen if quiet is None else quiet.as_observation()
            return FullReport(number, replace(seen, age_seconds=age, is_awaited=False))
        progress = None if is_unchanged else poll.progress
        return DeltaReport(base, number, age, latency, poll.uptime_seconds, progress)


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
            last = self._last.get(key)
            if 0 < (last or 0) - report.number < _OVERTAKEN_MAX:
                continue
            if isinstance(report, FullReport):
                whole.append(report.observation)
            elif last in (report.base, report.number):  # number matches on a redelivery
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
