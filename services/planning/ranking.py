"""Ranks a master's replicas by the outcome of promoting each of them (failover rule 2).

Promotion rules mean the same as in orchestrator. A ``must`` or ``prefer`` replica ranks above the others,
even if it is in another data center or has to catch up first. It is promoted directly, whereas orchestrator
promotes another replica and then replaces it. A ``prefer_not`` replica is a last resort, and a ``must_not``
replica is never promoted. Data center and environment break ties.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from services.model.binlog_gap import updates_variable
from services.model.holdings import empty_set_for
from services.model.instance import Instance
from services.model.master_settings import Effect
from services.model.plurals import pluralize
from services.model.tags import SKIPPED_TRANSACTION
from services.model.transactions import TransactionSet
from services.model.versions import Version
from services.planning.candidates import Candidate, StallReason
from services.planning.compatibility import GtidGap, is_older, why_cannot_follow
from services.planning.eligibility import PromotionPolicy, promotion_rule_rank
from services.planning.fitness import drawbacks, is_last_resort, mismatches, why_closed, why_unrouted
from services.planning.plan import RankingEntry
from services.planning.unlogged_successor import why_logs_needed

_SIMILAR_LAG_SECONDS = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionOption:
    candidate: Candidate
    applies: bool
    """Whether the candidate's SQL thread is running or may be started."""
    holders: tuple[Candidate, ...]
    """The replicas from which the candidate fetches missing transactions, in order."""
    has: TransactionSet
    """The transactions that the candidate will have executed when it becomes writable."""
    missing: TransactionSet
    """The transactions that other reachable replicas have and the candidate currently lacks."""
    abandoned: TransactionSet
    """The transactions that reachable replicas have and the candidate will not get."""
    bans: tuple[str, ...]
    stranded: tuple[Candidate, ...] = ()
    """The replicas that cannot follow the candidate, because it does not log replicated transactions."""

    @property
    def unlogged(self) -> TransactionSet:
        """Return the transactions that a follower must already have, as the candidate will not send them."""
        logs = self.candidate.instance.log_replica_updates_enabled
        return self.has - (self.has if logs else self.candidate.errant)

    def to_ranking_entry(self, failed: Instance, *, is_safe: bool = True) -> RankingEntry:
        candidate, instance, reasons = self.candidate, self.candidate.instance, list(self.bans)
        remarks = []
        if self.abandoned & self.missing:
            reasons.append("other replicas have transactions that it cannot fetch")
        elif self.missing:
            remarks.append(
                f"catches up {pluralize(self.missing.count, 'transaction')} from other replicas first"
            )
        else:
            remarks.append("holds everything that any reachable replica holds")
        if candidate.unapplied_transactions:
            remarks.append(f"{candidate.unapplied_transactions.count} transactions wait in its relay log")
        reasons += remarks
        if instance.log_bin_enabled and not instance.log_replica_updates_enabled:
            unlogged = f"does not log replicated transactions ({updates_variable(instance)} is OFF)"
            if not any(reason.startswith(unlogged) for reason in reasons):
                reasons.append(unlogged)
                remarks.append(unlogged)
        if candidate.errant:
            reasons.append(f"has errant transactions {candidate.errant}")
        if instance.has_skipped_transaction:
            reasons.append(f"has skipped a transaction (tag {SKIPPED_TRANSACTION})")
        reasons += filter(None, (why_closed(instance), why_unrouted(instance), *drawbacks(instance, failed)))
        if instance.is_retired:
            reasons.append("was retired")
        if _is_out_of_service(instance):
            reasons.append("is downtimed" if instance.is_downtimed else "is under maintenance")
        if instance.promotion_rule != "neutral":
            reasons.append(f"promotion rule {instance.promotion_rule}")
        if instance.data_center != failed.data_center:
            location = f"in data center {instance.data_center or '(unknown)'}"
            reasons.append(location)
            remarks.append(location)
        return RankingEntry(
            key=candidate.key,
            promotable=not self.bans and is_safe,
            reasons=tuple(dict.fromkeys(reasons)),
            missing=str(self.missing),
            errant=str(candidate.errant),
            remarks=tuple(remarks),
        )


