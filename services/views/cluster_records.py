"""Shows a cluster's record beside its servers' last polls."""

from __future__ import annotations

from dataclasses import dataclass

from services.cluster_record.differences import Difference, find_differences
from services.cluster_record.lost_data import records_of
from services.cluster_record.updates import stray_members
from services.cluster_record.write_gate import WriteReason, write_gate
from services.model.advice import Advice
from services.model.keys import InstanceKey
from services.model.records.cluster_record import (
    NO_CLUSTER_RECORD,
    ClusterRecord,
    Member,
    MemberState,
    Place,
    Role,
)
from services.model.topology.ancestry import was_never_polled
from services.model.topology.tree import Cluster, Topology


@dataclass(frozen=True, slots=True)
class RecordView:
    cluster: Cluster
    record: ClusterRecord = NO_CLUSTER_RECORD
    differences: tuple[Difference, ...] = ()
    objections: tuple[Advice, ...] = ()
    unpolled: frozenset[InstanceKey] = frozenset()
    """The members of which only the address is known, as after a restore of the store."""


def view_record(cluster: Cluster, topology: Topology) -> RecordView:
    root, inside = topology.instances.get(cluster.master_key), topology.instances_of(cluster)
    servers = {server.key: server for server in (*inside, *stray_members(cluster, topology))}
    # A recorded master that has become a replica still has the record that matters.
    records = [record for record in records_of(root, inside) if record.master in servers] if root else []
    if root is None or not records:
        return RecordView(cluster)
    record = records[-1]
    is_closed = root.is_last_check_valid and root.read_only
    objections = write_gate(WriteReason.REQUEST, root, root, servers.values()).objections if is_closed else ()
    known = (topology.instances.get(member.key) for member in record.members)
    unpolled = frozenset(server.key for server in known if server is not None and was_never_polled(server))
    return RecordView(cluster, record, tuple(find_differences(record, servers)), objections, unpolled)


def summarize_member(member: Member) -> str:
    """Return, for example, ``following`` or ``former master, detached``."""
    place, state = member.baseline.place, member.state
    is_outside = place is not Place.IN_TREE or member.role is Role.MASTER
    words = (
        "former master" if member.role is Role.MASTER else "",
        "" if state is MemberState.FOLLOWING and is_outside else state.value,
        {Place.IN_TREE: "", Place.UNKNOWN: "place unknown"}.get(place, place.value),
        # A former master's baseline can date from before its failure.
        "writable" if member.baseline.is_writable and member.role is not Role.MASTER else "",
    )
    return ", ".join(filter(None, words))
