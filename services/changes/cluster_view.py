"""A cluster at one moment, with its problems: what a decision about a recovery is based on."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Protocol

from services.analysis import ReplicationAnalysis
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.durability_record import NO_RECORD
from services.model.topology.tree import Cluster
from services.store.durability_records import Records

__all__ = ["ClusterView", "FreshViews"]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterView:
    """A cluster at one moment, with what is wrong in it."""

    cluster: Cluster
    instances: tuple[Instance, ...]
    findings: tuple[ReplicationAnalysis, ...]
    unread: tuple[InstanceKey, ...] = ()
    """Servers that belong to it, or may, and have not been polled since the node learned of them."""
    relatives: tuple[InstanceKey, ...] = ()
    """For a cluster without an id: servers outside it that have transactions of its master."""
    side_replicas: tuple[Instance, ...] = ()
    """Of its master: see ``Topology.side_replicas_of``."""

    strays: tuple[Instance, ...] = ()
    """Recorded members that appear in other clusters, and their sources."""

    @property
    def with_strays(self) -> tuple[Instance, ...]:
        """All servers that the write gate has to see."""
        inside = {one.key for one in self.instances} if self.strays else ()
        return (*self.instances, *(one for one in self.strays if one.key not in inside))

    def instance(self, key: InstanceKey) -> Instance | None:
        return next((instance for instance in self.instances if instance.key == key), None)

    def replicas_of(self, key: InstanceKey) -> tuple[Instance, ...]:
        return tuple(instance for instance in self.instances if instance.master_key == key)

    def with_durability(self, records: Records) -> ClusterView:
        """With the store's records, which can be newer than those in the topology."""
        instances = (
            one
            if one.durability == (record := records.get(one.key, NO_RECORD))
            else replace(one, durability=record)
            for one in self.instances
        )
        return replace(self, instances=tuple(instances))


class FreshViews(Protocol):
    async def fresh_view_of(self, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
        """The server's cluster once it, its replicas and ``others`` were polled again."""
        ...