def rank(failed: Instance, candidates: Sequence[Candidate], policy: PromotionPolicy) -> list[PromotionOption]:
    """Evaluate the promotion of each candidate, and return the options with the best first."""
    union = empty_set_for(failed, [candidate.instance for candidate in candidates])
    for candidate in () if policy.is_takeover else candidates:  # a live master supplies all transactions
        union = union | candidate.holds
    options = (_evaluate(candidate, candidates, union, policy) for candidate in candidates)
    return sorted(options, key=lambda option: _sort_key(failed, option, candidates, policy))


def may_run_applier(candidate: Candidate, candidates: Sequence[Candidate], policy: PromotionPolicy) -> bool:
    """Return whether the candidate's SQL thread may apply transactions in preparation for a promotion.

    A DBA may have stopped the thread just before a harmful statement. It is therefore started only if an
    operator designated this replica, or if no other replica is eligible and this one is not downtimed.
    """
    if candidate.stall in (None, StallReason.BROKEN, StallReason.STUCK) or candidate.bans:
        return candidate.stall is None
    if candidate.stall is not StallReason.STOPPED and not policy.forced:
        return False
    if candidate.key == policy.designated:
        return True
    logs = candidate.instance.log_replica_updates_enabled
    is_last_resort = not any(
        other.can_apply_relay_log
        and not other.bans
        and (other.instance.log_replica_updates_enabled or not logs)
        for other in candidates
    )
    return is_last_resort and (policy.forced or not _is_out_of_service(candidate.instance))


def _evaluate(
    candidate: Candidate, candidates: Sequence[Candidate], union: TransactionSet, policy: PromotionPolicy
) -> PromotionOption:
    # Without GTID, relay logs are applied before the ranking.
    applies = (
        candidate.can_apply_relay_log
        if candidate.by_position
        else may_run_applier(candidate, candidates, policy)
    )
    missing = union - candidate.holds
    holders = _catch_up_sources(candidate, candidates, policy) if applies and missing else ()
    has = candidate.executed | candidate.retrieved if applies else candidate.executed
    for holder in holders:
        has = has | holder.gives
    abandoned, bans = union - has, candidate.bans
    if candidate.stall not in (None, StallReason.DELAYED) and not applies and abandoned and not policy.forced:
        assert candidate.stall is not None
        bans = (*bans, candidate.stall.value)
    stranded = () if policy.is_takeover or bans else _stranded_by(candidate, has, candidates)
    if stranded and not policy.may_leave_replicas:
        bans = (why_logs_needed(candidate.instance, [other.instance for other in stranded]),)
    return PromotionOption(
        candidate=candidate,
        applies=applies,
        holders=holders,
        has=has,
        missing=missing,
        abandoned=abandoned,
        bans=bans,
        stranded=stranded,
    )


def _stranded_by(
    candidate: Candidate, has: TransactionSet, candidates: Sequence[Candidate]
) -> tuple[Candidate, ...]:
    """Return the replicas that a candidate leaves behind if it does not log replicated transactions.

    An eligible replica that is ahead counts too, or the candidate with the least data would be promoted.
    """
    if candidate.instance.log_replica_updates_enabled:
        return ()
    unlogged = has - candidate.errant
    return tuple(
        other
        for other in candidates
        if other is not candidate and (unlogged - other.holds or (other.holds - has and not other.bans))
    )


