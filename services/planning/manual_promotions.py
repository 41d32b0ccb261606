"""Decides when a server that someone else has promoted replaces the recorded master."""

from __future__ import annotations

from collections.abc import Iterator

from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import ClusterKind, Membership, Role, Writes
from services.model.topology.tree import Topology
from services.planning.lost_data import is_recorded_server, shares_history

__all__ = ["promoted_by_hand", "why_not_follow"]


def promoted_by_hand(master: Instance, topology: Topology) -> InstanceKey | None:
    """Return the writable root that has replaced the recorded master, once the other members follow it."""
    record = master.membership
    if record.kind in (ClusterKind.GROUP, ClusterKind.GALERA):  # a former primary must not be fenced
        return None
    top = _writable_top(master, topology)
    if top is None or top.key == master.key:
        return _followed_root(master, topology)
    is_below = master.receiver_state is ThreadState.RUNNING or (
        master.is_last_check_valid and master.read_only
    )
    return top.key if is_below and record.member(top.key) else None


def why_not_follow(old: Instance, new: Instance, topology: Topology) -> str:
    """Explain why an operator cannot declare ``new`` the successor of ``old``. Return "" if that is fine."""
    record = old.membership
    cluster = topology.cluster_of(new.key)
    has_member = cluster is not None and any(map(record.member, cluster.instance_keys))
    is_group = old.in_group or record.kind in (ClusterKind.GROUP, ClusterKind.GALERA)
    checks = (
        (record.master != old.key, f"{old.key} is not the recorded master of a cluster"),
        (new.key == old.key, f"{old.key} is the recorded master already"),
        (is_group, f"{old.key} is a member of a group, which decides where writes go"),
        (
            old.is_last_check_valid and not old.read_only,
            f"{old.key} is writable: first run `orchestray -c set-read-only -i {old.key}`",
        ),
        (not new.is_last_check_valid, f"{new.key} is unreachable"),
        (new.is_replica, f"{new.key} is a replica of {new.master_key}, so it has not been promoted"),
        (not has_member, f"neither {new.key} nor any of its replicas belongs to the cluster of {old.key}"),
    )
    return next((reason for fails, reason in checks if fails), "")


def _followed_root(master: Instance, topology: Topology) -> InstanceKey | None:
    record = master.membership
    is_out = master.last_check_outcome.is_silence or (master.is_last_check_valid and master.read_only)
    # A member that is read-only and detached, or below such a one, follows neither master.
    members = [
        one
        for one in _reachable_members(record, topology)
        if one.cluster_name == master.cluster_name or _writable_top(one, topology) is not None
    ]
    if not is_out or not members or len({server.cluster_name for server in members}) > 1:
        return None
    top = _writable_top(members[0], topology)
    # Below a master that is read-only on purpose, a replica that is merely down still follows it.
    has_replica = record.writes is not Writes.WRITABLE and topology.replicas_of(master.key)
    if top is None or top.key == master.key or (has_replica and master.is_last_check_valid):
        return None
    member = record.member(top.key)
    if member is None and not _is_new_copy(top, record):
        return None
    is_followed = any(one.key != top.key and one.receiver_state is ThreadState.RUNNING for one in members)
    is_new = member is not None and not member.is_writable and top in members
    return top.key if is_followed or (is_new and record.kind is not ClusterKind.STANDBY) else None


def _is_new_copy(top: Instance, record: Membership) -> bool:
    """Return whether a server outside the record continues this cluster, rather than leading another one."""
    is_split_off = top.membership.member(record.master) is not None
    return record.writes is not Writes.NEVER and shares_history(top, record) and not is_split_off


def _reachable_members(record: Membership, topology: Topology) -> Iterator[Instance]:
    for member in record.members:
        server = topology.instances.get(member.key)
        if server is None or member.key == record.master or member.has_left:
            continue
        is_up = server.is_last_check_valid and member.role is not Role.GROUP_MEMBER
        if is_up and is_recorded_server(server, member, record):
            yield server


def _writable_top(server: Instance, topology: Topology) -> Instance | None:
    cluster = topology.cluster_of(server.key)
    top = topology.instances.get(cluster.master_key) if cluster and not cluster.is_fragment else None
    if top is None or not top.is_last_check_valid or top.read_only or top.is_replica:
        return None
    return top
