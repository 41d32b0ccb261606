"""Tells the Leader which distant replicas a failover would need: it keeps connections to them."""

from __future__ import annotations

import contextlib

from actors.clients import LeaderClient
from services.config import Settings, cluster_matches
from services.requests.errors import NodeError
from services.topology.tree import Topology

__all__ = ["DistantReplicas"]


class DistantReplicas:
    def __init__(self) -> None:
        self._leader = LeaderClient()
        self._has_sent_any = False

    async def send(self, topology: Topology, settings: Settings) -> None:
        distant = (one for one in topology.instances.values() if one.is_distant and one.is_last_check_valid)
        keys = tuple(
            one.key
            for one in distant
            if (cluster := topology.cluster_of(one.key)) is not None
            and one.master_key == cluster.master_key
            and cluster_matches(settings.RecoverMasterClusterFilters, cluster.name, cluster.alias)
        )
        if keys or self._has_sent_any:
            with contextlib.suppress(NodeError):
                await self._leader.stand_by(keys)
                self._has_sent_any = bool(keys)
