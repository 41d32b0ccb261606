"""Sends the Leader the replicas that a failover would need, so that it can keep connections to them."""

from __future__ import annotations

import contextlib

from actors.clients import LeaderClient
from services.config import Settings, cluster_matches
from services.model.request_errors import NodeError
from services.model.topology.tree import Topology

__all__ = ["StandbyReplicas"]

_CONNECTIONS_MAX = 500


class StandbyReplicas:
    def __init__(self) -> None:
        self._leader = LeaderClient()
        self._has_sent_any = False

    async def send(self, topology: Topology, settings: Settings) -> None:
        replicas = (
            replica
            for cluster in topology.clusters
            if cluster_matches(settings.RecoverMasterClusterFilters, cluster.name, cluster.alias)
            for replica in topology.replicas_of(cluster.master_key)
            # A connection keeps the privileges it had at login, and would miss a later GRANT.
            if replica.is_last_check_valid and not replica.lacking_privileges
        )
        distant_first = sorted(replicas, key=lambda replica: not replica.is_distant)
        keys = tuple(replica.key for replica in distant_first[:_CONNECTIONS_MAX])
        if keys or self._has_sent_any:
            with contextlib.suppress(NodeError):
                await self._leader.stand_by(keys)
                self._has_sent_any = bool(keys)
