"""Merges the result of a poll into the known state of a server."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from services.model.channel import Channel, channel_fields
from services.model.classification import merge_classification
from services.model.commit_wait import CommitWait, WaitCause, is_waiting_for_ack
from services.model.instance import CheckOutcome, Instance, Observation, Predecessor, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import NO_KEY
from services.model.poll_reports import DeltaReport
from services.model.progress import progress_fields
from services.model.records.cluster_record import ClusterKind
from services.model.records.departure import NO_POSITION, Position
from services.model.server_runs import is_same_run
from services.model.tags import TAG_FIELDS

LOSSLESS_TIMEOUT_MS = 2**32 - 1
"""The semi-sync timeout in ms that counts as infinite. It is the documented maximum, about 49 days."""

_BLANK = Instance(key=NO_KEY)
_NO_SOURCE = {name: getattr(_BLANK, name) for name in channel_fields(Channel()) if name != "channel_name"}
"""The name stays, because the statements that remove the channel need it."""
_REOPENED = {"read_only": False, "super_read_only": False, "semi_sync_unbroken": True}
"""A lossless server that becomes writable starts a clean semi-sync history, as after a successful poll."""
_REGISTERED = (
    "also_known_as",
    "promotion_rule",
    "is_candidate",
    "is_downtimed",
    "downtime_kind",
    "downtime_reason",
    "downtime_owner",
    "downtime_end_timestamp",
    "downtimed_at",
    "maintenance",
    "holds_backend",
    "memory_loss",
    "exposures",
    "login_test",
    "declined_repair",
    "unreceived_seconds",
    "is_unrouted",
    "silent_proxies",
    "unresolved_hostname",
    "durability",
    "cluster_record",
    *TAG_FIELDS,
)


def without_source(master: Instance) -> Instance:
    """Clear the fields that describe the server's source. Its channel stays listed in ``channels``."""
    return with_fields(master, _NO_SOURCE)


def as_master(successor: Instance) -> Instance:
    """Return a promoted server as a writable master. Its channel may still exist, and keeps its state."""
    predecessor = Predecessor(successor.master_key, successor.master_server_id)
    return replace(
        without_source(successor),
        predecessor=successor.predecessor or predecessor,
        read_only=False,
        super_read_only=False,
        external_channels=(),
        binlog_coordinates_stale_seconds=0.0,
        confirmed_alone=NO_POSITION,
        semi_sync_unbroken=_is_lossless(successor),
    )


def as_promoted(successor: Instance, failed: Instance | None) -> Instance:
    """Return the expected state of a newly promoted server that has not been polled since its promotion.

    If it fails before its next poll, it must not be mistaken for a replica. Its channel has been stopped, and
    may still exist. It inherits the semi-sync settings of the failed master (failover rule 11).
    """
    is_standby = failed is not None and (
        failed.cluster_record.kind is ClusterKind.STANDBY or failed.is_standby
    )
    source, stopped = successor.master_key, ThreadState.STOPPED
    master = replace(
        as_master(successor),
        channels=tuple(
            replace(link, receiver_state=stopped, applier_state=stopped)
            if link.master_key == source
            else link
            for link in successor.channels
        ),
        read_only=is_standby,
        super_read_only=is_standby and successor.super_read_only,
        external_channels=failed.external_channels if failed is not None else (),
    )
    if failed is not None and failed.semi_sync_master_enabled:
        master = replace(
            master,
            semi_sync_master_enabled=True,
            semi_sync_master_status=True,
            semi_sync_master_timeout_ms=failed.semi_sync_master_timeout_ms,
            semi_sync_master_wait_count=failed.semi_sync_master_wait_count,
            semi_sync_master_wait_point=failed.semi_sync_master_wait_point,
            semi_sync_master_wait_no_replica=failed.semi_sync_master_wait_no_replica,
        )
    return replace(master, semi_sync_unbroken=_is_lossless(master))


