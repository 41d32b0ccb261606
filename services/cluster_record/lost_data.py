"""Detects a master that came back empty, was restored from a backup, or was replaced by another server."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.gtid_text import format_gtids, parse_gtids
from services.model.holdings import authored_by, replica_transactions
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.records.cluster_record import (
    ClusterRecord,
    Member,
    MemberState,
    Place,
    Role,
    WriteState,
)
from services.model.rejoin_state import is_refused_by_source
from services.model.server_runs import is_same_run
from services.model.topology.merging import has_lossless_settings
from services.model.transactions import TransactionSet

_REFUSED_BY_SOURCE = 1236


def parse_gtids_for(server: Instance, gtids: str) -> TransactionSet:
    """Parse a GTID set in the server's flavour. GTIDs of the other flavour yield an empty set."""
    try:
        return parse_gtids(gtids, mariadb=server.is_mariadb)
    except GtidSyntaxError:
        return parse_gtids("", mariadb=server.is_mariadb)


def transactions_on(member: Instance, master: Instance) -> TransactionSet:
    """Return the transactions that a member has executed or retrieved, in the master's GTID flavour."""
    none = parse_gtids_for(master, "")
    if member.is_mariadb != master.is_mariadb:
        return none
    return replica_transactions(master, member, none).all | parse_gtids_for(master, member.executed)


def extra_writes_from(author: Instance, holder: Instance, master: Instance) -> TransactionSet:
    """Return the transactions that originated on ``author``, exist on ``holder`` and not on the master."""
    extra = transactions_on(holder, master) - parse_gtids_for(master, master.executed)
    return authored_by(author, extra)


def has_taken_over(replica: Instance, member: Member, master: Instance) -> bool:
    """Return whether a replica was made writable after the master, and has writes that the master lacks."""
    was_seen = master.cluster_record.writes is not WriteState.NEVER
    is_new = was_seen and not replica.read_only and not member.baseline.is_writable and not replica.in_group
    return (member.state is MemberState.OWN_WRITES or is_new) and bool(
        extra_writes_from(replica, replica, master)
    )


def role_elsewhere(server: Instance, master: Instance, other: Instance) -> Role | None:
    """Return the role that a server below ``master`` still has in the cluster of ``other``.

    A former master keeps its role if ``other`` is writable. A replica keeps it only below a master that lacks
    the cluster's data, and then also if ``other`` is read-only merely because it has restarted.
    """
    record = other.cluster_record
    member = record.member(server.key)
    if member is None or server.key == other.key or not shares_history(server, record):
        return None
    if member.role is Role.MASTER:
        return None if other.read_only else member.role
    is_below_stranger = member.role is Role.REPLICA and not shares_history(master, record)
    is_in_use = not other.read_only or record.writes is WriteState.WRITABLE
    return member.role if is_below_stranger and is_in_use and not member.has_left else None


def has_lossless_ended(master: Instance, record: ClusterRecord) -> bool:
    """Return whether the record shows lossless semi-sync settings that the master no longer has."""
    recorded = record.semi_sync_fields
    if not recorded.get("semi_sync_master_enabled") or has_lossless_settings(master):
        return False
    return has_lossless_settings(with_fields(master, recorded))


def has_restarted_without_lossless(master: Instance) -> bool:
    """Return whether a master has lost its lossless settings, and has not been writable since."""
    return master.read_only and has_lossless_ended(master, master.cluster_record)


def has_lost_transactions(before: Instance, after: Instance) -> bool:
    """Return whether a server has fewer transactions after a restart, or while it received none."""
    was_closed = before.read_only and after.read_only and after.seen_at > before.seen_at
    was_stopped = (before.is_replica or was_closed) and not before.replication_running
    if is_same_run(after.started_at, before.started_at) and not was_stopped:
        return False
    return bool(parse_gtids_for(after, before.executed) - parse_gtids_for(after, after.executed))


def with_sampled_loss(master: Instance) -> Instance:
    """Let a sample of the waiting commits stand in for a hanging poll, if it shows that GTIDs are gone.

    After RESET MASTER on a busy MariaDB master, commits wait at once, and no further poll completes.
    """
    wait = master.commit_wait
    if wait is None or not wait.executed or not master.may_be_waiting_for_ack:
        return master
    if parse_gtids_for(master, wait.executed) >= parse_gtids_for(master, master.executed):
        return master
    return replace(
        master, gtid_binlog_state=wait.executed, seen_at=master.checked_at, is_last_check_valid=True
    )


def may_be_in_errant_reset(before: Instance, after: Instance) -> bool:
    """Return whether a poll may have fallen between a binary log reset and the setting of gtid_purged."""
    is_idle = after.read_only and not after.is_replica and is_same_run(after.started_at, before.started_at)
    return is_idle and not after.is_mariadb and bool(before.executed) and not after.executed


def has_only_dropped_extra(before: Instance, after: Instance, record: ClusterRecord) -> bool:
    """Return whether a running server has lost only GTIDs that its master lacks, as in an errant reset."""
    if not is_same_run(after.started_at, before.started_at) or after.is_mariadb or record.master == after.key:
        return False
    lost = parse_gtids_for(after, before.executed) - parse_gtids_for(after, after.executed)
    return shares_history(after, record) and not lost & parse_gtids_for(after, record.gtid_set)


