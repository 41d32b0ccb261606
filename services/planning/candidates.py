"""Assesses the replicas of a failed master: their transactions, and whether they may be promoted."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

from services.model.binlog_gap import without_unlogged_history
from services.model.holdings import (
    ReplicaTransactions,
    empty_set_for,
    exclude_originated_on,
    executed_by,
    replica_transactions,
    start_discards_relay_log,
)
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.log_prefix import LogPrefix
from services.model.transactions import TransactionSet
from services.planning.eligibility import PromotionPolicy, promotion_bans, replicates_by_gtid


class StallReason(Enum):
    """The reason why a replica is not applying its relay log."""

    STOPPED = "its SQL thread is stopped"
    TRAPPED = "both replication threads are stopped, and starting one would discard its relay log (MariaDB)"
    DELAYED = "it is delayed"
    BROKEN = "its SQL thread stopped with an error"
    STUCK = (
        "it did not apply its relay log in time (ReasonableReplicationLagSeconds, "
        "FailMasterPromotionIfSQLThreadNotUpToDate)"
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """The assessment of a reachable replica whose IO thread has been stopped."""

    instance: Instance
    executed: TransactionSet
    retrieved: TransactionSet
    errant: TransactionSet
    purged: TransactionSet
    bans: tuple[str, ...] = ()  # the reasons why it may not be promoted
    stall: StallReason | None = None
    is_usable_source: bool = True
    unknown: str = ""  # the reason why it may have more transactions than are known
    holds: TransactionSet = field(init=False)  # executed or retrieved, excluding errant transactions
    gives: TransactionSet = field(init=False)
    """The transactions that other replicas can fetch from this one."""

    def __post_init__(self) -> None:
        # Computed once, because candidates are compared pairwise and there may be hundreds.
        holds = (self.executed | self.retrieved) - self.errant
        object.__setattr__(self, "holds", holds)
        object.__setattr__(self, "gives", holds if self.can_apply_relay_log else self.executed - self.errant)

    @property
    def key(self) -> InstanceKey:
        return self.instance.key

    @property
    def can_apply_relay_log(self) -> bool:
        return self.stall is None

    @property
    def unapplied_transactions(self) -> TransactionSet:
        return self.retrieved - self.executed

    @property
    def by_position(self) -> bool:
        """Return whether the replica's progress is known only as a position in the master's binary log."""
        return isinstance(self.executed, LogPrefix)

    @property
    def can_be_source(self) -> bool:
        """Return whether the replica can be a source. With filters, it would log GTIDs without rows."""
        instance = self.instance
        logs_all = instance.log_bin_enabled and instance.log_replica_updates_enabled
        return (
            logs_all
            and self.is_usable_source
            and not instance.has_replication_filters
            and not self.by_position
        )


def assess(
    failed: Instance,
    replicas: Sequence[Instance],
    policy: PromotionPolicy,
    unreachable: Sequence[Instance] = (),
) -> tuple[Candidate, ...]:
    """Determine each reachable replica's transactions, its errant transactions, and its eligibility.

    A transaction is errant if only one replica has executed it, no replica retrieved it, and the failed
    master neither generated it nor was seen to have it. A transaction that two multi-source replicas have in
    common is also errant, because it may come from another source that they share.
    """
    none = empty_set_for(failed, replicas)
    held = {replica.key: _holdings(failed, replica, none, policy) for replica in replicas}
    known = executed_by(failed, like=none)
    for holdings in held.values():
        known = known | holdings.retrieved
    source_id = failed.predecessor.server_id if failed.predecessor else failed.master_server_id
    for replica in replicas:
        # Writes of the master's co-master, or of its predecessor in a recent takeover, are not errant.
        if replica.server_id == source_id and not policy.is_takeover:
            known = known | held[replica.key].executed
    servers = (failed, *replicas, *unreachable)
    uuids = [instance.server_uuid for instance in servers if instance.server_uuid]
    multi_source = {replica.key for replica in replicas if replica.has_several_sources}
    candidates = []
    for replica in replicas:
        holdings = held[replica.key]
        errant = exclude_originated_on(holdings.executed - known, failed, replicas)
        for key, others in held.items() if errant else ():
            if key != replica.key and not {key, replica.key} <= multi_source:
                errant = errant - others.executed
        if policy.is_takeover and errant:
            errant = without_unlogged_history(errant, holdings.executed | holdings.retrieved, failed)
        bans = promotion_bans(failed, replica, policy, str(errant))
        if not policy.is_takeover:  # a live master supplies all transactions itself
            if not isinstance(none, LogPrefix) and not replicates_by_gtid(replica):
                bans.append("does not replicate by GTID")
            if holdings.unreadable:
                bans.append(holdings.unreadable)
        if uuids.count(replica.server_uuid) > 1:
            bans.append(f"another endpoint reports the same server_uuid {replica.server_uuid}")
        candidates.append(
            Candidate(
                instance=replica,
                executed=holdings.executed,
                retrieved=holdings.retrieved,
                errant=errant,
                purged=holdings.purged,
                bans=tuple(bans),
                stall=_stall_reason(replica, holdings, policy),
                is_usable_source=replica.key not in policy.unusable_sources,
                unknown=holdings.unreadable if holdings.unknown else "",
            )
        )
    return tuple(candidates)


def _stall_reason(
    replica: Instance, holdings: ReplicaTransactions, policy: PromotionPolicy
) -> StallReason | None:
    is_stopped = replica.applier_state is ThreadState.STOPPED
    if is_stopped and replica.last_sql_errno:
        return StallReason.BROKEN
    if replica.key in policy.undrainable:
        return StallReason.STUCK
    if start_discards_relay_log(replica) and not holdings.executed >= holdings.retrieved:
        return StallReason.TRAPPED
    if is_stopped:
        return StallReason.STOPPED
    return StallReason.DELAYED if replica.sql_delay_seconds > policy.delay_limit_seconds else None


def _holdings(
    failed: Instance, replica: Instance, none: TransactionSet, policy: PromotionPolicy
) -> ReplicaTransactions:
    holdings = replica_transactions(failed, replica, none)
    if replica.key in policy.drained:  # the rest of the relay log is an incomplete transaction
        return replace(holdings, retrieved=holdings.executed)
    return holdings