def merge(known: Instance | None, seen: Observation, *, now: float, utc: str) -> Instance:
    """Return the state of a server after a poll. All times are in seconds on the snapshot's clock.

    A failed poll records its outcome and error, and keeps the values of the last successful poll.
    """
    known = known or Instance(key=seen.key)
    began = now - seen.age_seconds
    returned_at = began if _has_returned(known, seen) else known.returned_at
    if seen.instance is None:
        return with_fields(
            known,
            {
                "last_check_outcome": seen.outcome,
                "last_check_error": seen.error,
                "last_check_errno": seen.errno,
                "last_check_partial_success": seen.partial_success,
                "last_check_awaits_disk": seen.awaits_disk,
                "commit_wait": seen.commit_wait,
                "returned_at": returned_at,
                "semi_sync_master_status": known.semi_sync_master_status
                and not (seen.is_shut_down and _shutdown_ends_semi_sync(known)),
                "checked_at": max(began, known.checked_at),
                "contact_at": known.contact_at
                or (0.0 if seen.silent_seconds is None else now - seen.silent_seconds),
                **(_REOPENED if _is_reopened(known, seen) else {}),
                **_sampled_confirmations(known, seen.commit_wait),
                "shut_down_at": known.shut_down_at or (began if _is_lossless_shutdown(known, seen) else 0.0),
            },
        )
    fresh = seen.instance
    has_restarted = bool(known.started_at) and not is_same_run(known.started_at, fresh.started_at)
    has_lapsed = not _is_lossless(fresh) or known.semi_sync_master_no_tx != fresh.semi_sync_master_no_tx
    return with_fields(
        fresh,
        {
            **{name: getattr(known, name) for name in _REGISTERED},
            **merge_classification(fresh, known, seen.detected_fields),
            **_timing_fields(known, seen.latency_seconds, began, utc),
            "key": seen.key,
            "last_check_outcome": seen.outcome,
            "last_check_error": seen.error,
            "last_check_errno": 0,
            "last_check_partial_success": True,
            "commit_wait": seen.commit_wait,
            "returned_at": returned_at,
            "is_refusing_connections": bool(known.seen_at)
            and fresh.refused_connections > known.refused_connections,
            "is_unlisted_new": bool(known.seen_at and fresh.unlisted_replicas)
            and not known.unlisted_replicas,
            "binlog_coordinates_stale_seconds": _seconds_without_writes(known, fresh, began),
            "received_at": _received_at(known, fresh.read_coordinates, began),
            "semi_sync_unbroken": _is_lossless(fresh)
            and (_starts_clean_history(known, fresh) or _stayed_lossless(known, fresh)),
            "semi_sync_lapse_end": NO_POSITION if has_lapsed else known.semi_sync_lapse_end,
            "departures": known.departures,
            "confirmed_alone": _confirmed_alone(known, fresh),
            "always_starts_writable": fresh.always_starts_writable
            or (known.always_starts_writable and not has_restarted),
            "has_booted_as_source": fresh.semi_sync_master_enabled
            and (known.has_booted_as_source or has_restarted),
            **_detachment_fields(known, fresh, began),
        },
    )


def _confirmed_alone(known: Instance, fresh: Instance) -> Position:
    """Return the end of the commits that were confirmed without a replica, as MariaDB's are by a KILL."""
    if fresh.read_only and fresh.replication_running:  # it is no master any more
        return NO_POSITION
    has_counted = fresh.semi_sync_master_no_tx not in (0, known.semi_sync_master_no_tx)
    if has_counted and has_lossless_settings(known) and has_lossless_settings(fresh) and not known.read_only:
        return Position(fresh.executed, fresh.self_coordinates)
    return known.confirmed_alone


def _sampled_confirmations(known: Instance, wait: CommitWait | None) -> dict[str, Any]:
    """Take such commits from a sample of the process list, because waiting commits block MariaDB's polls."""
    if wait is None or wait.unacknowledged <= known.semi_sync_master_no_tx:
        return {}
    fields = {"semi_sync_master_no_tx": wait.unacknowledged, "semi_sync_unbroken": False}
    sampled = with_fields(known, {**fields, "executed_gtid_set": wait.executed})
    return {**fields, "confirmed_alone": _confirmed_alone(known, sampled)}


def _is_lossless_shutdown(master: Instance, seen: Observation) -> bool:
    return seen.is_shut_down and has_lossless_settings(master) and not (master.is_mariadb or master.read_only)


def _is_reopened(known: Instance, seen: Observation) -> bool:
    """Return whether a master has been made writable, and waiting commits have blocked every poll since.

    After a restart, or if it was not lossless, more may have changed than the sample shows.
    """
    if not (known.read_only and seen.is_writable and is_waiting_for_ack(seen.commit_wait)):
        return False
    record = known.cluster_record
    is_recorded = record.master == known.key and not record.has_different_start_time(known.started_at)
    return is_recorded and _is_lossless(known)


def _shutdown_ends_semi_sync(master: Instance) -> bool:
    """Return whether a shutdown confirms commits that no replica has. MySQL's does so if they are waiting."""
    waits = master.commit_wait is not None and master.commit_wait.cause is WaitCause.ACKNOWLEDGEMENT
    is_short = master.semi_sync_master_clients < master.required_ack_count
    return not (master.is_mariadb or master.read_only) and (waits or is_short)


