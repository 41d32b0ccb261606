"""Predicts what becomes of the other replicas after a promotion, and which of them acknowledge."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from services.model.durability_policy import is_remote
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.lossless import lossless_settings
from services.model.records.durability_record import NO_RECORD, DurabilityRecord, Protection
from services.model.rejoin_state import rebuild_advice
from services.model.topology.merging import has_lossless_settings
from services.planning.compatibility import GtidGap, is_older, keeps_relay_log, why_not_follow, why_purged
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.candidates import Candidate, Stall
from services.planning.failover.frozen_cluster import Frozen, acknowledges
from services.planning.plan import SemiSync
from services.planning.ranking import Option
from services.planning.semi_sync.replica_selection import full_count, lossless, suitable, with_count

__all__ = ["Followers", "followers_of", "is_guaranteed", "with_their_replicas"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Followers:
    repointed: tuple[Candidate, ...]
    left: tuple[Candidate, ...]
    """Reachable replicas that keep their source and their relay log."""
    lost: dict[InstanceKey, str]
    """All that will not get the new master's writes, even if they are re-pointed."""
    acknowledging: tuple[Instance, ...] = ()
    substitutes: tuple[Instance, ...] = ()
    semi_sync: SemiSync | None = None
    """For the new master."""
    record: DurabilityRecord = NO_RECORD
    dismissed: tuple[Instance, ...] = ()
    """Replicas on which the durability policy disables semi-sync."""


def followers_of(
    frozen: Frozen, candidates: Sequence[Candidate], option: Option, policy: PromotionPolicy
) -> Followers:
    failed, chosen = frozen.failed, option.candidate
    lost = {one.key: frozen.why.get(one.key, "could not be reached") for one in frozen.unreachable}
    lost |= {
        one.key: f"it is a multi-source replica that is managed with another source: point its channel "
        f"{one.channel_name!r} to {chosen.key} by hand"
        for one in frozen.below
        if one.master_key == failed.key
    }
    # No client saw the surplus committed, and the failed master logged it before sending it. That copy is
    # deleted only through the delete gate.
    may_discard = is_guaranteed(failed, policy) and not policy.keeps_surplus
    repointed, left = [], []
    for one in candidates:
        if one is chosen:
            continue
        if why := _why_left(one, option, may_discard=may_discard):
            left.append(one)
        else:
            repointed.append(one)
            why = _why_broken(one, chosen, failed, policy)
        if why:
            lost[one.key] = why
    followers = Followers(
        repointed=tuple(repointed), left=tuple(left), lost=with_their_replicas(lost, frozen.below)
    )
    own = [one for one in frozen.below if one.master_key == chosen.key]
    was_protected = has_lossless_settings(failed) or failed.durability.protection in (
        Protection.PROTECTED,
        Protection.SUSPENDED,
    )
    if policy.apply_promotion and policy.durability.is_managed and was_protected:
        return _by_policy(followers, failed, chosen.instance, own, policy)
    if policy.apply_promotion and failed.semi_sync_master_enabled:
        return _as_before(followers, failed, chosen.instance, list(filter(_is_receiving, own)), policy)
    return followers


def _as_before(
    followers: Followers, failed: Instance, chosen: Instance, own: Sequence[Instance], policy: PromotionPolicy
) -> Followers:
    """With the semi-sync settings of the failed master."""
    wait_count = max(1, failed.semi_sync_master_wait_count)
    able = _able_to_acknowledge([*(one.instance for one in followers.repointed), *own])
    # Replicas that survived, and that only the choice of the successor leaves behind, must not block it.
    left = [one for one in followers.left if acknowledges(one.instance)]
    if 0 < len(able) < wait_count <= len(able) + len(left):
        wait_count = len(able)
    count = max(sum(map(acknowledges, able)), wait_count)
    # Waiting for replicas that do not exist protects nothing, unless the wait is the guarantee.
    waits = len(able) >= wait_count or (has_lossless_settings(failed) and not policy.forced)
    semi_sync = SemiSync(
        wait_point=failed.semi_sync_master_wait_point or "AFTER_SYNC",
        wait_count=wait_count,
        timeout_ms=failed.semi_sync_master_timeout_ms,
        wait_no_replica=failed.semi_sync_master_wait_no_replica and waits,
    )
    if not waits and chosen.semi_sync_master_clients > sum(map(acknowledges, own)):
        # It still counts the connection of a dead server, and would wait for that one.
        semi_sync = replace(semi_sync, timeout_ms=0)
    return replace(
        followers, acknowledging=tuple(able[:count]), substitutes=tuple(able[count:]), semi_sync=semi_sync
    )


