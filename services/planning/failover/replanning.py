"""Adjusts the plan of a recovery when a step fails or is slow."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from itertools import count

from services.model.keys import NO_KEY, InstanceKey
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_promotion
from services.planning.failover.followers import planned_semi_sync
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import FailoverPlan, Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import NO_OPTIONS, SemiSyncOptions


def policy_after_failure(
    policy: PromotionPolicy, step: Step, reason: str, *, is_slow: bool, is_own_fault: bool
) -> PromotionPolicy:
    """Return the policy for the next attempt, blaming a failed catch-up on the replica or its source."""
    key = step.instance
    if step.kind is StepKind.FETCH_MISSING and not is_own_fault and not is_slow:
        return replace(policy, unusable_sources=policy.unusable_sources | {step.source})
    if is_slow or step.kind is StepKind.DRAIN:
        policy = replace(policy, undrainable=policy.undrainable | {key})
    return policy if is_slow else replace(policy, unfit={**policy.unfit, key: reason})


def can_skip_slow_replica(
    slow: InstanceKey, frozen: FrozenCluster, policy: PromotionPolicy, *, may_lose: bool = True
) -> bool:
    """Return whether another replica can be promoted immediately, without a loss that was not accepted.

    Unless ``may_lose``, even an accepted loss rules that out.
    """
    if slow == policy.designated:
        return False
    plan = plan_promotion(frozen, replace(policy, undrainable=policy.undrainable | {slow}))
    if not isinstance(plan, FailoverPlan) or plan.successor == slow:
        return False
    if plan.abandoned and not (policy.forced and may_lose):
        return False
    is_ready = not any(step.kind in (StepKind.DRAIN, StepKind.ABORT_APPLIER) for step in plan.steps)
    return is_ready or plan.successor == policy.designated


def plan_fetch(frozen: FrozenCluster, candidate: InstanceKey, surplus: str, *, number: int) -> FailoverPlan:
    """Plan for the candidate to catch up with a failed master that has come back read-only."""
    failed = frozen.failed
    fetch = Step(
        number=number + 1,
        stage=2,
        kind=StepKind.FETCH_MISSING,
        instance=candidate,
        source=failed.key,
        source_name=failed.unresolved_hostname,
        gtid_set=surplus,
        what=f"fetch the last transactions from {failed.key}",
    )
    # With source-side semi-sync enabled, the SQL thread would wait for replicas that are not attached yet.
    off = Step(
        number=number,
        stage=1,
        kind=StepKind.SEMI_SYNC_SOURCE_OFF,
        instance=candidate,
        what="disable source-side semi-sync",
    )
    return FailoverPlan(
        cluster_id=frozen.cluster_id, subject=failed.key, successor=candidate, steps=(off, fetch)
    )


def plan_substitutes(plan: FailoverPlan, failed: Collection[InstanceKey]) -> list[Step]:
    """Plan to enable semi-sync on other replicas, in place of those that failed to follow the new master."""
    semi_sync = planned_semi_sync(plan.steps)
    needed = semi_sync.wait_count - sum(key not in failed for key in plan.acknowledging) if semi_sync else 0
    keys = [key for key in plan.substitutes if key not in failed][: max(0, needed)]
    stages = (
        (
            StepKind.SEMI_SYNC_REPLICA,
            keys,
            SemiSyncOptions(enabled=True),
            "enable semi-sync in place of a lost replica",
        ),
        (StepKind.RESTART_RECEIVER, keys, NO_OPTIONS, "restart its IO thread"),
        (
            StepKind.RELEASE_WRITES,
            [plan.successor] if keys else [],
            NO_OPTIONS,
            "release commits that wait for an acknowledgement",
        ),
    )
    # The numbers continue after those of the steps that detach lost replicas.
    numbers = count(plan.steps[-1].number + len(plan.left_out) + len(failed) + 1)
    return [
        Step(
            number=next(numbers),
            stage=stage,
            kind=kind,
            instance=key,
            source=keys[0] if kind is StepKind.RELEASE_WRITES else NO_KEY,
            options=options,
            what=what,
            required=False,
        )
        for stage, (kind, instances, options, what) in enumerate(stages, 1)
        for key in instances
    ]
