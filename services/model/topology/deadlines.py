"""When something is due, by key: finds what is due without a look at the rest."""

from __future__ import annotations

import heapq

from services.model.keys import InstanceKey

__all__ = ["Deadlines"]


class Deadlines:
    """Each server has one deadline at most. Setting a later one again and again costs nothing."""

    def __init__(self) -> None:
        self._at: dict[InstanceKey, float] = {}
        self._queued: dict[InstanceKey, float] = {}  # the earliest entry of each in the queue
        self._queue: list[tuple[float, InstanceKey]] = []

    def set(self, key: InstanceKey, at: float | None) -> None:
        """None: it has none any more."""
        if at is None:
            self._at.pop(key, None)
            return
        self._at[key] = at
        if at < self._queued.get(key, float("inf")):
            self._queue_at(key, at)

    def set_if_none(self, key: InstanceKey, at: float) -> None:
        if key not in self._at:
            self.set(key, at)

    def _queue_at(self, key: InstanceKey, at: float) -> None:
        self._queued[key] = at
        heapq.heappush(self._queue, (at, key))

    def take_due(self, now: float) -> list[InstanceKey]:
        """Those whose deadline has come. They have none from now on."""
        due: list[InstanceKey] = []
        later: list[tuple[InstanceKey, float]] = []
        while self._queue and self._queue[0][0] <= now:
            queued, key = heapq.heappop(self._queue)
            if self._queued.get(key) != queued:  # an earlier entry has taken its place
                continue
            del self._queued[key]
            at = self._at.get(key)
            if at is not None and at > now:
                later.append((key, at))
            elif at is not None:
                del self._at[key]
                due.append(key)
        for key, at in later:
            self._queue_at(key, at)
        return due
