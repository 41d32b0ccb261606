"""Derives the inputs of the delete gate from polls and from the record of a failover."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from services.cluster_record.lost_data import describe_data_loss, parse_gtids_for, transactions_on
from services.cluster_record.reused_gtids import orphaned_transactions, purged_on
from services.model.durability_policy import is_excluded_from_automation, is_master_in_service
from services.model.gtid_text import format_gtids
from services.model.holdings import authored_by
from services.model.identity import identity_of
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import MemberState
from services.model.records.departure import DepartureCause
from services.model.rejoin_state import is_refused_by_source, needs_purged_logs, why_not_comparable
from services.model.server_runs import is_same_run
from services.model.topology.merging import has_lossless_settings
from services.model.transactions import TransactionSet
from services.planning.frozen_cluster import FrozenCluster, acknowledges
from services.planning.rejoin.delete_gate import HAS_BINLOG_FILTER, DeleteFacts
from services.planning.rejoin.rejoin import extra_transactions
from services.planning.semi_sync.commit_holders import (
    clients_of,
    has_reached_position,
    with_latest_departures,
)

_RESTART_SECONDS = 30
_JUST_STARTED_SECONDS = 2
"""Too short for a DBA to have disabled semi-sync on a replica after it acknowledged a commit."""


def state_at_failover(frozen: FrozenCluster, key: InstanceKey) -> Instance | None:
    """Return a server's state at the failover. Omit a master that lost data: it may be a different server."""
    replicas = (*frozen.reachable, *frozen.unreachable, *frozen.below)
    failed = () if describe_data_loss(frozen.failed, ()) else (frozen.failed,)
    return next((server for server in (*failed, *replicas) if server.key == key and server.server_id), None)


def with_recorded_identity(replica: Instance, master: Instance) -> Instance | None:
    """Return the replica with the identity stored in the cluster record, or None if it is not a member.

    A replica that is ahead of a restored master is excluded, because the master may have reused its GTIDs.
    So is a replica that was itself restored, perhaps to recover rows.
    """
    member = master.cluster_record.member(replica.key)
    if member is None or member.is_ahead or member.state is MemberState.UNVERIFIED:
        return None
    if replica.cluster_name != master.cluster_name:
        return None
    return replace(replica, server_uuid=member.baseline.server_uuid)


def has_restarted_since(failed: Instance, returned: Instance) -> bool:
    return not is_same_run(returned.started_at, failed.started_at)


def why_commits_not_blocked(
    frozen: FrozenCluster, returned: Instance, absent: Sequence[Instance] = ()
) -> str:
    """Return why the old master may have confirmed commits after the failover, or "" if nothing suggests it.

    ``returned`` is the old master's first poll after the failover. It shows nothing from before a restart, so
    the gate also examines the binary log. ``absent`` are the replicas that the failover could not reach, as
    polled by the same leader after it fenced the old master.
    """
    failed = frozen.failed
    if not has_lossless_settings(failed):
        return "the failover was not lossless"
    if not failed.started_at:
        return "it is unknown whether it has restarted"
    has_restarted = has_restarted_since(failed, returned)
    if has_restarted and not failed.seen_at:
        return "the leader was not yet polling it when it failed, so its semi-sync may have been disabled"
    if has_restarted and failed.last_check_outcome is CheckOutcome.REFUSED:
        return ""
    clients = clients_of(failed, (*frozen.reachable, *frozen.unreachable))
    connected = {row.server_id for row in returned.registered_replicas}  # A firewall may cause REFUSED.
    unstopped = [
        str(replica.key)
        for replica in frozen.unreachable
        if clients.may_include(replica)
        and not any(_has_started_without_semi_sync(replica, poll) for poll in absent)
        and (replica.server_id in connected or not any(_has_stayed_down(replica, poll) for poll in absent))
    ]
    if len(unstopped) >= max(1, failed.semi_sync_master_wait_count):
        return f"it may have kept running, and {', '.join(unstopped)} may have acknowledged its commits"
    is_still_blocked = (
        has_lossless_settings(returned) and returned.semi_sync_master_no_tx == failed.semi_sync_master_no_tx
    )
    return "" if has_restarted or is_still_blocked else "its semi-sync was disabled after the failover"


