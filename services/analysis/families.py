"""Groups replication trees into what a DBA calls one cluster.

An old master, a server under rebuild, a detached replica and a second writer are each the root of a tree of
their own, but they are judged with the cluster that they belong to.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from services.cluster_record.lost_data import is_recorded_server, is_second_writer
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.cluster_record import Member, Role, WriteState
from services.model.request_errors import UnknownInstanceError
from services.model.topology.tree import Cluster, Topology


@dataclass(frozen=True, slots=True)
class Family:
    cluster: Cluster
    detached: tuple[Cluster, ...] = ()

    @property
    def trees(self) -> tuple[Cluster, ...]:
        return self.cluster, *self.detached

    @property
    def old_masters(self) -> frozenset[InstanceKey]:
        return frozenset(tree.master_key for tree in self.detached if tree.is_fragment)

    def servers(self, topology: Topology) -> tuple[Instance, ...]:
        """Return the servers of all its trees, sorted by key."""
        if not self.detached:
            return topology.instances_of(self.cluster)
        servers = (server for tree in self.trees for server in topology.instances_of(tree))
        return tuple(sorted(servers, key=lambda server: server.key))


def is_newcomer(servers: Sequence[Instance]) -> bool:
    """Return whether a cluster is just one server that is being added, or an empty one that awaits that."""
    if len(servers) != 1:
        return False
    (server,) = servers
    is_unused = not server.executed and server.cluster_record.writes is not WriteState.WRITABLE
    return server.is_being_rebuilt or (server.read_only and is_unused and not server.in_group)


def families_of(topology: Topology) -> tuple[Family, ...]:
    """Return the families in the order of the topology's clusters. Each tree is in exactly one."""
    whole = {cluster.id: cluster for cluster in topology.clusters if cluster.id and not cluster.is_fragment}
    owners = {
        tree.name: whole[tree.id].name for tree in topology.clusters if tree.is_fragment and tree.id in whole
    }
    claims = {tree.name: owner.name for owner in whole.values() for tree in _claimed_trees(owner, topology)}
    claims = {name: owner for name, owner in claims.items() if owner not in claims}
    owners = {name: claims.get(owner, owner) for name, owner in owners.items()} | claims
    detached: dict[str, list[Cluster]] = {}
    for tree in topology.clusters if owners else ():
        if tree.name in owners:
            detached.setdefault(owners[tree.name], []).append(tree)
    return tuple(
        Family(cluster, tuple(detached.get(cluster.name, ())))
        for cluster in topology.clusters
        if cluster.name not in owners
    )


def _claimed_trees(cluster: Cluster, topology: Topology) -> Iterator[Cluster]:
    master = topology.instances.get(cluster.master_key)
    if master is None or master.is_being_rebuilt:
        return
    for member in master.cluster_record.members:
        tree = topology.cluster_of(member.key)
        if tree is None or tree.name == cluster.name or tree.is_fragment or tree.master_key != member.key:
            continue
        if _still_belongs(topology.instances[member.key], member, master, len(tree.instance_keys) == 1):
            yield tree


def _still_belongs(root: Instance, member: Member, master: Instance, is_alone: bool) -> bool:
    if root.is_being_rebuilt:
        return is_alone
    if member.role is Role.GROUP_MEMBER or root.in_group or root.external_channels:
        return False
    if root.read_only:
        return is_alone
    if master.read_only:
        return False
    is_recent = master.is_last_check_valid and not member.has_left  # later, it is a cluster of its own
    is_same = is_recorded_server(root, member, master.cluster_record)
    return is_second_writer(root, member, master) or (is_recent and is_same)


def family_of(topology: Topology, key: InstanceKey) -> Family:
    """Return the cluster of a server, also if it is an old master. Raises UnknownInstanceError."""
    for family in families_of(topology):
        if any(key in tree.instance_keys for tree in family.trees):
            return family
    raise UnknownInstanceError(f"Cannot read instance: {key}")
