"""Tracks which replicas may hold a master's acknowledged commits (failover rule 3).

A master reports only the number of its semi-sync clients. That number is matched against the server ids in
SHOW REPLICAS and the replicas' own settings. A replica that becomes unreachable, loses its relay log or is
reconfigured gets a `Departure`. While the master is up, each departure gets a bound: a position after which
the replica acknowledged nothing. Once other replicas pass the bound, a failover can ignore that replica.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice

from services.cluster_record.lost_data import describe_data_loss, master_before_data_loss
from services.model.holdings import authored_by, empty_set_for, executed_by, replica_transactions
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import NO_KEY, InstanceKey
from services.model.log_prefix import LogPrefix
from services.model.lossless import unsafe_settings
from services.model.records.departure import NO_POSITION, Departure, DepartureCause, Position
from services.model.reported_replica import DumpThread
from services.model.topology.binlog_readers import JUST_RESTARTED_SECONDS
from services.model.topology.merging import as_promoted, has_lossless_settings
from services.model.transactions import TransactionSet
from services.planning.frozen_cluster import FrozenCluster, acknowledges
from services.planning.semi_sync.shutdowns import with_shutdown_witness


@dataclass(frozen=True, slots=True)
class Clients:
    """The semi-sync clients of a master at its last poll."""

    surplus: int
    """The master's client count minus the connected replicas that are known to acknowledge."""
    unknown: int
    """The part of the surplus that may be undiscovered servers rather than stale connections."""
    connected: frozenset[InstanceKey]
    """The replicas that may have had a dump thread."""
    recorded: tuple[InstanceKey, ...] = ()
    """The replicas on which a durability policy may have enabled semi-sync."""

    def may_include(self, unreachable: Instance) -> bool:
        """Return whether an unreachable replica may be a client, even if it was not one at its last poll."""
        if acknowledges(unreachable) or not unreachable.seen_at or unreachable.key in self.recorded:
            return True
        return bool(self.surplus) and unreachable.key in self.connected


def clients_of(master: Instance, replicas: Sequence[Instance]) -> Clients:
    count, listed = master.semi_sync_master_clients, {row.server_id for row in master.registered_replicas}
    if not listed:  # SHOW REPLICAS may be denied, in which case only the count is known.
        surplus = max(0, count - sum(map(acknowledges, replicas)))
        present = [peer for peer in replicas if _is_up(peer) and peer.semi_sync_replica_status]
        connected = present if count <= len(present) else replicas
        return Clients(
            surplus, surplus, frozenset(peer.key for peer in connected), master.durability.replicas
        )
    connected = [peer for peer in replicas if peer.server_id in listed]
    known = {peer.server_id for peer in replicas}
    moved = {entry.server_id for entry in master.departures if entry.cause is DepartureCause.RECONFIGURED}
    surplus = max(0, count - sum(map(acknowledges, connected)) - len((moved & listed) - known))
    strangers = listed - known - moved
    stale = (
        _stale_clients(master, replicas, connected) if _are_readers(len(strangers), master, replicas) else 0
    )
    unknown = min(max(0, surplus - stale), len(strangers))
    return Clients(surplus, unknown, frozenset(peer.key for peer in connected), master.durability.replicas)


def _origin(replica: Instance) -> DumpThread:
    return DumpThread(replica.ip_address or replica.key.hostname, replica.replication_user)


def _are_readers(strangers: int, master: Instance, replicas: Sequence[Instance]) -> bool:
    """Return whether clients that use no replica's account can have made all the unknown registrations."""
    if not strangers:
        return False
    origins, users = set(map(_origin, replicas)), {peer.replication_user for peer in replicas}
    others = [thread for thread in master.dump_threads if thread not in origins]
    return strangers <= len(others) and all(thread.user not in users for thread in others)


def _stale_clients(master: Instance, replicas: Sequence[Instance], connected: Sequence[Instance]) -> int:
    """Count the dump threads that semi-sync replicas have left behind, as when they restart.

    An idle master counts them as clients until its next heartbeat, and its count and its lists are not read
    at the same instant. Neither must be blamed on a reader.
    """
    origins = {_origin(peer) for peer in replicas if acknowledges(peer)}
    threads = sum(thread in origins for thread in master.dump_threads)
    unlisted = (peer for peer in replicas if acknowledges(peer) and peer not in connected)
    restarted = sum(_is_up(peer) and peer.uptime_seconds < JUST_RESTARTED_SECONDS for peer in unlisted)
    return max(restarted, threads - sum(_origin(peer) in origins for peer in connected))


