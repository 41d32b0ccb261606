"""Assesses each replica of a failed master: what it holds, what it can hand over, and what bans it.

What a replica holds is what it retrieved and what it executed, without its errant transactions.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.log_prefix import LogPrefix
from services.model.transactions import TransactionSet
from services.planning.eligibility import PromotionPolicy, bans_of, replicates_by_gtid
from services.planning.holdings import (
    Holdings,
    executed_by,
    holdings_of,
    is_trapped,
    none_of,
    numbered_by_others,
)

__all__ = ["Candidate", "Stall", "assess"]


class Stall(Enum):
    """Why a replica does not apply its relay log."""

    STOPPED = "its SQL thread is stopped"
    TRAPPED = "both its threads are stopped: a start would discard its relay log (MariaDB)"
    DELAYED = "it is delayed"
    BROKEN = "its SQL thread stopped with an error"
    STUCK = (
        "it did not apply its relay log in time (ReasonableReplicationLagSeconds, "
        "FailMasterPromotionIfSQLThreadNotUpToDate)"
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """One reachable replica with its receiver stopped, and what follows from its facts."""

    instance: Instance
    executed: TransactionSet
    retrieved: TransactionSet
    errant: TransactionSet
    purged: TransactionSet
    bans: tuple[str, ...] = ()  # why it may not be promoted
    stall: Stall | None = None
    is_usable_source: bool = True
    unknown: str = ""  # why it may hold more than is known
    holds: TransactionSet = field(init=False)
    gives: TransactionSet = field(init=False)
    """What others can get from it."""

    def __post_init__(self) -> None:
        # Once: each candidate is compared with each other one, and there may be hundreds.
        holds = (self.executed | self.retrieved) - self.errant
        object.__setattr__(self, "holds", holds)
        object.__setattr__(self, "gives", holds if self.drainable else self.executed - self.errant)

    @property
    def key(self) -> InstanceKey:
        return self.instance.key

    @property
    def drainable(self) -> bool:
        return self.stall is None

    @property
    def undrained(self) -> TransactionSet:
        return self.retrieved - self.executed

    @property
    def by_position(self) -> bool:
        """What it holds is known as a place in the failed master's binary log only."""
        return isinstance(self.executed, LogPrefix)

    @property
    def can_serve(self) -> bool:
        """Its binary log has all that it applies. A filter logs the GTIDs, but not the rows."""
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
    """What each reachable replica holds, what of it is errant, and whether it may be promoted.

    Errant transactions did not come from the failed master: only this replica has executed them, the master
    was not seen to have them, no replica retrieved them, and the master did not number them. If two replicas
    have other sources as well, what both have executed may come from a source that they share: it is errant
    too.
    """
    none = none_of(failed, replicas)
    held = {replica.key: _held(failed, replica, none, policy) for replica in replicas}
    known = executed_by(failed, like=none)
    for holdings in held.values():
        known = known | holdings.retrieved
    for replica in replicas:
        # Its co-master, or its predecessor in a takeover since its last poll: its writes are not errant.
        if replica.server_id == failed.master_server_id and not policy.is_takeover:
            known = known | held[replica.key].executed
    servers = (failed, *replicas, *unreachable)
    uuids = [instance.server_uuid for instance in servers if instance.server_uuid]
    several = {replica.key for replica in replicas if replica.has_several_sources}
    candidates = []
    for replica in replicas:
        holdings = held[replica.key]
        errant = numbered_by_others(holdings.executed - known, failed, replicas)
        for key, others in held.items() if errant else ():
            if key != replica.key and not {key, replica.key} <= several:
                errant = errant - others.executed
        bans = bans_of(failed, replica, policy, str(errant))
        if not policy.is_takeover:  # a master that is up supplies everything itself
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
                stall=_stall(replica, holdings, policy),
                is_usable_source=replica.key not in policy.unusable_sources,
                unknown=holdings.unreadable if holdings.unknown else "",
            )
        )
    return tuple(candidates)


def _stall(replica: Instance, holdings: Holdings, policy: PromotionPolicy) -> Stall | None:
    is_stopped = replica.applier_state is ThreadState.STOPPED
    if is_stopped and replica.last_sql_errno:
        return Stall.BROKEN
    if replica.key in policy.undrainable:
        return Stall.STUCK
    if is_trapped(replica) and not holdings.executed >= holdings.retrieved:
        return Stall.TRAPPED
    if is_stopped:
        return Stall.STOPPED
    return Stall.DELAYED if replica.sql_delay_seconds > policy.delay_limit_seconds else None


def _held(failed: Instance, replica: Instance, none: TransactionSet, policy: PromotionPolicy) -> Holdings:
    holdings = holdings_of(failed, replica, none)
    if replica.key in policy.drained:  # what is left is not a whole transaction
        return replace(holdings, retrieved=holdings.executed)
    return holdings