def _by_policy(
    followers: Followers, failed: Instance, chosen: Instance, own: Sequence[Instance], policy: PromotionPolicy
) -> Followers:
    """With the replicas that the durability policy chooses for the new master, and its record."""
    durability, full = policy.durability, full_count(failed)
    repointed = [one.instance for one in followers.repointed]
    healthy = [one for one in (*repointed, *filter(_is_receiving, own)) if one.key not in followers.lost]
    able = suitable(
        replace(chosen, durability=NO_RECORD if policy.forced else failed.durability), healthy, durability
    )
    acknowledging = able[:full] if durability.is_exact else able
    is_alone = not able and (durability.may_continue or policy.forced)
    record = DurabilityRecord(
        protection=Protection.SUSPENDED if is_alone else Protection.PROTECTED,
        # Disabling semi-sync can fail, so a dismissed replica stays recorded until it has been polled.
        replicas=tuple(sorted({one.key for one in (*able, *filter(acknowledges, (*repointed, *own)))})),
        is_cross_zone=durability.is_cross_zone
        and (all(is_remote(one, chosen) for one in able) if able else failed.durability.is_cross_zone),
        started_at=chosen.started_at,
    )
    count, kept = max(1, min(full, len(able))), {one.key for one in acknowledging}
    return replace(
        followers,
        acknowledging=tuple(acknowledging),
        substitutes=tuple(able[len(acknowledging) :]),
        semi_sync=None if is_alone else lossless(failed, count),
        record=with_count(record, count, full),
        dismissed=tuple(one for one in repointed if acknowledges(one) and one.key not in kept),
    )


def is_guaranteed(failed: Instance, policy: PromotionPolicy) -> bool:
    """Whether rule 3 proves that no client was told of a commit that the promoted server lacks."""
    return not policy.forced and not lossless_settings(failed)


def with_their_replicas(lost: Mapping[InstanceKey, str], below: Sequence[Instance]) -> dict[InstanceKey, str]:
    """``lost``, and every server that replicates from a lost one."""
    found = dict(lost)
    while more := [one for one in below if one.master_key in found and one.key not in found]:
        found |= {one.key: f"it replicates from {one.master_key}, which is lost" for one in more}
    return found


def _why_left(follower: Candidate, option: Option, *, may_discard: bool) -> str:
    chosen = option.candidate
    if chosen.by_position:
        return _unmapped(follower, chosen)
    surplus = follower.holds & option.abandoned
    if surplus & follower.executed:
        advice = rebuild_advice(follower.instance)
        return f"it has executed {surplus & follower.executed}, which {chosen.key} lacks: {advice}"
    if surplus and not may_discard:
        return f"its relay log holds {surplus}, which {chosen.key} lacks; the relay log is kept"
    keeps = keeps_relay_log(follower.instance) and (follower.drainable or not follower.instance.is_mariadb)
    purged = chosen.purged - follower.executed
    if keeps and not surplus:
        purged = purged - follower.retrieved
    return (
        f"{why_purged(follower.instance, chosen.instance, purged)}; its relay log is kept" if purged else ""
    )


def _unmapped(follower: Candidate, chosen: Candidate) -> str:
    """Without GTID, only a replica that stands exactly where the new master does has a known position."""
    if not follower.undrained and follower.executed == chosen.executed:
        return ""
    at = "unknown" if not follower.executed else str(follower.executed)
    return (
        f"what it has executed of the failed master's binary log ({at}) is not what {chosen.key} has "
        f"({chosen.executed}), and without GTID its exact place there is unknown: restore it from a "
        f"backup of {chosen.key}"
    )


def _why_broken(follower: Candidate, chosen: Candidate, failed: Instance, policy: PromotionPolicy) -> str:
    """It can receive from the new master, but cannot be expected to apply what it receives."""
    if follower.stall is Stall.BROKEN:
        return f"its SQL thread stopped with error {follower.instance.last_sql_errno}"
    if chosen.instance.has_replication_filters:
        return f"{chosen.key} has replication filters, so their data may differ"
    any_version = policy.lower_version_allowed or not is_older(failed, chosen.instance)
    rules = replace(policy.replication, lower_version_allowed=any_version)
    return why_not_follow(follower.instance, chosen.instance, rules, GtidGap())


def _is_receiving(replica: Instance) -> bool:
    return replica.is_last_check_valid and replica.receiver_state is ThreadState.RUNNING


def _able_to_acknowledge(replicas: Sequence[Instance]) -> list[Instance]:
    """Rule 11: those that acknowledged before come first.

    Semi-sync is not enabled on a replica with several sources: MySQL's plugin would use it for all its
    receivers, and those of asynchronous sources break.
    """

    def preference(one: Instance) -> tuple[object, ...]:
        is_stalled = one.sql_delay_seconds > 0 or one.applier_state is ThreadState.STOPPED
        return not acknowledges(one), is_stalled or one.has_replication_filters, one.key

    able = [
        one
        for one in replicas
        if acknowledges(one) or (one.semi_sync_available and not one.has_several_sources)
    ]
    return sorted(able, key=preference)