def absent_but_connected_replicas(master: Instance, replicas: Sequence[Instance]) -> list[Instance]:
    """Return the absent replicas that cannot be released, because a live master has their dump threads."""
    overdue = {entry.key for entry in master.departures if entry.is_overdue and not entry.bound.is_known}
    if not overdue or not _is_up(master) or not master.semi_sync_master_enabled:
        return []
    clients = clients_of(master, replicas)
    return [
        peer for peer in replicas if peer.key in overdue & clients.connected and clients.may_include(peer)
    ]


def has_reached_position(held: TransactionSet, position: Position) -> bool:
    return position.is_known and held >= _transactions_at(position, like=held)


def confirmed_alone(master: Instance, *, like: TransactionSet) -> TransactionSet:
    """Return the transactions up to the last one that a lossless master confirmed without a replica."""
    confirmed = _transactions_at(master.confirmed_alone, like=like)
    return confirmed if isinstance(confirmed, LogPrefix) else authored_by(master, confirmed)


def after_promotion(as_replica: Instance, failed: Instance) -> Instance:
    """Return the new master's state, marking it as possibly the only holder of its predecessor's commits."""
    master, none = as_promoted(as_replica, failed), empty_set_for(failed, [as_replica])
    was_lossless = has_lossless_settings(failed) or failed.durability.is_protected
    if isinstance(none, LogPrefix) or not was_lossless or not acknowledges(as_replica):
        return master
    bound = Position(_written_by(failed, replica_transactions(failed, as_replica, none).all))
    own = Departure(key=master.key, cause=DepartureCause.PROMOTED, since=master.seen_at, bound=bound)
    others = (departure for departure in master.departures if departure.key != master.key)
    return with_fields(master, {"departures": (*others, own)})


def after_replica_poll(master: Instance, before: Instance, after: Instance, now: float) -> Instance:
    master = with_shutdown_witness(master, before, after)
    kept = {(departure.key, departure.cause): departure for departure in master.departures}
    absence = kept.pop((after.key, DepartureCause.UNREACHABLE), None)  # Any contact ends the absence.
    new = _detect_departure(master, before, after, absence, now)
    if new is absence:
        return master
    if new is not None:
        kept[new.key, new.cause] = new
    return with_fields(master, {"departures": tuple(kept.values())})


def with_latest_departures(frozen: FrozenCluster) -> Instance:
    """Update the master's departure records for replicas that restarted between their poll and the freeze."""
    failed, seen = frozen.failed, {replica.key: replica for replica in frozen.seen}
    for current in frozen.reachable:
        if current.key in seen:
            after = replace(current, last_check_outcome=CheckOutcome.OK)
            failed = after_replica_poll(failed, seen[current.key], after, current.checked_at)
    return failed


def after_master_timeout(master: Instance, servers: Mapping[InstanceKey, Instance]) -> Instance:
    """Forget the bounds of replicas that were detached since the last poll of a master which is now silent.

    A reset discards the relay log, so such a bound can miss the last commits. A partition may have kept those
    from the other replicas, whereas a crash ends all connections at once. Moved replicas are exempt, because
    a failover moves them itself, and its retry would be refused.
    """
    listed = {replica.server_id for replica in master.registered_replicas}

    def is_doubtful(entry: Departure) -> bool:
        was_connected = master.seen_at <= entry.since and (not listed or entry.server_id in listed)
        is_detached = entry.key in servers and not servers[entry.key].is_replica
        return entry.cause is DepartureCause.RECONFIGURED and is_detached and was_connected

    departures = tuple(
        replace(entry, bound=NO_POSITION) if is_doubtful(entry) else entry for entry in master.departures
    )
    return master if departures == master.departures else with_fields(master, {"departures": departures})


def may_be_out_of_order(before: Instance, after: Instance) -> bool:
    """Return whether two polls of an unchanged replica overlapped, explaining a lower uptime or position."""
    ended = before.seen_at + before.last_discovery_latency_ns / 1e9
    is_same = (before.master_key, acknowledges(before)) == (after.master_key, acknowledges(after))
    return _is_up(before) and _is_up(after) and is_same and after.seen_at < ended


