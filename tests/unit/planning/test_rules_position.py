"""Recovery without GTID: a replica is repointed only if its position on the new master is known exactly."""

from __future__ import annotations

from typing import Any

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_drain
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import FailoverPlan, RefusalCode
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import (
    LOSSLESS,
    decide,
    key,
    master,
    only_step,
    plan_of,
    promotable,
    refusal_of,
    steps,
)
from tests.unit.planning.builders import replica as gtid_replica


def at(text: str) -> BinlogCoordinates:
    return BinlogCoordinates.parse(text)


def replica(name: str, executed: str = "binlog.000003:500", read: str = "", **facts: Any) -> Instance:
    """Build a replica without GTID. Its ``self_coordinates`` are the end of its own binary log."""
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


def test_all_relay_logs_are_applied_before_positions_are_compared() -> None:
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


def test_the_most_advanced_replica_is_promoted_and_equal_ones_start_at_its_log_end() -> None:
    ahead, equal = replica("b", "binlog.000004:200"), replica("c", "binlog.000004:200")
    plan = plan_of(master(), replica("a"), ahead, equal, policy=drained("a", "b", "c"))
    assert plan.successor == key("b")
    repoint = only_step(plan, StepKind.REPOINT)
    assert (repoint.instance, repoint.source, repoint.place) == (key("c"), key("b"), "b.000001:777")
    assert set(plan.left_out) == {key("a")}
    assert "up to binlog.000003:500" in plan.left_out[key("a")]
    checks = [step.place for step in steps(plan, StepKind.VERIFY)]
    assert checks == ["b.000001:777", ""]
    before, make_writable = steps(plan, StepKind.VERIFY)[0], only_step(plan, StepKind.MAKE_WRITABLE)
    assert before.stage < make_writable.stage
    assert steps(plan, StepKind.FETCH_MISSING) == []
    assert only_step(plan, StepKind.RECHECK_OLD_MASTER).by_position


def test_binary_log_files_are_ordered_numerically() -> None:
    plan = plan_of(
        master(),
        replica("a", "binlog.999999:500"),
        replica("b", "binlog.1000000:4"),
        policy=drained("a", "b"),
    )
    assert plan.successor == key("b")


def test_a_partial_transaction_left_after_draining_is_ignored() -> None:
    torn = replica("a", "binlog.000003:500", "binlog.000003:900")
    plan = plan_of(master(), torn, replica("b"), policy=drained("a", "b"))
    assert plan.left_out == {}
    assert steps(plan, StepKind.DRAIN) == []


def test_the_unapplied_relay_log_of_a_stuck_replica_still_counts() -> None:
    stuck = replica("a", "binlog.000003:500", "binlog.000003:900", semi_sync_replica_enabled=True)
    policy = drained("b", undrainable=frozenset({key("a")}))
    refused = refusal_of(master(**LOSSLESS), stuck, replica("b"), policy=policy)
    assert (refused.cause.code, promotable(refused)) == (RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES, [])
    behind = refusal_of(master(**LOSSLESS), stuck, replica("b", "binlog.000003:899"), policy=policy)
    assert promotable(behind) == []
    plan = plan_of(master(**LOSSLESS), stuck, replica("b", "binlog.000003:900"), policy=policy)
    assert (plan.successor, set(plan.left_out)) == (key("b"), {key("a")})


def test_failover_is_refused_if_the_most_advanced_replica_is_ineligible() -> None:
    ahead = replica("a", "binlog.000004:900", promotion_rule="must_not")
    assert (
        refusal_of(master(), ahead, replica("b"), policy=drained("a", "b")).cause.code
        is RefusalCode.BACKLOG_UNAVAILABLE
    )


def test_the_semi_sync_rules_also_apply_without_gtid() -> None:
    gone = replica("b", semi_sync_replica_enabled=True)
    lossless = master(**LOSSLESS)
    assert (
        refusal_of(lossless, replica("a"), gone=[gone], policy=drained("a")).cause.code
        is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    )
    assert steps(plan_of(lossless, replica("a"), policy=drained("a")), StepKind.SEMI_SYNC_SOURCE)


def test_positions_in_differently_named_binary_logs_cannot_be_compared() -> None:
    refused = refusal_of(master(), replica("a", "other.000009:4"), replica("b"), policy=drained("a", "b"))
    assert promotable(refused) == []


def test_the_loss_is_reported_as_a_range_of_binlog_positions() -> None:
    failed = master(self_coordinates=at("binlog.000003:900"))
    refused = refusal_of(failed, replica("a", promotion_rule="must_not"), policy=drained("a"))
    assert "from binlog.000003:500 up to binlog.000003:900" in refused.loss


def test_a_gtid_replica_is_promoted_over_one_without_gtid() -> None:
    decided = decide(master(), replica("a"), gtid_replica("b"))
    assert isinstance(decided, FailoverPlan)
    assert decided.successor == key("b")
