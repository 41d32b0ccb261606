"""Tracks which replicas may hold a master's acknowledged commits (rule 3 in docs/recovery.md).

A master counts its semi-sync clients but does not name them. The count is matched against the server ids in
SHOW REPLICAS and against the replicas' own settings. A replica that becomes unreachable, loses its relay log
or is reconfigured gets a `Departure`. While the master is up, each departure is bounded by a position after
which that replica acknowledged nothing. Once others have passed it, the replica no longer matters.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from services.model.instance import CheckOutcome, Instance
from services.model.instance_fields import with_fields
from services.model.keys import NO_KEY, InstanceKey
from services.model.log_prefix import LogPrefix
from services.model.lossless import shortcomings
from services.model.records.cluster_record import Writes
from services.model.records.departure import NO_POSITION, Departure, DepartureCause, Position
from services.model.topology.merging import as_promoted, has_lossless_settings
from services.model.transactions import TransactionSet
from services.planning.failover.frozen_cluster import acknowledges
from services.planning.holdings import executed_by, holdings_of, none_of, numbered_by_others

__all__ = [
    "Clients",
    "after_master_poll",
    "after_promotion",
    "after_replica_poll",
    "clients_of",
    "includes",
    "may_be_out_of_order",
    "still_connected",
]


@dataclass(frozen=True, slots=True)
class Clients:
    """The semi-sync clients of a master at its last poll."""

    surplus: int
    """How many more it counted than there are connected replicas known to acknowledge."""
    unknown: int
    """How many of those may be unknown servers, rather than stale connections of known ones."""
    connected: frozenset[InstanceKey]
    """The replicas that may have had a dump thread."""
    recorded: tuple[InstanceKey, ...] = ()
    """Those on which a durability policy may have enabled semi-sync."""

    def may_include(self, unreachable: Instance) -> bool:
        """Semi-sync may have been enabled on a replica since it was last seen."""
        if acknowledges(unreachable) or not unreachable.seen_at or unreachable.key in self.recorded:
            return True
        return bool(self.surplus) and unreachable.key in self.connected


def clients_of(master: Instance, replicas: Sequence[Instance]) -> Clients:
    count, listed = master.semi_sync_master_clients, {one.server_id for one in master.registered_replicas}
    if not listed:  # SHOW REPLICAS may be denied: then only the count is known
        surplus = max(0, count - sum(map(acknowledges, replicas)))
        present = [one for one in replicas if _is_up(one) and one.semi_sync_replica_status]
        connected = present if count <= len(present) else replicas
        return Clients(surplus, surplus, frozenset(one.key for one in connected), master.durability.replicas)
    connected = [one for one in replicas if one.server_id in listed]
    known = {one.server_id for one in replicas}
    moved = {one.server_id for one in master.departures if one.cause is DepartureCause.RECONFIGURED}
    surplus = max(0, count - sum(map(acknowledges, connected)) - len((moved & listed) - known))
    unknown = min(surplus, len(listed - known - moved))
    return Clients(surplus, unknown, frozenset(one.key for one in connected), master.durability.replicas)


def still_connected(master: Instance, replicas: Sequence[Instance]) -> list[Instance]:
    """Absent replicas that would be released, but for their dump threads on a master that is up."""
    overdue = {one.key for one in master.departures if one.is_overdue and not one.bound.is_known}
    if not overdue or not _is_up(master) or not has_lossless_settings(master):
        return []
    clients = clients_of(master, replicas)
    return [one for one in replicas if one.key in overdue & clients.connected and clients.may_include(one)]


def includes(held: TransactionSet, position: Position) -> bool:
    return position.is_known and held >= _transactions(position, like=held)


def after_promotion(as_replica: Instance, failed: Instance) -> Instance:
    """Until its replicas have caught up, a new master may have the only copy of its predecessor's commits."""
    master, none = as_promoted(as_replica, failed), none_of(failed, [as_replica])
    was_lossless = has_lossless_settings(failed) or failed.durability.is_protected
    if isinstance(none, LogPrefix) or not was_lossless or not acknowledges(as_replica):
        return master
    bound = Position(_written_by(failed, holdings_of(failed, as_replica, none).all))
    own = Departure(key=master.key, cause=DepartureCause.PROMOTED, since=master.seen_at, bound=bound)
    others = (one for one in master.departures if one.key != master.key)
    return with_fields(master, {"departures": (*others, own)})


