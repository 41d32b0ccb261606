"""Limits the work of one analysis, so that a mass failure cannot block the failover of another cluster."""

from __future__ import annotations

from collections.abc import Container, Iterable

from services.model.keys import InstanceKey
from services.model.topology.tree import Topology

_CLUSTERS_MAX = 4


class AnalysisQuota:
    """Admits the clusters of the ``urgent`` servers, and the first few others that ask."""

    def __init__(self, topology: Topology, urgent: Iterable[InstanceKey], *, is_behind: bool) -> None:
        """If earlier analyses have left a backlog, urgent clusters do not wait for any part of it."""
        clusters = filter(None, map(topology.cluster_of, urgent))
        self._admitted = {cluster.id or cluster.name for cluster in clusters}
        self._left = self._most = 0 if is_behind and self._admitted else _CLUSTERS_MAX
        self._excluded: Container[str] = ()

    def renew(self, *, excluded: Container[str]) -> None:
        """Admit as many further clusters again, except the ``excluded`` ones."""
        self._left, self._excluded = self._most, excluded

    def admits(self, cluster: str) -> bool:
        """Return whether to process a cluster now. Pass its id, or its name if it has none."""
        if cluster not in self._admitted and self._left and cluster not in self._excluded:
            self._admitted.add(cluster)
            self._left -= 1
        return cluster in self._admitted
