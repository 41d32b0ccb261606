"""Which masters are published, and under which keys of a key-value store."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from services.model.fast_pickle import fast_pickle
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster, Topology

__all__ = ["PublishedMaster", "masters_of", "pairs_of"]


@fast_pickle
@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedMaster:
    cluster_id: str
    cluster_name: str = ""
    alias: str = ""
    key: InstanceKey
    is_verified: bool = True
    """It answered the last poll and accepts writes."""
    names: Mapping[InstanceKey, InstanceKey] = field(default_factory=dict)
    """The servers of its cluster, former masters too, under each name that they have."""
    replicating: frozenset[InstanceKey] = frozenset()
    writable: frozenset[InstanceKey] = frozenset()

    @property
    def name(self) -> str:
        """The cluster's alias, or its id, which stays the same too."""
        return self.cluster_id if self.alias in ("", self.cluster_name) else self.alias


def masters_of(topology: Topology, *, with_servers: bool = False) -> tuple[PublishedMaster, ...]:
    """Of all clusters that have an id. The fields about servers are empty without ``with_servers``."""
    names: dict[str, dict[InstanceKey, InstanceKey]] = {}
    for cluster in topology.clusters if with_servers else ():
        known = names.setdefault(cluster.id, {})
        known[cluster.master_key] = cluster.master_key
        for one in topology.instances_of(cluster):
            known.update(dict.fromkeys((one.key, *one.also_known_as), one.key))
    whole = (cluster for cluster in topology.clusters if cluster.id and not cluster.is_fragment)
    return tuple(_master_of(cluster, topology, names.get(cluster.id, {})) for cluster in whole)


def _master_of(
    cluster: Cluster, topology: Topology, names: Mapping[InstanceKey, InstanceKey]
) -> PublishedMaster:
    master = topology.instances.get(cluster.master_key)
    servers = topology.instances_of(cluster) if names else ()
    return PublishedMaster(
        cluster_id=cluster.id,
        cluster_name=cluster.name,
        alias=cluster.alias,
        key=cluster.master_key,
        is_verified=master is not None and master.is_last_check_valid and not master.read_only,
        names=names,
        replicating=frozenset(
            one.key for one in servers if one.is_last_check_valid and one.replication_running
        ),
        writable=frozenset(one.key for one in servers if not one.read_only),
    )


def pairs_of(master: PublishedMaster, prefix: str, addresses: Iterable[str]) -> Mapping[str, str]:
    """Keys and values as orchestrator writes them. ``addresses`` are those of the host, of either version."""
    top = f"{prefix.strip('/')}/{master.name}".lstrip("/")
    found = sorted(addresses)
    return {
        top: str(master.key),
        f"{top}/hostname": master.key.hostname,
        f"{top}/port": str(master.key.port),
        f"{top}/ipv4": next((one for one in found if ":" not in one), ""),
        f"{top}/ipv6": next((one for one in found if ":" in one), ""),
    }
