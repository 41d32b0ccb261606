"""A queue of deadlines that finds the expired ones without scanning the rest."""

from __future__ import annotations

import heapq

from services.model.keys import InstanceKey


class Deadlines:
    """Holds at most one deadline per server. Postponing a deadline repeatedly adds nothing to the queue."""

    def __init__(self) -> None:
        self._at: dict[InstanceKey, float] = {}
        self._queued: dict[InstanceKey, float] = {}  # the earliest queue entry of each key
        self._queue: list[tuple[float, InstanceKey]] = []

    def set(self, key: InstanceKey, at: float | None) -> None:
        """Set the deadline of a server, or clear it if ``at`` is None."""
        if at is None:
            self._at.pop(key, None)
            return
        self._at[key] = at
        if at < self._queued.get(key, float("inf")):
            self._enqueue(key, at)

    def set_if_none(self, key: InstanceKey, at: float) -> None:
        if key not in self._at:
            self.set(key, at)

    def _enqueue(self, key: InstanceKey, at: float) -> None:
        self._queued[key] = at
        heapq.heappush(self._queue, (at, key))

    def take_due(self, now: float) -> list[InstanceKey]:
        """Return the servers whose deadlines have expired, and clear those deadlines."""
        due: list[InstanceKey] = []
        later: list[tuple[InstanceKey, float]] = []
        while self._queue and self._queue[0][0] <= now:
            queued, key = heapq.heappop(self._queue)
            if self._queued.get(key) != queued:  # superseded by an earlier entry
                continue
            del self._queued[key]
            at = self._at.get(key)
            if at is not None and at > now:
                later.append((key, at))
            elif at is not None:
                del self._at[key]
                due.append(key)
        for key, at in later:
            self._enqueue(key, at)
        return due
