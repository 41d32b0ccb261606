"""Changes of a cluster that people or other tools made, as its topology shows them. Pure.

A deposed master has *rejoined* when it replicates, directly or not, from the cluster's master, and is
read-only. A cluster has *another master* when the one that it had was made a replica below it, or when
co-masters have swapped roles. It has *failed over* when a former replica is writable, while the master takes
no writes and no replica receives from it.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto

from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import ClusterKind
from services.model.rejoin_state import is_refused_by_source, own_transactions, why_not_comparable
from services.model.topology.aliases import REBUILDING
from services.model.topology.tree import Cluster, Topology

__all__ = [
    "Origin",
    "another_master",
    "has_rejoined",
    "is_failed_back",
    "is_reinstated",
    "is_replaced_by",
    "origin_of",
]

_UNDECIDED_SECONDS = 30.0
"""Another tool has that long between detaching a replica and completing its promotion."""


class Origin(Enum):
    """Of a tree without an identity."""

    OWN = auto()
    FAILOVER = auto()
    UNDECIDED = auto()


def origin_of(topology: Topology, root: Instance) -> Origin:
    """Whether its root has replaced the master of the cluster in which it was a replica."""
    cluster = topology.cluster_of(root.former_master_key)
    if cluster is None or not cluster.id or cluster.is_fragment or cluster.master_key == root.key:
        return Origin.OWN
    master = topology.instances.get(cluster.master_key)
    if master is None or (_takes_writes(master) and master.checked_at > root.detached_at):
        return Origin.OWN
    is_standby = master.membership.kind is ClusterKind.STANDBY and master.is_last_check_valid
    if is_replaced_by(topology, master, root) and not is_standby:
        return Origin.FAILOVER
    is_recent = topology.now - root.detached_at < _UNDECIDED_SECONDS
    may_be_promoted = root.read_only and master.last_check_outcome.is_silence
    return Origin.UNDECIDED if is_recent or may_be_promoted else Origin.OWN


def is_replaced_by(topology: Topology, master: Instance, successor: Instance) -> bool:
    """A master whose poll fails for another reason, such as a refused login, may still take writes."""
    is_out = master.last_check_outcome.is_silence or (master.is_last_check_valid and master.read_only)
    is_followed = any(
        one.is_last_check_valid and one.receiver_state is ThreadState.RUNNING
        for one in topology.replicas_of(master.key)
    )
    return _takes_writes(successor) and is_out and not is_followed


def _takes_writes(server: Instance) -> bool:
    return server.is_last_check_valid and not server.read_only


def has_rejoined(topology: Topology, key: InstanceKey, master: InstanceKey) -> bool:
    """Whether ``key`` is an ordinary replica below ``master``, every receiver in between running."""
    instance = topology.instances.get(key)
    return (
        instance is not None and instance.read_only and _receives_from(topology.instances, instance, master)
    )


def is_reinstated(topology: Topology, deposed: InstanceKey, successor: InstanceKey) -> bool:
    """Return whether a fenced master is the root again, with its successor as a read-only replica.

    A restore of all servers from a backup that is older than the failover has this result. If only the
    successor was restored, its own replicas have more than the old master.
    """
    old = topology.instances.get(deposed)
    if old is None or not old.is_last_check_valid or not old.read_only or old.master_key.names_a_server:
        return False
    if old.downtime_reason == REBUILDING or not has_rejoined(topology, successor, deposed):
        return False
    comparable = (one for one in topology.replicas_of(successor) if not why_not_comparable(one, old))
    return not any(own_transactions(one, old) for one in comparable)


def is_failed_back(
    servers: Mapping[InstanceKey, Instance], deposed: InstanceKey, successor: InstanceKey
) -> bool:
    """Return whether a deposed master is the only writer above its successor, and no replica is ahead."""
    old, new = servers.get(deposed), servers.get(successor)
    if old is None or new is None or not _takes_writes(old) or old.master_key.names_a_server:
        return False
    below = (one for one in servers.values() if one.cluster_name == old.cluster_name and one.key != deposed)
    is_disputed = any(_takes_writes(one) or is_refused_by_source(one) for one in below)
    return _receives_from(servers, new, deposed) and not is_disputed


def another_master(topology: Topology, cluster: Cluster, master: InstanceKey) -> InstanceKey | None:
    """The server that has taken the place of the recorded ``master``, if any."""
    if _was_made_a_replica(topology, cluster, master):
        return cluster.master_key
    return _writable_co_master(topology, master) if cluster.master_key == master else None


def _writable_co_master(topology: Topology, master: InstanceKey) -> InstanceKey | None:
    """The only writable server in the ring of a read-only master. It may have died since its last poll."""
    ring: dict[InstanceKey, Instance] = {}
    here = topology.instances.get(master)
    if here is None or not here.read_only:
        return None
    while here is not None and here.key not in ring:
        ring[here.key] = here
        here = topology.instances.get(here.master_key)
    if here is None or here.key != master or not any(one.is_last_check_valid for one in ring.values()):
        return None
    writable = [key for key, one in ring.items() if not one.read_only]
    return writable[0] if len(writable) == 1 else None


def _was_made_a_replica(topology: Topology, cluster: Cluster, master: InstanceKey) -> bool:
    """Whether ``master``, which the cluster had, replicates now from one that is reachable and writable."""
    top, had = topology.instances.get(cluster.master_key), topology.instances.get(master)
    if top is None or had is None or top.key == master or cluster.is_fragment:
        return False
    if not top.is_last_check_valid or top.read_only or top.master_key.names_a_server:
        return False
    return _receives_from(topology.instances, had, top.key)


def _receives_from(servers: Mapping[InstanceKey, Instance], replica: Instance, master: InstanceKey) -> bool:
    seen: set[InstanceKey] = set()
    here: Instance | None = replica
    while here is not None and here.key != master:
        receives = here.is_last_check_valid and here.receiver_state is ThreadState.RUNNING
        if not receives or here.key in seen:
            return False
        seen.add(here.key)
        if here.master_key == master:
            return True
        here = servers.get(here.master_key)
    return False
