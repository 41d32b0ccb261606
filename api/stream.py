"""Server-sent events for the web UI. Changes are computed once and delivered to all connected readers.

A reader gets only the latest state of each cluster and server, so a slow reader's backlog is bounded and
never stale. Only recent events are kept: a reader that misses more gets ``reset`` and reloads its views.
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
from api.wire.page.named import dataclass_to_wire
from api.wire.page.states import Registered, cluster_state_to_wire, server_states_to_wire, standing_to_wire
from services.host.timeouts import wait_for
from services.host.times import utc_now
from services.model.topology.tree import Cluster
from services.node.events import Event
from services.node.interface import Node
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter
from services.views.overview import Overview, OverviewCache
from services.views.recoveries import load_timeline

READERS_MAX = 200
_PENDING_EVENTS_MAX = 200
_PAUSE_SECONDS = 0.2
_PAUSE_FACTOR = 4
"""The pause after an update lasts this many times as long as the update, so other requests have priority."""
_STATUS_INTERVAL_SECONDS = 1.0
_TAGS_AND_POOLS_TTL_SECONDS = 2.0
_STORE_TIMEOUT_SECONDS = 0.5
"""The longest time that an update waits for an unresponsive store."""
_RETRY_MS = 1000
_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _PendingChanges:
    """The states that a reader has not received yet, as JSON by name. None marks a removed entry."""

    is_complete: bool = True
    """Whether the reader needs the full state instead of only the changes."""
    changed: dict[str, str | None] = field(default_factory=dict)

    def add(self, changes: Mapping[str, str | None]) -> None:
        if not self.is_complete:
            self.changed.update(changes)

    def take(self, present: Mapping[str, str], kind: str) -> str:
        """Return the pending changes as event data and clear them. Return "" if there are none."""
        states = present if self.is_complete else self.changed
        if not self.is_complete and not states:
            return ""
        complete = "true" if self.is_complete else "false"
        updated = ",".join(text for text in states.values() if text is not None)
        gone = json_text([name for name, text in states.items() if text is None])
        self.is_complete, self.changed = False, {}
        return f'"IsComplete":{complete},"{kind}":[{updated}],"Gone":{gone}}}'


class Reader:
    """One client connection. ``watched`` is the id or name of the cluster whose servers it gets, or ""."""

    def __init__(self, watched: str) -> None:
        self.watched = watched
        self.clusters, self.servers = _PendingChanges(), _PendingChanges()
        self.events: deque[Event] = deque()
        self.recoveries: dict[str, str] = {}
        self.missed = False
        self.wake = asyncio.Event()

    def add_events(self, events: Iterable[Event]) -> None:
        self.events.extend(events)
        if len(self.events) > _PENDING_EVENTS_MAX:
            self.events.clear()
            self.missed = True


@dataclass(slots=True)
class _WatchedCluster:
    """The server states of a cluster that at least one reader is watching."""

    name: str = ""
    stable: dict[str, str] = field(default_factory=dict)
    """JSON by server name, without the fields that change with every transaction."""
    full: dict[str, str] = field(default_factory=dict)


class Broadcast:
    """Distributes updates to all readers of one application. It runs only while readers are connected."""

    def __init__(self, node: Node, overviews: OverviewCache) -> None:
        self._node, self._overviews = node, overviews
        self._readers: set[Reader] = set()
        self._lock = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self._overview: Overview | None = None
        self._clusters: dict[str, str] = {}
        self._watched: dict[str, _WatchedCluster] = {}
        self._recoveries_task: asyncio.Task[None] | None = None
        """Recoveries are updated in a separate task, because the store may hang."""
        self._recoveries: dict[str, str] = {}
        """The JSON last sent for each running recovery, by UID."""
        self._listed: set[str] | None = None
        """The UIDs of the recoveries in the last overview, or None before the first update."""
        self._seq = node.events.last_seq
        self._tags_and_pools_task: asyncio.Task[None] | None = None
        self._tags_and_pools: tuple[float, Registered] = (0.0, Registered({}, {}))

    @property
    def is_full(self) -> bool:
        return len(self._readers) >= READERS_MAX

    async def read(self, cluster: Cluster | None, last_id: str) -> AsyncIterator[bytes]:
        """Yield events until the reader disconnects. ``last_id`` is the last event id it received, or ""."""
        reader = Reader((cluster.id or cluster.name) if cluster is not None else "")
        async with self._lock:
            self._readers.add(reader)
            try:
                await self._update()
            except BaseException:
                self._readers.discard(reader)
                raise
        reader.events.clear()  # these may be old, because no updates run without readers
        reader.missed = False
        self._replay_missed_events(reader, last_id)
        if self._task is None or self._task.done():
            self._task = asyncio.ensure_future(self._run())
        try:
            yield f"retry: {_RETRY_MS}\n\n".encode()
            while True:
                yield self._drain(reader)
                with suppress(TimeoutError):
                    await wait_for(reader.wake.wait(), _STATUS_INTERVAL_SECONDS)
                reader.wake.clear()
        finally:
            self._readers.discard(reader)

    def _replay_missed_events(self, reader: Reader, last_id: str) -> None:
        if not last_id:
            return
        events = self._node.events
        seq = int(last_id) if last_id.isascii() and last_id.isdecimal() and len(last_id) <= 18 else -1
        if events.first_seq - 1 <= seq <= events.last_seq:
            reader.add_events(event for event in events.since(seq) if event.seq <= self._seq)
        else:
            reader.missed = True

    def _drain(self, reader: Reader) -> bytes:
        """Return the reader's pending updates, followed by the overall status, as server-sent events."""
        frames = []
        if reader.missed:
            reader.missed = False
            frames.append("event: reset\ndata: {}\n\n")
        if data := reader.clusters.take(self._clusters, "Clusters"):
            frames.append(f"event: clusters\ndata: {{{data}\n\n")
        watched = self._watched.get(reader.watched)
        if watched is not None and (data := reader.servers.take(watched.full, "Servers")):
            frames.append(f'event: servers\ndata: {{"ClusterName":{json_text(watched.name)},{data}\n\n')
        recoveries, reader.recoveries = reader.recoveries, {}
        frames += [f"event: recovery\ndata: {text}\n\n" for text in recoveries.values()]
        while reader.events:
            event = reader.events.popleft()
            frames.append(f"event: event\nid: {event.seq}\ndata: {json_text(event_to_wire(event))}\n\n")
        assert self._overview is not None, "the overview is updated before the first event"
        standing = json_text(standing_to_wire(self._node, self._overview))
        frames.append(f"event: standing\nid: {self._seq}\ndata: {standing}\n\n")
        return "".join(frames).encode("utf-8", "replace")

    # change detection

    async def _run(self) -> None:
        while self._readers:
            began = time.monotonic()
            try:
                async with self._lock:
                    await self._update()
            except Exception:
                _log.exception("could not update the web UI event stream")
            await asyncio.sleep(max(_PAUSE_SECONDS, _PAUSE_FACTOR * (time.monotonic() - began)))
        self._listed = None

    async def _update(self) -> None:
        overview = await self._overviews.of(self._node)
        is_new = overview is not self._overview
        self._overview = overview
        new_events = self._node.events.since(self._seq)
        self._seq = self._node.events.last_seq
        readers = tuple(self._readers)
        if new_events:
            for reader in readers:
                reader.add_events(new_events)
                reader.wake.set()
        if is_new:
            present = {line.cluster.name: json_text(cluster_state_to_wire(line)) for line in overview.lines}
            changes = _diff_states(self._clusters, present)
            self._clusters = present
            if changes:
                for reader in readers:
                    reader.clusters.add(changes)
                    reader.wake.set()
        await self._update_servers(overview, readers, is_new=is_new)
        if self._recoveries_task is None or self._recoveries_task.done():
            self._recoveries_task = asyncio.ensure_future(self._update_recoveries(overview, readers))

    async def _update_servers(self, overview: Overview, readers: Iterable[Reader], *, is_new: bool) -> None:
        by_watched: dict[str, list[Reader]] = {}
        for reader in readers:
            if reader.watched:
                by_watched.setdefault(reader.watched, []).append(reader)
        self._watched = {name: self._watched.get(name, _WatchedCluster()) for name in by_watched}
        if by_watched and (self._tags_and_pools_task is None or self._tags_and_pools_task.done()):
            self._tags_and_pools_task = asyncio.ensure_future(self._refresh_tags_and_pools())
            await asyncio.wait({self._tags_and_pools_task}, timeout=_STORE_TIMEOUT_SECONDS)
        registered = self._tags_and_pools[1]
        for name, watching in by_watched.items():
            watched = self._watched[name]
            if not is_new and watched.name:
                continue
            line = next((row for row in overview.lines if name in (row.cluster.id, row.cluster.name)), None)
            watched.name = line.cluster.name if line is not None else name
            states: list[Any] = list(server_states_to_wire(line, self._node, registered)) if line else []
            stable, watched.full = {}, {}
            for state in states:
                key, moving = state["InstanceKey"], json_text(state.pop("Moving"))
                server_name = f"{key['Hostname']}:{key['Port']}"
                stable[server_name] = text = json_text(state)
                watched.full[server_name] = f'{text[:-1]},"Moving":{moving}}}'
            changes = _diff_states(watched.stable, stable)
            watched.stable = stable
            for reader in watching if changes else ():
                reader.servers.add({key: watched.full.get(key) for key in changes})
                reader.wake.set()

    async def _update_recoveries(self, overview: Overview, readers: Iterable[Reader]) -> None:
        """Send the timeline of each running recovery after every step, and once more when it ends.

        A failover often begins and ends between two updates, so a new recovery is sent even if it has ended.
        """
        store = self._node.store
        listed = {entry.uid: entry for entry in (*overview.unacknowledged, *overview.holding.recoveries)}
        known = listed.keys() if self._listed is None else self._listed
        due = {uid: entry for uid, entry in listed.items() if entry.is_running or uid not in known}
        with suppress(StoreError):
            for uid in self._recoveries.keys() - due.keys():
                stored = await store.recoveries.page(RecoveryFilter(uid=uid), now=utc_now())
                due |= {recovery.uid: recovery for recovery in stored}
            for uid, recovery in due.items():
                timeline = dataclass_to_wire(await load_timeline(store, recovery, overview.names))
                text = json_text({"UID": uid, "Timeline": timeline})
                if self._recoveries.get(uid) != text:
                    for reader in readers:
                        reader.recoveries[uid] = text
                        reader.wake.set()
                if recovery.is_running:
                    self._recoveries[uid] = text
                else:
                    self._recoveries.pop(uid, None)
            self._listed = set(listed)

    async def _refresh_tags_and_pools(self) -> None:
        read_at, registered = self._tags_and_pools
        if time.monotonic() - read_at > _TAGS_AND_POOLS_TTL_SECONDS:
            with suppress(StoreError):
                registered = await Registered.read(self._node.store)
            self._tags_and_pools = time.monotonic(), registered


def _diff_states(before: Mapping[str, str], present: Mapping[str, str]) -> dict[str, str | None]:
    changed = {name: text for name, text in present.items() if before.get(name) != text}
    return {**changed, **dict.fromkeys(before.keys() - present.keys())}
