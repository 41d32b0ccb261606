"""Derives the delete gate's plain values from polls and from the record of a failover."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from services.model.durability_policy import is_left_alone
from services.model.gtid_text import parse_gtids
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import History
from services.model.records.departure import DepartureCause
from services.model.rejoin_state import is_refused_by_source, needs_purged_logs
from services.model.topology.aliases import REBUILDING
from services.model.topology.merging import has_lossless_settings
from services.model.transactions import TransactionSet
from services.planning.failover.frozen_cluster import Frozen, acknowledges
from services.planning.lost_data import held_by, lost_data, parsed_for
from services.planning.rejoin.delete_gate import DeleteFacts, Identity
from services.planning.reused_gtids import authored_by, orphaned_on, purged_on
from services.planning.semi_sync.commit_holders import after_replica_poll, clients_of, includes

__all__ = [
    "as_known_to",
    "as_recorded_replica",
    "has_restarted_since",
    "hidden_since",
    "identity_of",
    "manual_changes",
    "may_have_lost_relay_log",
    "operator_pauses",
    "since_restore",
    "special_role",
    "was_undone",
    "why_not_blocked",
    "with_reuse",
]


def identity_of(server: Instance) -> Identity:
    return Identity(
        name=f"server_id {server.server_id}" if server.is_mariadb else server.server_uuid,
        executed=parse_gtids(server.executed, mariadb=server.is_mariadb),
    )


def as_known_to(frozen: Frozen, key: InstanceKey) -> Instance | None:
    """Return a server as a failover knew it. A master that was replaced for lost data may be a stranger."""
    replicas = (*frozen.reachable, *frozen.unreachable, *frozen.below)
    failed = () if lost_data(frozen.failed, ()) else (frozen.failed,)
    return next((server for server in (*failed, *replicas) if server.key == key and server.server_id), None)


def as_recorded_replica(replica: Instance, master: Instance) -> Instance | None:
    """Return a replica with the identity that the cluster record has for it, if it is a recorded member.

    One that is ahead of a restored master does not count: the master may have reused its GTIDs. Nor does
    one that was restored, perhaps to recover rows.
    """
    member = master.membership.member(replica.key)
    if member is None or member.history is not History.SAME or member.was_restored:
        return None
    if replica.cluster_name != master.cluster_name:
        return None
    return replace(replica, server_uuid=member.server_uuid)


def has_restarted_since(failed: Instance, returned: Instance) -> bool:
    return abs(returned.started_at - failed.started_at) > 1


def why_not_blocked(frozen: Frozen, returned: Instance, absent: Sequence[Instance] = ()) -> str:
    """Return a sign that the old master could confirm commits after the failover, or "" if there is none.

    ``returned`` is its first poll after the failover. What it did before a restart leaves no sign here, so
    the gate also examines its binary log. ``absent`` are the replicas that the failover could not reach, as
    the same leader polled them after it had fenced the old master.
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
    connected = {one.server_id for one in returned.registered_replicas}  # a firewall can refuse, too
    unstopped = [
        str(replica.key)
        for replica in frozen.unreachable
        if clients.may_include(replica)
        and (replica.server_id in connected or not any(_has_stayed_down(replica, one) for one in absent))
    ]
    if len(unstopped) >= max(1, failed.semi_sync_master_wait_count):
        return f"it may have kept running, and {', '.join(unstopped)} may have acknowledged for it"
    is_still_blocked = (
        has_lossless_settings(returned) and returned.semi_sync_master_no_tx == failed.semi_sync_master_no_tx
    )
    return "" if has_restarted or is_still_blocked else "its semi-sync was disabled after the failover"


def _has_stayed_down(then: Instance, now: Instance) -> bool:
    """Return whether a server has refused every connection, so that its host was up and mysqld was not."""
    are_refused = then.last_check_outcome is now.last_check_outcome is CheckOutcome.REFUSED
    return are_refused and (then.key, then.last_seen_timestamp) == (now.key, now.last_seen_timestamp)


