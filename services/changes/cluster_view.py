"""Defines the cluster snapshot on which recovery decisions are based."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol

from services.analysis import ReplicationAnalysis
from services.changes.patience import patiently
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.durability_record import NO_RECORD
from services.model.topology.tree import Cluster
from services.store.durability_records import Records


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterView:
    cluster: Cluster
    instances: tuple[Instance, ...]
    findings: tuple[ReplicationAnalysis, ...]
    unread: tuple[InstanceKey, ...] = ()
    """Known or possible members that have not been polled since this node discovered them."""
    relatives: tuple[InstanceKey, ...] = ()
    """Servers outside the cluster that have its master's transactions. Set only if the cluster has no id."""
    side_replicas: tuple[Instance, ...] = ()
    """Multi-source replicas of the master that the topology lists under a different source."""

    strays: tuple[Instance, ...] = ()
    """Recorded members of the cluster that appear in other clusters, together with their sources."""

    @property
    def with_strays(self) -> tuple[Instance, ...]:
        """The cluster's servers plus its strays, all of which the write gate must check."""
        inside = {server.key for server in self.instances} if self.strays else ()
        return (*self.instances, *(server for server in self.strays if server.key not in inside))

    def instance(self, key: InstanceKey) -> Instance | None:
        return next((instance for instance in self.instances if instance.key == key), None)

    def replicas_of(self, key: InstanceKey) -> tuple[Instance, ...]:
        return tuple(instance for instance in self.instances if instance.master_key == key)

    def with_durability(self, records: Records) -> ClusterView:
        """Return a copy with the store's durability records, which may be newer than the topology's."""
        instances = (
            server
            if server.durability == (record := records.get(server.key, NO_RECORD))
            else replace(server, durability=record)
            for server in self.instances
        )
        return replace(self, instances=tuple(instances))


class FreshViews(Protocol):
    async def fresh_view_of(self, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
        """Poll a server, its replicas and ``others``, and return a view of that server's cluster."""
        ...


async def patient_view(
    views: FreshViews, key: InstanceKey, others: tuple[InstanceKey, ...] = ()
) -> ClusterView:
    """Poll for a command, which can wait for a busy node longer than a failover can. Raises NodeError."""
    return await patiently(partial(views.fresh_view_of, key, others))
