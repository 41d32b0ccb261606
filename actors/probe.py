"""The probe actor, which polls one or more servers and reports the results to Topology.

A probe holds one connection per server and no essential state. If it dies, Ray restarts it and it requests
its assignment from Topology. Reports are batched: those without changes are delayed briefly, and while a call
is in progress, only the latest report per server is queued. Each batch includes the assignment number, so
that Topology can detect an outdated assignment.

A probe with many servers paces its routine polls, and sends what a failover waits for in separate calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import structlog

from actors.clients import TopologyClient
from actors.logs import configure_logging
from actors.probe_figures import PUBLISHED_SECONDS, ProbeMetrics, metrics_enabled
from actors.ray_nodes import own_node_id
from actors.tasks import Periodic, retry_until_started
from services.host.timers import share_timers
from services.host.tls_files import install_copies
from services.model.instance import Observation
from services.model.keys import InstanceKey
from services.model.poll_reports import ChangeLevel, QuietPoll
from services.model.request_errors import NodeError
from services.monitoring.transport.report_exchange import REPORTS_MAX, ReportSender, encode_reports
from services.mysql.connection import Login
from services.mysql.protocol.last_addresses import LastAddress
from services.mysql.watching.pacer import Pacer
from services.mysql.watching.watcher import DEAD_AT_ONCE, Watcher, WatchPolicy

_RETRY_SECONDS = 0.1
_URGENT_SECONDS = 5.0
_BATCH_SECONDS = 0.1
"""How long a report without changes is delayed so that it can be batched with others."""
_MANY_SERVERS_BATCH_SECONDS = 0.35
"""The same in a probe that polls `_MANY_SERVERS`. A call costs as much CPU time as five polls."""
_POLL_GROUP_SIZE = 32
"""Larger groups need fewer wake-ups, but delay the report of a failing server by some milliseconds."""
_MANY_SERVERS = 200
_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Assignment:
    """The servers that a probe must poll. Unreachable ``deposed`` servers are retried at every heartbeat.

    ``number`` changes whenever any other field changes. It is 0 if the assignment is not numbered.
    """

    login: Login
    policy: WatchPolicy
    keys: tuple[InstanceKey, ...]
    deposed: frozenset[InstanceKey] = frozenset()
    number: int = 0
    files: dict[str, bytes] = field(default_factory=dict, repr=False)
    """The contents of the login's TLS files, which a worker may lack."""
    handed_over: dict[InstanceKey, LastAddress] = field(default_factory=dict)
    """The servers that another probe has just stopped covering, so that their first check is urgent."""


@dataclass(frozen=True, slots=True)
class Place:
    """The location of a probe: its Ray node id and its PID on that node."""

    ray_node: str
    pid: int


class Sender(NamedTuple):
    """What a probe sends with each batch of reports."""

    name: str
    assignment: int
    ray_node: str
    sent_at: float
    """On the monotonic clock of its Ray node."""
    is_urgent: bool
    slowdown: float
    """`Pacer.slowdown`, or 0 if the probe has too few servers to pace them."""


