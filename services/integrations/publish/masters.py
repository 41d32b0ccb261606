"""Selects the masters to publish, and builds their entries for a key-value store."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from services.model.fast_pickle import fast_pickle
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster, Topology

__all__ = ["PublishedMaster", "key_value_pairs", "masters_to_publish"]


@fast_pickle
@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedMaster:
    cluster_id: str
    cluster_name: str = ""
    alias: str = ""
    key: InstanceKey
    is_verified: bool = True
    """True if the master was reachable and writable at the last poll."""
    names: Mapping[InstanceKey, InstanceKey] = field(default_factory=dict)
    """Maps every known name of the cluster's servers, including old masters, to the server's key."""
    replicating: frozenset[InstanceKey] = frozenset()
    writable: frozenset[InstanceKey] = frozenset()

    @property
    def name(self) -> str:
        """Return the cluster's alias, or its ID if it has no alias. Both survive a change of master."""
        return self.cluster_id if self.alias in ("", self.cluster_name) else self.alias


def masters_to_publish(topology: Topology, *, with_servers: bool = False) -> tuple[PublishedMaster, ...]:
    """Return the master of every cluster that has an ID. ``with_servers`` fills in the per-server fields."""
    names: dict[str, dict[InstanceKey, InstanceKey]] = {}
    for cluster in topology.clusters if with_servers else ():
        known = names.setdefault(cluster.id, {})
        known[cluster.master_key] = cluster.master_key
        for server in topology.instances_of(cluster):
            known.update(dict.fromkeys((server.key, *server.also_known_as), server.key))
    whole = (cluster for cluster in topology.clusters if cluster.id and not cluster.is_fragment)
    return tuple(_build_master(cluster, topology, names.get(cluster.id, {})) for cluster in whole)


def _build_master(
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
            server.key for server in servers if server.is_last_check_valid and server.replication_running
        ),
        writable=frozenset(server.key for server in servers if not server.read_only),
    )


def key_value_pairs(master: PublishedMaster, prefix: str, addresses: Iterable[str]) -> Mapping[str, str]:
    """Return a master's entries in orchestrator's format. ``addresses`` are its IPv4 and IPv6 addresses."""
    top = f"{prefix.strip('/')}/{master.name}".lstrip("/")
    ips = sorted(addresses)
    return {
        top: str(master.key),
        f"{top}/hostname": master.key.hostname,
        f"{top}/port": str(master.key.port),
        f"{top}/ipv4": next((ip for ip in ips if ":" not in ip), ""),
        f"{top}/ipv6": next((ip for ip in ips if ":" in ip), ""),
    }
