"""Finds clusters that have long had no known servers, so that their identity and alias can be removed."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from services.model.topology.tree import Topology
from services.store.clusters import StoredCluster


@dataclass(slots=True)
class EmptyClusters:
    """Tracks how long each cluster has been empty. Call `reset` while this node is not the leader."""

    _since: dict[str, float] = field(default_factory=dict)

    def over(
        self, records: Iterable[StoredCluster], topology: Topology, now: float, seconds: float
    ) -> tuple[StoredCluster, ...]:
        """Return the clusters that have been empty for ``seconds``. Fragments count as members."""
        has_servers = {instance.cluster_id for instance in topology.instances.values()}
        empty = [
            record
            for record in records
            if record.id not in has_servers and record.master_key not in topology.instances
        ]
        self._since = {record.id: self._since.get(record.id, now) for record in empty}
        return tuple(record for record in empty if now - self._since[record.id] >= seconds)

    def reset(self) -> None:
        self._since.clear()
