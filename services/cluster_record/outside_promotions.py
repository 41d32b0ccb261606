"""Detects that a DBA, another tool or a group has given the cluster another master."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from services.cluster_record.lost_data import (
    has_taken_over,
    is_recorded_server,
    is_second_writer,
    parse_gtids_for,
    shares_history,
    transactions_on,
)
from services.model.advice import Command
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import (
    ClusterKind,
    ClusterRecord,
    Member,
    MemberState,
    Role,
    WriteState,
)
from services.model.rejoin_state import (
    is_refused_by_source,
    transactions_missing_on_successor,
    why_not_comparable,
)
from services.model.topology.tree import Topology

Servers = Mapping[InstanceKey, Instance]


def find_outside_promotion(
    master: Instance, servers: Servers, deposed: Collection[InstanceKey] = ()
) -> InstanceKey | None:
    """Return the server that has taken the place of the recorded master, if the polls leave no doubt.

    ``servers`` must include the master's tree, and the members in other trees with their sources.
    """
    if master.follows_group_primary:
        primary = servers.get(master.replication_group_primary_key)
        return (
            primary.key if primary is not None and primary.serves_group and not primary.is_replica else None
        )
    for former in (servers[key] for key in deposed if key in servers):
        if _is_reinstated(former, master, servers):
            return former.key
    new = _promoted_source(master, servers) or _promoted_member(master, servers)
    return new.key if new is not None and new.key not in deposed else None


def why_cannot_follow_promotion(old: Instance, new: Instance, topology: Topology) -> str:
    record = old.cluster_record
    cluster = topology.cluster_of(new.key)
    has_member = cluster is not None and any(map(record.member, cluster.instance_keys))
    is_group = old.in_group or _is_group(record)
    checks = (
        (record.master != old.key, f"{old.key} is not the recorded master of a cluster"),
        (new.key == old.key, f"{old.key} is already the recorded master"),
        (is_group, f"{old.key} is a member of a group, which chooses its own writer"),
        (
            old.is_last_check_valid and not old.read_only,
            f"{old.key} is writable: first run {Command('set-read-only', old.key)}",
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


def is_out_of_service(master: Instance) -> bool:
    """Return whether it takes no writes. A master that merely rejects logins may still be writable."""
    return master.last_check_outcome.is_connection_failure or (
        master.is_last_check_valid and master.read_only
    )


# The master has become a replica


def _promoted_source(master: Instance, servers: Servers) -> Instance | None:
    """Return the writable server that the master follows: its only writable co-master, or its root."""
    chain = _chain(master, servers)
    top = chain[-1]
    if top.master_key == master.key:  # a co-master may have failed since its last poll
        writable = [server for server in chain if not server.read_only]
        is_seen = any(server.is_last_check_valid for server in chain)
        return writable[0] if master.read_only and len(writable) == 1 and is_seen else None
    if top is master or not _is_writable_root(top):
        return None
    is_moved = master.receiver_state is ThreadState.RUNNING or (
        master.is_last_check_valid and master.read_only
    )
    is_member = not _is_group(master.cluster_record) and _recorded_as(top, master.cluster_record)
    return top if (is_moved and is_member) or replicates_from(servers, master, top.key) else None


# The master takes no writes, and a member does


def _promoted_member(master: Instance, servers: Servers) -> Instance | None:
    """Return the members' only writable root, unless it may as well head a cluster that was split off."""
    record = master.cluster_record
    if _is_group(record) or not is_out_of_service(master):  # a former primary must not be fenced
        return None
    members = [server for server in servers.values() if _is_reachable_member(server, record)]
    roots = {server.key: _root_of(server, master, servers) for server in members}
    writers = {
        root.key: root for root in roots.values() if _is_writable_root(root) or _has_left(root, master)
    }
    replicas = [server for server in servers.values() if server.master_key == master.key]
    if len(writers) != 1 or any(one.is_receiving for one in replicas):
        return None
    (new,) = writers.values()
    member = _recorded_as(new, record)
    is_followed = any(server.is_receiving and roots[server.key] is new for server in members)
    # If the master is intentionally read-only, a replica that is merely down still counts as its replica.
    is_deliberate = master.is_last_check_valid and record.writes is not WriteState.WRITABLE
    is_abandoned = not any(replica.is_last_check_valid or is_deliberate for replica in replicas)
    if member is None:
        return new if is_abandoned and is_followed and _continues_cluster(new, record) else None
    is_new = (
        not (member.is_detached and member.baseline.is_writable)
        and record.kind is not ClusterKind.STANDBY
        and _may_succeed_unasked(new, member, master)
    )
    if _has_left(new, master):
        return new if is_new and _has_replaced_in_place(new, member, master, members) else None
    is_promoted = (is_new or is_followed) if is_abandoned else is_new and not member.is_detached
    return new if is_promoted else None


def _has_replaced_in_place(
    new: Instance, member: Member, master: Instance, members: Collection[Instance]
) -> bool:
    """Return whether the master's last replica takes the writes, as after RESET REPLICA without ALL."""
    others = [server for server in members if server.key != new.key]
    is_alone = all(server.read_only and server.master_key != master.key for server in others)
    # A replica that is behind a reachable master is more likely stopped for repairs.
    lacking = parse_gtids_for(master, master.executed) - transactions_on(new, master)
    return is_alone and has_taken_over(new, member, master) and not (master.is_last_check_valid and lacking)


