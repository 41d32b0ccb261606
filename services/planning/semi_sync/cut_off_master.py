"""Detects and releases the waiting commits of a master that only its replicas can reach."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from services.model.durability_policy import DurabilityPolicy
from services.model.instance import Instance
from services.model.receiver_restarts import lacks_stored_login
from services.model.records.durability_record import DurabilityRecord
from services.planning.control_subject import step
from services.planning.frozen_cluster import acknowledges
from services.planning.plan import Step
from services.planning.semi_sync.replica_selection import record_durability_step
from services.planning.step_kinds import StepKind

_WITNESS_SECONDS = 7
"""This long after ``UnresponsiveMasterSeconds``, the witnesses of a dead master no longer look connected."""
_STALLED_AFTER_SECONDS = 5


def is_cut_off(master: Instance, policy: DurabilityPolicy) -> bool:
    seconds = master.checked_at - master.seen_at if master.seen_at else math.inf
    return master.last_check_outcome.is_timeout and seconds >= policy.unresponsive_seconds + _WITNESS_SECONDS


def count_possible_acknowledgers(replicas: Sequence[Instance]) -> int:
    """Count the semi-sync replicas, except those that are shown to have lost their connection.

    An IO thread notices a partition only after ``replica_net_timeout``. Until then, the evidence is an event
    that reached a sibling but not this replica. Without one, the master may simply be idle.
    """
    connected = [replica for replica in replicas if replica.is_receiving]
    furthest = max(map(_received_position, connected), default=(0, 0))

    def may_be_connected(replica: Instance) -> bool:
        is_behind = _received_position(replica) < furthest
        if replica.last_check_outcome.is_timeout:  # its position is outdated, so only its siblings can tell
            return not (is_behind and all(map(_has_stalled, connected)))
        return replica.is_receiving and not (is_behind and _has_stalled(replica))

    return sum(acknowledges(replica) and may_be_connected(replica) for replica in replicas)


def _has_stalled(replica: Instance) -> bool:
    return replica.seen_at - replica.received_at >= _STALLED_AFTER_SECONDS


def _received_position(replica: Instance) -> tuple[int, int]:
    return replica.read_coordinates.file_number or 0, replica.read_coordinates.log_pos


def with_pending_release(record: DurabilityRecord, replica: Instance) -> DurabilityRecord:
    """Add a joining replica's release. Without GTID, the restart of its IO thread releases the commits."""
    if not replica.uses_gtid:
        return record
    return replace(record, releasing=tuple(sorted({*record.releasing, replica.key})))


def without_needless_releases(record: DurabilityRecord, replicas: Sequence[Instance]) -> DurabilityRecord:
    """For a master that is reachable again, keep only the replicas that may have to return to GTID."""
    if not record.releasing:
        return record
    left = {replica.key for replica in replicas if not (replica.is_last_check_valid and replica.uses_gtid)}
    return replace(record, releasing=tuple(key for key in record.releasing if key in left))


def pending_releases(master: Instance, servers: Sequence[Instance]) -> Iterator[tuple[Step, Step]]:
    """Yield the steps of each recorded release whose replica has applied its relay log."""
    record = master.durability
    for replica in servers:
        is_due = replica.key in record.releasing and replica.master_key == master.key
        is_ready = replica.replication_running and (replica.seconds_behind_master or 0) <= 1
        if is_due and is_ready and not (replica.maintenance or lacks_stored_login(replica, master)):
            what = "reconnect by position, which acknowledges what it has received, and return to GTID"
            rest = tuple(key for key in record.releasing if key != replica.key)
            yield (
                step(replica, StepKind.ACKNOWLEDGE_RECEIVED, what, source=master.key),
                record_durability_step(master, replace(record, releasing=rest)),
            )
