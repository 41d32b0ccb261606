"""Sends the Leader the servers to keep connections to: replicas for a failover, and managed masters."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from actors.clients import LeaderClient
from services.config import Settings, cluster_matches
from services.config.settings import values_in_use
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.durability_record import NO_RECORD
from services.model.request_errors import NodeError
from services.model.topology.tree import Topology
from services.planning.semi_sync.waiting_commits import may_block_hosts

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
        keys = [replica.key for replica in sorted(replicas, key=lambda replica: not replica.is_distant)]
        masters: list[InstanceKey] = []
        failing: tuple[InstanceKey, ...] = ()
        if values_in_use(settings, "DurabilityPolicy") != {"unmanaged"}:
            masters = [master.key for master in _managed_masters(topology)]
            # One that has just returned may block this host, and is cleared over that connection.
            failing = tuple(
                key
                for key, server in topology.instances.items()
                if not server.is_last_check_valid or may_block_hosts(server)
            )
        wanted = (*masters[:_CONNECTIONS_MAX], *keys[:_CONNECTIONS_MAX])
        if wanted or failing or self._has_sent_any:
            with contextlib.suppress(NodeError):
                await self._leader.stand_by(wanted, failing)
                self._has_sent_any = bool(wanted or failing)


def _managed_masters(topology: Topology) -> Iterator[Instance]:
    for cluster in topology.clusters:
        master = topology.instances.get(cluster.master_key)
        if master is not None and master.is_last_check_valid and master.durability != NO_RECORD:
            yield master
