"""Finds clusters that have had no known server for long, so that their identity and alias can be removed."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from services.model.topology.tree import Topology
from services.store.clusters import ClusterRecord

__all__ = ["EmptyClusters"]


@dataclass(slots=True)
class EmptyClusters:
    """Remembers since when each cluster is empty; `reset` while the node does not act."""

    _since: dict[str, float] = field(default_factory=dict)

    def over(
        self, records: Iterable[ClusterRecord], topology: Topology, now: float, seconds: float
    ) -> tuple[ClusterRecord, ...]:
        """Those that have had no server for so long. Servers of a fragment count for its cluster."""
        has_servers = {instance.cluster_id for instance in topology.instances.values()}
        empty = [
            one for one in records if one.id not in has_servers and one.master_key not in topology.instances
        ]
        self._since = {one.id: self._since.get(one.id, now) for one in empty}
        return tuple(one for one in empty if now - self._since[one.id] >= seconds)

    def reset(self) -> None:
        self._since.clear()
