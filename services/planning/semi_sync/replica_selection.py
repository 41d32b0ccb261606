"""Chooses the semi-sync replicas for durability policies, failovers and semi-sync repairs."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from services.model.durability_policy import DurabilityPolicy, is_remote, why_cannot_acknowledge
from services.model.instance import Instance, ThreadState
from services.model.records.durability_record import DurabilityRecord, Protection
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.planning.control_subject import step
from services.planning.eligibility import promotion_rule_rank
from services.planning.plan import SemiSync, Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import DurabilityOptions

_STEP_DESCRIPTIONS = {
    Protection.UNRECORDED: "remove its durability record",
    Protection.PENDING: "record the semi-sync replicas: {replicas}",
    Protection.PROTECTED: "record that semi-sync is lossless: each commit reaches {count} of {replicas}",
    Protection.SUSPENDED: "record that it is unprotected, which suspends automatic failover",
}


def sort_by_preference(replicas: Iterable[Instance]) -> list[Instance]:
    return sorted(replicas, key=lambda peer: (-peer.semi_sync_priority, promotion_rule_rank(peer), peer.key))


def eligible_semi_sync_replicas(
    master: Instance, replicas: Iterable[Instance], policy: DurabilityPolicy, wait_count: int
) -> list[Instance]:
    """Return the replicas that may acknowledge, best first. Under cross-zone, local ones are a fallback.

    Replicas with a stopped SQL thread only make up for a shortage, as a failover may need their relay logs.
    """
    eligible = sort_by_preference(
        replica for replica in replicas if not why_cannot_acknowledge(replica, master, policy)
    )
    applying = [replica for replica in eligible if replica.applier_state is not ThreadState.STOPPED]
    if policy.is_cross_zone:
        has_remote = any(is_remote(replica, master) for replica in applying or eligible)
        if has_remote or policy.requires_remote_ack(master):
            eligible = [replica for replica in eligible if is_remote(replica, master)]
            applying = [replica for replica in applying if is_remote(replica, master)]
    stopped = [replica for replica in eligible if replica.applier_state is ThreadState.STOPPED]
    # A failover cannot restart a failed thread. Otherwise, one that already acknowledges stays.
    stopped.sort(key=lambda replica: (bool(replica.last_sql_errno), not replica.semi_sync_replica_status))
    return [*applying, *stopped[: max(0, wait_count - len(applying))]]


def configured_wait_count(master: Instance) -> int:
    """Return the wait count that the DBA configured, even if the policy has temporarily lowered it."""
    return max(1, master.semi_sync_master_wait_count, master.durability.full_count)


def with_wait_count(record: DurabilityRecord, count: int, full: int) -> DurabilityRecord:
    return replace(record, wait_count=count, full_count=full if count < full else 0)


def lossless_semi_sync(like: Instance, count: int) -> SemiSync:
    return SemiSync("AFTER_SYNC", count, max(LOSSLESS_TIMEOUT_MS, like.semi_sync_master_timeout_ms))


def record_durability_step(master: Instance, record: DurabilityRecord) -> Step:
    names = ", ".join(map(str, record.replicas)) or "none"
    what = _STEP_DESCRIPTIONS[record.protection].format(count=record.wait_count, replicas=names)
    return step(master, StepKind.RECORD_DURABILITY, what, options=DurabilityOptions(record))
