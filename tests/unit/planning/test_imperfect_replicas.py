"""Plans for clusters with delayed, stopped, downtimed or upgraded replicas."""

from __future__ import annotations

import pytest

from services.model.instance import CheckOutcome, ThreadState
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_promotion
from services.planning.failover.rehearsal import rehearse
from services.planning.failover.replanning import can_skip_slow_replica
from services.planning.frozen_cluster import FrozenCluster
from tests.unit.planning.builders import (
    LOSSLESS,
    acknowledging,
    key,
    master,
    plan_of,
    refusal_of,
    replica,
    shorten_gtids,
)

STOPPED = {"applier_state": ThreadState.STOPPED}
UNUSABLE_AS_SOURCE = [
    {"sql_delay_seconds": 3600},
    STOPPED,
    {**STOPPED, "last_sql_errno": 1062},
    {"has_replication_filters": True},
]


@pytest.mark.parametrize("facts", UNUSABLE_AS_SOURCE)
def test_unobtainable_transactions_block_a_failover_only_if_possibly_acknowledged(facts):
    failed, other = master(**LOSSLESS), acknowledging("b")
    plan = plan_of(failed, replica("a", "m:1-5", "m:6", **facts), other)
    assert (plan.successor, plan.abandoned) == (key("b"), "")
    ahead = acknowledging("a", "m:1-5", "m:6", **facts)
    assert refusal_of(failed, ahead, other).way.endswith("--accept-loss`")
    assert shorten_gtids(plan_of(failed, ahead, other, forced=True).abandoned) == "m:6"
    plan_of(master(**{**LOSSLESS, "semi_sync_master_wait_count": 2}), ahead, other)


def test_without_semi_sync_a_stopped_sql_thread_with_any_surplus_must_be_started():
    refusal = refusal_of(master(), replica("a", "m:1-5", "m:6", **STOPPED), replica("b"))
    assert refusal.way.startswith("run `orchestray -c start-replica -i a:3306`")
    assert not plan_of(master(), replica("a", "m:1-4", "m:5", **STOPPED), replica("b")).abandoned
    assert not plan_of(master(), replica("a", "m:1-5", "m:6", **STOPPED)).abandoned  # it is started


@pytest.mark.parametrize(
    "facts",
    [
        {"sql_delay_seconds": 3600},
        {"has_replication_filters": True},
        {"log_replica_updates_enabled": False, "promotion_rule": "must_not"},
    ],
)
def test_a_stopped_replica_that_could_not_supply_its_surplus_anyway_holds_nothing_up(facts):
    plan = plan_of(master(), replica("a", "m:1-5", "m:6", **STOPPED, **facts), replica("b"))
    assert any("a:3306 still has m:6 in its relay log" in shorten_gtids(text) for text in plan.consequences)


@pytest.mark.parametrize("facts", [facts for facts in UNUSABLE_AS_SOURCE if facts != STOPPED])
def test_without_semi_sync_a_small_loss_is_reported_and_a_large_one_refused(facts):
    plan = plan_of(master(), replica("a", "m:1-5", "m:6-1005", **facts), replica("b"))
    assert (shorten_gtids(plan.abandoned), set(plan.left_out)) == ("m:6-1005", {key("a")})
    refusal_of(master(), replica("a", "m:1-5", "m:6-1006", **facts), replica("b"))


def test_an_upgraded_replica_that_is_ahead_is_promoted_only_to_save_acknowledged_writes():
    failed, older = (
        master(version="8.0.33", **LOSSLESS),
        [acknowledging(name, version="8.0.33") for name in "bc"],
    )
    plan = plan_of(failed, replica("a", "m:1-6"), *older)
    assert (plan.successor, set(plan.left_out)) == (key("b"), {key("a")})
    plan = plan_of(failed, acknowledging("a", "m:1-6"), *older)
    assert (plan.successor, set(plan.left_out)) == (key("a"), {key("b"), key("c")})


def test_the_refusal_for_a_killed_replica_stays_the_same_from_its_first_failed_check():
    """The check that the kill interrupts loses its connection. That is no sign of a network fault."""

    def refusal(outcome):
        gone = acknowledging("a", relay_log_recovery=True, last_check_outcome=outcome)
        return str(refusal_of(master(**LOSSLESS), acknowledging("b"), gone=[gone]))

    assert refusal(CheckOutcome.LOST) == refusal(CheckOutcome.REFUSED)
    assert "repair the network" not in refusal(CheckOutcome.REFUSED)
    assert "repair the network" in refusal(CheckOutcome.UNREACHABLE)


def test_a_downtimed_replica_is_the_last_choice():
    downtimed = replica("a", "m:1-6", is_downtimed=True, promotion_rule="prefer")
    plan = plan_of(master(), downtimed, replica("b"))
    assert (plan.successor, plan.abandoned) == (key("b"), "")
    assert plan_of(master(), downtimed).successor == key("a")


def test_a_downtime_protects_the_stopped_sql_thread_of_the_only_replica():
    plan_of(master(), replica("a", "m:1-5", "m:6", **STOPPED))
    protected = replica("a", "m:1-5", "m:6", is_downtimed=True, **STOPPED)
    assert refusal_of(master(), protected).way.endswith("--accept-loss`")
    assert not plan_of(master(), protected, forced=True).abandoned


def test_the_replicas_of_a_lost_replica_are_lost():
    below = replica("c", master_key=key("b")), replica("d", master_key=key("c"))
    frozen = FrozenCluster(
        cluster_id="c", failed=master(), reachable=(replica("a"),), unreachable=(replica("b"),), below=below
    )
    assert set(plan_promotion(frozen, PromotionPolicy()).left_out) == set(map(key, "bcd"))


def test_a_slow_replica_is_waited_for_only_if_it_may_have_committed_writes():
    def is_skipped(failed, slow):
        frozen = FrozenCluster(
            cluster_id="c", failed=failed, reachable=(slow, acknowledging("b")), unreachable=()
        )
        return can_skip_slow_replica(slow.key, frozen, PromotionPolicy())

    assert is_skipped(master(), replica("a", "m:1", "m:2-5"))
    assert is_skipped(master(**LOSSLESS), replica("a", "m:1", "m:2-6"))
    assert not is_skipped(master(**LOSSLESS), acknowledging("a", "m:1", "m:2-6"))
    assert not is_skipped(master(), replica("a", "m:1", "m:2-6"))


@pytest.mark.parametrize("setting", [{"relay_log_recovery": True}, {"sync_binlog": 0}])
def test_the_rehearsal_names_settings_that_limit_the_guarantee(setting):
    replicas = [acknowledging("a", **setting), acknowledging("b", sync_relay_log=10_000, sync_binlog=1)]
    (caveat,) = rehearse("c", master(**LOSSLESS), replicas, PromotionPolicy()).caveats
    assert caveat.startswith(*setting) and "on a:3306:" in caveat
