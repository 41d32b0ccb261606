"""Pure functions that detect, from the topology, cluster changes made manually or by other tools.

A deposed master has *rejoined* if it is read-only and replicates directly or indirectly from the current
master. A cluster has a *new master* if the recorded master became a replica of another server, or if
co-masters swapped roles. It has *failed over* if a former replica is writable while the master accepts no
writes and has no connected replicas.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto

from services.cluster_record.lost_data import may_succeed_unasked
from services.cluster_record.record import ClusterKind, Role, WriteState
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.rejoin_state import (
    is_refused_by_source,
    transactions_missing_on_successor,
    why_not_comparable,
)
from services.model.topology.aliases import LOST_IN_RECOVERY, REBUILDING
from services.model.topology.tree import Cluster, Topology

__all__ = [
    "Origin",
    "find_adopting_master",
    "find_new_master",
    "has_failed_back",
    "has_rejoined",
    "is_reinstated",
    "is_replaced_by",
    "tree_origin",
]

_UNDECIDED_SECONDS = 30.0
"""The time that another tool is given between detaching a replica and completing its promotion."""


class Origin(Enum):
    """How a replication tree without a cluster identity came to exist."""

    OWN = auto()
    FAILOVER = auto()
    UNDECIDED = auto()


def tree_origin(topology: Topology, root: Instance) -> Origin:
    """Determine whether the root of a tree has replaced the master of its former cluster."""
    cluster = topology.cluster_of(root.former_master_key)
    if cluster is None or not cluster.id or cluster.is_fragment or cluster.master_key == root.key:
        return Origin.OWN
    master = topology.instances.get(cluster.master_key)
    if master is None or (_accepts_writes(master) and master.checked_at > root.detached_at):
        return Origin.OWN
    is_standby = master.cluster_record.kind is ClusterKind.STANDBY and master.is_last_check_valid
    if is_replaced_by(topology, master, root) and may_succeed_unasked(root, master) and not is_standby:
        return Origin.FAILOVER
    is_recent = topology.now - root.detached_at < _UNDECIDED_SECONDS
    may_be_promoted = root.read_only and master.last_check_outcome.is_connection_failure
    return Origin.UNDECIDED if is_recent or may_be_promoted else Origin.OWN


def is_replaced_by(topology: Topology, master: Instance, successor: Instance) -> bool:
    """Return whether the successor took over. A master that merely rejects logins may still be writable."""
    is_out = master.last_check_outcome.is_connection_failure or (
        master.is_last_check_valid and master.read_only
    )
    is_followed = any(
        replica.is_last_check_valid and replica.receiver_state is ThreadState.RUNNING
        for replica in topology.replicas_of(master.key)
    )
    return _accepts_writes(successor) and is_out and not is_followed


def _accepts_writes(server: Instance) -> bool:
    return server.is_last_check_valid and not server.read_only


def has_rejoined(topology: Topology, key: InstanceKey, master: InstanceKey) -> bool:
    """Return whether a server is read-only and replicates from ``master`` through running IO threads."""
    instance = topology.instances.get(key)
    return (
        instance is not None and instance.read_only and _replicates_from(topology.instances, instance, master)
    )


def find_adopting_master(topology: Topology, key: InstanceKey, cluster_id: str) -> InstanceKey | None:
    """Return the master of another cluster that a deposed master has joined as a read-only replica."""
    cluster = topology.cluster_of(key)
    if cluster is None or cluster.id in ("", cluster_id) or cluster.is_fragment:
        return None
    return cluster.master_key if has_rejoined(topology, key, cluster.master_key) else None


def is_reinstated(topology: Topology, deposed: InstanceKey, successor: InstanceKey) -> bool:
    """Return whether a fenced master is the root again, with its successor as a read-only replica.

    This happens when all servers are restored from a backup taken before the failover. If only the successor
    was restored, its replicas have transactions that the old master lacks.
    """
    old = topology.instances.get(deposed)
    if old is None or not old.is_last_check_valid or not old.read_only or old.master_key.is_server_address:
        return False
    if old.downtime_reason == REBUILDING or not has_rejoined(topology, successor, deposed):
        return False
    if topology.instances[successor].executed and not old.executed:  # it was reinstalled, not restored
        return False
    comparable = (
        replica for replica in topology.replicas_of(successor) if not why_not_comparable(replica, old)
    )
    return not any(transactions_missing_on_successor(replica, old) for replica in comparable)


def has_failed_back(
    servers: Mapping[InstanceKey, Instance], deposed: InstanceKey, successor: InstanceKey
) -> bool:
    """Return whether the deposed master is the sole writer, with no replica ahead, and is followed again.

    Its successor must replicate from it or, if the successor is down, the successor's replicas must.
    """
    old, new = servers.get(deposed), servers.get(successor)
    if old is None or new is None or not _accepts_writes(old) or old.master_key.is_server_address:
        return False
    others = (
        server
        for server in servers.values()
        if server.cluster_name == old.cluster_name and server.key != deposed
    )
    is_disputed = any(_accepts_writes(server) or is_refused_by_source(server) for server in others)
    is_followed = _replicates_from(servers, new, deposed) or _was_left_for(servers, new, deposed)
    return is_followed and not is_disputed


def _was_left_for(servers: Mapping[InstanceKey, Instance], master: Instance, other: InstanceKey) -> bool:
    """Return whether a master is down, and all its reachable replicas have moved to the other server."""
    record = master.cluster_record
    if not master.last_check_outcome.is_connection_failure or record.writes is not WriteState.WRITABLE:
        return False
    # A replica that missed the failover never followed this master, so it proves nothing.
    followers = (m.key for m in record.members if m.role is Role.REPLICA and not m.is_detached)
    reachable = [servers[key] for key in followers if key in servers and servers[key].is_last_check_valid]
    return bool(reachable) and all(
        replica.downtime_reason != LOST_IN_RECOVERY and _replicates_from(servers, replica, other)
        for replica in reachable
    )


def find_new_master(topology: Topology, cluster: Cluster, master: InstanceKey) -> InstanceKey | None:
    root, recorded = topology.instances.get(cluster.master_key), topology.instances.get(master)
    is_elected = (
        root
        and recorded
        and recorded.follows_group_primary
        and root.serves_group
        and root.key == recorded.replication_group_primary_key
    )
    if is_elected or _was_demoted(topology, cluster, master):
        return cluster.master_key
    return _writable_co_master(topology, master) if cluster.master_key == master else None


def _writable_co_master(topology: Topology, master: InstanceKey) -> InstanceKey | None:
    """Return the only writable co-master of a read-only master. It may have failed since its last poll."""
    ring: dict[InstanceKey, Instance] = {}
    current = topology.instances.get(master)
    if current is None or not current.read_only:
        return None
    while current is not None and current.key not in ring:
        ring[current.key] = current
        current = topology.instances.get(current.master_key)
    if (
        current is None
        or current.key != master
        or not any(server.is_last_check_valid for server in ring.values())
    ):
        return None
    writable = [key for key, server in ring.items() if not server.read_only]
    return writable[0] if len(writable) == 1 else None


def _was_demoted(topology: Topology, cluster: Cluster, master: InstanceKey) -> bool:
    """Return whether the recorded master replicates from a reachable, writable root server."""
    root, recorded = topology.instances.get(cluster.master_key), topology.instances.get(master)
    if root is None or recorded is None or root.key == master or cluster.is_fragment:
        return False
    if not root.is_last_check_valid or root.read_only or root.master_key.is_server_address:
        return False
    return _replicates_from(topology.instances, recorded, root.key)


def _replicates_from(servers: Mapping[InstanceKey, Instance], replica: Instance, master: InstanceKey) -> bool:
    seen: set[InstanceKey] = set()
    current: Instance | None = replica
    while current is not None and current.key != master:
        receives = current.is_last_check_valid and current.receiver_state is ThreadState.RUNNING
        if not receives or current.key in seen:
            return False
        seen.add(current.key)
        if current.master_key == master:
            return True
        current = servers.get(current.master_key)
    return False
