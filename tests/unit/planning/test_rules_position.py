"""Recovery without GTID, as stories: only what is mapped exactly is re-pointed."""

from __future__ import annotations

from typing import Any

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.dead_master import plan_drain
from services.planning.failover.frozen_cluster import FrozenCluster
from services.planning.plan import FailoverPlan, RefusalCode
from services.planning.step_kinds import StepKind
from tests.unit.planning.stories import (
    LOSSLESS,
    decide,
    key,
    master,
    one,
    plan_of,
    promotable,
    refusal_of,
    steps,
)
from tests.unit.planning.stories import replica as gtid_replica


def at(text: str) -> BinlogCoordinates:
    return BinlogCoordinates.parse(text)


def replica(name: str, executed: str = "binlog.000003:500", read: str = "", **facts: Any) -> Instance:
    """``self_coordinates``: where its own binary log ends."""
    usual = {
        "using_oracle_gtid": False,
        "gtid_mode": "OFF",
        "exec_coordinates": at(executed),
        "read_coordinates": at(read or executed),
        "self_coordinates": at(f"{name}.000001:777"),
    }
    return gtid_replica(name, "", "", **{**usual, **facts})


def drained(*names: str, **more: Any) -> PromotionPolicy:
    return PromotionPolicy(drained=frozenset(key(name) for name in names), **more)


def test_everybody_is_drained_before_anything_is_compared() -> None:
    frozen = FrozenCluster(
        cluster_id="c", failed=master(), reachable=(replica("a"), replica("b")), unreachable=()
    )
    plan = plan_drain(frozen, PromotionPolicy(), first_step=100)
    assert plan is not None
    assert [(step.kind, step.by_position, step.required) for step in plan.steps] == [
        (StepKind.DRAIN, True, False)
    ] * 2
    by_gtid = FrozenCluster(cluster_id="c", failed=master(), reachable=(gtid_replica("a"),), unreachable=())
    assert plan_drain(by_gtid, PromotionPolicy(), first_step=100) is None


def test_rule_2_the_most_advanced_is_promoted_and_its_equals_begin_where_its_log_ends() -> None:
    ahead, equal = replica("b", "binlog.000004:200"), replica("c", "binlog.000004:200")
    plan = plan_of(master(), replica("a"), ahead, equal, policy=drained("a", "b", "c"))
    assert plan.successor == key("b")
    repoint = one(plan, StepKind.REPOINT)
    assert (repoint.instance, repoint.source, repoint.place) == (key("c"), key("b"), "b.000001:777")
    assert set(plan.left_out) == {key("a")}
    assert "up to binlog.000003:500" in plan.left_out[key("a")]
    checks = [step.place for step in steps(plan, StepKind.VERIFY)]
    assert checks == ["b.000001:777", ""]
    before, opening = steps(plan, StepKind.VERIFY)[0], one(plan, StepKind.OPEN)
    assert before.stage < opening.stage
    assert steps(plan, StepKind.COVER) == []
    assert one(plan, StepKind.DIAL_OLD_MASTER).by_position


def test_files_are_ordered_by_number() -> None:
    plan = plan_of(
        master(),
        replica("a", "binlog.999999:500"),
        replica("b", "binlog.1000000:4"),
        policy=drained("a", "b"),
    )
    assert plan.successor == key("b")


def test_rule_1_what_is_left_after_draining_is_no_whole_transaction() -> None:
    torn = replica("a", "binlog.000003:500", "binlog.000003:900")
    plan = plan_of(master(), torn, replica("b"), policy=drained("a", "b"))
    assert plan.left_out == {}
    assert steps(plan, StepKind.DRAIN) == []


def test_rule_1_one_that_could_not_execute_what_it_retrieved_holds_it_all_the_same() -> None:
    stuck = replica("a", "binlog.000003:500", "binlog.000003:900", semi_sync_replica_enabled=True)
    policy = drained("b", undrainable=frozenset({key("a")}))
    refused = refusal_of(master(**LOSSLESS), stuck, replica("b"), policy=policy)
    assert (refused.cause.code, promotable(refused)) == (RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES, [])
    behind = refusal_of(master(**LOSSLESS), stuck, replica("b", "binlog.000003:899"), policy=policy)
    assert promotable(behind) == []
    plan = plan_of(master(**LOSSLESS), stuck, replica("b", "binlog.000003:900"), policy=policy)
    assert (plan.successor, set(plan.left_out)) == (key("b"), {key("a")})


def test_rule_2_what_the_most_advanced_may_not_be_promoted_with_is_not_given_up() -> None:
    ahead = replica("a", "binlog.000004:900", promotion_rule="must_not")
    assert (
        refusal_of(master(), ahead, replica("b"), policy=drained("a", "b")).cause.code
        is RefusalCode.BACKLOG_UNAVAILABLE
    )


def test_rule_3_and_11_hold_without_gtid() -> None:
    gone = replica("b", semi_sync_replica_enabled=True)
    lossless = master(**LOSSLESS)
    assert (
        refusal_of(lossless, replica("a"), gone=[gone], policy=drained("a")).cause.code
        is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    )
    assert steps(plan_of(lossless, replica("a"), policy=drained("a")), StepKind.SEMI_SYNC_SOURCE)


def test_rule_10_places_of_different_logs_cannot_be_compared() -> None:
    refused = refusal_of(master(), replica("a", "other.000009:4"), replica("b"), policy=drained("a", "b"))
    assert promotable(refused) == []


def test_rule_10_the_loss_is_told_as_far_as_it_is_known() -> None:
    failed = master(self_coordinates=at("binlog.000003:900"))
    refused = refusal_of(failed, replica("a", promotion_rule="must_not"), policy=drained("a"))
    assert "from binlog.000003:500 up to binlog.000003:900" in refused.loss


def test_one_by_gtid_among_others_is_the_only_candidate() -> None:
    decided = decide(master(), replica("a"), gtid_replica("b"))
    assert isinstance(decided, FailoverPlan)
    assert decided.successor == key("b")
