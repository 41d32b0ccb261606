"""Semi-sync that is locked or has too many replicas, and masters that are read-only."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import Member, Membership, Role
from services.planning.compatibility import ReplicationPolicy
from services.planning.eligibility import restrict_to_co_master
from services.planning.failover.orphans import NO_ROUNDS
from services.planning.failover.read_only_master import plan_make_writable
from services.planning.operations.control import plan_control
from services.planning.operations.control_subject import ControlPolicy, Subject
from services.planning.operations.move_checks import Servers
from services.planning.plan import Plan, RefusalCode
from services.planning.semi_sync.repair import plan_semi_sync
from services.planning.step_kinds import StepKind
from services.planning.step_options import SemiSyncOptions
from tests.support.messages import mentions
from tests.unit.planning.stories import LOSSLESS, NEVER_POLICY, key, master, plan_of, refusal_of, replica


def servers(*instances: Instance) -> Servers:
    return Servers(instances, ReplicationPolicy())


def one(name: str, priority: int, *, on: bool = False, **facts: Any) -> Instance:
    return replica(
        name,
        **{
            "receiver_state": ThreadState.RUNNING,
            "semi_sync_priority": priority,
            "semi_sync_replica_enabled": on,
            **facts,
        },
    )


def waiting(count: int, clients: int) -> Instance:
    return master(**{**LOSSLESS, "semi_sync_master_wait_count": count, "semi_sync_master_clients": clients})


def switched(plan: Plan) -> str:
    """``"+a -b"``: on at a, then off at b."""
    steps = [step for step in plan.steps if step.kind is StepKind.SEMI_SYNC_REPLICA]
    return " ".join(
        f"{'+' if step.options == SemiSyncOptions(enabled=True) else '-'}{step.instance.hostname}"
        for step in steps
    )


def test_as_many_are_enabled_as_are_missing_by_priority() -> None:
    family = (one("a", 1), one("b", 3), one("c", 2), one("d", 0))
    assert switched(plan_semi_sync(key("m"), servers(waiting(2, 0), *family), exact=False)) == "+b +c"
    assert switched(plan_semi_sync(key("m"), servers(waiting(2, 1), *family), exact=False)) == "+b"


def test_among_equal_priorities_the_promotion_rule_decides() -> None:
    family = (one("a", 1, promotion_rule="prefer_not"), one("b", 1), one("c", 1, promotion_rule="prefer"))
    assert switched(plan_semi_sync(key("m"), servers(waiting(2, 0), *family), exact=False)) == "+c +b"


def test_enough_never_switches_one_off() -> None:
    plan = plan_semi_sync(
        key("m"), servers(waiting(1, 3), one("a", 1, on=True), one("b", 1, on=True)), exact=False
    )
    assert not plan.steps


def test_exact_switches_the_others_off_after_the_chosen_ones_are_on() -> None:
    family = (one("a", 1, on=True), one("b", 2), one("c", 0, on=True), one("d", 9, is_last_check_valid=False))
    plan = plan_semi_sync(key("m"), servers(waiting(1, 2), *family), exact=True)
    assert switched(plan) == "+b -a -c"
    on = [step.stage for step in plan.steps if step.instance == key("b")]
    off = [step.stage for step in plan.steps if step.instance != key("b")]
    assert max(on) < min(off)


def test_writes_that_wait_are_released_once_another_replica_acknowledges() -> None:
    """It does not confirm what it has received before."""
    plan = plan_semi_sync(key("m"), servers(waiting(1, 0), one("a", 1), one("b", 0)), exact=False)
    kinds = [step.kind for step in plan.steps]
    assert kinds[-1] is StepKind.RELEASE_WRITES
    assert kinds.count(StepKind.RELEASE_WRITES) == 1


def test_exact_never_leaves_fewer_than_the_master_waits_for() -> None:
    family = (one("a", 1, on=True), one("b", 0, on=True), one("c", 0, on=True))
    plan = plan_semi_sync(key("m"), servers(waiting(2, 3), *family), exact=True)
    ((_, why),) = plan.left_out.items()
    assert not plan.steps
    assert mentions(why, "DetectSemiSyncEnforcedQuery", "only 1")


def test_without_a_priority_nothing_is_done_and_the_key_is_named() -> None:
    plan = plan_semi_sync(key("m"), servers(waiting(1, 0), one("a", 0)), exact=False)
    ((_, why),) = plan.left_out.items()
    assert not plan.steps
    assert "DetectSemiSyncEnforcedQuery" in why


RECORDED = Membership(master=key("m"), members=(Member(key=key("m"), role=Role.MASTER),))


def test_a_read_only_master_is_opened() -> None:
    plan = plan_make_writable(key("m"), servers(master(read_only=True, membership=RECORDED)), NO_ROUNDS)
    assert [step.kind for step in plan.steps] == [StepKind.OPEN]
    assert plan.successor == key("m")


def test_a_master_that_is_closed_on_purpose_stays_closed() -> None:
    deposed = plan_make_writable(
        key("m"), servers(master(read_only=True)), NO_ROUNDS
    )  # the record has moved on
    detached = master(read_only=True, master_key=InstanceKey("//x", 3306), membership=RECORDED)
    left = plan_make_writable(key("m"), servers(detached), NO_ROUNDS)
    assert not deposed.steps and not left.steps
    assert "not the recorded" in deposed.left_out[key("m")]
    assert "was left read-only" in str(left.left_out)


def test_replication_starts_while_the_source_is_dead() -> None:
    subject = Subject(instance=one("a", 1), cluster=(waiting(1, 0), one("a", 1)), policy=ControlPolicy())
    plan = plan_control("start-replica", subject)
    assert isinstance(plan, Plan)
    assert {step.instance for step in plan.steps} == {key("a")}


def test_the_other_co_master_takes_the_place_of_a_dead_one() -> None:
    """It must, or it takes writes already; otherwise the best replica does."""
    failed = master(master_key=key("a"))
    closed, better = replica("a"), replica("b", promotion_rule="prefer")
    for other, must, chosen in (
        (closed, True, "a"),
        (closed, False, "b"),
        (replica("a", read_only=False, super_read_only=False), False, "a"),
    ):
        policy = restrict_to_co_master(
            replace(failed, is_co_master=True),
            (other, better),
            replace(NEVER_POLICY, must_promote_co_master=must),
        )
        assert plan_of(failed, other, better, policy=policy).successor == key(chosen)
    policy = restrict_to_co_master(
        replace(failed, is_co_master=True), (better,), replace(NEVER_POLICY, must_promote_co_master=True)
    )
    refusal = refusal_of(failed, better, policy=policy)
    assert refusal.cause.code is RefusalCode.NO_ELIGIBLE_REPLICA
    assert mentions(refusal.reason, "CoMasterRecoveryMustPromoteOtherCoMaster", "a:3306")
