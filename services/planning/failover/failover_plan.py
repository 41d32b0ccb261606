"""Plans the failover of a dead master, following the rules in docs/concepts/failover.md.

There are two phases, because a candidate can be chosen only when no more transactions arrive. ``plan_freeze``
stops all IO threads. The replicas are then read again, and ``plan_promotion`` decides on that state.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from services.model.holdings import empty_set_for
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY
from services.model.log_prefix import LogPrefix
from services.model.records.durability_record import NO_RECORD
from services.model.transactions import TransactionSet
from services.planning.candidates import Candidate, assess
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.followers import is_lossless_failover
from services.planning.failover.loss import describe_known_loss
from services.planning.failover.promotion_steps import build_promotion_plan, unblock_appliers
from services.planning.failover.refusals import (
    check_acknowledged_writes,
    check_cluster_preconditions,
    check_confirmed_alone,
    check_required_gtids,
    check_unreachable_acknowledgers,
    no_candidate_advice,
    refused_loss_advice,
    with_relay_log_advice,
)
from services.planning.failover.succession import SuccessionCheck
from services.planning.failover.surplus import check_abandoned_backlog
from services.planning.fitness import is_last_resort
from services.planning.frozen_cluster import FrozenCluster, is_stop_deferred, with_recorded_semi_sync
from services.planning.plan import Cause, FailoverPlan, Refusal, RefusalCode, Step, StepList
from services.planning.ranking import PromotionOption, may_run_applier, rank
from services.planning.step_kinds import StepKind
from services.planning.step_options import ApplierOptions


def plan_freeze(cluster_id: str, failed: Instance, replicas: Sequence[Instance]) -> FailoverPlan:
    """Plan to stop all IO threads. Unreachable replicas are skipped, and handled by the promotion plan."""
    steps = tuple(
        Step(
            number=number,
            stage=1,
            kind=StepKind.STOP_RECEIVER,
            instance=replica.key,
            required=False,
            may_hang=failed.last_check_outcome.is_timeout,
            what="stop the IO thread, so that nothing more can be acknowledged",
            undo="start the IO thread" if replica.receiver_state is not ThreadState.STOPPED else "",
        )
        for number, replica in enumerate(sorted(replicas, key=lambda instance: instance.key), start=1)
    )
    return FailoverPlan(cluster_id=cluster_id, subject=failed.key, successor=NO_KEY, steps=steps)


def plan_deferred_stops(
    frozen: FrozenCluster, promotion: FailoverPlan, *, first_step: int
) -> FailoverPlan | None:
    """Plan to stop the IO threads that the freeze skipped, once a promotion is possible, or return None."""
    spared = [replica for replica in frozen.reachable if is_stop_deferred(replica)]
    if not spared:
        return None
    starting, stalled = ApplierOptions(starts_applier=True), ApplierOptions(even_if_stalled=True)
    started = {step.instance for step in promotion.steps if step.options == starting}
    plan = plan_freeze(frozen.cluster_id, frozen.failed, spared)
    steps = (
        replace(step, number=number, options=starting if step.instance in started else stalled)
        for number, step in enumerate(plan.steps, first_step)
    )
    return replace(plan, steps=tuple(steps))


def plan_drain(frozen: FrozenCluster, policy: PromotionPolicy, *, first_step: int) -> FailoverPlan | None:
    """Plan to apply the relay logs of replicas without GTID, so that their positions can be compared.

    Return None if GTID is in use, in which case ``plan_promotion`` applies relay logs where needed.
    """
    if not isinstance(empty_set_for(frozen.failed, frozen.reachable), LogPrefix):
        return None
    candidates = assess(frozen.failed, frozen.reachable, policy)
    able = [candidate for candidate in candidates if may_run_applier(candidate, candidates, policy)]
    steps, what = StepList(first_step), "apply its relay log up to the last complete transaction"
    steps.add_stage(unblock_appliers([replica for replica in able if replica.unapplied_transactions]))
    stage = next(steps.stages)
    for replica in able:
        steps.add(stage, StepKind.DRAIN, replica.key, what, by_position=True, required=False)
    return FailoverPlan(
        cluster_id=frozen.cluster_id, subject=frozen.failed.key, successor=NO_KEY, steps=tuple(steps.made)
    )


def plan_promotion(
    frozen: FrozenCluster, policy: PromotionPolicy, *, first_step: int = 100
) -> FailoverPlan | Refusal:
    """Plan to promote the best replica and re-point the others to it, or return a refusal."""
    refusal = check_cluster_preconditions(frozen)
    if refusal is not None:
        return refusal
    succession = SuccessionCheck(frozen, policy)
    frozen, policy = succession.frozen, succession.policy
    if not policy.durability.is_managed and frozen.failed.durability != NO_RECORD:
        frozen = replace(frozen, failed=replace(frozen.failed, durability=NO_RECORD))
    candidates = assess(frozen.failed, frozen.reachable, policy, frozen.unreachable)
    options = rank(frozen.failed, candidates, policy)
    eligible = [option for option in options if not option.bans]
    risks: dict[TransactionSet, Cause | None] = {}
    for option in eligible:  # most options end with the same transactions
        if option.abandoned not in risks:
            risks[option.abandoned] = _why_unsafe(frozen, candidates, option, policy)
    if is_lossless_failover(frozen.failed, policy):
        options = _with_last_resorts_last(options, risks, policy)
        eligible = [option for option in options if not option.bans]
    ranking = tuple(
        option.to_ranking_entry(
            frozen.failed, is_safe=policy.forced or not (option.abandoned and risks.get(option.abandoned))
        )
        for option in options
    )
    chosen = next((option for option in eligible if risks[option.abandoned] is None), None)
    if policy.forced and eligible and (chosen is None or eligible[0].candidate.key == policy.designated):
        chosen = eligible[0]
    if refusal := succession.refusal(chosen or next(iter(eligible), None)):
        return replace(refusal, ranking=ranking)
    if chosen is not None:
        plan = build_promotion_plan(
            chosen,
            with_recorded_semi_sync(frozen),
            candidates,
            ranking,
            first_step=first_step,
            policy=policy,
            gate=succession.gate(chosen),
        )
        return succession.finalize_plan(plan)
    if eligible:
        risk = risks[min(risks, key=lambda lost: lost.count)]
        way = refused_loss_advice(frozen, risk)
    else:
        risk, way = (None if policy.forced else _why_unknown(candidates), no_candidate_advice(frozen, policy))
    bans = (
        "; ".join(f"{ranked.key}: {', '.join(ranked.reasons)}" for ranked in ranking) or "none can be reached"
    )
    cause = risk or Cause(RefusalCode.NO_ELIGIBLE_REPLICA, f"no replica may be promoted: {bans}", bans=bans)
    way = way if cause.remedy else with_relay_log_advice(way, candidates)
    return Refusal(cause=cause, ranking=ranking, loss=describe_known_loss(frozen.failed, candidates), way=way)


def _with_last_resorts_last(
    options: Sequence[PromotionOption], risks: Mapping[TransactionSet, Cause | None], policy: PromotionPolicy
) -> list[PromotionOption]:
    """Rank a last resort after all safe ones. If it is ahead of them, no client saw those commits."""

    def position(option: PromotionOption) -> tuple[bool, bool]:
        if option.bans:
            return True, True
        is_unwanted = is_last_resort(option.candidate.instance) and option.candidate.key != policy.designated
        return is_unwanted or risks[option.abandoned] is not None, False

    has_any = any(is_last_resort(option.candidate.instance) for option in options)
    return sorted(options, key=position) if has_any else list(options)


def _why_unsafe(
    frozen: FrozenCluster, candidates: Sequence[Candidate], option: PromotionOption, policy: PromotionPolicy
) -> Cause | None:
    """Return the first safety rule that this promotion may violate, or None if it is safe."""
    return (
        _why_unknown(candidates)
        or check_acknowledged_writes(frozen, candidates, option)
        or check_confirmed_alone(frozen, option)
        or check_required_gtids(frozen, option)
        or (None if policy.gives_up_unreachable else check_unreachable_acknowledgers(frozen, option))
        or check_abandoned_backlog(frozen, candidates, option, policy)
    )


def _why_unknown(candidates: Sequence[Candidate]) -> Cause | None:
    unknown = "; ".join(f"{replica.key} {replica.unknown}" for replica in candidates if replica.unknown)
    return Cause(RefusalCode.NOT_COMPARABLE, unknown) if unknown else None


def prepend_read_only_step(freeze: FailoverPlan) -> FailoverPlan:
    """Prepend a step that sets the master read-only while its replicas are still receiving from it."""
    set_read_only = Step(
        number=1,
        stage=1,
        kind=StepKind.FENCE_LIVE_MASTER,
        instance=freeze.subject,
        what="set it read-only, and wait for a replica to catch up",
        undo="make it writable again",
    )
    after = (replace(step, number=step.number + 1, stage=step.stage + 1) for step in freeze.steps)
    return replace(freeze, steps=(set_read_only, *after))
