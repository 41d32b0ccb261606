"""Manages a node's probes: their placement, their assignments and their liveness.

An assignment is a desired state. Every report includes the number of the assignment that the probe is using,
and the current assignment is resent until the numbers match.

Probes are spread evenly over the Ray nodes. When a Ray node dies, Ray restarts its probes elsewhere. When a
Ray node joins, probes are moved to it a few at a time.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from itertools import count

import structlog

from actors.actor_names import gateway_name, is_probe, probe_options
from actors.clients import GatewayClient, ProbeClient
from actors.handles import create, kill_actor, kill_actor_and_wait, list_actor_names
from actors.probe import Assignment, Place, Probe
from actors.probe_room import ProbeCapacity
from actors.ray_nodes import RayNode, least_loaded_node, own_node_id, probes_to_move
from actors.supervision import StartupTracker, supervise_actor
from services.host.processor_time import is_process_hung
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError

__all__ = ["ProbeSet"]

_MOVE_BATCH_SIZE = 4  # while a probe moves, its servers are not polled for about a second
_STABLE_SECONDS = 5.0  # a Ray node with less uptime may be in a restart loop
_LOST_NODE_GRACE_SECONDS = 60.0
"""A lost Ray node still counts as capacity for this long, so that its restart does not reassign servers."""
_HANDOVER_SECONDS = 30.0
_log = structlog.get_logger(__name__)


def _labelled_probe_class(label: str) -> type[Probe]:
    """Return a `Probe` subclass whose name includes the label.

    Ray's actor list (``/api/v0/actors``) shows the class name; only the detailed view shows ``__repr__``.
    """
    return type(f"Probe({label})", (Probe,), {"__module__": Probe.__module__, "__doc__": Probe.__doc__})


class ProbeSet:
    """The probes of a node. ``assignment`` builds a probe's assignment from its server keys.

    Failed calls are retried later: ``watch`` handles probes that have stopped reporting, and
    ``resend_outdated`` handles probes with an outdated assignment.
    """

    def __init__(self, assignment: Callable[[tuple[InstanceKey, ...]], Assignment]) -> None:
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
        self._nodes: tuple[RayNode, ...] = ()
        self._since: dict[str, float] = {}  # by Ray node id: when the node was first seen
        self._seen_at: dict[str, float] = {}  # by Ray node address: when the node was last seen
        self._places: dict[str, str] = {}  # by probe name: the id of its Ray node
        self._processes: dict[str, Place] = {}
        self._arranging = asyncio.Lock()

    def assignment_of(self, name: str, place: Place) -> Assignment | None:
        """Record a newly started probe's location and return its assignment, or None if it is not needed."""
        if name not in self._watched:
            return None
        self._record_location(name, place)
        return self._current_assignment(name)

    def _record_location(self, name: str, place: Place) -> None:
        self._places[name], self._processes[name] = place.ray_node, place

    def _current_assignment(self, name: str) -> Assignment:
        """Return a probe's current assignment, with a new number if the assignment has changed."""
        wanted, known = self._assignment(self._watched[name]), self._wanted.get(name)
        if known is None or known != replace(wanted, number=known.number):
            known = self._wanted[name] = replace(wanted, number=next(self._numbers))
        return known

    # starting and stopping probes

    def found(self, nodes: tuple[RayNode, ...]) -> bool:
        """Update the list of live Ray nodes, and return whether the capacity for probes has changed."""
        before, now = self._host_count, time.monotonic()
        known = self._since
        first_seen = now if known else now - _STABLE_SECONDS  # nodes found at startup count as stable
        self._since = {node.id: known.get(node.id, first_seen) for node in nodes}
        self._nodes = tuple(node for node in nodes if now - self._since[node.id] >= _STABLE_SECONDS)
        self._seen_at.update({node.address: now for node in self._nodes})
        for address, seen_at in list(self._seen_at.items()):
            if now - seen_at > _LOST_NODE_GRACE_SECONDS:
                del self._seen_at[address]
        return self._host_count != before

    @property
    def _host_count(self) -> int:
        return max(1, len(self._seen_at))

    async def arrange(self, keys: Iterable[InstanceKey], room: ProbeCapacity) -> None:
        """Start and kill probes so that exactly the given servers are polled.

        When servers are reassigned, their previous probes keep running until the new probes report.
        """
        async with self._arranging:
            wanted = room.assignments(keys, self._host_count)
            changed = [name for name, watched in wanted.items() if self._watched.get(name) != watched]
            ended = self._retire(wanted)
            self._watched = wanted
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
                self._places.pop(name, None)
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
                self._places.pop(name, None)
                await self._kill(name)

    async def kill_leftover_probes(self, keys: Iterable[InstanceKey], room: ProbeCapacity) -> None:
        """Kill unneeded probes left over from an earlier Topology run."""
        wanted = room.assignments(keys, self._host_count)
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
        place = self._choose_node(name)
        try:
            label = name.partition(":")[2]
            await create(_labelled_probe_class(label), probe_options(name, place), name, label)
        except NodeError as error:
            _log.warning("failed to start a probe", probe=name, reason=str(error))
        if name not in self._watched:
            self._reported_at.pop(name, None)
            self._clients.pop(name, None)
            await self._kill(name)

    def _choose_node(self, name: str) -> str:
        """Choose a Ray node for the probe and return its id, or "" if there are fewer than two nodes."""
        if len(self._nodes) < 2:
            return ""
        ids = {node.id for node in self._nodes}
        if self._places.get(name) not in ids:
            others = {other: place for other, place in self._places.items() if other != name}
            node = least_loaded_node(self._nodes, others)
            assert node is not None
            self._places[name] = node.id
        return self._places[name]

    @staticmethod
    async def _kill(name: str) -> None:
        try:
            await kill_actor(name)
        except NodeError as error:
            _log.warning("failed to kill a probe", probe=name, reason=str(error))

    async def kill_all(self) -> None:
        names = (*self._watched, *self._leaving)
        await asyncio.gather(*(kill_actor(name) for name in names), return_exceptions=True)

    # assignments

    async def renew(self, keys: Iterable[InstanceKey] | None = None) -> None:
        """Resend the assignments of the probes that poll the given servers, or of all probes by default."""
        wanted = None if keys is None else set(keys)
        await self._assign(
            [name for name, watched in self._watched.items() if wanted is None or wanted & set(watched)]
        )

    async def _assign(self, names: Iterable[str]) -> None:
        await asyncio.gather(*map(self._assign_one, names))

    async def _assign_one(self, name: str) -> None:
        client = self._clients.get(name)
        if client is None or name not in self._watched or name in self._assigning:
            return
        self._assigning.add(name)
        try:
            wanted = self._current_assignment(name)
            place = await client.assign(wanted)
            if name in self._watched:
                self._record_location(name, place)
                self._numbers_in_use[name] = wanted.number
        except NodeError as error:  # `resend_outdated` or `watch` retries it
            _log.info("failed to send an assignment to a probe", probe=name, reason=str(error))
        finally:
            self._assigning.discard(name)

    async def poll(self, keys: Iterable[InstanceKey], *, burst: bool, light: bool = False) -> None:
        """Poll the given servers immediately. See `Watcher.check_now` for ``burst`` and ``light``."""
        wanted = set(keys)
        calls = []
        for name, watched in self._watched.items():
            probe_keys = [key for key in watched if key in wanted]
            client = self._clients.get(name)
            if probe_keys and client is not None:
                calls.append(client.poll(probe_keys, burst, light))
        await asyncio.gather(*calls, return_exceptions=True)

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
        in_use = self._numbers_in_use.items()
        await self._assign([name for name, used in in_use if used != self._current_assignment(name).number])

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
        if place.ray_node == own_node_id():
            return await is_process_hung(place.pid)
        address = next((node.address for node in self._nodes if node.id == place.ray_node), None)
        if address is None:
            return False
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
            if len(self._nodes) < 2 or not all(map(self._has_reported, self._watched)):
                return
            moved = probes_to_move(self._nodes, self._places, _MOVE_BATCH_SIZE)
            if moved:
                _log.info("probes move to other Ray nodes", probes=moved)
            await asyncio.gather(*(self._move(name) for name in moved))

    async def _move(self, name: str) -> None:
        self._started.pop(name, None)
        try:
            await kill_actor_and_wait(name)
        except NodeError as error:
            _log.warning("failed to move a probe", probe=name, reason=str(error))
            return
        self._places.pop(name, None)
        await self._start(name)  # does nothing if the probe is being retired
