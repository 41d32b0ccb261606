"""The probe: watches one instance, or a pack of them, and reports to the topology actor.

Holds a connection per instance and nothing that is needed after it dies: Ray restarts it, and it gets its
assignment from Topology. A call to Topology carries the reports of many polls: those without news wait for a
moment, and while one call is under way, the newest of each instance waits. Each carries the number of the
current assignment, so that Topology notices an outdated one.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Iterator
from dataclasses import dataclass

import structlog

from actors.clients import TopologyClient
from actors.logs import configure_logging
from actors.probe_figures import PUBLISHED_SECONDS, ProbeFigures, are_collected
from actors.ray_nodes import own_node_id
from actors.tasks import Periodic, until_started
from services.model.instance import Observation
from services.model.keys import InstanceKey
from services.model.poll_reports import News
from services.model.request_errors import NodeError
from services.monitoring.transport.report_exchange import ReportSender, encoded
from services.mysql.connection import Login
from services.mysql.watcher import DEAD_AT_ONCE, Watcher, WatchPolicy

__all__ = ["Assignment", "Place", "Probe"]

_RETRY_SECONDS = 0.1
_GATHER_SECONDS = 0.1
"""Reports without news wait for others for so long."""
_POLLED_AT_ONCE = 32
"""More at once are reported in fewer calls, and keep a server that fails meanwhile waiting, for some ms."""
_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Assignment:
    """What a probe is to watch. ``deposed`` are dialled at every heartbeat until they answer.

    ``number`` changes whenever anything else does; 0: not numbered.
    """

    login: Login
    policy: WatchPolicy
    keys: tuple[InstanceKey, ...]
    deposed: frozenset[InstanceKey] = frozenset()
    number: int = 0


@dataclass(frozen=True, slots=True)
class Place:
    """Where a probe runs: the id of the Ray node, and the process there."""

    ray_node: str
    pid: int


class Probe:
    """``name`` is its name in Ray, ``label`` what the dashboard shows."""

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
        self._polled_together = 1
        self._gathering: asyncio.TimerHandle | None = None
        self._lane = asyncio.Semaphore(DEAD_AT_ONCE)
        self._due = asyncio.Event()
        self._assigning = asyncio.Lock()
        self._periodic = Periodic()
        self._periodic.run(self._send)
        self._figures = ProbeFigures(label) if are_collected() else None
        if self._figures is not None:
            self._periodic.every(PUBLISHED_SECONDS, self._figures.publish)
        self._periodic.spawn(until_started(self._get_assignment, lambda _: None))

    def __repr__(self) -> str:
        return f"Probe({self._label})"

    async def ping(self) -> str:
        return ""

    async def assign(self, assignment: Assignment) -> Place:
        """Watch exactly these. What is watched already and did not change goes on undisturbed.

        Returns where this is.
        """
        async with self._assigning:
            await self._assign(assignment)
        return self._place

    async def _assign(self, assignment: Assignment) -> None:
        before = self._assigned
        changed = before is None or (before.login, before.policy) != (assignment.login, assignment.policy)
        self._assigned = assignment
        if changed:
            self._lane = asyncio.Semaphore(assignment.policy.dead_at_once or DEAD_AT_ONCE)
        wanted = set(assignment.keys)
        if wanted != set(self._watchers):  # the dashboard shows the log of each actor
            _log.info("polls", servers=[str(key) for key in assignment.keys])
        ended = [self._watchers.pop(key) for key in list(self._watchers) if changed or key not in wanted]
        await asyncio.gather(*(watcher.stop() for watcher in ended))
        self._reports.keep(wanted)
        if self._figures is not None:
            self._figures.watches(wanted, assignment.policy.poll)
        for key, phase in zip(assignment.keys, self._phases(assignment), strict=True):
            if key not in self._watchers:
                self._watchers[key] = Watcher(
                    key, assignment.login, assignment.policy, self._report, self._lane
                )
                self._watchers[key].start()
            self._watchers[key].align(phase)
            self._watchers[key].redial(key in assignment.deposed)

    def _phases(self, assignment: Assignment) -> Iterator[float]:
        """When each server is polled, within the interval: a few at once, the groups evenly spread."""
        servers = len(assignment.keys)
        groups = -(-servers // _POLLED_AT_ONCE)
        self._polled_together = -(-servers // max(1, groups))
        for number in range(servers):
            yield self._started_at + assignment.policy.poll * (number % groups) / groups

    async def poll(self, keys: list[InstanceKey], burst: bool, light: bool) -> None:
        """Poll these at once; in a ``burst`` also again shortly after. As ``Watcher.look``."""
        for key in keys:
            if key in self._watchers:
                self._watchers[key].check_now(burst=burst, light=light)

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
        news = self._reports.add(observation, time.monotonic())
        # Nor is there anything to wait for once all that are polled at the same time have reported.
        is_complete = self._reports.number_waiting >= self._polled_together
        if news is News.STATE or observation.is_awaited or is_complete:
            self._due.set()
        elif self._gathering is None:
            self._gathering = asyncio.get_running_loop().call_later(_GATHER_SECONDS, self._due.set)

    async def _send(self) -> None:
        while True:
            await self._due.wait()
            self._due.clear()
            if self._gathering is not None:
                self._gathering.cancel()
                self._gathering = None
            reports = self._reports.take(time.monotonic())
            if not reports:
                continue
            number = self._assigned.number if self._assigned is not None else 0
            try:
                lacking = await self._topology.report(self._name, encoded(reports), number)
            except Exception as error:
                self._reports.failed()
                self._due.set()
                if not isinstance(error, NodeError):
                    raise
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                if self._reports.taken_over(lacking):
                    self._due.set()
