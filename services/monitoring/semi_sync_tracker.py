"""Applies `services.planning.semi_sync.commit_holders` to each poll, and selects servers to poll early."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from heapq import nlargest

from services.cluster_record.lost_data import describe_data_loss
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.records.departure import NO_POSITION, Departure, DepartureCause, Position
from services.model.topology.merging import has_lossless_settings
from services.monitoring.known_instances import KnownInstances
from services.monitoring.poll_changes import Changes
from services.planning.frozen_cluster import acknowledges
from services.planning.semi_sync.commit_holders import (
    after_master_poll,
    after_master_timeout,
    after_replica_poll,
    may_be_out_of_order,
    without_stored_bounds,
)
from services.planning.semi_sync.shutdowns import with_shutdown_witness

_EARLY_POLLS_SECONDS = 60.0
_EARLY_CLUSTERS_MAX = 10
"""Only this many recently changed clusters get early polls, so a mass failure cannot delay regular polls."""
_NEED_POLLS = (DepartureCause.UNREACHABLE, DepartureCause.RELAY_LOG_LOST)


class SemiSyncTracker:
    """Tracks semi-sync replicas. ``absent_seconds`` returns ``AbsentReplicaSeconds`` for a master."""

    def __init__(self, known: KnownInstances, absent_seconds: Callable[[InstanceKey, float], float]) -> None:
        self._known = known
        self._absent_seconds = absent_seconds
        self._touched: dict[InstanceKey, Instance] = {}  # state of each master before the current reports
        self._unsettled: dict[InstanceKey, float] = {}  # masters, with the time of their last change

    def on_full_report(self, before: Instance, after: Instance, now: float) -> None:
        for key in {before.master_key, after.master_key}:
            master = self._known.all.get(key)
            if master is not None and (
                master.semi_sync_master_enabled
                or master.semi_sync_master_clients
                or master.departures
                or master.cluster_record.semi_sync_fields.get(
                    "semi_sync_master_enabled"
                )  # before its restart
                or (not master.seen_at and acknowledges(after))  # its stored settings may be outdated
                or master.durability.may_be_protected  # the record is stored before a poll shows the settings
            ):
                self._touched.setdefault(key, master)
                if may_be_out_of_order(before, after):
                    self._put(with_shutdown_witness(master, before, after))
                else:
                    self._put(after_replica_poll(master, before, after, now))
        if after.departures or after.semi_sync_master_enabled or after.confirmed_alone.is_known:
            self._touched.setdefault(after.key, before)

    def moved(self, before: Instance, instance: Instance) -> None:
        """Mark the affected masters for an update after a report in which only positions changed."""
        if instance.departures or _has_lapsed(instance):
            self._touched.setdefault(instance.key, before)
        master = self._known.all.get(instance.master_key)
        if master is not None and (_has_lapsed(master) or any(map(_awaits_replicas, master.departures))):
            self._touched.setdefault(master.key, master)

    def settle(self, changes: Changes, now: float) -> Changes:
        """Update the masters affected by the latest reports, and add the results to ``changes``."""
        touched, self._touched = self._touched, {}
        for key, before in touched.items():
            if key in self._known.all:
                changes = self._update_master(before, changes, now)
        return changes

    def _update_master(self, before: Instance, changes: Changes, now: float) -> Changes:
        key, replicas = before.key, self._replicas(before.key)
        master = self._known.all[key]
        for replica in replicas:  # a replica may have failed before semi-sync was enabled
            if replica.last_check_outcome.is_connection_failure and master.semi_sync_master_enabled:
                master = after_replica_poll(master, replica, replica, now)
        # The position of a master that has lost data does not bound what its replicas acknowledged.
        if master.seen_at and not (master.read_only and describe_data_loss(master, replicas)):
            seconds = self._absent_seconds(key, now) if master.departures else 0.0
            master = master if before.seen_at else without_stored_bounds(master)
            master = after_master_poll(master, replicas, seconds)
        if master.last_check_outcome.is_timeout:
            master = after_master_timeout(master, self._known.all)
        self._put(master)
        is_up, is_semi_sync = master.last_check_outcome is CheckOutcome.OK, master.semi_sync_master_enabled
        if (
            is_semi_sync
            and before.seen_at
            and master.semi_sync_master_clients != before.semi_sync_master_clients
        ):
            changes = replace(changes, recheck=changes.recheck | {replica.key for replica in replicas})
        if _tracked_state(master) == _tracked_state(before):
            return changes
        self._unsettled[key] = now
        needs_bound = (
            is_up
            and is_semi_sync
            and any(departure.since >= master.seen_at for departure in master.departures)
        )
        return replace(
            changes,
            affects_analysis=True,
            tracked=(*changes.tracked, master),
            recheck=changes.recheck | ({key} if needs_bound else set()),
            messages=(*changes.messages, *(_messages(before, master, replicas) if is_semi_sync else ())),
        )

    def servers_to_poll_early(self, now: float) -> set[InstanceKey]:
        """Return the servers to poll every second, because failover is refused until they are polled."""
        for key, since in tuple(self._unsettled.items()):
            master = self._known.all.get(key)
            if master is None or now - since > _EARLY_POLLS_SECONDS or not _needs_early_polls(master):
                del self._unsettled[key]
        up = [key for key in self._unsettled if self._known.all[key].last_check_outcome is CheckOutcome.OK]
        masters = nlargest(_EARLY_CLUSTERS_MAX, up, key=self._unsettled.__getitem__)
        replicas = (replica for key in masters for replica in self._replicas(key))
        return {*masters, *(replica.key for replica in replicas if replica.last_check_outcome.has_replied)}

    def _replicas(self, key: InstanceKey) -> list[Instance]:
        return [self._known.all[replica_key] for replica_key in self._known.topology.replicas_of(key)]

    def _put(self, master: Instance) -> None:
        if master is not self._known.all[master.key]:
            self._known.put(master)


def _tracked_state(master: Instance) -> tuple[object, ...]:
    return (
        master.departures,
        master.semi_sync_lapse_end,
        master.semi_sync_unbroken,
        master.confirmed_alone,
        master.shut_down_at,
        master.is_shutdown_witnessed,
    )


def _awaits_replicas(departure: Departure) -> bool:
    """Return whether the progress of other replicas can change the departure, or only a master poll can."""
    return departure.cause is not DepartureCause.UNREACHABLE or departure.bound not in (
        NO_POSITION,
        Position(),
    )


def _has_lapsed(master: Instance) -> bool:
    is_broken = not master.semi_sync_unbroken and has_lossless_settings(master) and not master.read_only
    return is_broken or master.confirmed_alone.is_known


def _needs_early_polls(master: Instance) -> bool:
    waiting = any(
        departure.cause in _NEED_POLLS and not departure.is_released for departure in master.departures
    )
    return _has_lapsed(master) or (waiting and master.semi_sync_master_enabled)


def _messages(before: Instance, master: Instance, replicas: list[Instance]) -> list[tuple[InstanceKey, str]]:
    was, now = (
        {departure.key for departure in state.departures if departure.is_released}
        for state in (before, master)
    )
    released = f"is down, but other replicas have its commits: it no longer blocks failover of {master.key}"
    back = f"counts as a semi-sync replica of {master.key} again"
    return [
        (replica.key, f"{replica.key} {released if replica.key in now else back}")
        for replica in replicas
        if replica.key in was ^ now and acknowledges(replica)
    ]