def after_replica_poll(master: Instance, before: Instance, after: Instance, now: float) -> Instance:
    """``master`` once ``after`` has been read from a server that is, or was, its replica."""
    kept = {(one.key, one.cause): one for one in master.departures}
    absence = kept.pop((after.key, DepartureCause.UNREACHABLE), None)  # any contact ends it
    new = _departure(master, before, after, absence, now)
    if new is absence:
        return master
    if new is not None:
        kept[new.key, new.cause] = new
    return with_fields(master, {"departures": tuple(kept.values())})


def may_be_out_of_order(before: Instance, after: Instance) -> bool:
    """Two polls of an unchanged replica overlapped, so a lower uptime or position means no loss."""
    ended = before.seen_at + before.last_discovery_latency_ns / 1e9
    is_same = (before.master_key, acknowledges(before)) == (after.master_key, acknowledges(after))
    return _is_up(before) and _is_up(after) and is_same and after.seen_at < ended


def _departure(
    master: Instance, before: Instance, after: Instance, absence: Departure | None, now: float
) -> Departure | None:
    new = Departure(key=after.key, server_id=after.server_id, since=now)
    if not _is_up(after):
        return None if after.last_check_outcome.is_answer else absence or new
    if not master.seen_at:  # a bound from the store: the replica may have been back while no node watched
        absence = None
    if before.master_key != master.key or not (
        acknowledges(before) or before.key in master.durability.replicas
    ):
        is_doubtful = _booted_unseen(master, before, after)
        return replace(new, cause=DepartureCause.RELAY_LOG_LOST) if is_doubtful else None
    if after.master_key == master.key and _lost_relay_log(master, before, after):
        # If it has reconnected, the master was polled for that, so after all that the replica has lost.
        if absence is not None and (absence.bound.is_known or after.master_server_id):
            new = replace(new, since=absence.since, bound=absence.bound)
        return replace(new, cause=DepartureCause.RELAY_LOG_LOST)
    if after.master_key != master.key or (acknowledges(before) and not acknowledges(after)):
        if after.master_key != master.key and _has_restarted(before, after):  # perhaps with other data
            return replace(new, cause=DepartureCause.RECONFIGURED, bound=(absence or new).bound)
        return _reconfigured(new, master, before, after)
    return None


def _booted_unseen(master: Instance, before: Instance, after: Instance) -> bool:
    """Return whether a server may have begun to acknowledge between two polls, and has restarted since."""
    is_waiting = after.master_key == master.key and not after.master_server_id
    may_have_acknowledged = acknowledges(after) or after.key in master.durability.replicas
    is_volatile = may_have_acknowledged and after.restart_may_lose_relay_log
    return is_waiting and is_volatile and bool(before.started_at) and _has_restarted(before, after)


def _reconfigured(new: Departure, master: Instance, before: Instance, after: Instance) -> Departure:
    none = none_of(master, [before])
    if isinstance(none, LogPrefix):
        bound = Position(coordinates=(after if after.master_key == master.key else before).read_coordinates)
    else:
        bound = Position(
            _written_by(master, holdings_of(master, before, none).all | holdings_of(master, after, none).all)
        )
    return replace(new, cause=DepartureCause.RECONFIGURED, bound=bound)


def _has_restarted(before: Instance, after: Instance) -> bool:
    unseen_seconds = after.seen_at - before.seen_at if before.seen_at and not _is_up(before) else -1.0
    return (
        after.uptime_seconds < before.uptime_seconds
        or after.uptime_seconds < unseen_seconds + 1
        or (before.master_server_id != 0 and after.master_server_id == 0 and not _is_up(before))
        or (before.started_at != 0 and after.started_at > before.started_at + 1)
    )


def _lost_relay_log(master: Instance, before: Instance, after: Instance) -> bool:
    if _has_restarted(before, after) and after.restart_may_lose_relay_log:
        return True
    none = none_of(master, [after])
    had, has = (holdings_of(master, one, none) for one in (before, after))
    return not had.unreadable and not has.unreadable and bool(had.retrieved - has.all)


