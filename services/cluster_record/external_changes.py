"""Pure functions that follow, in the topology, what other tools and DBAs have done to a cluster."""

from __future__ import annotations

from collections.abc import Collection

from services.cluster_record.outside_promotions import (
    find_outside_promotion,
    is_out_of_service,
    replicates_from,
)
from services.cluster_record.updates import stray_members
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology

_UNDECIDED_SECONDS = 30.0
"""The time that another tool is given between detaching a replica and completing its promotion."""


def successor_of(
    master: Instance, topology: Topology, deposed: Collection[InstanceKey] = ()
) -> Instance | None:
    """Apply `find_outside_promotion` to a recorded master in the topology."""
    is_in_service = _accepts_writes(master) and not (master.is_replica or master.follows_group_primary)
    if is_in_service or (cluster := topology.cluster_of(master.key)) is None:
        return None
    servers = {
        server.key: server for server in (*topology.instances_of(cluster), *stray_members(cluster, topology))
    }
    key = find_outside_promotion(master, servers, deposed)
    return servers[key] if key is not None else None


def may_yet_be_promoted(topology: Topology, root: Instance) -> bool:
    """Return whether a detached replica may be about to replace its master, and so needs no identity yet."""
    cluster = topology.cluster_of(root.former_master_key)
    if cluster is None or not cluster.id or cluster.is_fragment or cluster.master_key == root.key:
        return False
    master = topology.instances.get(cluster.master_key)
    if master is None or (_accepts_writes(master) and master.checked_at > root.detached_at):
        return False
    is_recent = topology.now - root.detached_at < _UNDECIDED_SECONDS
    return is_recent or (root.read_only and master.last_check_outcome.is_connection_failure)


def is_replaced_by(topology: Topology, master: Instance, successor: Instance) -> bool:
    """Return whether a failover that was imported from orchestrator still holds."""
    is_followed = any(replica.is_receiving for replica in topology.replicas_of(master.key))
    return _accepts_writes(successor) and is_out_of_service(master) and not is_followed


def _accepts_writes(server: Instance) -> bool:
    return server.is_last_check_valid and not server.read_only


def has_rejoined(topology: Topology, key: InstanceKey, master: InstanceKey) -> bool:
    """Return whether a server is read-only and replicates from ``master`` through running IO threads."""
    instance = topology.instances.get(key)
    return (
        instance is not None and instance.read_only and replicates_from(topology.instances, instance, master)
    )


def find_adopting_master(topology: Topology, key: InstanceKey, cluster_id: str) -> InstanceKey | None:
    """Return the master of another cluster that a deposed master has joined as a read-only replica."""
    cluster = topology.cluster_of(key)
    if cluster is None or cluster.id in ("", cluster_id) or cluster.is_fragment:
        return None
    return cluster.master_key if has_rejoined(topology, key, cluster.master_key) else None