class Probe:
    """The probe actor. ``name`` is its Ray actor name, and ``label`` is shown in the Ray dashboard."""

    def __init__(self, name: str, label: str) -> None:
        configure_logging()
        self._name = name
        self._label = label
        self._place = Place(own_node_id(), os.getpid())
        self._topology = TopologyClient()
        self._started_at = time.monotonic()
        self._assigned: Assignment | None = None
        self._watchers: dict[InstanceKey, Watcher] = {}
        self._reports = ReportSender()
        self._group_size = 1
        self._batch_timer: asyncio.TimerHandle | None = None
        self._lane = asyncio.Semaphore(DEAD_AT_ONCE)
        self._pacer = Pacer()
        self._due, self._urgent_due = asyncio.Event(), asyncio.Event()
        self._assigning = asyncio.Lock()
        self._periodic = Periodic()
        self._periodic.run(partial(self._send, is_urgent=False))
        self._periodic.run(partial(self._send, is_urgent=True))
        self._periodic.run(self._pacer.run)
        self._figures = ProbeMetrics(label) if metrics_enabled() else None
        if self._figures is not None:
            self._periodic.every(PUBLISHED_SECONDS, self._figures.publish)
        self._periodic.spawn(retry_until_started(self._get_assignment, lambda _: None))

    def __repr__(self) -> str:
        return f"Probe({self._label})"

    async def ping(self) -> str:
        return ""

    async def assign(self, assignment: Assignment) -> Place:
        """Switch to a new assignment and return the probe's location. Unchanged watchers keep running."""
        async with self._assigning:
            await self._assign(assignment)
        return self._place

    async def _assign(self, assignment: Assignment) -> None:
        before = self._assigned
        changed = before is None or (before.login, before.policy) != (assignment.login, assignment.policy)
        self._assigned = assignment
        install_copies(assignment.files)
        if changed:
            self._lane = asyncio.Semaphore(assignment.policy.dead_at_once or DEAD_AT_ONCE)
        wanted = set(assignment.keys)
        has_many = len(wanted) >= _MANY_SERVERS
        share_timers(has_many)
        self._pacer.set_demand(len(wanted) if has_many else 0, assignment.policy.poll)
        if wanted != set(self._watchers):  # the dashboard shows each actor's log
            _log.info("polling servers", servers=[str(key) for key in assignment.keys])
        ended = [self._watchers.pop(key) for key in list(self._watchers) if changed or key not in wanted]
        await asyncio.gather(*(watcher.stop() for watcher in ended))
        self._reports.keep(wanted)
        if self._figures is not None:
            self._figures.set_servers(wanted, assignment.policy.poll)
        for key, phase in zip(assignment.keys, self._phases(assignment), strict=True):
            if key not in self._watchers:
                self._watchers[key] = Watcher(
                    key,
                    assignment.login,
                    assignment.policy,
                    self._report,
                    self._lane,
                    pacer=self._pacer,
                    report_quiet=self._report_quiet,
                )
                if key in assignment.handed_over:
                    self._watchers[key].take_over(assignment.handed_over[key])
                self._watchers[key].start()
            self._watchers[key].align(phase)
            self._watchers[key].set_fast_reconnect(key in assignment.deposed)

    def _phases(self, assignment: Assignment) -> Iterator[float]:
        """Yield each server's polling phase. Servers are polled in groups spread evenly over the interval."""
        servers = len(assignment.keys)
        groups = -(-servers // _POLL_GROUP_SIZE)
        self._group_size = -(-servers // max(1, groups))
        for number in range(servers):
            yield self._started_at + assignment.policy.poll * (number % groups) / groups

    async def poll(self, keys: list[InstanceKey], burst: bool, light: bool, is_routine: bool = False) -> None:
        """Poll the given servers immediately. See `Watcher.check_now` for ``burst`` and ``light``."""
        for key in keys:
            if key in self._watchers:
                self._watchers[key].check_now(burst=burst, light=light)
                if not is_routine:
                    self._watchers[key].requested_at = time.monotonic()

    async def hold(self, seconds: float) -> None:
        """Start no routine poll for this long."""
        self._pacer.hold(seconds)

    async def prefer(self, keys: frozenset[InstanceKey], exempt: frozenset[InstanceKey]) -> None:
        """Slow down the polls of ``keys`` last, and those of ``exempt`` not at all."""
        for key, watcher in self._watchers.items():
            watcher.has_finding = key in keys
            watcher.set_exempt(key in exempt)

    async def _get_assignment(self) -> None:
        while self._assigned is None:
            assignment = None
            with contextlib.suppress(NodeError):
                assignment = await self._topology.assignment(self._name, self._place)
            if self._assigned is None and assignment is not None:
                await self.assign(assignment)
                return
            await asyncio.sleep(_RETRY_SECONDS)

    def _report(self, observation: Observation) -> None:
        if self._figures is not None:
            self._figures.polled(observation)
        has_many = len(self._watchers) >= _MANY_SERVERS
        if has_many and self._is_urgent(observation):
            self._reports.add(observation, time.monotonic(), is_urgent=True)
            self._urgent_due.set()
            return
        self._queue(observation, is_awaited=observation.is_awaited)

    def _report_quiet(self, poll: QuietPoll) -> None:
        if self._figures is not None:
            self._figures.polled(poll.as_observation())
        self._queue(poll, is_awaited=False)

    def _queue(self, poll: Observation | QuietPoll, *, is_awaited: bool) -> None:
        has_many = len(self._watchers) >= _MANY_SERVERS
        news = self._reports.add(poll, time.monotonic())
        # There is no reason to wait once the whole polling group has reported.
        is_complete = self._reports.queue_length >= (REPORTS_MAX if has_many else self._group_size)
        if news is ChangeLevel.STATE or is_awaited or is_complete:
            self._due.set()
        elif self._batch_timer is None:
            seconds = _MANY_SERVERS_BATCH_SECONDS if has_many else _BATCH_SECONDS
            self._batch_timer = asyncio.get_running_loop().call_later(seconds, self._due.set)

    def _is_urgent(self, seen: Observation) -> bool:
        """Return whether a failover may wait for a report: a source has failed, or a request was answered."""
        if (watcher := self._watchers.get(seen.key)) is None:
            return False
        if seen.instance is not None:
            return seen.is_awaited and time.monotonic() - watcher.requested_at < _URGENT_SECONDS
        return watcher.is_newly_failing_source

    async def _send(self, *, is_urgent: bool) -> None:
        due = self._urgent_due if is_urgent else self._due
        while await due.wait():
            if not is_urgent and (held := self._pacer.held_seconds):
                await asyncio.sleep(held)
            due.clear()
            if self._batch_timer is not None and not is_urgent:
                self._batch_timer.cancel()
                self._batch_timer = None
            now = time.monotonic()
            reports = self._reports.take(now, is_urgent=is_urgent)
            if not reports:
                continue
            number = self._assigned.number if self._assigned is not None else 0
            slowdown = self._pacer.slowdown if len(self._watchers) >= _MANY_SERVERS else 0.0
            sender = Sender(self._name, number, self._place.ray_node, now, is_urgent, slowdown)
            report = self._topology.report_paced if slowdown and not is_urgent else self._topology.report
            try:
                lacking = await report(encode_reports(reports), sender)
            except Exception as error:
                self._reports.failed(is_urgent=is_urgent)
                due.set()
                if not isinstance(error, NodeError):
                    raise
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                if self._reports.confirm_delivery(lacking, is_urgent=is_urgent):
                    due.set()
            finally:
                self._pacer.reported(time.monotonic() - now)