def was_reloaded(before: Instance, after: Instance, record: ClusterRecord) -> bool:
    """Return whether someone has begun to load a dump into a running MySQL server that used to be the master.

    A dump sets gtid_purged before its first row. An errant reset sets it too, but adds nothing to the
    executed set, and leaves super_read_only on.
    """
    member = record.member(after.key) if before.gtid_purged != after.gtid_purged else None
    if member is None or member.role is not Role.MASTER or record.master == after.key or after.is_replica:
        return False
    if after.is_mariadb or GtidSet.parse(after.executed) != (purged := GtidSet.parse(after.gtid_purged)):
        return False
    gained = (purged - GtidSet.parse(before.executed)).without((after.server_uuid,))
    return bool(gained) or not (before.super_read_only and after.super_read_only)


def is_second_writer(server: Instance, member: Member, master: Instance) -> bool:
    """Return whether a member was promoted without being noticed, while the master was down."""
    is_root = (
        member.baseline.place is Place.UNKNOWN and not server.read_only and not server.replication_running
    )
    is_member = is_root and is_recorded_server(server, member, master.cluster_record)
    return is_member and bool(extra_writes_from(server, server, master))


def records_of(root: Instance, servers: Iterable[Instance]) -> list[ClusterRecord]:
    """Return a root's cluster record, and that of any master which a restore has made its replica again."""
    below = (s for s in servers if s.cluster_name == root.cluster_name and s.key != root.key and s.is_replica)
    others = (
        s.cluster_record
        for s in below
        if s.cluster_record.master == s.key and s.cluster_record.member(root.key)
    )
    return [root.cluster_record, *others]


def shares_history(server: Instance, record: ClusterRecord) -> bool:
    return bool(parse_gtids_for(server, server.executed) & parse_gtids_for(server, record.gtid_set))


def is_recorded_server(server: Instance, member: Member, record: ClusterRecord) -> bool:
    """Return whether the server is the recorded member or has a copy of the cluster's data."""
    if server.server_uuid == member.baseline.server_uuid and (server.server_uuid or not record.gtid_set):
        return True
    return shares_history(server, record)


def describe_data_loss(
    master: Instance, servers: Iterable[Instance], record: ClusterRecord | None = None
) -> str:
    record = record or master.cluster_record
    recorded = record.member(master.key)
    if recorded is None or record.master != master.key:
        return ""
    is_other = recorded.baseline.server_uuid not in ("", master.server_uuid)
    if not is_other and not record.has_different_start_time(master.started_at):
        return _lost_while_running(master, servers)
    executed = parse_gtids_for(master, master.executed)
    if missing := parse_gtids_for(master, record.gtid_set) - executed:
        return f"it lacks {format_gtids(missing)}, which it had before its restart"
    if is_other:
        return (
            f"it is a different server: its server_uuid is not the recorded {recorded.baseline.server_uuid}"
        )
    # MariaDB has no server_uuid, and a restore may have changed the server_id in its GTIDs.
    author = replace(master, server_id=record.server_id or master.server_id)
    for server in servers:
        if server.key != master.key and record.member(server.key) is not None:
            extra = transactions_on(server, master) - executed - in_deleted_domains(server, master, record)
            if missing := authored_by(author, extra):
                return (
                    f"it lacks {format_gtids(missing)}, which it had sent to {server.key} before its restart"
                )
    return ""


def in_deleted_domains(replica: Instance, master: Instance, record: ClusterRecord) -> TransactionSet:
    """Return the part of a MariaDB replica's position that remains after ``DELETE_DOMAIN_ID``."""
    position = parse_gtids_for(master, replica.gtid_slave_pos)
    in_use = parse_gtids_for(master, f"{record.gtid_set},{master.executed},{replica.gtid_binlog_state}")
    if isinstance(position, MariadbGtidSet) and isinstance(in_use, MariadbGtidSet) and record.gtid_set:
        return position - position.in_domains_of(in_use)
    return position - position


def _lost_while_running(master: Instance, servers: Iterable[Instance]) -> str:
    """Detect a logical restore: the master rejects a replica that has more of the master's transactions."""
    for server in servers if not master.read_only else ():
        is_refused = server.master_key == master.key and is_refused_by_source(server)
        if is_refused and server.is_mariadb == master.is_mariadb:
            extra = parse_gtids_for(master, server.executed) - parse_gtids_for(master, master.executed)
            if missing := authored_by(master, extra):
                return f"it lacks {format_gtids(missing)}, which it had sent to {server.key}"
    return ""


def replicas_with_lost_data(record: ClusterRecord) -> tuple[list[Member], bool]:
    """Return the replicas that have data which a writable master lost, and whether all replicas do."""
    replicas = [member for member in record.members if member.role is Role.REPLICA and not member.is_detached]
    ahead = [member for member in replicas if member.is_ahead]
    return ahead, bool(ahead) and len(ahead) == len(replicas)


def master_before_data_loss(master: Instance) -> Instance:
    """Return the master's recorded state from before it lost data, which its successor has to match."""
    record = master.cluster_record
    recorded = record.member(master.key)
    assert recorded is not None, "only the record can show a loss"
    gtids = "gtid_binlog_state" if master.is_mariadb else "executed_gtid_set"
    return with_fields(
        master,
        {
            **record.semi_sync_fields,
            "server_uuid": recorded.baseline.server_uuid,
            "server_id": record.server_id or master.server_id,
            "gtid_slave_pos": "",
            "external_channels": record.external_channels,
            gtids: parse_gtids_for(master, record.gtid_set).single_line(),
            "registered_replicas": (),
            "semi_sync_master_clients": 0,
        },
    )


def clear_error_1236(replicas: Sequence[Instance]) -> tuple[Instance, ...]:
    """Clear error 1236 on the replicas: a master that has lost data rejects precisely the intact ones."""
    return tuple(
        replace(replica, last_io_errno=0) if replica.last_io_errno == _REFUSED_BY_SOURCE else replica
        for replica in replicas
    )
