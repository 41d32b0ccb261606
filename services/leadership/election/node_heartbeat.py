"""Heartbeats between nodes that share a store, which show the nodes that are alive.

Heartbeats are independent of the election, so a failed heartbeat does not end leadership.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

import structlog

from services.host.clock import boottime
from services.store.errors import StoreError
from services.store.nodes import NodeRow, NodeStore

_REPORTS_PER_SECRET = 10
_log = structlog.get_logger(__name__)
ALIVE_SECONDS = 3.0
"""How long a node counts as alive after a heartbeat. Nodes write and read heartbeats once per second."""
GONE_SECONDS = 3600.0
"""How long a node's row may stay unchanged before it is deleted."""


@dataclass(frozen=True, slots=True)
class _SeenHeartbeat:
    row: NodeRow
    since: float  # when this counter value was first seen
    has_changed: bool  # whether this process has seen the counter change


class LiveNodes:
    """Tracks the heartbeat counters of all nodes. The caller supplies times, in seconds on a single clock."""

    def __init__(self, own_id: str) -> None:
        self._own_id = own_id
        self._seen: dict[str, _SeenHeartbeat] = {}

    def update(self, rows: Iterable[NodeRow], now: float) -> None:
        """Record the complete contents of the nodes table, as read at ``now``."""
        before, self._seen = self._seen, {}
        for row in rows:
            known = before.get(row.node_id)
            if known is not None and known.row.counter == row.counter:
                self._seen[row.node_id] = known
            else:
                self._seen[row.node_id] = _SeenHeartbeat(row, now, has_changed=known is not None)

    def living(self, now: float) -> tuple[NodeRow, ...]:
        """Return the other nodes that sent a heartbeat recently, sorted by id."""
        return tuple(
            seen.row
            for node_id, seen in sorted(self._seen.items())
            if node_id != self._own_id and seen.has_changed and now - seen.since <= ALIVE_SECONDS
        )

    def silent(self, now: float) -> tuple[NodeRow, ...]:
        """Return the other nodes whose heartbeat has stopped, most recently seen first."""
        recent = sorted(self._seen.values(), key=lambda seen: -seen.since)
        return tuple(
            seen.row
            for seen in recent
            if seen.row.node_id != self._own_id and now - seen.since > ALIVE_SECONDS
        )

    def gone(self, now: float) -> tuple[str, ...]:
        """Return the ids of the other nodes that have sent no heartbeat for GONE_SECONDS."""
        return tuple(
            node_id
            for node_id, seen in sorted(self._seen.items())
            if node_id != self._own_id and now - seen.since > GONE_SECONDS
        )

    def row_of(self, node_id: str) -> NodeRow | None:
        seen = self._seen.get(node_id)
        return None if seen is None else seen.row


class NodeHeartbeat:
    """Sends this node's heartbeat. Call ``report`` every second; ``last_error`` holds its error, if any."""

    def __init__(self, store: NodeStore, me: NodeRow, *, clock: Callable[[], float] = boottime) -> None:
        self.last_error = ""
        self._store, self._me, self._clock = store, me, clock
        self._others = LiveNodes(me.node_id)
        self._reports = 0

    async def report(self, *, removes_gone: bool) -> None:
        """Write a heartbeat and read those of the other nodes, in bounded time. Never raises StoreError.

        If ``removes_gone`` is set, also delete the rows of expired nodes.
        """
        try:
            rows = await self._store.report(self._me)
            self._others.update(rows, self._clock())  # the time must be taken after the read
            if self._reports % _REPORTS_PER_SECRET == 0:  # repeated in case the store was replaced
                await self._store.make_secret()
            self._reports += 1
            gone = self._others.gone(self._clock()) if removes_gone else ()
            if gone:
                _log.info("removed nodes whose heartbeat has expired", nodes=gone)
                await self._store.forget(gone)
        except StoreError as error:
            self.last_error = f"this node is not registered: {error}"
        else:
            self.last_error = ""

    def others(self) -> tuple[NodeRow, ...]:
        """Return the rows of the other nodes that are alive."""
        return self._others.living(self._clock())

    def silent(self) -> tuple[NodeRow, ...]:
        return self._others.silent(self._clock())

    def row_of(self, node_id: str) -> NodeRow | None:
        return self._others.row_of(node_id)
