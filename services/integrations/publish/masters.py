"""Selects the masters to publish, and builds their entries for a key-value store."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

import msgspec

from services.analysis.readers import ReadState, ReadVerdicts
from services.model.durability_policy import has_restarted
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import WriteState
from services.model.topology.tree import Cluster, Topology
from services.model.value import Value


class PublishedMaster(Value, frozen=True, kw_only=True):
    cluster_id: str
    cluster_name: str = ""
    alias: str = ""
    key: InstanceKey
    is_verified: bool = True
    """True if the master was reachable and writable at the last poll."""
    names: Mapping[InstanceKey, InstanceKey] = msgspec.field(default_factory=dict)
    """Maps every known name of the cluster's servers, including old masters, to the server's key."""
    is_restarting: bool = False
    """True if the master's process has ended, or has returned read-only."""
    readers: frozenset[InstanceKey] = frozenset()
    are_readers_known: bool = False
    unreachable: frozenset[InstanceKey] = frozenset()
    lagging: frozenset[InstanceKey] = frozenset()
    excluded: frozenset[InstanceKey] = frozenset()
    """The other servers that should not serve reads."""
    barred: frozenset[InstanceKey] = frozenset()
    """The servers that must not serve reads, even if no other does."""
    writable: frozenset[InstanceKey] = frozenset()

    @property
    def name(self) -> str:
        """Return the cluster's alias, or its ID if it has no alias. Both survive a change of master."""
        return self.cluster_id if self.alias in ("", self.cluster_name) else self.alias


def masters_to_publish(
    topology: Topology, readers: ReadVerdicts | None = None
) -> tuple[PublishedMaster, ...]:
    """Return the master of every cluster that has an ID. ``readers`` fills in the per-server fields."""
    names: dict[str, dict[InstanceKey, InstanceKey]] = {}
    for cluster in topology.clusters if readers is not None else ():
        known = names.setdefault(cluster.id, {})
        known[cluster.master_key] = cluster.master_key
        for server in topology.instances_of(cluster):
            known.update(dict.fromkeys((server.key, *server.also_known_as), server.key))
    states: defaultdict[str, dict[InstanceKey, ReadState]] = defaultdict(dict)
    for key, verdict in (readers or {}).items():
        states[verdict.cluster_id][key] = verdict.state
        if verdict.state is ReadState.BARRED and verdict.cluster_id in names and key in topology.instances:
            # A server has no source while it is being rebuilt, so it is listed in no cluster.
            names[verdict.cluster_id] |= dict.fromkeys((key, *topology.instances[key].also_known_as), key)
    whole = (cluster for cluster in topology.clusters if cluster.id and not cluster.is_fragment)
    return tuple(
        _build_master(cluster, topology, names.get(cluster.id, {}), states[cluster.id]) for cluster in whole
    )


def _build_master(
    cluster: Cluster,
    topology: Topology,
    names: Mapping[InstanceKey, InstanceKey],
    states: Mapping[InstanceKey, ReadState],
) -> PublishedMaster:
    master = topology.instances.get(cluster.master_key)
    servers = topology.instances_of(cluster) if names else ()

    def in_state(*wanted: ReadState) -> frozenset[InstanceKey]:
        return frozenset(key for key, state in states.items() if state in wanted) - {cluster.master_key}

    return PublishedMaster(
        cluster_id=cluster.id,
        cluster_name=cluster.name,
        alias=cluster.alias,
        key=cluster.master_key,
        is_verified=master is not None and master.is_last_check_valid and not master.read_only,
        names=names,
        is_restarting=master is not None and _is_restarting(master, servers),
        readers=in_state(ReadState.SERVING),
        are_readers_known=bool(servers) and all(server.key in states for server in servers),
        excluded=in_state(ReadState.EXCLUDED),
        unreachable=frozenset(
            server.key for server in servers if server.last_check_outcome.is_connection_failure
        ),
        lagging=in_state(ReadState.LAGGING),
        barred=in_state(ReadState.BARRED),
        writable=frozenset(server.key for server in servers if not server.read_only),
    )


def _is_restarting(master: Instance, servers: Iterable[Instance]) -> bool:
    if master.cluster_record.writes is not WriteState.WRITABLE:
        return False
    if master.is_last_check_valid:
        return master.read_only and has_restarted(master)
    # A firewall can refuse this node alone, so the replicas must have lost the master too.
    replicas = [
        server for server in servers if server.master_key == master.key and server.is_last_check_valid
    ]
    is_lost = bool(replicas) and all(
        replica.receiver_state is not ThreadState.RUNNING for replica in replicas
    )
    return is_lost and master.last_check_outcome is CheckOutcome.REFUSED


def master_path(master: PublishedMaster, prefix: str) -> str:
    return f"{prefix.strip('/')}/{master.name}".lstrip("/")


def key_value_pairs(master: PublishedMaster, prefix: str, addresses: Iterable[str]) -> Mapping[str, str]:
    """Return a master's entries in orchestrator's format. ``addresses`` are its IPv4 and IPv6 addresses."""
    top = master_path(master, prefix)
    ips = sorted(addresses)
    return {
        top: str(master.key),
        f"{top}/hostname": master.key.hostname,
        f"{top}/port": str(master.key.port),
        f"{top}/ipv4": next((ip for ip in ips if ":" not in ip), ""),
        f"{top}/ipv6": next((ip for ip in ips if ":" in ip), ""),
    }
