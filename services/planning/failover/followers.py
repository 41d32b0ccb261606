"""Predicts which replicas are re-pointed or lost in a promotion, and which become semi-sync replicas."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from services.model.binlog_gap import gap_message
from services.model.durability_policy import is_remote
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.lossless import too_few_acks_warning, why_not_lossless
from services.model.receiver_restarts import is_user_unstored, lacks_stored_login, unstored_login_advice
from services.model.records.durability_record import NO_RECORD, DurabilityRecord, Protection
from services.model.rejoin_state import has_unreadable_relay_log, rebuild_advice
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS, has_lossless_settings
from services.planning.candidates import Candidate, StallReason
from services.planning.compatibility import is_older, keeps_relay_log, why_cannot_follow_successor, why_purged
from services.planning.eligibility import PromotionPolicy, tolerates_filters
from services.planning.frozen_cluster import FrozenCluster, acknowledges
from services.planning.plan import SemiSync, Step
from services.planning.ranking import PromotionOption
from services.planning.semi_sync.replica_selection import (
    configured_wait_count,
    eligible_semi_sync_replicas,
    lossless_semi_sync,
    with_wait_count,
)
from services.planning.unlogged_successor import cut_off_reasons, starved_replicas


@dataclass(frozen=True, slots=True, kw_only=True)
class Followers:
    repointed: tuple[Candidate, ...]
    left: tuple[Candidate, ...]
    """Reachable replicas that are not re-pointed, and keep their relay logs."""
    lost: dict[InstanceKey, str]
    """All servers that will not get the new master's writes, even if re-pointed, each with the reason."""
    acknowledging: tuple[Instance, ...] = ()
    substitutes: tuple[Instance, ...] = ()
    semi_sync: SemiSync | None = None  # the settings for the new master
    record: DurabilityRecord = NO_RECORD
    dismissed: tuple[Instance, ...] = ()
    """Replicas on which the durability policy disables semi-sync."""


def plan_followers(
    frozen: FrozenCluster, candidates: Sequence[Candidate], option: PromotionOption, policy: PromotionPolicy
) -> Followers:
    failed, chosen = frozen.failed, option.candidate
    lost = {down.key: frozen.why.get(down.key, "could not be reached") for down in frozen.unreachable}
    lost |= {
        replica.key: f"it is a multi-source replica that is managed under another source: point its channel "
        f"{replica.channel_name!r} to {chosen.key} by hand"
        for replica in frozen.below
        if replica.master_key == failed.key
    }
    lost |= cut_off_reasons(chosen.instance, starved_replicas(chosen.instance, failed, frozen.below))
    # No client saw the surplus transactions commit, and the failed master logged them before sending them.
    # The master's copy can be deleted only through the delete gate.
    may_discard = is_lossless_failover(failed, policy) and not policy.keeps_surplus
    repointed, left, receiving = [], [], []
    for replica in candidates:
        if replica is chosen:
            continue
        if why := _why_not_repointed(replica, option, may_discard=may_discard):
            left.append(replica)
        else:
            repointed.append(replica)
            if not (why := _why_incompatible(replica, chosen, failed, policy)):
                receiving.append(_as_repointed(replica))
            if replica.stall is StallReason.BROKEN and not has_unreadable_relay_log(replica.instance):
                why = f"its SQL thread stopped with error {replica.instance.last_sql_errno}"
        if why:
            lost[replica.key] = why
    followers = Followers(
        repointed=tuple(repointed), left=tuple(left), lost=add_downstream_replicas(lost, frozen.below)
    )
    own = [
        replica
        for replica in frozen.below
        if replica.master_key == chosen.key
        and replica.key not in lost
        and (replica.semi_sync_replica_status or not lacks_stored_login(replica, failed))
    ]
    was_protected = has_lossless_settings(failed) or failed.durability.protection in (
        Protection.PROTECTED,
        Protection.SUSPENDED,
    )
    if policy.apply_promotion and policy.durability.is_managed and was_protected:
        receiving += (peer for peer in own if peer.is_receiving and peer.key not in followers.lost)
        return _apply_durability(followers, failed, chosen.instance, own, policy, receiving=receiving)
    if policy.apply_promotion and failed.semi_sync_master_enabled:
        return _inherit_setup(
            followers, failed, chosen.instance, [one for one in own if one.is_receiving], policy
        )
    return followers


