"""Server-sent events for the page: what has changed since a reader was last told, once for all readers.

Of each cluster and server a reader gets the newest state only, so what waits for a slow one is bounded, and
never old. The last events are kept: a reader that missed more gets ``reset``, and reads its views again.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import structlog

from api.replies import json_text
from api.wire.events import event_to_wire
from api.wire.page.named import named
from api.wire.page.states import (
    Registered,
    cluster_state_to_wire,
    server_states_to_wire,
    standing_to_wire,
)
from services.host.timeouts import wait_for
from services.host.times import utc_now
from services.model.topology.tree import Cluster
from services.node.events import Event
from services.node.interface import Node
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter
from services.views.overview import Overview, Overviews
from services.views.recoveries import timeline_from

__all__ = ["READERS_MAX", "Broadcast", "Reader"]

READERS_MAX = 200
_EVENTS_WAITING = 200
_PAUSE_SECONDS = 0.2
_SHARE = 4
"""Of the time, one part is spent on updates and so many on pauses: replies to others come first."""
_STANDING_SECONDS = 1.0
_REGISTERED_SECONDS = 2.0
_PATIENCE_SECONDS = 0.5
"""The page waits no longer for a store that hangs."""
_RETRY_MS = 1000
_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _News:
    """The newest state by name, as JSON, that a reader has not received yet; None: it is gone."""

    is_complete: bool = True
    """Everything is new."""
    changed: dict[str, str | None] = field(default_factory=dict)

    def add(self, changes: Mapping[str, str | None]) -> None:
        if not self.is_complete:
            self.changed.update(changes)

    def take(self, present: Mapping[str, str], kind: str) -> str:
        """The data of an event; "" if nothing is new."""
        states = present if self.is_complete else self.changed
        if not self.is_complete and not states:
            return ""
        complete = "true" if self.is_complete else "false"
        found = ",".join(text for text in states.values() if text is not None)
        gone = json_text([name for name, text in states.items() if text is None])
        self.is_complete, self.changed = False, {}
        return f'"IsComplete":{complete},"{kind}":[{found}],"Gone":{gone}}}'


class Reader:
    """One connection. ``watched`` is the cluster whose servers it gets, by id or name; "" for none."""

    def __init__(self, watched: str) -> None:
        self.watched = watched
        self.clusters, self.servers = _News(), _News()
        self.events: deque[Event] = deque()
        self.recoveries: dict[str, str] = {}
        self.missed = False
        self.wake = asyncio.Event()

    def add_events(self, events: Iterable[Event]) -> None:
        self.events.extend(events)
        if len(self.events) > _EVENTS_WAITING:
            self.events.clear()
            self.missed = True


@dataclass(slots=True)
class _Watched:
    """The servers of a cluster that somebody looks at."""

    name: str = ""
    lasting: dict[str, str] = field(default_factory=dict)
    """By name, without what moves with each transaction."""
    whole: dict[str, str] = field(default_factory=dict)


class Broadcast:
    """Of one application. Works only while there are readers."""

    def __init__(self, node: Node, overviews: Overviews) -> None:
        self._node, self._overviews = node, overviews
        self._readers: set[Reader] = set()
        self._lock = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self._shown: Overview | None = None
        self._clusters: dict[str, str] = {}
        self._watched: dict[str, _Watched] = {}
        self._following: asyncio.Task[None] | None = None
        """Of recoveries: the store may hang."""
        self._recoveries: dict[str, str] = {}
        """By UID: those that run, as they were sent last."""
        self._seq = node.events.last_seq
        self._reading: asyncio.Task[None] | None = None
        self._registered: tuple[float, Registered] = (0.0, Registered({}, {}))

    @property
    def is_full(self) -> bool:
        return len(self._readers) >= READERS_MAX

    async def read(self, cluster: Cluster | None, last_id: str) -> AsyncIterator[bytes]:
        """The events for one reader, until it leaves. ``last_id`` is of the last one that it has, or ""."""
        reader = Reader((cluster.id or cluster.name) if cluster is not None else "")
        async with self._lock:
            self._readers.add(reader)
            try:
                await self._update()
            except BaseException:
                self._readers.discard(reader)
                raise
        reader.events.clear()  # they may be old: nobody read them
        reader.missed = False
        self._catch_up(reader, last_id)
        if self._task is None or self._task.done():
            self._task = asyncio.ensure_future(self._run())
        try:
            yield f"retry: {_RETRY_MS}\n\n".encode()
            while True:
                yield self._take(reader)
                with suppress(asyncio.TimeoutError):
                    await wait_for(reader.wake.wait(), _STANDING_SECONDS)
                reader.wake.clear()
        finally:
            self._readers.discard(reader)

    def _catch_up(self, reader: Reader, last_id: str) -> None:
        if not last_id:
            return
        events = self._node.events
        seq = int(last_id) if last_id.isascii() and last_id.isdecimal() and len(last_id) <= 18 else -1
        if events.first_seq - 1 <= seq <= events.last_seq:
            reader.add_events(event for event in events.since(seq) if event.seq <= self._seq)
        else:
            reader.missed = True

    def _take(self, reader: Reader) -> bytes:
        """All that is new for it, and how things stand."""
        found = []
        if reader.missed:
            reader.missed = False
            found.append("event: reset\ndata: {}\n\n")
        if data := reader.clusters.take(self._clusters, "Clusters"):
            found.append(f"event: clusters\ndata: {{{data}\n\n")
        watched = self._watched.get(reader.watched)
        if watched is not None and (data := reader.servers.take(watched.whole, "Servers")):
            found.append(f'event: servers\ndata: {{"ClusterName":{json_text(watched.name)},{data}\n\n')
        recoveries, reader.recoveries = reader.recoveries, {}
        found += [f"event: recovery\ndata: {text}\n\n" for text in recoveries.values()]
        while reader.events:
            event = reader.events.popleft()
            found.append(f"event: event\nid: {event.seq}\ndata: {json_text(event_to_wire(event))}\n\n")
        assert self._shown is not None, "it is updated before the first event"
        standing = json_text(standing_to_wire(self._node, self._shown))
        found.append(f"event: standing\nid: {self._seq}\ndata: {standing}\n\n")
        return "".join(found).encode("utf-8", "replace")

    # what is new

    async def _run(self) -> None:
        while self._readers:
            began = time.monotonic()
            try:
                async with self._lock:
                    await self._update()
            except Exception:
                _log.exception("the page's events could not be made")
            await asyncio.sleep(max(_PAUSE_SECONDS, _SHARE * (time.monotonic() - began)))

    async def _update(self) -> None:
        shown = await self._overviews.of(self._node)
        is_new = shown is not self._shown
        self._shown = shown
        news = self._node.events.since(self._seq)
        self._seq = self._node.events.last_seq
        readers = tuple(self._readers)
        if news:
            for reader in readers:
                reader.add_events(news)
                reader.wake.set()
        if is_new:
            present = {line.cluster.name: json_text(cluster_state_to_wire(line)) for line in shown.lines}
            changes = _changes(self._clusters, present)
            self._clusters = present
            if changes:
                for reader in readers:
                    reader.clusters.add(changes)
                    reader.wake.set()
        await self._update_servers(shown, readers, is_new=is_new)
        if self._following is None or self._following.done():
            self._following = asyncio.ensure_future(self._update_recoveries(shown, readers))

    async def _update_servers(self, shown: Overview, readers: Iterable[Reader], *, is_new: bool) -> None:
        by_watched: dict[str, list[Reader]] = {}
        for reader in readers:
            if reader.watched:
                by_watched.setdefault(reader.watched, []).append(reader)
        self._watched = {name: self._watched.get(name, _Watched()) for name in by_watched}
        if by_watched and (self._reading is None or self._reading.done()):
            self._reading = asyncio.ensure_future(self._read_registered())
            await asyncio.wait({self._reading}, timeout=_PATIENCE_SECONDS)
        registered = self._registered[1]
        for name, watching in by_watched.items():
            watched = self._watched[name]
            if not is_new and watched.name:
                continue
            line = next((one for one in shown.lines if name in (one.cluster.id, one.cluster.name)), None)
            watched.name = line.cluster.name if line is not None else name
            states: list[Any] = list(server_states_to_wire(line, self._node, registered)) if line else []
            lasting, watched.whole = {}, {}
            for state in states:
                key, moving = state["InstanceKey"], json_text(state.pop("Moving"))
                named = f"{key['Hostname']}:{key['Port']}"
                lasting[named] = text = json_text(state)
                watched.whole[named] = f'{text[:-1]},"Moving":{moving}}}'
            changes = _changes(watched.lasting, lasting)
            watched.lasting = lasting
            for reader in watching if changes else ():
                reader.servers.add({key: watched.whole.get(key) for key in changes})
                reader.wake.set()

    async def _update_recoveries(self, shown: Overview, readers: Iterable[Reader]) -> None:
        """Those that run, at each step; and once more when they have ended."""
        store = self._node.store
        running = {one.uid: one for one in shown.holding.recoveries if one.is_running}
        with suppress(StoreError):
            for uid in self._recoveries.keys() - running.keys():
                found = await store.recoveries.page(RecoveryFilter(uid=uid), now=utc_now())
                running |= {one.uid: one for one in found}
            for uid, recovery in running.items():
                timeline = named(await timeline_from(store, recovery, shown.names))
                text = json_text({"UID": uid, "Timeline": timeline})
                if self._recoveries.get(uid) != text:
                    for reader in readers:
                        reader.recoveries[uid] = text
                        reader.wake.set()
                if recovery.is_running:
                    self._recoveries[uid] = text
                else:
                    self._recoveries.pop(uid, None)

    async def _read_registered(self) -> None:
        read_at, registered = self._registered
        if time.monotonic() - read_at > _REGISTERED_SECONDS:
            store = self._node.store
            with suppress(StoreError):
                registered = Registered.of(await store.tags.tags(), await store.pools.members(utc_now()))
            self._registered = time.monotonic(), registered


def _changes(before: Mapping[str, str], present: Mapping[str, str]) -> dict[str, str | None]:
    changed: dict[str, str | None] = {
        name: text for name, text in present.items() if before.get(name) != text
    }
    return {**changed, **dict.fromkeys(before.keys() - present.keys())}