def _sort_key(
    failed: Instance, option: PromotionOption, candidates: Sequence[Candidate], policy: PromotionPolicy
) -> tuple[object, ...]:
    candidate, instance = option.candidate, option.candidate.instance
    is_designated = instance.key == policy.designated
    others = [other for other in candidates if other is not candidate]
    followers = [other for other in others if _can_replicate(candidate, other, other.holds, policy)]
    return (
        bool(option.bans),
        not (is_designated and policy.forced),
        not is_designated and instance.has_replication_filters,
        not is_designated and _is_too_new(failed, candidate, others, policy),
        not is_designated and bool(option.stranded),
        option.abandoned.count,
        not is_designated,
        is_last_resort(instance),
        not instance.log_replica_updates_enabled,
        not candidate.can_apply_relay_log,
        bool(others) and not followers and not candidate.by_position,
        _is_out_of_service(instance),
        bool(instance.blocked_hosts),
        promotion_rule_rank(instance),
        bool(option.missing),
        bool(candidate.errant),
        -sum(other.executed >= candidate.purged for other in followers),
        instance.data_center != failed.data_center,
        instance.physical_environment != failed.physical_environment,
        _is_needlessly(Effect.WEAKER, failed, instance, others),
        _is_needlessly(Effect.DIFFERENT, failed, instance, others),
        max(1, instance.replication_lag_seconds or 0)  # a busy replica alternates between 0 and 1
        if policy.is_takeover
        else candidate.unapplied_transactions.count,
        Version.parse(instance.version).numbers,
        bool(mismatches(Effect.WEAKER, instance, failed)),
        bool(mismatches(Effect.DIFFERENT, instance, failed)),
        instance.key,
    )


def _is_needlessly(effect: Effect, failed: Instance, replica: Instance, others: Sequence[Candidate]) -> bool:
    """Return whether the replica's settings have this effect, unlike those of one that is about as current.

    Under load, one replica is always a little ahead by chance. But one that lags would prolong the outage.
    """
    lag = replica.replication_lag_seconds or 0
    return bool(mismatches(effect, replica, failed)) and any(
        not other.bans
        and not mismatches(effect, other.instance, failed)
        and (other.instance.replication_lag_seconds or 0) <= lag + _SIMILAR_LAG_SECONDS
        for other in others
    )


def _is_out_of_service(replica: Instance) -> bool:
    return replica.is_downtimed or bool(replica.maintenance)


def _is_too_new(
    failed: Instance, candidate: Candidate, others: Sequence[Candidate], policy: PromotionPolicy
) -> bool:
    """Return whether the candidate is newer than the master and most replicas, which could not follow it."""
    if policy.lower_version_allowed or not is_older(failed, candidate.instance):
        return False
    return 2 * sum(is_older(other.instance, candidate.instance) for other in others) > len(others) + 1


def _catch_up_sources(
    candidate: Candidate, candidates: Sequence[Candidate], policy: PromotionPolicy
) -> tuple[Candidate, ...]:
    """Choose the replicas that supply the candidate's missing transactions, the most advanced first.

    A replica qualifies only if it has not purged transactions that the candidate still needs at that point.
    """
    have = candidate.executed | candidate.retrieved  # the relay log is applied first
    holders: list[Candidate] = []
    rest = [other for other in candidates if other is not candidate]
    while True:
        useful = [
            peer for peer in rest if peer.gives - have and _can_replicate(peer, candidate, have, policy)
        ]
        if not useful:
            return tuple(holders)
        best = min(
            useful,
            key=lambda peer: (
                -(peer.gives - have).count,
                bool(peer.errant) or peer.instance.has_skipped_transaction,
                peer.unapplied_transactions.count,
                peer.key,
            ),
        )
        holders.append(best)
        rest.remove(best)
        have = have | best.gives


def _can_replicate(
    source: Candidate, replica: Candidate, executed: TransactionSet, policy: PromotionPolicy
) -> bool:
    gap = GtidGap(source.purged - executed)  # errant transactions only lower the rank
    return source.can_be_source and not why_cannot_follow(
        replica.instance, source.instance, policy.replication, gap
    )
