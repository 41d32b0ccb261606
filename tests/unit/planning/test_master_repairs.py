"""Repair plans for read-only masters and dead co-masters."""

from __future__ import annotations

from dataclasses import replace

from services.model.keys import InstanceKey
from services.model.records.cluster_record import ClusterRecord, Member, Role
from services.planning.eligibility import restrict_to_co_master
from services.planning.operations.read_only_master import plan_make_writable
from services.planning.plan import RefusalCode
from services.planning.relocation.orphans import NO_ROUNDS
from services.planning.step_kinds import StepKind
from tests.support.messages import mentions
from tests.unit.planning.builders import (
    DEFAULT_POLICY,
    key,
    master,
    plan_of,
    refusal_of,
    replica,
    servers_of,
)

RECORDED = ClusterRecord(master=key("m"), members=(Member(key=key("m"), role=Role.MASTER),))


def test_a_read_only_master_is_made_writable() -> None:
    plan = plan_make_writable(
        key("m"), servers_of(master(read_only=True, cluster_record=RECORDED)), NO_ROUNDS
    )
    assert [step.kind for step in plan.steps] == [StepKind.MAKE_WRITABLE]
    assert plan.successor == key("m")


def test_a_deposed_or_detached_master_stays_read_only() -> None:
    deposed = plan_make_writable(
        key("m"), servers_of(master(read_only=True)), NO_ROUNDS
    )  # the record names another master
    detached = master(read_only=True, master_key=InstanceKey("//x", 3306), cluster_record=RECORDED)
    left = plan_make_writable(key("m"), servers_of(detached), NO_ROUNDS)
    assert not deposed.steps and not left.steps
    assert "not the recorded" in deposed.left_out[key("m")]
    assert "was left read-only" in str(left.left_out)


def test_a_dead_co_master_is_replaced_by_its_peer_if_required_or_writable() -> None:
    """The co-master is chosen if the policy requires it or it is already writable; otherwise the best replica
    is.
    """
    failed = master(master_key=key("a"))
    read_only_co_master, better = replica("a"), replica("b", promotion_rule="prefer")
    for other, must, chosen in (
        (read_only_co_master, True, "a"),
        (read_only_co_master, False, "b"),
        (replica("a", read_only=False, super_read_only=False), False, "a"),
    ):
        policy = restrict_to_co_master(
            replace(failed, is_co_master=True),
            (other, better),
            replace(DEFAULT_POLICY, must_promote_co_master=must),
        )
        assert plan_of(failed, other, better, policy=policy).successor == key(chosen)
    policy = restrict_to_co_master(
        replace(failed, is_co_master=True), (better,), replace(DEFAULT_POLICY, must_promote_co_master=True)
    )
    refusal = refusal_of(failed, better, policy=policy)
    assert refusal.cause.code is RefusalCode.NO_ELIGIBLE_REPLICA
    assert mentions(refusal.reason, "CoMasterRecoveryMustPromoteOtherCoMaster", "a:3306")
