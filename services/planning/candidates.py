"""Assesses each replica of a failed master: what it holds, what it can hand over, and what bans it.

What a replica holds is what it retrieved and what it executed, without its errant transactions.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

from services.planning.holdings import (
    Holdings,
    executed_by,
    holdings_of,
    is_trapped,
    none_of,
    numbered_by_others,
)
from services.topology.instance import Instance, ThreadState
from services.topology.keys import NO_KEY, InstanceKey
from services.topology.log_prefix import LogPrefix
from services.topology.transactions import TransactionSet
from services.topology.versions import Version

__all__ = ["Candidate", "PromotionPolicy", "Stall", "assess", "is_older", "why_not_follow"]

_FORMATS = {"STATEMENT": 0, "MIXED": 1, "ROW": 2}


def _none(_key: InstanceKey) -> bool:
    return False


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionPolicy:
    """The settings that promotion depends on, with the same meaning as in orchestrator."""

    ignores: Callable[[InstanceKey], bool] = _none
    """Whether ``PromotionIgnoreHostnameFilters`` matches a server."""
    prevent_cross_data_center: bool = False
    prevent_cross_region: bool = False
    lag_limit_seconds: int = 0
    """A replica that lagged so much when the master failed is not promoted
    (``FailMasterPromotionOnLagMinutes``)."""
    apply_promotion: bool = True
    """Open the promoted server and have it forget its source (``ApplyMySQLPromotionAfterMasterFailover``)."""
    detach_promoted: bool = False
    """If it keeps its source, detach it from that (``MasterFailoverDetachReplicaMasterHost``)."""
    designated: InstanceKey = NO_KEY
    undrainable: frozenset[InstanceKey] = frozenset()
    """Replicas that were seen not to execute what they retrieved (rule 1)."""
    drained: frozenset[InstanceKey] = frozenset()
    """Replicas without GTID that have executed all that is complete in their relay logs."""
    unfit: Mapping[InstanceKey, str] = field(default_factory=dict)
    """Replicas that were tried and could not be prepared, and why."""
    unusable_sources: frozenset[InstanceKey] = frozenset()
    """Replicas that a candidate failed to replicate from."""
    delay_limit_seconds: int = 10
    """A replica delayed by more than this is not waited for (``ReasonableReplicationLagSeconds``)."""
    lower_version_allowed: bool = False
    fences: bool = False
    """There are programs that fence the failed master (``FenceProcesses``)."""
    fence_required: bool = True
    forced: bool = False
    """An operator accepts the loss that a refusal has shown: rules 1, 3 and 10 do not refuse."""


class Stall(Enum):
    """Why a replica does not apply its relay log."""

    STOPPED = "its SQL thread is stopped"
    TRAPPED = "both its threads are stopped: a start would throw its relay log away (MariaDB)"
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
        bans = _bans(failed, replica, policy)
        if not isinstance(none, LogPrefix) and not _by_gtid(replica):
            bans.append("does not replicate by GTID")
        if holdings.unreadable:
            bans.append(holdings.unreadable)
        if uuids.count(replica.server_uuid) > 1:
            bans.append(f"another endpoint answers with the same server_uuid {replica.server_uuid}")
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


def _bans(failed: Instance, replica: Instance, policy: PromotionPolicy) -> list[str]:
    bans = []
    is_imposed = policy.forced and policy.designated == replica.key
    if replica.promotion_rule == "must_not":
        bans.append("promotion rule must_not")
    if policy.ignores(replica.key):
        bans.append("matches PromotionIgnoreHostnameFilters")
    if replica.sql_delay_seconds > 0 and not is_imposed:
        bans.append(f"is delayed by {replica.sql_delay_seconds} s")
    bans += _bans_by_settings(failed, replica, policy)
    if not replica.log_bin_enabled:
        bans.append("has no binary log")
    elif not replica.log_replica_updates_enabled:
        bans.append("does not log what it replicates (log_replica_updates is OFF)")
    if replica.key in policy.unfit:
        bans.append(policy.unfit[replica.key])
    if replica.has_replication_filters and not is_imposed:
        bans.append("has replication filters")
    if replica.numbers_anonymous:
        bans.append("assigns GTIDs to anonymous transactions (ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS)")
    if replica.has_several_sources:
        bans.append("replicates from several sources: those would go on writing to it")
    return bans


def _bans_by_settings(failed: Instance, replica: Instance, policy: PromotionPolicy) -> list[str]:
    bans = []
    if policy.prevent_cross_data_center and replica.data_center != failed.data_center:
        where = "in another data center" if failed.data_center else "the failed master's is unknown"
        bans.append(f"PreventCrossDataCenterMasterFailover: {where}")
    if policy.prevent_cross_region and replica.region != failed.region:
        where = "in another region" if failed.region else "the failed master's is unknown"
        bans.append(f"PreventCrossRegionMasterFailover: {where}")
    lag_seconds = _lag_at_failure(failed, replica)
    if 0 < policy.lag_limit_seconds <= lag_seconds:
        bans.append(f"FailMasterPromotionOnLagMinutes: lagged by {lag_seconds} s")
    return bans


def _lag_at_failure(failed: Instance, replica: Instance) -> int:
    """A lag grows while there is no master: that part of it is not the replica's."""
    alone_seconds = max(0.0, replica.checked_at - failed.seen_at) if failed.seen_at else 0.0
    return int((replica.replication_lag_seconds or 0) - alone_seconds)


def is_older(replica: Instance, source: Instance) -> bool:
    """By release series: patch levels do not matter for replication."""
    if replica.version == source.version:
        return False
    return Version.parse(replica.version).numbers[:2] < Version.parse(source.version).numbers[:2]


def why_not_follow(replica: Instance, source: Instance, *, any_version: bool = False) -> str:
    """Why version, binary log format or server id keep ``replica`` from following ``source``; "" if not."""
    if not any_version and is_older(replica, source):
        return f"its version {replica.version} is older than {source.version} on {source.key}"
    ours, theirs = (_FORMATS.get(one.binlog_format, 2) for one in (replica, source))
    if replica.log_replica_updates_enabled and ours < theirs:
        return f"its binlog_format is {replica.binlog_format}, and {source.key} uses {source.binlog_format}"
    return f"it has the same server_id as {source.key}" if replica.server_id == source.server_id else ""


def _held(failed: Instance, replica: Instance, none: TransactionSet, policy: PromotionPolicy) -> Holdings:
    holdings = holdings_of(failed, replica, none)
    if replica.key in policy.drained:  # what is left is not a whole transaction
        return replace(holdings, retrieved=holdings.executed)
    return holdings


def _by_gtid(replica: Instance) -> bool:
    if replica.is_mariadb:
        return replica.using_mariadb_gtid
    return replica.using_oracle_gtid and replica.gtid_mode == "ON"
