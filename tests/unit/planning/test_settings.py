"""How the promotion settings affect a failover plan."""

from __future__ import annotations

import pytest

from services.planning.eligibility import PromotionPolicy
from services.planning.plan import point_of_no_return
from services.planning.step_kinds import StepKind
from tests.support.messages import mentions
from tests.unit.planning.builders import (
    LOSSLESS,
    acknowledging,
    key,
    master,
    plan_of,
    promotable,
    reasons,
    refusal_of,
    replica,
    stage_summaries,
    steps,
)

LIMIT = PromotionPolicy(lag_limit_seconds=120)


# FailMasterPromotionOnLagMinutes


def test_a_replica_that_lags_by_the_limit_is_not_promoted() -> None:
    at_limit, under_limit = (
        replica("a", replication_lag_seconds=120),
        replica("b", replication_lag_seconds=119),
    )
    plan = plan_of(master(), at_limit, under_limit, policy=LIMIT)
    assert promotable(plan) == ["b"]
    assert mentions(reasons(plan, "a"), "FailMasterPromotionOnLagMinutes", "120 s")
    assert promotable(plan_of(master(), at_limit, under_limit)) == ["a", "b"], "no limit is set"


def test_failover_is_refused_naming_the_setting_if_all_replicas_lag() -> None:
    refusal = refusal_of(master(), replica("a", replication_lag_seconds=3600), policy=LIMIT)
    assert "FailMasterPromotionOnLagMinutes" in refusal.reason


def test_lag_is_measured_as_of_the_masters_failure() -> None:
    """Heartbeat lag grows while the master is down, so an hour of waiting is not an hour of lag."""
    waiting = replica("a", replication_lag_seconds=3605, checked_at=3699.0)
    assert plan_of(master(seen_at=99.0), waiting, policy=LIMIT).successor == key("a")
    assert refusal_of(master(seen_at=0.0), waiting, policy=LIMIT), "the time of the failure is unknown"


def test_an_unknown_lag_does_not_prevent_a_promotion() -> None:
    assert plan_of(master(), replica("a", replication_lag_seconds=None), policy=LIMIT).successor == key("a")


# PreventCrossDataCenterMasterFailover, PreventCrossRegionMasterFailover, promotion rules


@pytest.mark.parametrize(
    ("policy", "place", "named"),
    [
        (PromotionPolicy(prevent_cross_data_center=True), "data_center", "PreventCrossDataCenter"),
        (PromotionPolicy(prevent_cross_region=True), "region", "PreventCrossRegion"),
    ],
)
def test_a_remote_replica_is_not_promoted_but_supplies_its_extra_transactions(
    policy: PromotionPolicy, place: str, named: str
) -> None:
    here, there = {place: "here"}, {place: "there"}
    near, far = replica("a", "m:1-5", **here), replica("b", "m:1-7", promotion_rule="prefer", **there)
    plan = plan_of(master(**here), near, far, policy=policy)
    assert plan.successor == key("a")
    assert [step.source for step in steps(plan, StepKind.FETCH_MISSING)] == [key("b")]
    assert named in reasons(plan, "b")
    assert plan_of(master(**here), near, far).successor == key("b")
    assert named in refusal_of(master(**here), far, policy=policy).reason


def test_a_preferred_remote_replica_ranks_before_a_neutral_local_one() -> None:
    plan = plan_of(master(), replica("a"), replica("b", promotion_rule="prefer", data_center="there"))
    assert promotable(plan) == ["b", "a"]
    both = [
        replica(name, promotion_rule="prefer", data_center=at) for name, at in (("a", "there"), ("b", "here"))
    ]
    assert promotable(plan_of(master(), *both)) == ["b", "a"], "among the preferred the nearer one"


def test_a_prefer_not_replica_is_promoted_only_as_a_last_resort() -> None:
    reluctant = replica("a", "m:1-7", promotion_rule="prefer_not")
    assert plan_of(master(), reluctant, replica("b", data_center="there")).successor == key("b")
    assert plan_of(master(), reluctant, replica("b", promotion_rule="must_not")).successor == key("a")


# ApplyMySQLPromotionAfterMasterFailover, MasterFailoverDetachReplicaMasterHost


def test_an_unapplied_promotion_makes_no_server_writable_but_deposes_the_master() -> None:
    policy = PromotionPolicy(apply_promotion=False)
    replicas = (acknowledging("a", "m:1-5", "m:4-6", promotion_rule="prefer"), acknowledging("b", "m:1-7"))
    plan = plan_of(master("m:1-7", **LOSSLESS), *replicas, policy=policy)
    assert stage_summaries(plan) == [
        "drain a (m:4-6)",
        "cover a of b (m:1-7)",
        "dial-old-master m",
        "depose m of a",
        "repoint b of a",
    ]
    assert point_of_no_return(plan.steps).kind is StepKind.DEPOSE
    assert not any(step.semi_sync_replica for step in plan.steps)
    assert "ApplyMySQLPromotionAfterMasterFailover is false" in " ".join(plan.notes)


def test_the_successor_is_detached_only_if_it_keeps_its_source() -> None:
    kept = PromotionPolicy(apply_promotion=False, detach_promoted=True)
    assert stage_summaries(plan_of(master(), replica("a"), policy=kept))[-1] == "detach a of m"
    forgotten = plan_of(master(), replica("a"), policy=PromotionPolicy(detach_promoted=True))
    assert not steps(forgotten, StepKind.DETACH), "there is nothing left to detach"
    assert point_of_no_return(forgotten.steps).kind is StepKind.MAKE_WRITABLE
