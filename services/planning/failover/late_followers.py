"""Plans for the replicas that a failover could not reach at first, but can after the promotion."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.candidates import assess
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.followers import plan_followers, planned_semi_sync
from services.planning.failover.promotion_steps import add_repoints
from services.planning.failover.succession import SuccessionCheck
from services.planning.frozen_cluster import FrozenCluster, acknowledges
from services.planning.plan import Step, StepList, point_of_no_return
from services.planning.ranking import rank
from services.planning.semi_sync.policy_situation import with_replicas
from services.planning.semi_sync.replica_selection import record_durability_step
from services.planning.step_kinds import StepKind
from services.planning.step_options import DurabilityOptions, SemiSyncOptions


@dataclass(frozen=True, slots=True)
class Promotion:
    """The decision that a failover has carried out."""

    frozen: FrozenCluster
    policy: PromotionPolicy
    steps: Sequence[Step]

    @property
    def successor(self) -> InstanceKey:
        turning = point_of_no_return(self.steps)
        return turning.instance if turning.kind is StepKind.MAKE_WRITABLE else turning.source


@dataclass(frozen=True, slots=True)
class LateFollowers:
    steps: tuple[Step, ...] = ()
    verdicts: dict[InstanceKey, str] = field(default_factory=dict)
    """Why each replica that was judged stays lost, or "" if it follows."""


def plan_late_followers(promotion: Promotion, late: Sequence[Instance], first_step: int) -> LateFollowers:
    """Judge replicas whose IO threads have just been stopped, by the rules for all other replicas."""
    succession = SuccessionCheck(promotion.frozen, promotion.policy)
    frozen, policy, successor = succession.frozen, succession.policy, promotion.successor
    failed = frozen.failed
    keys = {replica.key for replica in late} & {replica.key for replica in frozen.unreachable}
    options = rank(failed, assess(failed, frozen.reachable, policy, frozen.unreachable), policy)
    option = next((option for option in options if option.candidate.key == successor), None)
    if option is None or not keys:
        return LateFollowers()
    everyone = (*frozen.reachable, *(replica for replica in late if replica.key in keys))
    judged = [candidate for candidate in assess(failed, everyone, policy) if candidate.key in keys]
    for candidate in judged:
        option = replace(option, abandoned=option.abandoned | (candidate.holds - option.has))
    # It may have acknowledged after the others were stopped, so its relay log is never discarded.
    followers = plan_followers(
        replace(frozen, reachable=everyone, unreachable=()),
        [*(other.candidate for other in options), *judged],
        option,
        replace(policy, keeps_surplus=True),
    )
    waits = planned_semi_sync(promotion.steps) is not None
    followers = replace(
        followers,
        repointed=tuple(peer for peer in followers.repointed if peer.key in keys),
        left=tuple(peer for peer in followers.left if peer.key in keys),
        acknowledging=tuple(peer for peer in followers.acknowledging if peer.key in keys and waits),
    )
    steps, chosen = StepList(first_step), option.candidate
    moved = [peer.instance for peer in followers.repointed]
    for recorded in promotion.steps:
        if recorded.kind is StepKind.RECORD_DURABILITY:
            record = recorded.options_as(DurabilityOptions).record
            wider = with_replicas(record, *followers.acknowledging, *filter(acknowledges, moved))
            step = replace(record_durability_step(chosen.instance, wider), source=failed.key)
            steps.add_stage([step] if wider != record else [])
            stage, off = next(steps.stages), SemiSyncOptions(enabled=False)
            for peer in moved:
                if acknowledges(peer) and peer not in followers.acknowledging:
                    what = "disable semi-sync until DurabilityPolicy selects it"
                    steps.add(stage, StepKind.SEMI_SYNC_REPLICA, peer.key, what, options=off, required=False)
    place = str(chosen.instance.self_coordinates) if chosen.by_position else ""
    add_repoints(steps, next(steps.stages), option, followers, place)
    return LateFollowers(tuple(steps.made), {key: followers.lost.get(key, "") for key in keys})


def undetachable_replicas(promotion: Promotion, lost: Sequence[InstanceKey]) -> set[InstanceKey]:
    """Return the lost replicas whose relay log has the only complete copy of a surplus, once it is applied.

    Detaching discards an applied relay log, except with MySQL's auto-positioning.
    """
    frozen, policy = promotion.frozen, promotion.policy
    candidates = assess(frozen.failed, frozen.reachable, policy, frozen.unreachable)
    exposed = [
        peer
        for peer in candidates
        if peer.key in lost and not peer.can_be_source and not peer.instance.using_oracle_gtid
    ]
    options = rank(frozen.failed, candidates, policy) if exposed else ()
    option = next((option for option in options if option.candidate.key == promotion.successor), None)
    return {peer.key for peer in exposed if option is not None and peer.holds & option.abandoned}
