"""What is known of a server after one more poll of it. Pure."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from services.model.classification import previous_classification
from services.model.coordinates import NO_COORDINATES
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.instance_fields import FIELD_NAMES, with_fields
from services.model.keys import NO_KEY
from services.model.poll_reports import Difference
from services.model.records.departure import NO_POSITION

__all__ = ["LOSSLESS_TIMEOUT_MS", "as_promoted", "has_lossless_settings", "merge", "merge_difference"]

LOSSLESS_TIMEOUT_MS = 2**32 - 1
"""A semi-sync time-out of at least this many ms (49 days, the maximum that the manual gives) is for ever."""

_REGISTERED = (
    "also_known_as",
    "promotion_rule",
    "is_candidate",
    "is_downtimed",
    "downtime_reason",
    "downtime_owner",
    "downtime_end_timestamp",
    "downtimed_at",
    "maintenance",
    "holds_backend",
    "has_incomplete_copy",
    "needs_accept_loss",
    "unresolved_hostname",
    "durability",
    "membership",
)


def as_promoted(successor: Instance, failed: Instance | None) -> Instance:
    """A server that was promoted and not polled since: its last poll, with what a promotion changes.

    It may die before its next poll, and must not be taken for a replica then. If the failed master ran
    semi-sync, so does this one (rule 11 in docs/recovery.md).
    """
    master = replace(
        successor,
        read_only=False,
        super_read_only=False,
        master_key=NO_KEY,
        source_host="",
        master_uuid="",
        receiver_state=ThreadState.NO_THREAD,
        applier_state=ThreadState.NO_THREAD,
        read_coordinates=NO_COORDINATES,
        exec_coordinates=NO_COORDINATES,
        using_oracle_gtid=False,
        using_mariadb_gtid=False,
        seconds_behind_master=None,
        replication_lag_seconds=None,
        binlog_coordinates_stale_seconds=0.0,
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
    return replace(master, semi_sync_unbroken=_lossless_now(master))


def merge(known: Instance | None, seen: Observation, *, now: float, utc: str) -> Instance:
    """The server as known after ``seen``. ``now`` and the result's times: seconds of the snapshot's clock.

    A poll that failed leaves the fields of the last good one, and adds its outcome and error.
    """
    known = known or Instance(key=seen.key)
    began = now - seen.age_seconds
    if seen.instance is None:
        return with_fields(
            known,
            {
                "last_check_outcome": seen.outcome,
                "last_check_error": seen.error,
                "last_check_errno": seen.errno,
                "last_check_partial_success": seen.partial_success,
                "commit_wait": seen.commit_wait,
                "checked_at": max(began, known.checked_at),
                "contact_at": known.contact_at
                or (0.0 if seen.silent_seconds is None else now - seen.silent_seconds),
            },
        )
    fresh = seen.instance
    has_lapsed = not _lossless_now(fresh) or known.semi_sync_master_no_tx != fresh.semi_sync_master_no_tx
    return with_fields(
        fresh,
        {
            **{name: getattr(known, name) for name in _REGISTERED},
            **previous_classification(fresh, known, seen.detected_fields),
            **_times(known, seen.latency_seconds, began, utc),
            "key": seen.key,
            "last_check_outcome": seen.outcome,
            "last_check_error": seen.error,
            "last_check_errno": 0,
            "last_check_partial_success": True,
            "commit_wait": seen.commit_wait,
            "is_refusing_connections": bool(known.seen_at)
            and fresh.refused_connections > known.refused_connections,
            "binlog_coordinates_stale_seconds": _seconds_without_writes(known, fresh, began),
            "semi_sync_unbroken": _lossless_now(fresh)
            and (_new_run(known, fresh) or _unbroken_since(known, fresh)),
            "semi_sync_lapse_end": NO_POSITION if has_lapsed else known.semi_sync_lapse_end,
            "departures": known.departures,
            **_detachment(known, fresh, began),
        },
    )


def _detachment(known: Instance, fresh: Instance, began: float) -> dict[str, Any]:
    if fresh.master_key.names_a_server:
        return {}
    if known.master_key.names_a_server:
        return {"former_master_key": known.master_key, "detached_at": began}
    return {"former_master_key": known.former_master_key, "detached_at": known.detached_at}


def merge_difference(known: Instance, seen: Difference, *, now: float, utc: str) -> Instance:
    """As `merge`, for a poll that found the server as it was, or only moved."""
    began = now - seen.age_seconds
    if known.last_check_outcome is not CheckOutcome.OK:  # and so it is still
        return with_fields(known, {"checked_at": max(began, known.checked_at)})
    changes = {FIELD_NAMES[number]: value for number, value in seen.changes}
    at, unacknowledged = known.self_coordinates, known.semi_sync_master_no_tx
    writes = changes.get("self_coordinates", at) != at
    has_lapsed = changes.get("semi_sync_master_no_tx", unacknowledged) != unacknowledged
    return with_fields(
        known,
        {
            **changes,
            **_times(known, seen.latency_seconds, began, utc),
            "uptime_seconds": seen.uptime_seconds,
            "is_refusing_connections": False,  # otherwise its state would have changed
            "binlog_coordinates_stale_seconds": 0.0 if writes else _longer_without_writes(known, began),
            "semi_sync_unbroken": known.semi_sync_unbroken and not has_lapsed,
            "semi_sync_lapse_end": NO_POSITION if has_lapsed else known.semi_sync_lapse_end,
        },
    )


def _times(known: Instance, latency_seconds: float, began: float, utc: str) -> dict[str, Any]:
    """Of a poll that succeeded."""
    return {
        "checked_at": max(began, known.checked_at),
        "seen_at": max(began, known.seen_at),
        "last_seen_timestamp": utc,
        "last_discovery_latency_ns": int(latency_seconds * 1e9),
    }


def _seconds_without_writes(known: Instance, fresh: Instance, began: float) -> float:
    was_opened = known.read_only and not fresh.read_only  # a replica without writes is not a blocked master
    if known.seen_at == 0 or was_opened or known.self_coordinates != fresh.self_coordinates:
        return 0.0
    return _longer_without_writes(known, began)


def _longer_without_writes(known: Instance, began: float) -> float:
    return known.binlog_coordinates_stale_seconds + max(0.0, began - known.seen_at)


def has_lossless_settings(master: Instance) -> bool:
    """Whether it is configured never to confirm a commit that no replica has (rule 3 in docs/recovery.md)."""
    return (
        master.semi_sync_master_enabled
        and master.semi_sync_master_wait_point == "AFTER_SYNC"
        and master.semi_sync_master_timeout_ms >= LOSSLESS_TIMEOUT_MS
        and master.semi_sync_master_wait_no_replica
    )


def _lossless_now(instance: Instance) -> bool:
    return has_lossless_settings(instance) and instance.semi_sync_master_status


def _new_run(known: Instance, fresh: Instance) -> bool:
    """Never seen before, restarted, or just made a master: there is no history to be broken."""
    if known.seen_at == 0 or fresh.uptime_seconds < known.uptime_seconds:
        return fresh.semi_sync_master_no_tx == 0
    return known.read_only and not fresh.read_only


def _unbroken_since(known: Instance, fresh: Instance) -> bool:
    """The counter of unacknowledged commits shows what happened between two polls."""
    return known.semi_sync_unbroken and known.semi_sync_master_no_tx == fresh.semi_sync_master_no_tx
