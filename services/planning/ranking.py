"""Ranks the replicas of a master by what promoting each would achieve (rule 2 of docs/recovery.md).

Promotion rules have the same meaning as in orchestrator: a replica with ``must`` or ``prefer`` goes before
one without, even from another data centre, and if it first has to get from others what it lacks.
(orchestrator promotes another one first and replaces it afterwards; here it is one step.) A replica with
``prefer_not`` is promoted only if no other can be, one with ``must_not`` never. Data centre and environment
decide among equals.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from services.model.instance import Instance
from services.model.plurals import many
from services.model.transactions import TransactionSet
from services.model.versions import Version
from services.planning.compatibility import GtidGap, is_older, why_not_follow
from services.planning.eligibility import PromotionPolicy, rule_order
from services.planning.failover.candidates import Candidate, Stall
from services.planning.holdings import none_of
from services.planning.plan import Ranked

__all__ = ["Option", "may_apply", "rank"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Option:
    """The promotion of one candidate."""

    candidate: Candidate
    applies: bool
    """Its SQL thread runs, or may be started."""
    holders: tuple[Candidate, ...]
    """The replicas that it catches up from, in order."""
    has: TransactionSet
    """What it will have executed when it becomes writable."""
    missing: TransactionSet
    """What other reachable replicas hold and it does not, yet."""
    abandoned: TransactionSet
    """What reachable replicas hold and it will not get."""
    bans: tuple[str, ...]

    def ranked(self, failed: Instance, *, is_safe: bool = True) -> Ranked:
        candidate, instance, reasons = self.candidate, self.candidate.instance, list(self.bans)
        if self.abandoned & self.missing:
            reasons.append("others hold transactions that it cannot get from them")
        elif self.missing:
            reasons.append(f"catches up {many(self.missing.count, 'transaction')} from others first")
        else:
            reasons.append("holds everything that any reachable replica holds")
        if candidate.undrained:
            reasons.append(f"{candidate.undrained.count} transactions wait in its relay log")
        if candidate.errant:
            reasons.append(f"has errant transactions {candidate.errant}")
        if _is_set_aside(instance):
            reasons.append("is downtimed" if instance.is_downtimed else "is under maintenance")
        if instance.promotion_rule != "neutral":
            reasons.append(f"promotion rule {instance.promotion_rule}")
        if instance.data_center != failed.data_center:
            reasons.append(f"in data center {instance.data_center or '(unknown)'}")
        return Ranked(
            key=candidate.key,
            promotable=not self.bans and is_safe,
            reasons=tuple(dict.fromkeys(reasons)),
            missing=str(self.missing),
            errant=str(candidate.errant),
        )


def rank(failed: Instance, candidates: Sequence[Candidate], policy: PromotionPolicy) -> list[Option]:
    """An option for each candidate, the best first."""
    union = none_of(failed, [candidate.instance for candidate in candidates])
    for candidate in () if policy.is_takeover else candidates:  # a master that is up supplies everything
        union = union | candidate.holds
    options = (_option(candidate, candidates, union, policy) for candidate in candidates)
    return sorted(options, key=lambda option: _preference(failed, option, candidates, policy))


def may_apply(candidate: Candidate, candidates: Sequence[Candidate], policy: PromotionPolicy) -> bool:
    """Whether it can apply transactions in order to be promoted.

    A DBA may have stopped its SQL thread ahead of a harmful statement. The thread is started only if an
    operator named this replica, or if no other is eligible and this one is not downtimed.
    """
    if candidate.stall in (None, Stall.BROKEN, Stall.STUCK) or candidate.bans:
        return candidate.stall is None
    if candidate.stall is not Stall.STOPPED and not policy.forced:
        return False
    if candidate.key == policy.designated:
        return True
    is_last_resort = not any(one.drainable and not one.bans for one in candidates)
    return is_last_resort and (policy.forced or not _is_set_aside(candidate.instance))


def _option(
    candidate: Candidate, candidates: Sequence[Candidate], union: TransactionSet, policy: PromotionPolicy
) -> Option:
    # Without GTID, relay logs are applied before the ranking.
    applies = candidate.drainable if candidate.by_position else may_apply(candidate, candidates, policy)
    missing = union - candidate.holds
    holders = _holders_for(candidate, candidates, policy) if applies and missing else ()
    has = candidate.executed | candidate.retrieved if applies else candidate.executed
    for holder in holders:
        has = has | holder.gives
    abandoned, bans = union - has, candidate.bans
    if candidate.stall not in (None, Stall.DELAYED) and not applies and abandoned and not policy.forced:
        assert candidate.stall is not None
        bans = (*bans, candidate.stall.value)
    return Option(
        candidate=candidate,
        applies=applies,
        holders=holders,
        has=has,
        missing=missing,
        abandoned=abandoned,
        bans=bans,
    )


def _preference(
    failed: Instance, option: Option, candidates: Sequence[Candidate], policy: PromotionPolicy
) -> tuple[object, ...]:
    candidate, instance = option.candidate, option.candidate.instance
    is_designated = instance.key == policy.designated
    others = [other for other in candidates if other is not candidate]
    followers = [other for other in others if _can_replicate(candidate, other, other.holds, policy)]
    return (
        bool(option.bans),
        not (is_designated and policy.forced),
        not is_designated and _is_too_new(failed, candidate, others, policy),
        option.abandoned.count,
        not is_designated,
        not candidate.drainable,
        bool(others) and not followers and not candidate.by_position,
        _is_set_aside(instance),
        rule_order(instance),
        bool(option.missing),
        bool(candidate.errant),
        -sum(other.executed >= candidate.purged for other in followers),
        instance.data_center != failed.data_center,
        instance.physical_environment != failed.physical_environment,
        instance.replication_lag_seconds or 0 if policy.is_takeover else candidate.undrained.count,
        Version.parse(instance.version).numbers,
        instance.key,
    )


def _is_set_aside(replica: Instance) -> bool:
    return replica.is_downtimed or bool(replica.maintenance)


def _is_too_new(
    failed: Instance, candidate: Candidate, others: Sequence[Candidate], policy: PromotionPolicy
) -> bool:
    """It was upgraded ahead of the master and of most replicas, which could not follow it."""
    if policy.lower_version_allowed or not is_older(failed, candidate.instance):
        return False
    return 2 * sum(is_older(other.instance, candidate.instance) for other in others) > len(others) + 1


def _holders_for(
    candidate: Candidate, candidates: Sequence[Candidate], policy: PromotionPolicy
) -> tuple[Candidate, ...]:
    """The replicas from which the candidate gets what it lacks, the fullest first.

    Only those whose binary logs it can read, which depends on what it got from the ones before.
    """
    have = candidate.executed | candidate.retrieved  # it is drained first
    holders: list[Candidate] = []
    left = [other for other in candidates if other is not candidate]
    while True:
        useful = [one for one in left if one.gives - have and _can_replicate(one, candidate, have, policy)]
        if not useful:
            return tuple(holders)
        fullest = min(
            useful,
            key=lambda one: (-(one.gives - have).count, bool(one.errant), one.undrained.count, one.key),
        )
        holders.append(fullest)
        left.remove(fullest)
        have = have | fullest.gives


def _can_replicate(
    source: Candidate, replica: Candidate, executed: TransactionSet, policy: PromotionPolicy
) -> bool:
    gap = GtidGap(source.purged - executed)  # errant transactions only lower a rank
    return source.can_serve and not why_not_follow(replica.instance, source.instance, policy.replication, gap)
