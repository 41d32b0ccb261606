"""The probes of a node, as Topology sees them: which there are, where they run, what each watches, whether it
reports.

What each probe should watch, and how, is a wanted state: every report carries the number of the assignment
that the probe works with, and the current one is sent again until the numbers agree.

They are spread evenly over the Ray nodes. When a Ray node dies, Ray starts its probes elsewhere; when one
comes, some move there, a few at a time.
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
from actors.handles import create, end, end_and_wait, names_in_use
from actors.probe import Assignment, Place, Probe
from actors.probe_room import ProbeRoom
from actors.ray_nodes import RayNode, choose, own_node_id, surplus
from actors.supervision import Started, watch_over
from services.host.processor_time import hangs
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError

__all__ = ["ProbeSet"]

_MOVED_AT_ONCE = 4  # while a probe moves, its instance is not polled for about a second
_STEADY_SECONDS = 5.0  # a Ray node that lives for less may be one that is restarted over and over
_STILL_COUNTED_SECONDS = 60.0
"""A Ray node that is gone still counts for so long: probes are not shared out again because it restarts."""
_HANDOVER_SECONDS = 30.0
_log = structlog.get_logger(__name__)


def _shown_as(label: str) -> type[Probe]:
    """The same actor under a class name that says what it watches.

    Ray's plain list of actors (``/api/v0/actors``) has the class, and the ``__repr__`` only in detail.
    """
    return type(f"Probe({label})", (Probe,), {"__module__": Probe.__module__, "__doc__": Probe.__doc__})


class ProbeSet:
    """``assignment`` builds the assignment of a probe for these keys.

    A call that fails is made good later: ``watch`` handles probes that do not report, ``correct`` those that
    work with an outdated assignment.
    """

    def __init__(self, assignment: Callable[[tuple[InstanceKey, ...]], Assignment]) -> None:
        self._assignment = assignment
        self._watched: dict[str, tuple[InstanceKey, ...]] = {}
        self._numbers = count(time.time_ns())  # greater than those of an earlier Topology
        self._wanted: dict[str, Assignment] = {}  # as last computed
        self._numbers_in_use: dict[str, int] = {}  # of the assignments with which probes last reported
        self._assigning: set[str] = set()  # probes to which an assignment is being sent
        self._unwanted: set[str] = set()  # names of probes that reported and should not exist
        self._clients: dict[str, ProbeClient] = {}
        self._reported_at: dict[str, float] = {}
        self._started: dict[str, Started] = {}
        self._leaving: dict[str, tuple[float, frozenset[InstanceKey]]] = {}
        self._nodes: tuple[RayNode, ...] = ()
        self._since: dict[str, float] = {}  # id of a Ray node: since when it lives, as far as we know
        self._seen_at: dict[str, float] = {}  # address of a Ray node
        self._places: dict[str, str] = {}  # name of a probe: id of the Ray node on which it runs
        self._processes: dict[str, Place] = {}
        self._arranging = asyncio.Lock()

    def __len__(self) -> int:
        return len(self._watched)

    def assignment_of(self, name: str, place: Place) -> Assignment | None:
        """For a probe that has just (re)started there; None if it is not wanted (yet)."""
        if name not in self._watched:
            return None
        self._runs_at(name, place)
        return self._wanted_of(name)

    def _runs_at(self, name: str, place: Place) -> None:
        self._places[name], self._processes[name] = place.ray_node, place

    def _wanted_of(self, name: str) -> Assignment:
        """The current assignment of a probe, with a new number if it has changed."""
        wanted, known = self._assignment(self._watched[name]), self._wanted.get(name)
        if known is None or known != replace(wanted, number=known.number):
            known = self._wanted[name] = replace(wanted, number=next(self._numbers))
        return known

    # which there are

    def found(self, nodes: tuple[RayNode, ...]) -> bool:
        """These Ray nodes live. True if there is room for more probes than before, or for fewer."""
        before, now = self._hosts, time.monotonic()
        known = self._since
        newly = now if known else now - _STEADY_SECONDS  # those found at the start are steady
        self._since = {node.id: known.get(node.id, newly) for node in nodes}
        self._nodes = tuple(node for node in nodes if now - self._since[node.id] >= _STEADY_SECONDS)
        self._seen_at.update({node.address: now for node in self._nodes})
        for address, seen_at in list(self._seen_at.items()):
            if now - seen_at > _STILL_COUNTED_SECONDS:
                del self._seen_at[address]
        return self._hosts != before

    @property
    def _hosts(self) -> int:
        return max(1, len(self._seen_at))

    async def arrange(self, keys: Iterable[InstanceKey], room: ProbeRoom) -> None:
        """Have exactly the probes that these instances need.

        Where instances are shared out again, their former probes go on until the new ones report.
        """
        async with self._arranging:
            wanted = room.assignments(keys, self._hosts)
            changed = [name for name, watched in wanted.items() if self._watched.get(name) != watched]
            ended = self._retire(wanted)
            self._watched = wanted
            await asyncio.gather(
                *(self._end(name) for name in ended), *(self._start(name) for name in changed)
            )
        # One that lives already (Topology was restarted) is sent its assignment; a new one requests it.
        await self._assign(changed)

    def _retire(self, wanted: dict[str, tuple[InstanceKey, ...]]) -> list[str]:
        """Returns those to end at once. One whose instances others take over ends once these report."""
        still = {key for watched in wanted.values() for key in watched}
        ended = []
        for name in set(self._watched) - set(wanted):
            watched = frozenset(self._watched[name])
            self._clients.pop(name, None)
            self._reported_at.pop(name, None)
            self._started.pop(name, None)
            self._wanted.pop(name, None)
            self._numbers_in_use.pop(name, None)
            if watched & still:
                self._leaving[name] = time.monotonic(), watched
            else:
                self._places.pop(name, None)
                ended.append(name)
        for name in wanted:
            self._leaving.pop(name, None)
        return ended

    async def _end_replaced(self) -> None:
        """End those whose instances others watch by now."""
        now = time.monotonic()
        waiting = {key for name, watched in self._watched.items() if not self._works(name) for key in watched}
        for name, (since, watched) in list(self._leaving.items()):
            if not watched & waiting or now - since > _HANDOVER_SECONDS:
                del self._leaving[name]
                self._places.pop(name, None)
                await self._end(name)

    async def end_unwanted(self, keys: Iterable[InstanceKey], room: ProbeRoom) -> None:
        """End probes of an earlier Topology that are not needed any more."""
        wanted = room.assignments(keys, self._hosts)
        with contextlib.suppress(NodeError):
            unwanted = [name for name in await names_in_use() if is_probe(name) and name not in wanted]
            await asyncio.gather(*(self._end(name) for name in unwanted))

    def _works(self, name: str) -> bool:
        """It has reported since it was started here."""
        return name in self._started and self._started[name].worked

    async def _start(self, name: str) -> None:
        """Unless it is not wanted any more: ``arrange`` may have run since a caller decided this."""
        if name not in self._watched:
            return
        self._reported_at[name] = time.monotonic()
        self._started[name] = Started()
        self._clients.setdefault(name, ProbeClient(name))
        place = self._place_of(name)
        try:
            label = name.partition(":")[2]
            await create(_shown_as(label), probe_options(name, place), name, label)
        except NodeError as error:
            _log.warning("a probe was not started", probe=name, reason=str(error))
        if name not in self._watched:
            self._reported_at.pop(name, None)
            self._clients.pop(name, None)
            await self._end(name)

    def _place_of(self, name: str) -> str:
        """The id of the Ray node for it; empty where there is no choice."""
        if len(self._nodes) < 2:
            return ""
        ids = {node.id for node in self._nodes}
        if self._places.get(name) not in ids:
            others = {other: place for other, place in self._places.items() if other != name}
            node = choose(self._nodes, others)
            assert node is not None
            self._places[name] = node.id
        return self._places[name]

    @staticmethod
    async def _end(name: str) -> None:
        try:
            await end(name)
        except NodeError as error:
            _log.warning("a probe was not ended", probe=name, reason=str(error))

    async def end_all(self) -> None:
        names = (*self._watched, *self._leaving)
        await asyncio.gather(*(end(name) for name in names), return_exceptions=True)

    # their assignments

    async def renew(self, keys: Iterable[InstanceKey] | None = None) -> None:
        """Send the probes of these instances, or all, their assignments again."""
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
            wanted = self._wanted_of(name)
            place = await client.assign(wanted)
            if name in self._watched:
                self._runs_at(name, place)
                self._numbers_in_use[name] = wanted.number
        except NodeError as error:  # `correct` or `watch` repeats it
            _log.info("an assignment did not reach a probe", probe=name, reason=str(error))
        finally:
            self._assigning.discard(name)

    async def poll(self, keys: Iterable[InstanceKey], *, burst: bool, light: bool = False) -> None:
        """Have these instances polled at once; in a ``burst`` again shortly after. As ``Watcher.look``."""
        wanted = set(keys)
        calls = []
        for name, watched in self._watched.items():
            mine = [key for key in watched if key in wanted]
            client = self._clients.get(name)
            if mine and client is not None:
                calls.append(client.poll(mine, burst, light))
        await asyncio.gather(*calls, return_exceptions=True)

    # whether they report

    def reported(self, name: str, number: int) -> None:
        """A report has come from a probe that works with the assignment of this number."""
        if name not in self._watched:
            self._unwanted.add(name)
            return
        self._reported_at[name], self._numbers_in_use[name] = time.monotonic(), number
        if name in self._started:
            self._started[name].worked = True

    async def correct(self) -> None:
        """Send the current assignment to every probe that works with another one, whatever has changed."""
        await self._assign(
            [name for name, has in tuple(self._numbers_in_use.items()) if has != self._wanted_of(name).number]
        )

    async def watch(self, silence_seconds: float, patience: float) -> None:
        """Check the probes that have not reported for so long: replace one that hangs, start one that
        is gone, send its assignment to one that lives. Then spread them over the Ray nodes."""
        now = time.monotonic()
        silent = [name for name in self._watched if now - self._reported_at.get(name, now) > silence_seconds]
        for name in silent:
            self._reported_at[name] = now
        await asyncio.gather(*(self._check(name, patience) for name in silent))
        await self._end_replaced()
        await self._end_unwanted()
        if not silent:  # first let all of them work
            await self._spread()

    async def _check(self, name: str, patience: float) -> None:
        try:
            await watch_over(
                self._clients[name],
                patience=patience,
                start=partial(self._start, name),
                replace=partial(self._replace, name),
                is_hanging=partial(self._hangs, name),
            )
        except NodeError as error:
            _log.warning("a probe that does not report was not replaced", probe=name, reason=str(error))
        await self._assign([name])

    async def _hangs(self, name: str) -> bool:
        """Whether its process hangs, as seen on its own host; False if that cannot be determined."""
        place = self._processes.get(name)
        if place is None:
            return False
        if place.ray_node == own_node_id():
            return await hangs(place.pid)
        address = next((node.address for node in self._nodes if node.id == place.ray_node), None)
        if address is None:
            return False
        try:
            return await GatewayClient(gateway_name(address)).hangs(place.pid)
        except NodeError:
            return False

    async def _end_unwanted(self) -> None:
        """End probes that still report and are not needed: an earlier attempt has failed."""
        unwanted, self._unwanted = self._unwanted, set()
        if not self._watched:  # nothing is arranged yet
            return
        ours = {*self._watched, *self._leaving}
        await asyncio.gather(*(self._end(name) for name in unwanted - ours))

    async def _replace(self, name: str) -> None:
        if name in self._started and self._started[name].may_be_ended:
            self._started[name] = Started()
            await end(name, restart=True)

    async def _spread(self) -> None:
        async with self._arranging:
            if len(self._nodes) < 2 or not all(map(self._works, self._watched)):
                return
            moved = surplus(self._nodes, self._places, _MOVED_AT_ONCE)
            if moved:
                _log.info("probes move to other Ray nodes", probes=moved)
            await asyncio.gather(*(self._move(name) for name in moved))

    async def _move(self, name: str) -> None:
        self._started.pop(name, None)
        try:
            await end_and_wait(name)
        except NodeError as error:
            _log.warning("a probe was not moved", probe=name, reason=str(error))
            return
        if name in self._watched:
            self._places.pop(name, None)
            await self._start(name)
        else:  # one that leaves anyway
            self._places.pop(name, None)