def _detect_departure(
    master: Instance, before: Instance, after: Instance, absence: Departure | None, now: float
) -> Departure | None:
    new = Departure(key=after.key, server_id=after.server_id, since=now)
    if not _is_up(after):
        return None if after.last_check_outcome.has_replied else absence or new
    if not master.seen_at:  # The bound is from the store; the replica may have returned unobserved since.
        absence = None
    if before.master_key != master.key or not (
        acknowledges(before) or before.key in master.durability.replicas
    ):
        is_doubtful = _restarted_between_polls(master, before, after)
        return replace(new, cause=DepartureCause.RELAY_LOG_LOST) if is_doubtful else None
    if after.master_key == master.key and _lost_relay_log(master, before, after):
        # A reconnect triggers a poll of the master, so that bound covers everything the replica lost.
        if absence is not None and (after.master_server_id or _stayed_within(absence.bound, master, after)):
            new = replace(new, since=absence.since, bound=absence.bound)
        return replace(new, cause=DepartureCause.RELAY_LOG_LOST)
    if after.master_key != master.key or (acknowledges(before) and not acknowledges(after)):
        if after.master_key != master.key and _has_restarted(before, after):  # Its data may have changed.
            bound = (absence or new).bound
            if bound.is_known:  # It may have reconnected, and acknowledged more, before it was moved.
                seen = _reconfigured_departure(new, master, before, after).bound.gtids
                bound = replace(bound, gtids=",".join(filter(None, (bound.gtids, seen))))
            return replace(new, cause=DepartureCause.RECONFIGURED, bound=bound)
        moved = _reconfigured_departure(new, master, before, after)
        has_lost_backlog = after.master_key != master.key and _was_piling_up_relay_log(before)
        return replace(moved, bound=NO_POSITION) if has_lost_backlog else moved
    return None


def _was_piling_up_relay_log(replica: Instance) -> bool:
    """Return whether a replica was receiving without applying. A change of source discards that backlog."""
    is_held_back = replica.applier_state is not ThreadState.RUNNING or replica.sql_delay_seconds > 0
    return replica.receiver_state is ThreadState.RUNNING and is_held_back


def _stayed_within(bound: Position, master: Instance, replica: Instance) -> bool:
    """Return False if the bound is unknown, or the replica has passed it in a reconnect that no poll saw."""
    none = empty_set_for(master, [replica])
    if not bound.is_known or isinstance(none, LogPrefix):
        return bound.is_known
    held = authored_by(master, replica_transactions(master, replica, none).all)
    # The bound is emptied once other replicas have passed it, so the master's last poll stands in for it.
    return not held - (_transactions_at(bound, like=held) if bound.gtids else executed_by(master, like=held))


def _restarted_between_polls(master: Instance, before: Instance, after: Instance) -> bool:
    """Return whether a server may have begun to acknowledge between two polls, and has restarted since."""
    is_waiting = after.master_key == master.key and not after.master_server_id
    may_have_acknowledged = (
        acknowledges(before) or acknowledges(after) or after.key in master.durability.replicas
    )
    is_volatile = may_have_acknowledged and after.restart_may_lose_relay_log
    return is_waiting and is_volatile and bool(before.started_at) and _has_restarted(before, after)


def _reconfigured_departure(new: Departure, master: Instance, before: Instance, after: Instance) -> Departure:
    if describe_data_loss(master, ()):  # The replica acknowledged writes under the master's former identity.
        master = master_before_data_loss(master)
    none = empty_set_for(master, [before])
    if isinstance(none, LogPrefix):
        bound = Position(coordinates=(after if after.master_key == master.key else before).read_coordinates)
    else:
        bound = Position(
            _written_by(
                master,
                replica_transactions(master, before, none).all
                | replica_transactions(master, after, none).all,
            )
        )
    return replace(new, cause=DepartureCause.RECONFIGURED, bound=bound)


def _has_restarted(before: Instance, after: Instance) -> bool:
    unseen_seconds = after.seen_at - before.seen_at if before.seen_at and not _is_up(before) else -1.0
    # A change of source also resets the source's server id.
    is_moved = after.is_replica and after.master_key != before.master_key and bool(before.started_at)
    return (
        after.uptime_seconds < before.uptime_seconds
        or after.uptime_seconds < unseen_seconds + 1
        or (
            before.master_server_id != 0
            and after.master_server_id == 0
            and not _is_up(before)
            and not is_moved
        )
        or (before.started_at != 0 and after.started_at > before.started_at + 1)
    )


def _lost_relay_log(master: Instance, before: Instance, after: Instance) -> bool:
    if _has_restarted(before, after) and after.restart_may_lose_relay_log:
        return True
    old, new = before.relaylog_coordinates, after.relaylog_coordinates
    is_rewound = (new.file_number or 0, new.log_pos) < (old.file_number or 0, old.log_pos)
    if is_rewound and _was_piling_up_relay_log(before):
        return True
    none = empty_set_for(master, [after])
    had, has = (replica_transactions(master, poll, none) for poll in (before, after))
    return not had.unreadable and not has.unreadable and bool(had.retrieved - has.all)


def without_stored_bounds(master: Instance) -> Instance:
    """Forget the bounds of absent replicas, which may have returned and left again while no node watched."""
    departures = tuple(
        replace(entry, bound=NO_POSITION) if entry.cause is DepartureCause.UNREACHABLE else entry
        for entry in master.departures
    )
    return master if departures == master.departures else with_fields(master, {"departures": departures})


