"""Repair plans for masters with too few or too many semi-sync replicas."""

from __future__ import annotations

from typing import Any

from services.model.instance import Instance, ThreadState
from services.planning.control_subject import ControlPolicy, Subject
from services.planning.operations.control import plan_control
from services.planning.plan import Plan
from services.planning.semi_sync.repair import plan_semi_sync
from services.planning.step_kinds import StepKind
from services.planning.step_options import SemiSyncOptions
from tests.support.messages import mentions
from tests.unit.planning.builders import (
    LOSSLESS,
    key,
    master,
    replica,
    servers_of,
)


def prioritized_replica(name: str, priority: int, *, on: bool = False, **facts: Any) -> Instance:
    return replica(
        name,
        **{
            "receiver_state": ThreadState.RUNNING,
            "semi_sync_priority": priority,
            "semi_sync_replica_enabled": on,
            **facts,
        },
    )


def semi_sync_master(count: int, clients: int) -> Instance:
    return master(**{**LOSSLESS, "semi_sync_master_wait_count": count, "semi_sync_master_clients": clients})


def semi_sync_changes(plan: Plan) -> str:
    """Summarize the semi-sync steps of a plan: ``"+a -b"`` means enable on a, then disable on b."""
    steps = [step for step in plan.steps if step.kind is StepKind.SEMI_SYNC_REPLICA]
    return " ".join(
        f"{'+' if step.options == SemiSyncOptions(enabled=True) else '-'}{step.instance.hostname}"
        for step in steps
    )


def test_the_missing_number_of_semi_sync_replicas_is_enabled_in_priority_order() -> None:
    family = (
        prioritized_replica("a", 1),
        prioritized_replica("b", 3),
        prioritized_replica("c", 2),
        prioritized_replica("d", 0),
    )
    assert (
        semi_sync_changes(plan_semi_sync(key("m"), servers_of(semi_sync_master(2, 0), *family), exact=False))
        == "+b +c"
    )
    assert (
        semi_sync_changes(plan_semi_sync(key("m"), servers_of(semi_sync_master(2, 1), *family), exact=False))
        == "+b"
    )


def test_among_equal_priorities_the_promotion_rule_decides() -> None:
    family = (
        prioritized_replica("a", 1, promotion_rule="prefer_not"),
        prioritized_replica("b", 1),
        prioritized_replica("c", 1, promotion_rule="prefer"),
    )
    assert (
        semi_sync_changes(plan_semi_sync(key("m"), servers_of(semi_sync_master(2, 0), *family), exact=False))
        == "+c +b"
    )


def test_non_exact_mode_never_disables_a_semi_sync_replica() -> None:
    plan = plan_semi_sync(
        key("m"),
        servers_of(
            semi_sync_master(1, 3), prioritized_replica("a", 1, on=True), prioritized_replica("b", 1, on=True)
        ),
        exact=False,
    )
    assert not plan.steps


def test_exact_mode_disables_surplus_replicas_after_enabling_the_chosen_ones() -> None:
    family = (
        prioritized_replica("a", 1, on=True),
        prioritized_replica("b", 2),
        prioritized_replica("c", 0, on=True),
        prioritized_replica("d", 9, is_last_check_valid=False),
    )
    plan = plan_semi_sync(key("m"), servers_of(semi_sync_master(1, 2), *family), exact=True)
    assert semi_sync_changes(plan) == "+b -a -c"
    on = [step.stage for step in plan.steps if step.instance == key("b")]
    off = [step.stage for step in plan.steps if step.instance != key("b")]
    assert max(on) < min(off)


def test_blocked_writes_are_released_after_another_semi_sync_replica_is_enabled() -> None:
    """A newly enabled semi-sync replica does not acknowledge events that it received earlier."""
    plan = plan_semi_sync(
        key("m"),
        servers_of(semi_sync_master(1, 0), prioritized_replica("a", 1), prioritized_replica("b", 0)),
        exact=False,
    )
    kinds = [step.kind for step in plan.steps]
    assert kinds[-1] is StepKind.RELEASE_WRITES
    assert kinds.count(StepKind.RELEASE_WRITES) == 1


def test_exact_mode_never_leaves_fewer_replicas_than_the_wait_count() -> None:
    family = (
        prioritized_replica("a", 1, on=True),
        prioritized_replica("b", 0, on=True),
        prioritized_replica("c", 0, on=True),
    )
    plan = plan_semi_sync(key("m"), servers_of(semi_sync_master(2, 3), *family), exact=True)
    ((_, why),) = plan.left_out.items()
    assert not plan.steps
    assert mentions(why, "DetectSemiSyncEnforcedQuery", "only 1")


def test_without_a_priority_nothing_is_done_and_the_setting_is_named() -> None:
    plan = plan_semi_sync(
        key("m"), servers_of(semi_sync_master(1, 0), prioritized_replica("a", 0)), exact=False
    )
    ((_, why),) = plan.left_out.items()
    assert not plan.steps
    assert "DetectSemiSyncEnforcedQuery" in why


def test_start_replica_has_steps_only_for_the_replica_itself() -> None:
    subject = Subject(
        instance=prioritized_replica("a", 1),
        cluster=(semi_sync_master(1, 0), prioritized_replica("a", 1)),
        policy=ControlPolicy(),
    )
    plan = plan_control("start-replica", subject)
    assert isinstance(plan, Plan)
    assert {step.instance for step in plan.steps} == {key("a")}
