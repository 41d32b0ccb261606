"""Remembers the Leader's notices of new writers until the polls have caught up with them."""

from __future__ import annotations

from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.tree import Topology
from services.model.writer_change import WriterChange

OVERLAP_SECONDS = 0.05
"""An old master that can commit goes down this much earlier. It covers a proxy that is between two checks."""
_MIN_SECONDS = 2.0
"""Until then, a topology that agrees may be older than the previous change."""
_MAX_SECONDS = 10.0


class AnnouncedWriters:
    """All times are in seconds on one monotonic clock."""

    def __init__(self) -> None:
        self._changes: dict[str, tuple[float, WriterChange]] = {}

    def note(self, change: WriterChange, sent_at: float) -> None:
        earlier = self._changes.get(change.cluster_id)
        if earlier is None or earlier[0] <= sent_at:
            self._changes[change.cluster_id] = sent_at, change

    def clear(self) -> None:
        self._changes.clear()

    def current(self, topology: Topology, now: float) -> dict[str, InstanceKey]:
        """Return the writers by cluster id, and forget the notices that are no longer needed."""
        writers = {}
        for cluster_id, (sent_at, change) in tuple(self._changes.items()):
            age = now - sent_at
            if age > _MAX_SECONDS or (age > _MIN_SECONDS and _is_outdated(change, topology)):
                del self._changes[cluster_id]
            else:
                is_early = change.may_overlap and age < OVERLAP_SECONDS
                writers[cluster_id] = NO_KEY if is_early else change.writer
        return writers


def _is_outdated(change: WriterChange, topology: Topology) -> bool:
    """Return whether the topology shows the writer. A pause ends too, as its Leader actor may have died."""
    if (cluster := topology.cluster_of(change.writer)) is None:
        return True
    is_master = (cluster.id, cluster.master_key) == (change.cluster_id, change.writer)
    return is_master and not topology.instances[change.writer].read_only