def _may_succeed_unasked(successor: Instance, member: Member, master: Instance) -> bool:
    """Return whether a writable server has the data to be a new master, rather than being reloaded.

    While a DBA reloads a replica from a dump, the replica is writable and the master may be read-only.
    """
    if member.state is MemberState.UNVERIFIED and master.is_last_check_valid:
        return False
    is_rival = is_second_writer(successor, member, master)
    if is_rival and not _started_during_outage(successor, master):
        return False  # both may have taken writes at once, and only an operator can choose which to keep
    history = parse_gtids_for(successor, master.cluster_record.gtid_set or master.executed)
    return not history or bool(history & parse_gtids_for(successor, successor.executed))


def _started_during_outage(server: Instance, master: Instance) -> bool:
    is_down = bool(master.seen_at) and master.last_check_outcome.is_connection_failure
    return is_down and server.uptime_seconds < server.seen_at - master.seen_at


def _recorded_as(root: Instance, record: ClusterRecord) -> Member | None:
    """Return the server's entry in the record, or None if it has none or is a stranger at that address."""
    member = record.member(root.key)
    is_stranger = member is not None and record.gtid_set and not is_recorded_server(root, member, record)
    return None if is_stranger else member


def _continues_cluster(root: Instance, record: ClusterRecord) -> bool:
    """Return whether an unrecorded server continues this cluster, rather than heading a separate one."""
    is_split_off = root.cluster_record.member(record.master) is not None
    return record.writes is not WriteState.NEVER and shares_history(root, record) and not is_split_off


def _is_reachable_member(server: Instance, record: ClusterRecord) -> bool:
    member = record.member(server.key)
    if member is None or member.key == record.master or member.has_left or member.role is Role.GROUP_MEMBER:
        return False
    return server.is_last_check_valid and is_recorded_server(server, member, record)


def _root_of(server: Instance, master: Instance, servers: Servers) -> Instance:
    """Return the top of a server's tree. A writable replica that has stopped its channel counts as one."""
    chain = _chain(server, servers)
    return next((link for link in chain if link.is_last_check_valid and _has_left(link, master)), chain[-1])


def _has_left(replica: Instance, master: Instance) -> bool:
    """Return whether a replica is writable and has stopped its channel to the master, without removing it."""
    is_stopped = replica.master_key == master.key and replica.receiver_state is ThreadState.STOPPED
    return is_stopped and not replica.read_only and not master.is_replica


# A deposed master is followed again


def _is_reinstated(former: Instance, master: Instance, servers: Servers) -> bool:
    """Return whether a deposed master heads the cluster again, after a failback or a full restore."""
    if not former.is_last_check_valid or former.master_key.is_server_address:
        return False
    is_followed = replicates_from(servers, master, former.key)
    others = [
        peer for peer in servers.values() if peer.cluster_name == former.cluster_name and peer is not former
    ]
    if not former.read_only:
        is_disputed = any(
            (peer.is_last_check_valid and not peer.read_only) or is_refused_by_source(peer) for peer in others
        )
        return (is_followed or _was_left_for(servers, master, former.key)) and not is_disputed
    has_data = (former.executed or not master.executed) and not former.is_being_rebuilt
    return bool(is_followed and master.read_only and has_data) and not is_ahead_of(master, others, former)


def is_ahead_of(master: Instance, servers: Iterable[Instance], former: Instance) -> bool:
    """Return whether the master or one of its replicas has transactions that a deposed master lacks.

    A restart starts a channel that the master has kept, and a restore brings one back. Neither is a failback.
    """
    holders = (master, *(server for server in servers if server.master_key == master.key))
    return any(
        not why_not_comparable(holder, former) and transactions_missing_on_successor(holder, former)
        for holder in holders
    )


def _was_left_for(servers: Servers, master: Instance, other: InstanceKey) -> bool:
    """Return whether a master is down, and all its reachable replicas have moved to the other server."""
    record = master.cluster_record
    if not master.last_check_outcome.is_connection_failure or record.writes is not WriteState.WRITABLE:
        return False
    # A replica that missed the failover never followed this master, so it proves nothing.
    followers = (m.key for m in record.members if m.role is Role.REPLICA and not m.is_detached)
    reachable = [servers[key] for key in followers if key in servers and servers[key].is_last_check_valid]
    return bool(reachable) and all(
        not replica.is_lost_in_recovery and replicates_from(servers, replica, other) for replica in reachable
    )


# Replication chains


def replicates_from(servers: Servers, replica: Instance, master: InstanceKey) -> bool:
    """Return whether a server receives from ``master``, directly or through running IO threads."""
    for link in _chain(replica, servers):
        if link.key == master or not link.is_receiving:
            break
        if link.master_key == master:
            return True
    return False


def _chain(server: Instance, servers: Servers) -> list[Instance]:
    """Return the server and its sources, nearest first. A ring ends before it would repeat."""
    chain = {server.key: server}
    while server.master_key in servers and server.master_key not in chain:
        server = servers[server.master_key]
        chain[server.key] = server
    return list(chain.values())


def _is_writable_root(server: Instance) -> bool:
    return server.is_last_check_valid and not server.read_only and not server.master_key.is_server_address


def _is_group(record: ClusterRecord) -> bool:
    return record.kind in (ClusterKind.GROUP, ClusterKind.GALERA)