def may_have_lost_relay_log(
    frozen: Frozen, restarted: Collection[InstanceKey], master_executed: TransactionSet
) -> bool:
    """Return whether a replica may have lost transactions that it had acknowledged to the failed master.

    ``restarted`` are the replicas that started after that master's last poll.
    """
    failed, before = frozen.failed, {replica.key: replica for replica in frozen.seen}
    for replica in frozen.reachable:
        has_acknowledged = acknowledges(replica) or replica.key in failed.durability.replicas
        if replica.key in restarted and replica.restart_may_lose_relay_log and has_acknowledged:
            return True
        if replica.key in before:
            after = replace(replica, last_check_outcome=CheckOutcome.OK)
            failed = after_replica_poll(failed, before[replica.key], after, replica.checked_at)
    return any(
        departure.cause is DepartureCause.RELAY_LOG_LOST and not includes(master_executed, departure.bound)
        for departure in failed.departures
    )


def with_reuse(facts: DeleteFacts, server: Instance, master: Instance, frozen: Frozen | None) -> DeleteFacts:
    """Add the transactions that a comparison of GTIDs misses. ``frozen`` is from the server's failover."""
    if server.is_mariadb != master.is_mariadb:
        return facts
    orphans, member = orphaned_on(server, master), master.membership.member(server.key)
    reused = orphans & facts.master_executed
    if frozen is not None:
        reused |= hidden_since(frozen, server, master)
    has_diverged = member is not None and member.history is not History.SAME
    may_hide_extra = authored_by(master, held_by(server, master) if has_diverged else orphans)
    # The master refused it for GTIDs that it lacked then. If it has them now, they name other transactions.
    is_refused = server.master_key == master.key and is_refused_by_source(server)
    was_overtaken = is_refused and not facts.extra and not needs_purged_logs(server, master)
    return replace(facts, reused=reused, may_hide_extra=bool(may_hide_extra) or was_overtaken)


def hidden_since(frozen: Frozen, server: Instance, master: Instance) -> TransactionSet:
    """Return the server's transactions that a failover lost, and that the master's GTIDs cover nevertheless.

    A failed master that is promoted again reuses their numbers, or on MariaDB passes them.
    """
    failed, promoted = frozen.failed, parsed_for(master, "")
    for replica in frozen.reachable:
        promoted |= held_by(replica, master) if replica.key != server.key else promoted
    executed = parsed_for(master, master.executed)
    doubtful = authored_by(failed, (held_by(server, master) & executed) - promoted)
    later = authored_by(failed, executed - promoted - parsed_for(master, failed.executed))
    return doubtful if later else later


def since_restore(
    server: Instance, master: Instance, log_starts: Sequence[TransactionSet]
) -> TransactionSet | None:
    """Return the server's transactions whose GTIDs a restored master may have reused, or None if unknown.

    The master may have written before its first poll. But it began a binary log when it started, so its last
    log that begins before the recorded orphans also begins before all reused GTIDs.
    """
    orphans = authored_by(master, orphaned_on(server, master))
    earlier = [start for start in log_starts if not start & orphans]
    if not orphans or not earlier:
        return None
    return orphans | (authored_by(master, held_by(server, master)) - earlier[-1] - purged_on(server))


def was_undone(frozen: Frozen, successor: InstanceKey, master_executed: TransactionSet) -> bool:
    """Return whether the current master lacks transactions that a failover's successor had."""
    held = (held_by(one, frozen.failed) for one in frozen.reachable if one.key == successor)
    return any(type(one) is type(master_executed) and one - master_executed for one in held)


def operator_pauses(*servers: Instance) -> list[str]:
    """Describe the maintenance and downtimes that an operator has registered for these servers."""
    return [
        f"{server.key} is {'in maintenance' if server.maintenance else 'downtimed'}"
        for server in servers
        if server.maintenance or (is_left_alone(server) and server.downtime_reason != REBUILDING)
    ]


def manual_changes(server: Instance) -> list[str]:
    """Describe the signs that a DBA is working on a server that has left its cluster."""
    is_stopped = server.is_replica and server.receiver_state is ThreadState.STOPPED
    signs = {
        f"{server.key} is writable": not server.read_only,
        f"the IO thread of {server.key} was stopped": is_stopped and not server.last_io_errno,
        f"an earlier rebuild of {server.key} did not complete": server.downtime_reason == REBUILDING,
    }
    return [sign for sign, applies in signs.items() if applies]


def special_role(server: Instance) -> list[str]:
    """Describe why a replica is meant to differ from the master, so that a copy would destroy its purpose."""
    is_stopped = server.is_replica and server.applier_state is ThreadState.STOPPED
    is_special = server.sql_delay_seconds or server.has_replication_filters or is_stopped
    return ["a delayed, filtered or stopped replica is rebuilt only on request"] if is_special else []