def _has_stayed_down(then: Instance, now: Instance) -> bool:
    """Return whether a server refused every connection, meaning that its host was up and mysqld was down."""
    are_refused = then.last_check_outcome is now.last_check_outcome is CheckOutcome.REFUSED
    return are_refused and (then.key, then.last_seen_timestamp) == (now.key, now.last_seen_timestamp)


def _has_started_without_semi_sync(then: Instance, now: Instance) -> bool:
    """Return whether a server that was down has started only once, a moment ago, and does not acknowledge.

    Each start opens a new binary log, so an earlier run, which may have acknowledged, shows in its number.
    """
    was_down = then.key == now.key and then.last_check_outcome is CheckOutcome.REFUSED
    is_recent = 0 < now.seen_at - then.checked_at <= _RESTART_SECONDS
    last_log = then.self_coordinates.file_number
    is_first_run = last_log is not None and now.self_coordinates.file_number == last_log + 1
    has_started = now.is_last_check_valid and now.uptime_seconds <= _JUST_STARTED_SECONDS
    return was_down and is_recent and is_first_run and has_started and not acknowledges(now)


def may_have_lost_relay_log(
    frozen: FrozenCluster, restarted: Collection[InstanceKey], master_executed: TransactionSet
) -> bool:
    """Return whether a confirmed commit may have been lost together with a replica's relay log.

    ``restarted`` are the replicas that started after the failed master's last poll.
    """
    failed, record = with_latest_departures(frozen), frozen.failed.durability
    departed = [one for one in failed.departures if not has_reached_position(master_executed, one.bound)]
    lost = {one.key for one in departed if one.cause is DepartureCause.RELAY_LOG_LOST}
    for replica in frozen.reachable:
        has_acknowledged = acknowledges(replica) or replica.key in record.replicas
        if replica.key in restarted and replica.restart_may_lose_relay_log and has_acknowledged:
            lost.add(replica.key)
    # Each commit reached as many replicas as the wait count, so it survives if fewer are unaccounted for.
    missing = lost | {one.key for one in departed} | {one.key for one in frozen.unreachable}
    unknown = clients_of(failed, (*frozen.reachable, *frozen.unreachable)).unknown
    copies = min(failed.semi_sync_master_wait_count, record.wait_count) if record.is_protected else 1
    return bool(lost) and len(missing) + unknown >= copies


def with_reused_gtids(
    facts: DeleteFacts, server: Instance, master: Instance, frozen: FrozenCluster | None
) -> DeleteFacts:
    """Add the transactions hidden by GTID reuse to the facts. ``frozen`` is from the server's failover."""
    if server.is_mariadb != master.is_mariadb:
        return facts
    orphans, member = orphaned_transactions(server, master), master.cluster_record.member(server.key)
    reused = orphans & facts.master_executed
    if frozen is not None:
        reused |= gtids_reused_since_failover(frozen, server, master)
    has_diverged = member is not None and member.is_ahead
    may_hide_extra = authored_by(master, transactions_on(server, master) if has_diverged else orphans)
    # The master refused this replica over GTIDs that it lacked. If it has them since, it has reused them.
    is_refused = server.master_key == master.key and is_refused_by_source(server)
    was_overtaken = is_refused and not facts.extra and not needs_purged_logs(server, master)
    return replace(facts, reused=reused, may_hide_extra=bool(may_hide_extra) or was_overtaken)


def gtids_reused_since_failover(frozen: FrozenCluster, server: Instance, master: Instance) -> TransactionSet:
    """Return the server's transactions that were lost in a failover but appear in the master's GTID set.

    A failed master that is promoted again reuses their numbers or, on MariaDB, advances beyond them.
    """
    failed, promoted = frozen.failed, parse_gtids_for(master, "")
    for replica in frozen.reachable:
        promoted |= transactions_on(replica, master) if replica.key != server.key else promoted
    executed = parse_gtids_for(master, master.executed)
    doubtful = authored_by(failed, (transactions_on(server, master) & executed) - promoted)
    later = authored_by(failed, executed - promoted - parse_gtids_for(master, failed.executed))
    return doubtful if later else later