def _has_returned(known: Instance, seen: Observation) -> bool:
    """Return whether a hang has ended. For a node that has just started, only a blocked host suggests one."""
    if known.last_check_outcome is CheckOutcome.UNKNOWN:
        return seen.instance is not None and bool(seen.instance.blocked_hosts)
    return known.last_check_outcome.is_timeout and seen.outcome.has_replied


def _detachment_fields(known: Instance, fresh: Instance, began: float) -> dict[str, Any]:
    if fresh.master_key.is_server_address or fresh.external_channels:
        return {}
    if known.master_key.is_server_address:
        return {"former_master_key": known.master_key, "detached_at": began}
    return {"former_master_key": known.former_master_key, "detached_at": known.detached_at}


def merge_difference(known: Instance, seen: DeltaReport, *, now: float, utc: str) -> Instance:
    """Merge a delta report, from a poll that found no change or only routine progress."""
    began = now - seen.age_seconds
    if known.last_check_outcome is not CheckOutcome.OK:  # a delta implies that the outcome is unchanged
        return with_fields(known, {"checked_at": max(began, known.checked_at)})
    changes = _timing_fields(known, seen.latency_seconds, began, utc)
    changes["uptime_seconds"], progress = seen.uptime_seconds, seen.progress
    if progress is not None and progress.self_coordinates != known.self_coordinates:
        changes["binlog_coordinates_stale_seconds"] = 0.0
    else:
        changes["binlog_coordinates_stale_seconds"] = _accumulated_idle_seconds(known, began)
    if known.is_refusing_connections or known.is_unlisted_new:  # otherwise its state would have changed
        changes |= {"is_refusing_connections": False, "is_unlisted_new": False}
    if progress is not None:
        changes |= progress_fields(known, progress)
        if known.predecessor or known.leftover_source.hostname:  # the probe still reports that channel
            changes |= _NO_SOURCE
        if progress.semi_sync_master_no_tx != known.semi_sync_master_no_tx:
            changes |= {"semi_sync_unbroken": False, "semi_sync_lapse_end": NO_POSITION}
            changes["confirmed_alone"] = _confirmed_alone(known, with_fields(known, changes))
    changes["received_at"] = _received_at(
        known, changes.get("read_coordinates", known.read_coordinates), began
    )
    return with_fields(known, changes)


def _timing_fields(known: Instance, latency_seconds: float, began: float, utc: str) -> dict[str, Any]:
    return {
        "checked_at": max(began, known.checked_at),
        "seen_at": max(began, known.seen_at),
        "last_seen_timestamp": utc,
        "last_discovery_latency_ns": int(latency_seconds * 1e9),
    }


def _received_at(known: Instance, read_coordinates: object, began: float) -> float:
    return known.received_at if known.seen_at and read_coordinates == known.read_coordinates else began


def _seconds_without_writes(known: Instance, fresh: Instance, began: float) -> float:
    # Idle time as a read-only replica must not make a new master look blocked.
    became_writable = known.read_only and not fresh.read_only
    if known.seen_at == 0 or became_writable or known.self_coordinates != fresh.self_coordinates:
        return 0.0
    return _accumulated_idle_seconds(known, began)


def _accumulated_idle_seconds(known: Instance, began: float) -> float:
    return known.binlog_coordinates_stale_seconds + max(0.0, began - known.seen_at)


def has_lossless_settings(master: Instance) -> bool:
    """Return whether the master is configured to confirm a commit only after a replica has received it."""
    return (
        master.semi_sync_master_enabled
        and master.semi_sync_master_wait_point == "AFTER_SYNC"
        and master.semi_sync_master_timeout_ms >= LOSSLESS_TIMEOUT_MS
        and master.semi_sync_master_wait_no_replica
    )


def _is_lossless(instance: Instance) -> bool:
    return has_lossless_settings(instance) and instance.semi_sync_master_status


def _starts_clean_history(known: Instance, fresh: Instance) -> bool:
    """Return whether the server starts a clean semi-sync history: it is new, restarted or newly writable."""
    if known.seen_at == 0 or fresh.uptime_seconds < known.uptime_seconds:
        return fresh.semi_sync_master_no_tx == 0
    return known.read_only and not fresh.read_only


def _stayed_lossless(known: Instance, fresh: Instance) -> bool:
    """Return whether semi-sync stayed lossless between two polls, judging by the unacknowledged commits."""
    return known.semi_sync_unbroken and known.semi_sync_master_no_tx == fresh.semi_sync_master_no_tx
