"""Measures the lag of a member of a replication group or Galera cluster, which no status variable shows.

The lag is the time since the first poll that showed a transaction which is still not applied. So it needs no
synchronized clocks, and is too low by up to one poll interval.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence

from services.model.gtid import GtidSet
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.mysql.connection import Row
from services.mysql.protocol.column_values import text

_MAX_MARKS = 1000
_DESYNCED = "2"  # the wsrep_local_state of a donor, and of a node under a global read lock
_DESYNC_GRACE_SECONDS = 3.0
"""A backup's brief lock is no reason to move the clients."""


class _Marks[T]:
    """What a member had received at each poll, for as long as it has not applied that."""

    def __init__(self) -> None:
        self._marks: deque[tuple[float, T]] = deque()

    def adjust(self, change: Callable[[T], T]) -> None:
        self._marks = deque((at, change(received)) for at, received in self._marks)

    def lag_seconds(self, now: float, received: T, is_applied: Callable[[T], bool]) -> int:
        if len(self._marks) >= _MAX_MARKS:
            self._marks = deque(list(self._marks)[::2])
        if not self._marks or self._marks[-1][1] != received:
            self._marks.append((now, received))
        while self._marks and is_applied(self._marks[0][1]):
            self._marks.popleft()
        return int(now - self._marks[0][0]) if self._marks else 0


class GroupBacklog:
    """Follows one server's backlog across the polls of one connection."""

    def __init__(self) -> None:
        self._gtids, self._numbers = _Marks[GtidSet](), _Marks[int]()
        self._desynced_at = math.inf

    def apply(
        self, member: Instance, now: float, received: Sequence[Row], galera: Mapping[str, str]
    ) -> Instance:
        """Return the member with its lag. ``received`` is the result of `Dialect.group_backlog`."""
        if member.is_galera_node:
            applied = int(galera.get("wsrep_last_committed") or 0)
            last = applied + int(galera.get("wsrep_local_recv_queue") or 0)
            # The queue also counts control messages, which get no number, so earlier marks may be too high.
            self._numbers.adjust(lambda number: min(number, last))
            lag = self._numbers.lag_seconds(now, last, lambda number: number <= applied)
            is_desynced = galera.get("wsrep_local_state") == _DESYNCED
            self._desynced_at = min(self._desynced_at, now) if is_desynced else math.inf
        elif received:
            executed = GtidSet.parse(member.executed_gtid_set)
            gtids = GtidSet.parse(text(received[0]["received"]))
            lag = self._gtids.lag_seconds(now, gtids, lambda mark: not mark - executed)
        else:
            return member
        return with_fields(
            member,
            {
                "replication_lag_seconds": max(lag, member.replication_lag_seconds or 0),
                "is_desynced": now - self._desynced_at >= _DESYNC_GRACE_SECONDS,
            },
        )