def stays_stopped(replica: Instance) -> bool:
    """Return whether a re-pointed replica's SQL thread stays stopped. Re-pointing replaces the relay log."""
    return replica.applier_state is ThreadState.STOPPED and not has_unreadable_relay_log(replica)


def _as_repointed(replica: Candidate) -> Instance:
    instance = replica.instance
    is_restarted = instance.applier_state is ThreadState.STOPPED and not stays_stopped(instance)
    return replace(instance, applier_state=ThreadState.RUNNING) if is_restarted else instance


def _inherit_setup(
    followers: Followers, failed: Instance, chosen: Instance, own: Sequence[Instance], policy: PromotionPolicy
) -> Followers:
    """Give the new master the failed master's semi-sync settings, and choose its semi-sync replicas."""
    wait_count = max(1, failed.semi_sync_master_wait_count)
    moved = [replica.instance for replica in followers.repointed if not is_user_unstored(replica.instance)]
    able = _semi_sync_candidates([*moved, *own])
    # Surviving replicas that are left behind only because of the choice of successor must not block commits.
    left = [replica for replica in followers.left if acknowledges(replica.instance)]
    if 0 < len(able) < wait_count <= len(able) + len(left):
        wait_count = len(able)
    count = max(sum(map(acknowledges, able)), wait_count)
    # Waiting for missing replicas protects nothing, unless the lossless guarantee depends on the wait.
    waits = len(able) >= wait_count or (has_lossless_settings(failed) and not policy.forced)
    semi_sync = SemiSync(
        wait_point=failed.semi_sync_master_wait_point or "AFTER_SYNC",
        wait_count=wait_count,
        timeout_ms=failed.semi_sync_master_timeout_ms,
        wait_no_replica=failed.semi_sync_master_wait_no_replica and waits,
    )
    if not waits and chosen.semi_sync_master_clients > sum(map(acknowledges, own)):
        # The new master still counts a dead server's connection, and would wait for its acknowledgement.
        semi_sync = replace(semi_sync, timeout_ms=0)
    return replace(
        followers, acknowledging=tuple(able[:count]), substitutes=tuple(able[count:]), semi_sync=semi_sync
    )


def _apply_durability(
    followers: Followers,
    failed: Instance,
    chosen: Instance,
    own: Sequence[Instance],
    policy: PromotionPolicy,
    *,
    receiving: Sequence[Instance],
) -> Followers:
    """Choose the new master's semi-sync replicas and durability record according to the durability policy."""
    durability, full = policy.durability, configured_wait_count(failed)
    repointed = [peer.instance for peer in followers.repointed]
    able = eligible_semi_sync_replicas(
        replace(chosen, durability=NO_RECORD if policy.forced else failed.durability),
        receiving,
        durability,
        full,
    )
    acknowledging = able[:full] if durability.is_exact else able
    is_alone = not able and (durability.may_continue or policy.forced)
    record = DurabilityRecord(
        protection=Protection.SUSPENDED if is_alone else Protection.PROTECTED,
        # Disabling semi-sync can fail, so a dismissed replica stays recorded until it has been polled.
        replicas=tuple(sorted({peer.key for peer in (*able, *filter(acknowledges, (*repointed, *own)))})),
        is_cross_zone=durability.is_cross_zone
        and (all(is_remote(peer, chosen) for peer in able) if able else failed.durability.is_cross_zone),
        started_at=chosen.started_at,
    )
    count, kept = max(1, min(full, len(able))), {peer.key for peer in acknowledging}
    return replace(
        followers,
        acknowledging=tuple(acknowledging),
        substitutes=tuple(able[len(acknowledging) :]),
        semi_sync=None if is_alone else lossless_semi_sync(failed, count),
        record=with_wait_count(record, count, full),
        dismissed=tuple(peer for peer in repointed if acknowledges(peer) and peer.key not in kept),
    )


def is_lossless_failover(failed: Instance, policy: PromotionPolicy) -> bool:
    """Return whether the successor provably has every confirmed commit (failover rule 3)."""
    return not policy.forced and not why_not_lossless(failed)


