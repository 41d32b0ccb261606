"""Manages a node's probes: their placement, their assignments and their liveness.

An assignment is a desired state. Every report includes the number of the assignment that the probe is using,
and the current assignment is resent until the numbers match.

Probes are spread evenly over the Ray nodes. They die with their worker and are started again elsewhere. When
a worker joins, probes move to it a few at a time. Meanwhile the fallback probe polls their servers.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from functools import cached_property, partial
from itertools import count

import structlog

from actors.actor_names import gateway_name, is_probe, probe_options
from actors.clients import GatewayClient, ProbeClient
from actors.handles import create, kill_actor, kill_actor_and_wait, list_actor_names
from actors.packed import packed
from actors.probe import Assignment, Place, Probe
from actors.probe_room import ProbeCapacity
from actors.ray_nodes import RayNode, own_node_id
from actors.supervision import StartupTracker, supervise_actor
from actors.topology.probe_hosts import ProbeHosts
from actors.topology.workers import Workers
from services.host.processor_time import is_process_hung
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError
from services.monitoring.transport.fallback_polls import FallbackPolls
from services.monitoring.transport.report_exchange import Sent

_FALLBACK = "probe-fallback:head"
_HANDOVER_SECONDS = 30.0
_log = structlog.get_logger(__name__)


def _labelled_probe_class(name: str) -> type[Probe]:
    """Return a `Probe` subclass whose name includes its servers.

    Ray's actor list (``/api/v0/actors``) shows the class name; only the detailed view shows ``__repr__``.
    """
    title = "FallbackProbe" if name == _FALLBACK else f"Probe({name.partition(':')[2]})"
    return type(title, (Probe,), {"__module__": Probe.__module__, "__doc__": Probe.__doc__})


class ProbeSet:
    """The probes of a node. ``assignment`` takes a probe's servers, and whether it is the fallback.

    Failed calls are retried later: ``watch`` handles probes that have stopped reporting, and
    ``resend_outdated`` handles probes with an outdated assignment.
    """

    def __init__(self, assignment: Callable[[tuple[InstanceKey, ...], bool], Assignment]) -> None:
        self._assignment = assignment
        self._watched: dict[str, tuple[InstanceKey, ...]] = {}
        self._numbers = count(time.time_ns())  # higher than the numbers of any earlier Topology run
        self._wanted: dict[str, Assignment] = {}  # the last computed assignment of each probe
        self._numbers_in_use: dict[str, int] = {}  # the assignment number that each probe last reported
        self._assigning: set[str] = set()  # probes to which an assignment is being sent
        self._unwanted: set[str] = set()  # probes that reported but should not exist
        self._clients: dict[str, ProbeClient] = {}
        self._reported_at: dict[str, float] = {}
        self._started: dict[str, StartupTracker] = {}
        self._leaving: dict[str, tuple[float, frozenset[InstanceKey]]] = {}
        self._workers = Workers(self._cover_node)
        self._hosts = ProbeHosts(self._workers.is_trusted)
        self._had_workers = False
        self._fallback = FallbackPolls()
        self._fallback_changed = asyncio.Event()
        self._probe_of: dict[InstanceKey, str] = {}
        self._processes: dict[str, Place] = {}
        self._arranging = asyncio.Lock()

    @cached_property
    def _head_id(self) -> str:
        return own_node_id()

    def assignment_of(self, name: str, place: Place) -> Assignment | None:
        """Record a newly started probe's location and return its assignment, or None if it is not needed."""
        if name not in self._watched:
            return None
        self._record_location(name, place)
        return self._current_assignment(name)

    def _record_location(self, name: str, place: Place) -> None:
        self._processes[name] = place
        if name != _FALLBACK:
            self._hosts.places[name] = place.ray_node

    def _current_assignment(self, name: str) -> Assignment:
        """Return a probe's current assignment, with a new number if the assignment has changed."""
        keys = tuple(sorted(self._fallback.keys)) if name == _FALLBACK else self._watched[name]
        wanted, known = self._assignment(keys, name == _FALLBACK), self._wanted.get(name)
        if known is None or known != replace(wanted, number=known.number):
            known = self._wanted[name] = replace(wanted, number=next(self._numbers))
        return known

    # starting and stopping probes

    async def found(self, live: tuple[RayNode, ...]) -> tuple[tuple[RayNode, ...], bool]:
        """Take the live Ray nodes. Return the usable ones, and whether to `arrange` the probes again."""
        usable = await self._workers.admit(live)
        is_first_worker = len(live) > 1 and not self._had_workers
        self._had_workers |= is_first_worker
        return usable, self._hosts.found(usable) or is_first_worker

    def _plan(self, keys: Iterable[InstanceKey], room: ProbeCapacity) -> dict[str, tuple[InstanceKey, ...]]:
        wanted = room.assignments(keys, self._hosts.count)
        if self._had_workers:
            wanted[_FALLBACK] = ()
        return wanted

    async def arrange(self, keys: Iterable[InstanceKey], room: ProbeCapacity) -> None:
        """Start and kill probes so that exactly the given servers are polled.

        When servers are reassigned, their previous probes keep running until the new probes report.
        """
        async with self._arranging:
            wanted = self._plan(keys, room)
            changed = [name for name, watched in wanted.items() if self._watched.get(name) != watched]
            ended = self._retire(wanted)
            self._watched = wanted
            self._probe_of = {key: name for name, watched in wanted.items() for key in watched}
            self._fallback.keep(self._probe_of)
            await asyncio.gather(
                *(self._kill(name) for name in ended), *(self._start(name) for name in changed)
            )
        # A probe that survived a Topology restart must be sent its assignment. A new probe requests it.
        await self._assign(changed)

    def _retire(self, wanted: dict[str, tuple[InstanceKey, ...]]) -> list[str]:
        """Retire unneeded probes and return those to kill now. The rest run until their successors report."""
        still_polled = {key for watched in wanted.values() for key in watched}
        ended = []
        for name in set(self._watched) - set(wanted):
            watched = frozenset(self._watched[name])
            self._clients.pop(name, None)
            self._reported_at.pop(name, None)
            self._started.pop(name, None)
            self._wanted.pop(name, None)
            self._numbers_in_use.pop(name, None)
            if watched & still_polled:
                self._leaving[name] = time.monotonic(), watched
            else:
                self._hosts.places.pop(name, None)
                ended.append(name)
        for name in wanted:
            self._leaving.pop(name, None)
        return ended

    async def _kill_replaced(self) -> None:
        """Kill retired probes once their successors have reported or the handover has timed out."""
        now = time.monotonic()
        waiting = {
            key for name, keys in self._watched.items() if not self._has_reported(name) for key in keys
        }
        for name, (since, watched) in list(self._leaving.items()):
            if not watched & waiting or now - since > _HANDOVER_SECONDS:
                del self._leaving[name]
                self._hosts.places.pop(name, None)
                await self._kill(name)

    async def kill_leftover_probes(self, keys: Iterable[InstanceKey], room: ProbeCapacity) -> None:
        """Kill unneeded probes left over from an earlier Topology run."""
        wanted = self._plan(keys, room)
        with contextlib.suppress(NodeError):
            unwanted = [name for name in await list_actor_names() if is_probe(name) and name not in wanted]
            await asyncio.gather(*(self._kill(name) for name in unwanted))

    def _has_reported(self, name: str) -> bool:
        """Return whether the probe has reported since this actor started it."""
        return name in self._started and self._started[name].worked

    async def _start(self, name: str) -> None:
        """Start a probe if it is still needed; ``arrange`` may have retired it since the caller checked."""
        if name not in self._watched:
            return
        self._reported_at[name] = time.monotonic()
        self._started[name] = StartupTracker()
        self._clients.setdefault(name, ProbeClient(name))
        place = "" if name == _FALLBACK else self._hosts.choose(name)
        try:
            label = "fallback" if name == _FALLBACK else name.partition(":")[2]
            await create(_labelled_probe_class(name), probe_options(name, place), name, label)
        except NodeError as error:
            _log.warning("failed to start a probe", probe=name, reason=str(error))
        if name not in self._watched:
            self._reported_at.pop(name, None)
            self._clients.pop(name, None)
            await self._kill(name)

    @staticmethod
    async def _kill(name: str) -> None:
        try:
            await kill_actor(name)
        except NodeError as error:
            _log.warning("failed to kill a probe", probe=name, reason=str(error))

    async def kill_all(self) -> None:
        self._workers.stop()
        names = (*self._watched, *self._leaving)
        await asyncio.gather(*(kill_actor(name) for name in names), return_exceptions=True)

    # assignments

    async def renew(self, keys: Iterable[InstanceKey] | None = None) -> None:
        """Resend the assignments of the probes that poll the given servers, or of all probes by default."""
        await self._assign(list(self._watched) if keys is None else set(map(self._poller_of, keys)))

    def _poller_of(self, key: InstanceKey) -> str:
        return _FALLBACK if key in self._fallback else self._probe_of.get(key, "")

    async def _assign(self, names: Iterable[str]) -> None:
        await asyncio.gather(*map(self._assign_one, names))

    async def _assign_one(self, name: str) -> None:
        client = self._clients.get(name)
        if client is None or name not in self._watched or name in self._assigning:
            return
        self._assigning.add(name)
        try:
            wanted = self._current_assignment(name)
            place = await client.assign(packed(wanted))
            if name in self._watched:
                self._record_location(name, place)
                self._numbers_in_use[name] = wanted.number
                if name == _FALLBACK:  # it has nothing to report while it is idle
                    self.reported(name, wanted.number)
        except NodeError as error:  # `resend_outdated` or `watch` retries it
            _log.info("failed to send an assignment to a probe", probe=name, reason=str(error))
        finally:
            self._assigning.discard(name)

    async def poll(
        self, keys: Iterable[InstanceKey], *, burst: bool, light: bool = False, is_routine: bool = False
    ) -> None:
        """Poll the given servers immediately. See `Watcher.check_now` for ``burst`` and ``light``."""
        by_probe: defaultdict[str, list[InstanceKey]] = defaultdict(list)
        for key in set(keys):
            by_probe[self._poller_of(key)].append(key)
        calls = (
            self._clients[name].poll(by_probe[name], burst, light, is_routine)
            for name in by_probe
            if name in self._clients
        )
        await asyncio.gather(*calls, return_exceptions=True)

    async def call(self, names: Iterable[str], method: Callable[[ProbeClient], Awaitable[None]]) -> None:
        """Call these probes, and ignore failures."""
        calls = (method(self._clients[name]) for name in names if name in self._clients)
        await asyncio.gather(*calls, return_exceptions=True)

    # the fallback probe

    def accept(self, name: str, node_id: str, reports: list[Sent]) -> list[Sent]:
        """Return the reports that count, of those that a probe has sent from the given Ray node."""
        fallback, now = self._fallback, time.monotonic()
        if name == _FALLBACK:
            return fallback.from_fallback(reports, now)
        if node_id == self._head_id:
            return fallback.from_head(reports)
        worker, is_trusted = self._workers.address_of(node_id), self._workers.is_trusted(node_id)
        accepted = fallback.from_worker(worker, reports, now, is_trusted=is_trusted)
        if len(accepted) < len(reports):
            self._fallback_changed.set()
        return accepted

    def _cover_node(self, node_id: str) -> None:
        for name, place in self._hosts.places.items():
            if place == node_id:
                self._cover(name)

    def _cover(self, name: str) -> None:
        self._fallback.cover(self._watched.get(name, ()))
        self._fallback_changed.set()

    async def update_fallback(self) -> None:
        """Send new servers to the fallback probe at once, forever. `resend_outdated` removes the old ones."""
        while True:
            await self._fallback_changed.wait()
            self._fallback_changed.clear()
            while _FALLBACK in self._assigning:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            if _FALLBACK in self._watched and self._is_outdated(_FALLBACK):
                await self._assign_one(_FALLBACK)

    def warnings(self) -> list[str]:
        return [*self._workers.warnings(), *self._fallback.warnings()]

    # liveness

    def reported(self, name: str, number: int) -> None:
        """Record that a probe has reported, and the number of the assignment that it is using."""
        if name not in self._watched:
            self._unwanted.add(name)
            return
        self._reported_at[name], self._numbers_in_use[name] = time.monotonic(), number
        if name in self._started:
            self._started[name].worked = True

    async def resend_outdated(self) -> None:
        await self._assign(list(filter(self._is_outdated, self._numbers_in_use)))

    def _is_outdated(self, name: str) -> bool:
        return self._numbers_in_use.get(name) != self._current_assignment(name).number

    async def watch(self, silence_seconds: float, patience: float) -> None:
        """Check probes that have been silent for ``silence_seconds``, then rebalance across the Ray nodes.

        A hung probe is replaced, a missing probe is started, and a live probe is sent its assignment again.
        """
        now = time.monotonic()
        silent = [name for name in self._watched if now - self._reported_at.get(name, now) > silence_seconds]
        for name in silent:
            self._reported_at[name] = now
        await asyncio.gather(*(self._check(name, patience) for name in silent))
        await self._kill_replaced()
        await self._kill_unwanted()
        if not silent:  # rebalance only when all probes are reporting
            await self._rebalance()

    async def _check(self, name: str, patience: float) -> None:
        try:
            await supervise_actor(
                self._clients[name],
                patience=patience,
                start=partial(self._start, name),
                replace=partial(self._replace, name),
                is_hanging=partial(self._is_hung, name),
            )
        except NodeError as error:
            _log.warning("failed to replace an unresponsive probe", probe=name, reason=str(error))
        await self._assign([name])

    async def _is_hung(self, name: str) -> bool:
        """Return whether the probe's process is hung, as seen on its own host, or False if unknown."""
        place = self._processes.get(name)
        if place is None:
            return False
        if place.ray_node == self._head_id:
            return await is_process_hung(place.pid)
        address = self._workers.address_of(place.ray_node)
        try:
            return await GatewayClient(gateway_name(address)).hangs(place.pid)
        except NodeError:
            return False

    async def _kill_unwanted(self) -> None:
        """Kill unneeded probes that are still reporting because an earlier attempt to kill them failed."""
        unwanted, self._unwanted = self._unwanted, set()
        if not self._watched:  # no probes have been assigned yet
            return
        expected = {*self._watched, *self._leaving}
        await asyncio.gather(*(self._kill(name) for name in unwanted - expected))

    async def _replace(self, name: str) -> None:
        if name in self._started and self._started[name].may_be_killed:
            self._started[name] = StartupTracker()
            await kill_actor(name, restart=True)

    async def _rebalance(self) -> None:
        async with self._arranging:
            if not all(map(self._has_reported, self._watched)):
                return
            moved = self._hosts.surplus()
            if moved:
                _log.info("probes move to other Ray nodes", probes=moved)
            await asyncio.gather(*(self._move(name) for name in moved))

    async def _move(self, name: str) -> None:
        self._cover(name)
        self._started.pop(name, None)
        try:
            await kill_actor_and_wait(name)
        except NodeError as error:
            _log.warning("failed to move a probe", probe=name, reason=str(error))
            return
        self._hosts.places.pop(name, None)
        await self._start(name)  # does nothing if the probe is being retired