def gtids_reused_since_restore(
    server: Instance, master: Instance, log_starts: Sequence[TransactionSet]
) -> TransactionSet | None:
    """Return the server's transactions whose GTIDs a restored master may have reused, or None if unknown.

    The master may have accepted writes before its first poll. However, it opened a new binary log at startup,
    so the last log that starts before the recorded orphaned GTIDs also starts before all reused GTIDs.
    """
    orphans = authored_by(master, orphaned_transactions(server, master))
    earlier = [start for start in log_starts if not start & orphans]
    if not orphans or not earlier:
        return None
    return orphans | (authored_by(master, transactions_on(server, master)) - earlier[-1] - purged_on(server))


def was_undone(frozen: FrozenCluster, successor: InstanceKey, master_executed: TransactionSet) -> bool:
    """Return whether the current master lacks transactions that a failover's successor had."""
    # Against the failed master's history, a MariaDB position would imply earlier commits of that master too.
    held = (
        transactions_on(replica, replace(frozen.failed, gtid_binlog_state="", gtid_slave_pos=""))
        for replica in frozen.reachable
        if replica.key == successor
    )
    return any(type(gtids) is type(master_executed) and gtids - master_executed for gtids in held)


def operator_pauses(*servers: Instance) -> list[str]:
    """Describe the maintenance and downtimes that an operator has registered for these servers."""
    return [
        f"{server.key} is {'in maintenance' if server.maintenance else 'downtimed'}"
        for server in servers
        if server.maintenance or (is_excluded_from_automation(server) and not server.is_being_rebuilt)
    ]


def manual_changes(server: Instance, master: Instance) -> list[str]:
    """Describe the signs that a DBA is working on a server that has left its cluster, or on its master."""
    is_stopped = server.is_replica and server.receiver_state is ThreadState.STOPPED
    signs = {
        f"{server.key} is writable": not server.read_only,
        f"{server.key} was retired": server.is_retired,
        f"the master {master.key} is read-only": not is_master_in_service(master),
        f"the IO thread of {server.key} was stopped": is_stopped and not server.last_io_errno,
        f"an earlier rebuild of {server.key} did not complete": server.is_being_rebuilt,
    }
    return [sign for sign, applies in signs.items() if applies]


def special_replica_reasons(server: Instance) -> list[str]:
    """Return a reason not to rebuild a replica that is meant to differ from the master, if it is one."""
    is_stopped = server.is_replica and server.applier_state is ThreadState.STOPPED
    is_special = server.sql_delay_seconds or server.has_replication_filters or is_stopped
    return ["a delayed, filtered or stopped replica is rebuilt only on request"] if is_special else []


def why_rebuild_cannot_save(server: Instance, master: Instance) -> str:
    """Return why a rebuild would delete data unsaved, as far as polls and the last check show, or ""."""
    if server.key == master.key or why_not_comparable(server, master):
        return ""
    if server.unsaved_data:
        return server.unsaved_data
    if not identity_of(server).executed & identity_of(master).executed:
        return ""  # it is probably new or reinstalled, and only its catalog shows whether it is empty
    if server.binlog_filters:
        return HAS_BINLOG_FILTER
    gone = extra_transactions(server, master) & purged_on(server)
    return f"its binary logs no longer contain {format_gtids(gone)}" if gone else ""


def shares_origin(facts: DeleteFacts, server: Instance, master: Instance) -> bool:
    """Return whether the master's data descends from the server's. A reinstalled master's does not."""
    common = facts.server.executed & facts.master_executed
    if facts.extra - authored_by(server, facts.extra) - authored_by(master, facts.extra):
        common -= authored_by(master, common)  # a replica also applies what a new, empty source writes
    return not facts.server.executed or bool(common - facts.reused if facts.reused else common)