def add_downstream_replicas(
    lost: Mapping[InstanceKey, str], below: Sequence[Instance]
) -> dict[InstanceKey, str]:
    """Extend the lost servers with every server that replicates from one of them, directly or indirectly."""
    result = dict(lost)
    while more := [server for server in below if server.master_key in result and server.key not in result]:
        result |= {server.key: f"it replicates from {server.master_key}, which is lost" for server in more}
    return result


def _why_not_repointed(follower: Candidate, option: PromotionOption, *, may_discard: bool) -> str:
    chosen = option.candidate
    if chosen.by_position:
        return _why_position_unknown(follower, chosen)
    surplus = follower.holds & option.abandoned
    if surplus & follower.executed:
        advice = rebuild_advice(follower.instance)
        return f"it has executed {surplus & follower.executed}, which {chosen.key} lacks: {advice}"
    if surplus and not may_discard:
        return f"its relay log holds {surplus}, which {chosen.key} lacks; the relay log is kept"
    keeps = keeps_relay_log(follower.instance) and (
        follower.can_apply_relay_log or not follower.instance.is_mariadb
    )
    if unlogged := option.unlogged - follower.holds:
        return f"it {gap_message(unlogged, chosen.instance)}: {rebuild_advice(follower.instance)}"
    if (unlogged := option.unlogged - follower.executed) and (surplus or not keeps):
        return f"it {gap_message(unlogged, chosen.instance)}; its relay log has them, and is kept"
    purged = chosen.purged - follower.executed
    if keeps and not surplus:
        purged = purged - follower.retrieved
    return (
        f"{why_purged(follower.instance, chosen.instance, purged)}; its relay log is kept" if purged else ""
    )


def _why_position_unknown(follower: Candidate, chosen: Candidate) -> str:
    """Return why a replica without GTID cannot be re-pointed: its position must match the new master's."""
    if not follower.unapplied_transactions and follower.executed == chosen.executed:
        return ""
    at = "unknown" if not follower.executed else str(follower.executed)
    return (
        f"its position in the failed master's binary log ({at}) differs from that of {chosen.key} "
        f"({chosen.executed}), and without GTID it cannot be re-pointed: restore it from a "
        f"backup of {chosen.key}"
    )


def _why_incompatible(
    follower: Candidate, chosen: Candidate, failed: Instance, policy: PromotionPolicy
) -> str:
    """Return why a re-pointed replica cannot be expected to apply the new master's transactions, or ""."""
    if is_user_unstored(follower.instance):
        return unstored_login_advice(follower.instance)
    if chosen.instance.has_replication_filters and not tolerates_filters(failed, chosen.instance, policy):
        return f"{chosen.key} has replication filters, so their data may differ"
    any_version = policy.lower_version_allowed or not is_older(failed, chosen.instance)
    rules = replace(policy.replication, lower_version_allowed=any_version)
    return why_cannot_follow_successor(follower.instance, chosen.instance, rules)


def _semi_sync_candidates(replicas: Sequence[Instance]) -> list[Instance]:
    """List replicas that can use semi-sync, those already using it first (failover rule 11).

    Semi-sync is never enabled on a multi-source replica: MySQL's plugin would use it on every channel, which
    breaks the channels from asynchronous sources.
    """

    def preference(replica: Instance) -> tuple[object, ...]:
        is_stalled = replica.sql_delay_seconds > 0 or stays_stopped(replica)
        return not acknowledges(replica), is_stalled or replica.has_replication_filters, replica.key

    able = [
        replica
        for replica in replicas
        if acknowledges(replica) or (replica.semi_sync_available and not replica.has_several_sources)
    ]
    return sorted(able, key=preference)


def blocked_commits_warning(master: InstanceKey, semi_sync: SemiSync | None, replicas: int) -> str:
    """Return a warning if commits would block indefinitely with this many semi-sync replicas, or else ""."""
    if semi_sync is None or replicas >= semi_sync.wait_count:
        return ""
    if not semi_sync.wait_no_replica or semi_sync.timeout_ms < LOSSLESS_TIMEOUT_MS:
        return ""
    return too_few_acks_warning(master, semi_sync.wait_count, replicas)


def planned_semi_sync(steps: Sequence[Step]) -> SemiSync | None:
    return next((step.semi_sync for step in reversed(steps) if step.semi_sync is not None), None)