def after_master_poll(master: Instance, replicas: Sequence[Instance], absent_seconds: float) -> Instance:
    """``master`` with the departures and the lapse that remain, given what the replicas have by now."""
    clients, keys = clients_of(master, replicas), {one.key for one in replicas}
    listed = {one.server_id for one in master.registered_replicas}
    executed = executed_by(master, like=none_of(master, ()))
    end = Position(_written_by(master, executed), master.self_coordinates)
    present = [one for one in replicas if _is_up(one) and acknowledges(one)]
    none = none_of(master, present)
    held = [holdings_of(master, one, none).all for one in present]

    def is_passed(position: Position) -> bool:
        needed = max(1, master.semi_sync_master_wait_count)
        return sum(includes(one, position) for one in held) >= needed

    # A former master's bounds would outlive a restore that makes it the master again, and never be reached.
    is_demoted = master.read_only and master.replication_running and not master.semi_sync_master_enabled
    departures = []
    for one in master.departures:
        if is_demoted and one.cause in (DepartureCause.RECONFIGURED, DepartureCause.RELAY_LOG_LOST):
            continue
        bound = end if not one.bound.is_known and master.seen_at > one.since else one.bound
        if one.cause is DepartureCause.PROMOTED and master.seen_at > one.since:
            bound = Position(str(_transactions(bound, like=executed) & executed))  # less, if it was forced
        elif bound.gtids and _was_restored(master, one.since, bound, executed):
            bound = end
        if one.cause is not DepartureCause.UNREACHABLE:
            explains_client = one.key not in keys and one.server_id in listed
            is_count_stale = master.seen_at <= one.since
            if explains_client or is_count_stale or not is_passed(bound):
                departures.append(replace(one, bound=bound))
        elif one.key in keys:
            if one.key in clients.connected or clients.unknown:
                bound = NO_POSITION
            is_overdue = absent_seconds > 0 and (
                one.is_overdue or master.seen_at - one.since >= absent_seconds
            )
            is_released = (
                is_overdue and bound.is_known and (one.is_released or _any_has(master, replicas, bound))
            )
            bound = Position() if is_passed(bound) else bound
            departures.append(replace(one, bound=bound, is_overdue=is_overdue, is_released=is_released))
    changes: dict[str, object] = {"departures": tuple(departures)}
    if not master.semi_sync_unbroken and not any(shortcomings(master)):
        lapse_end = master.semi_sync_lapse_end if master.semi_sync_lapse_end.is_known else end
        is_over = is_passed(lapse_end)
        changes |= {
            "semi_sync_unbroken": is_over,
            "semi_sync_lapse_end": NO_POSITION if is_over else lapse_end,
        }
    is_same = all(getattr(master, name) == value for name, value in changes.items())
    return master if is_same else with_fields(master, changes)


def _was_restored(master: Instance, since: float, bound: Position, executed: TransactionSet) -> bool:
    """Return whether a writable master has lost part of the bound, which its replicas would never reach."""
    record = master.membership
    is_other_run = bool(record.semi_sync) and record.is_other_run(master.started_at)
    has_restarted = is_other_run or 0 < master.uptime_seconds < master.seen_at - since
    was_closed = record.master == master.key and record.writes is not Writes.WRITABLE
    is_reopened = (has_restarted or was_closed) and not master.read_only
    return is_reopened and bool(_transactions(bound, like=executed) - executed)


def _any_has(master: Instance, replicas: Sequence[Instance], position: Position) -> bool:
    """It need not acknowledge: a failover checks the position again, on the replica that it promotes."""
    none = none_of(master, replicas)
    return any(includes(holdings_of(master, one, none).all, position) for one in replicas if _is_up(one))


def _written_by(master: Instance, transactions: TransactionSet) -> str:
    """Only these are certain to reach its replicas: others may be errant, or purged long ago."""
    return str(transactions - numbered_by_others(transactions, master, ()))


def _transactions(position: Position, *, like: TransactionSet) -> TransactionSet:
    then = Instance(key=NO_KEY, executed_gtid_set=position.gtids, self_coordinates=position.coordinates)
    return executed_by(then, like=like)


def _is_up(instance: Instance) -> bool:
    return instance.last_check_outcome is CheckOutcome.OK
