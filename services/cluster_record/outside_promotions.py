"""Decides when a server that was promoted manually or by another tool replaces the recorded master."""

from __future__ import annotations

from collections.abc import Iterator

from services.cluster_record.lost_data import (
    has_taken_over,
    is_recorded_server,
    may_succeed_unasked,
    parse_gtids_for,
    shares_history,
    transactions_on,
)
from services.cluster_record.record import ClusterKind, ClusterRecord, Member, Role, WriteState
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology

__all__ = ["find_manual_promotion", "why_cannot_follow_promotion"]


def find_manual_promotion(master: Instance, topology: Topology) -> InstanceKey | None:
    """Return the writable root that has replaced the recorded master, once the members replicate from it."""
    record = master.cluster_record
    if record.kind in (ClusterKind.GROUP, ClusterKind.GALERA):  # a former primary must not be fenced
        return None
    root = _writable_root(master, topology)
    if root is None or root.key == master.key:
        return _replacement_root(master, topology) or _promoted_replica(master, topology)
    is_below = master.receiver_state is ThreadState.RUNNING or (
        master.is_last_check_valid and master.read_only
    )
    return root.key if is_below and _recorded_as(root, record) else None


def why_cannot_follow_promotion(old: Instance, new: Instance, topology: Topology) -> str:
    record = old.cluster_record
    cluster = topology.cluster_of(new.key)
    has_member = cluster is not None and any(map(record.member, cluster.instance_keys))
    is_group = old.in_group or record.kind in (ClusterKind.GROUP, ClusterKind.GALERA)
    checks = (
        (record.master != old.key, f"{old.key} is not the recorded master of a cluster"),
        (new.key == old.key, f"{old.key} is already the recorded master"),
        (is_group, f"{old.key} is a member of a group, which chooses its own writer"),
        (
            old.is_last_check_valid and not old.read_only,
            f"{old.key} is writable: first run `orchestray -c set-read-only -i {old.key}`",
        ),
        (not new.is_last_check_valid, f"{new.key} is unreachable"),
        (
            new.is_replica and not _has_left(new, old),
            f"{new.key} is a replica of {new.master_key}, so it has not been promoted",
        ),
        (
            bool(old.executed) and not new.executed,
            f"{new.key} has no transactions, so it seems to have been reinstalled rather than promoted: "
            "name the server that has the data with -d",
        ),
        (not has_member, f"neither {new.key} nor any of its replicas belongs to the cluster of {old.key}"),
    )
    return next((reason for fails, reason in checks if fails), "")


def _is_out(master: Instance) -> bool:
    return master.last_check_outcome.is_connection_failure or (
        master.is_last_check_valid and master.read_only
    )


def _has_left(replica: Instance, master: Instance) -> bool:
    """Return whether a replica is writable and has stopped its channel to the master, without removing it."""
    is_stopped = replica.master_key == master.key and replica.receiver_state is ThreadState.STOPPED
    return is_stopped and not replica.read_only and not master.is_replica


def _promoted_replica(master: Instance, topology: Topology) -> InstanceKey | None:
    """Return the master's last replica if it takes the writes, as after RESET REPLICA without ALL."""
    record, direct = master.cluster_record, topology.replicas_of(master.key)
    if not _is_out(master) or record.kind is ClusterKind.STANDBY:
        return None
    replicas = [peer for peer in direct if peer.is_last_check_valid or master.is_last_check_valid]
    if len(replicas) != 1 or (member := record.member(replicas[0].key)) is None:
        return None
    (new,) = replicas
    others = (server for server in _reachable_members(record, topology) if server.key != new.key)
    if not new.is_last_check_valid or not all(server.read_only for server in others):
        return None
    has_written = has_taken_over(new, member, master) and may_succeed_unasked(new, master)
    # A replica that is behind a reachable master is more likely stopped for repairs.
    lacking = parse_gtids_for(master, master.executed) - transactions_on(new, master)
    is_behind = master.is_last_check_valid and lacking
    return new.key if has_written and _has_left(new, master) and not is_behind else None


def _replacement_root(master: Instance, topology: Topology) -> InstanceKey | None:
    record = master.cluster_record
    # Ignore detached read-only members and their replicas: they replicate from neither master.
    members = [
        server
        for server in _reachable_members(record, topology)
        if server.cluster_name == master.cluster_name or _writable_root(server, topology) is not None
    ]
    if not _is_out(master) or not members or len({server.cluster_name for server in members}) > 1:
        return None
    root = _writable_root(members[0], topology)
    # If the master is intentionally read-only, a replica that is merely down still counts as its replica.
    has_replica = record.writes is not WriteState.WRITABLE and topology.replicas_of(master.key)
    if root is None or root.key == master.key or (has_replica and master.is_last_check_valid):
        return None
    member = _recorded_as(root, record)
    if member is None and not _continues_cluster(root, record):
        return None
    is_followed = any(
        server.key != root.key and server.receiver_state is ThreadState.RUNNING for server in members
    )
    is_new = member is not None and not member.baseline.is_writable and root in members
    is_new = is_new and may_succeed_unasked(root, master)
    return root.key if is_followed or (is_new and record.kind is not ClusterKind.STANDBY) else None


def _recorded_as(root: Instance, record: ClusterRecord) -> Member | None:
    """Return the server's entry in the record, or None if it has none or is a stranger at that address."""
    member = record.member(root.key)
    is_stranger = member is not None and record.gtid_set and not is_recorded_server(root, member, record)
    return None if is_stranger else member


def _continues_cluster(root: Instance, record: ClusterRecord) -> bool:
    """Return whether an unrecorded server continues this cluster, rather than heading a separate one."""
    is_split_off = root.cluster_record.member(record.master) is not None
    return record.writes is not WriteState.NEVER and shares_history(root, record) and not is_split_off


def _reachable_members(record: ClusterRecord, topology: Topology) -> Iterator[Instance]:
    for member in record.members:
        server = topology.instances.get(member.key)
        if server is None or member.key == record.master or member.has_left:
            continue
        is_up = server.is_last_check_valid and member.role is not Role.GROUP_MEMBER
        if is_up and is_recorded_server(server, member, record):
            yield server


def _writable_root(server: Instance, topology: Topology) -> Instance | None:
    cluster = topology.cluster_of(server.key)
    root = topology.instances.get(cluster.master_key) if cluster and not cluster.is_fragment else None
    if root is None or not root.is_last_check_valid or root.read_only or root.is_replica:
        return None
    return root
