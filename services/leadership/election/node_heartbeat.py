"""Reports to the other nodes that share the store that this node is alive, and knows which of them are.

It is separate from the election: a report that fails does not end the right to act.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

import structlog

from services.host.clock import boottime
from services.store.errors import StoreError
from services.store.nodes import NodeRow, NodeStore

__all__ = ["ALIVE_SECONDS", "GONE_SECONDS", "LiveNodes", "NodeHeartbeat"]

_REPORTS_PER_SECRET = 10
_log = structlog.get_logger(__name__)
ALIVE_SECONDS = 3.0
"""Each node increments its counter once a second, and reads the others' as often."""
GONE_SECONDS = 3600.0
"""A row that has not changed for this time is removed."""


@dataclass(frozen=True, slots=True)
class _Seen:
    row: NodeRow
    since: float  # when it was first seen like this
    has_changed: bool  # while this process was reading


class LiveNodes:
    """Times are in seconds of one clock, which the caller reads."""

    def __init__(self, own_id: str) -> None:
        self._own_id = own_id
        self._seen: dict[str, _Seen] = {}

    def update(self, rows: Iterable[NodeRow], now: float) -> None:
        """``rows`` are all rows, as they were read at ``now``."""
        before, self._seen = self._seen, {}
        for row in rows:
            known = before.get(row.node_id)
            if known is not None and known.row.counter == row.counter:
                self._seen[row.node_id] = known
            else:
                self._seen[row.node_id] = _Seen(row, now, has_changed=known is not None)

    def living(self, now: float) -> tuple[NodeRow, ...]:
        """The other nodes whose counter has increased lately, sorted by id."""
        return tuple(
            seen.row
            for node_id, seen in sorted(self._seen.items())
            if node_id != self._own_id and seen.has_changed and now - seen.since <= ALIVE_SECONDS
        )

    def silent(self, now: float) -> tuple[NodeRow, ...]:
        """The other nodes whose counter has stopped, the most recent first."""
        recent = sorted(self._seen.values(), key=lambda seen: -seen.since)
        return tuple(
            seen.row
            for seen in recent
            if seen.row.node_id != self._own_id and now - seen.since > ALIVE_SECONDS
        )

    def gone(self, now: float) -> tuple[str, ...]:
        """Ids of rows that have not changed for GONE_SECONDS."""
        return tuple(
            node_id
            for node_id, seen in sorted(self._seen.items())
            if node_id != self._own_id and now - seen.since > GONE_SECONDS
        )

    def row_of(self, node_id: str) -> NodeRow | None:
        """The row of a node, whether it is alive or not."""
        seen = self._seen.get(node_id)
        return None if seen is None else seen.row


class NodeHeartbeat:
    """Call ``report`` once a second. ``last_error`` is why the last one failed, empty if it did not."""

    def __init__(self, store: NodeStore, me: NodeRow, *, clock: Callable[[], float] = boottime) -> None:
        self.last_error = ""
        self._store, self._me, self._clock = store, me, clock
        self._others = LiveNodes(me.node_id)
        self._reports = 0

    async def report(self, *, removes_gone: bool) -> None:
        """Takes a limited time; raises no StoreError. With ``removes_gone``, rows of nodes that are long gone
        are removed."""
        try:
            rows = await self._store.report(self._me)
            self._others.update(rows, self._clock())  # after the reading
            if self._reports % _REPORTS_PER_SECRET == 0:  # repeatedly: the store may have been replaced
                await self._store.make_secret()
            self._reports += 1
            gone = self._others.gone(self._clock()) if removes_gone else ()
            if gone:
                _log.info("removed nodes that have not reported for long", nodes=gone)
                await self._store.forget(gone)
        except StoreError as error:
            self.last_error = f"this node is not registered: {error}"
        else:
            self.last_error = ""

    def others(self) -> tuple[NodeRow, ...]:
        """The rows of the other nodes that are alive."""
        return self._others.living(self._clock())

    def silent(self) -> tuple[NodeRow, ...]:
        return self._others.silent(self._clock())

    def row_of(self, node_id: str) -> NodeRow | None:
        return self._others.row_of(node_id)