def after_master_poll(master: Instance, replicas: Sequence[Instance], absent_seconds: float) -> Instance:
    """Return the master with its departures and semi-sync lapse updated from the replicas' positions."""
    clients, keys = clients_of(master, replicas), {replica.key for replica in replicas}
    listed = {replica.server_id for replica in master.registered_replicas}
    executed = executed_by(master, like=empty_set_for(master, ()))
    end = Position(_written_by(master, executed), master.self_coordinates)
    present = [replica for replica in replicas if _is_up(replica) and acknowledges(replica)]
    none = empty_set_for(master, present)

    def is_passed(position: Position) -> bool:
        needed = max(1, master.semi_sync_master_wait_count)
        if position in (NO_POSITION, Position()):  # the usual bounds, for which no GTIDs need parsing
            return position.is_known and len(present) >= needed
        held = (replica_transactions(master, replica, none).all for replica in present)
        passed = (gtids for gtids in held if has_reached_position(gtids, position))
        return len(list(islice(passed, needed))) == needed

    # Drop a former master's bounds: if a restore made it the master again, no replica would reach them.
    is_demoted = master.read_only and master.replication_running and not master.semi_sync_master_enabled
    departures = []
    for entry in master.departures:
        if is_demoted and entry.cause in (DepartureCause.RECONFIGURED, DepartureCause.RELAY_LOG_LOST):
            continue
        bound = end if not entry.bound.is_known and master.seen_at > entry.since else entry.bound
        if entry.cause is DepartureCause.PROMOTED and master.seen_at > entry.since:
            bound = Position(str(_transactions_at(bound, like=executed) & executed))  # Smaller if forced.
        elif bound.gtids and master.seen_at > entry.since and not master.read_only:
            # If a restore has removed part of the bound, the replicas would never reach it.
            bound = end if _transactions_at(bound, like=executed) - executed else bound
        if entry.cause is not DepartureCause.UNREACHABLE:
            explains_client = entry.key not in keys and entry.server_id in listed
            is_count_stale = master.seen_at <= entry.since
            if explains_client or is_count_stale or not is_passed(bound):
                departures.append(replace(entry, bound=bound))
        elif entry.key in keys:
            if entry.key in clients.connected or clients.unknown:
                bound = NO_POSITION
            is_overdue = absent_seconds > 0 and (
                entry.is_overdue or master.seen_at - entry.since >= absent_seconds
            )
            is_released = (
                is_overdue and bound.is_known and (entry.is_released or _any_reached(master, replicas, bound))
            )
            bound = Position() if is_passed(bound) else bound
            departures.append(replace(entry, bound=bound, is_overdue=is_overdue, is_released=is_released))
    changes: dict[str, object] = {
        "departures": tuple(departures),
        "confirmed_alone": _still_confirmed_alone(master, replicas),
    }
    if not master.semi_sync_unbroken and not any(unsafe_settings(master)):
        lapse_end = master.semi_sync_lapse_end if master.semi_sync_lapse_end.is_known else end
        is_over = is_passed(lapse_end)
        changes |= {
            "semi_sync_unbroken": is_over,
            "semi_sync_lapse_end": NO_POSITION if is_over else lapse_end,
        }
    is_same = all(getattr(master, name) == value for name, value in changes.items())
    return master if is_same else with_fields(master, changes)


def _still_confirmed_alone(master: Instance, replicas: Sequence[Instance]) -> Position:
    if not master.confirmed_alone.is_known:
        return NO_POSITION
    none = empty_set_for(master, replicas)
    confirmed = confirmed_alone(master, like=none)
    if _is_up(master) and not master.read_only:  # no replica would get what a restore has removed
        confirmed &= executed_by(master, like=none)
    held = (replica_transactions(master, peer, none).all for peer in replicas if _is_up(peer))
    return NO_POSITION if any(gtids >= confirmed for gtids in held) else master.confirmed_alone


def _any_reached(master: Instance, replicas: Sequence[Instance], position: Position) -> bool:
    """Return whether any replica has reached the position. Semi-sync is not required: failovers recheck."""
    none = empty_set_for(master, replicas)
    return any(
        has_reached_position(replica_transactions(master, peer, none).all, position)
        for peer in replicas
        if _is_up(peer)
    )


def _written_by(master: Instance, transactions: TransactionSet) -> str:
    """Keep only the master's own GTIDs. Others may be errant or purged, and never reach its replicas."""
    return str(authored_by(master, transactions))


def _transactions_at(position: Position, *, like: TransactionSet) -> TransactionSet:
    then = Instance(key=NO_KEY, executed_gtid_set=position.gtids, self_coordinates=position.coordinates)
    return executed_by(then, like=like)


def _is_up(instance: Instance) -> bool:
    return instance.last_check_outcome is CheckOutcome.OK
