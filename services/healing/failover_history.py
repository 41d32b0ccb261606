"""Reads the history of a failover and of later promotions from the store, for the delete gate."""

from __future__ import annotations

from dataclasses import dataclass

from services.changes.journal.explanation import RecordedDecision, read_last_decision
from services.healing.lost_servers import Loss
from services.host.times import seconds_between, utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.lossless import why_not_lossless
from services.model.records.recoveries import Recovery
from services.model.transactions import TransactionSet
from services.planning.operations.kinds import kind_of
from services.planning.rejoin.delete_evidence import may_have_lost_relay_log, state_at_failover, was_undone
from services.planning.rejoin.delete_gate import Promotion
from services.store.recoveries import RecoveryFilter
from services.store.store import Store

_MAX_PAGES = 50
_ROUNDING_SECONDS = 1


@dataclass(frozen=True, slots=True)
class FailoverRecord:
    recovery: Recovery
    decision: RecordedDecision

    def server(self, key: InstanceKey) -> Instance | None:
        """Return the server's state as recorded by the failover."""
        return state_at_failover(self.decision.frozen, key)


async def read_failover(store: Store, loss: Loss | None) -> FailoverRecord | None:
    """Read the record of the failover that lost a server. Return None if it is missing or was purged."""
    if loss is None or not loss.recovery_uid:
        return None
    matches = await store.recoveries.page(RecoveryFilter(uid=loss.recovery_uid), now=utc_now())
    return await _read_record(store, matches[0]) if matches else None


async def _read_record(store: Store, recovery: Recovery) -> FailoverRecord | None:
    decision = read_last_decision(await store.journal.entries(recovery.uid))
    return FailoverRecord(recovery, decision) if decision is not None else None


async def promotions_since(
    store: Store, first: Recovery, master: InstanceKey, master_executed: TransactionSet
) -> tuple[Promotion, ...] | None:
    """Return the promotions from ``first`` to ``master``, or None if one of them left no record."""
    query, later = RecoveryFilter(cluster_id=first.analysis_entry.cluster_id), list[Recovery]()
    for number in range(_MAX_PAGES):
        page = await store.recoveries.page(query, page=number, now=utc_now())
        later += (recovery for recovery in page if recovery.id >= first.id)
        if not page or page[-1].id <= first.id:
            break
    current, promotions = first.analysis_entry.analyzed_instance_key, []
    for recovery in reversed(later):
        if recovery.analysis_entry.analyzed_instance_key != current:
            continue
        if recovery.successor_key.is_server_address and recovery.successor_key != current:
            title = (
                "the failover" if recovery.id == first.id else f"the promotion of {recovery.successor_key}"
            )
            promotion = await _read_promotion(store, recovery, title, master_executed)
            if promotion is None:
                return None
            current = recovery.successor_key
            promotions.append(promotion)
    return tuple(promotions) if promotions and current == master else None


async def _read_promotion(
    store: Store, recovery: Recovery, title: str, master_executed: TransactionSet
) -> Promotion | None:
    record = await _read_record(store, recovery)
    if record is None:
        if not kind_of(recovery.type).is_takeover:
            return None
        return Promotion(title=title, is_forced=kind_of(recovery.type).is_forced_takeover, is_lossless=True)
    frozen = record.decision.frozen
    restarted = {replica.key for replica in frozen.reachable if _started_after_poll(replica, frozen.failed)}
    return Promotion(
        title=title,
        is_forced=record.decision.policy.forced,
        is_lossless=not why_not_lossless(frozen.failed),
        may_have_lost_relay_log=may_have_lost_relay_log(frozen, restarted, master_executed),
        was_undone=was_undone(frozen, recovery.successor_key, master_executed),
    )


def _started_after_poll(replica: Instance, master: Instance) -> bool:
    """Return whether the replica started after the master's last poll. The leader's clock avoids skew."""
    if not master.last_seen_timestamp or not replica.last_seen_timestamp:
        return True
    between_polls = seconds_between(master.last_seen_timestamp, replica.last_seen_timestamp)
    return replica.uptime_seconds + _ROUNDING_SECONDS < between_polls
