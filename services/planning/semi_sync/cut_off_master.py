"""Detects and releases the waiting commits of a master that only its replicas can reach."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from services.model.instance import Instance
from services.model.records.durability_record import DurabilityRecord
from services.planning.failover.frozen_cluster import acknowledges, is_receiving
from services.planning.operations.control_subject import step
from services.planning.plan import Step
from services.planning.semi_sync.replica_selection import record_durability_step
from services.planning.step_kinds import StepKind

__all__ = [
    "count_active_acknowledgers",
    "is_cut_off",
    "pending_releases",
    "with_pending_release",
    "without_needless_releases",
]

_CUT_OFF_AFTER_SECONDS = 10
"""By default, a dead master has been replaced by then, so no plan delays its failover."""
_STALLED_AFTER_SECONDS = 5


def is_cut_off(master: Instance) -> bool:
    is_silent = master.last_check_outcome.is_timeout and bool(master.seen_at)
    return is_silent and master.checked_at - master.seen_at >= _CUT_OFF_AFTER_SECONDS


def count_active_acknowledgers(replicas: Sequence[Instance]) -> int:
    """Count the semi-sync replicas that still receive events, and unreachable ones while any replica does.

    A running IO thread proves nothing: it notices a partition only after ``replica_net_timeout``.
    """
    active = [
        replica
        for replica in replicas
        if is_receiving(replica) and replica.seen_at - replica.received_at < _STALLED_AFTER_SECONDS
    ]
    unknown = [replica for replica in replicas if replica.last_check_outcome.is_timeout] if active else []
    return sum(map(acknowledges, (*active, *unknown)))


def with_pending_release(record: DurabilityRecord, replica: Instance) -> DurabilityRecord:
    """Add a joining replica's release. Without GTID, the restart of its IO thread releases the commits."""
    if not _uses_gtid(replica):
        return record
    return replace(record, releasing=tuple(sorted({*record.releasing, replica.key})))


def without_needless_releases(record: DurabilityRecord, replicas: Sequence[Instance]) -> DurabilityRecord:
    """For a master that is reachable again, keep only the replicas that may have to return to GTID."""
    if not record.releasing:
        return record
    left = {replica.key for replica in replicas if not (replica.is_last_check_valid and _uses_gtid(replica))}
    return replace(record, releasing=tuple(key for key in record.releasing if key in left))


def pending_releases(master: Instance, servers: Sequence[Instance]) -> Iterator[tuple[Step, Step]]:
    """Yield the steps of each recorded release whose replica has applied its relay log."""
    record = master.durability
    for replica in servers:
        is_due = replica.key in record.releasing and replica.master_key == master.key
        is_ready = replica.replication_running and (replica.seconds_behind_master or 0) <= 1
        if is_due and is_ready and not replica.maintenance:
            what = "reconnect by position, which acknowledges what it has received, and return to GTID"
            rest = tuple(key for key in record.releasing if key != replica.key)
            yield (
                step(replica, StepKind.ACKNOWLEDGE_RECEIVED, what, source=master.key),
                record_durability_step(master, replace(record, releasing=rest)),
            )


def _uses_gtid(replica: Instance) -> bool:
    return replica.using_oracle_gtid or replica.using_mariadb_gtid
