"""The recovery rules of docs/concepts/failover.md, as far as the planner enforces them."""

from __future__ import annotations

import pytest

from services.model.channel import Channel
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY
from services.model.lossless import why_not_lossless
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_freeze, plan_promotion
from services.planning.failover.rehearsal import rehearse
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import Cause, FailoverPlan, Refusal, RefusalCode, SemiSync
from services.planning.step_kinds import StepKind
from tests.support.messages import mentions
from tests.unit.planning.builders import (
    LOSSLESS,
    UUIDS,
    acknowledging,
    decide,
    key,
    master,
    missing,
    only_step,
    plan_of,
    promotable,
    reasons,
    refusal_of,
    replica,
    shorten_gtids,
    stage_summaries,
    steps,
    transactions,
)


def test_a_lossless_failover_plan_has_all_stages_in_order() -> None:
    """Replica a must be promoted, so it first fetches the transactions that are only in b's relay log."""
    plan = plan_of(
        master("m:1-7", **LOSSLESS),
        acknowledging("a", "m:1-5", "m:4-6", promotion_rule="must"),
        acknowledging("b", "m:1-6", "m:5-8"),
        acknowledging("c", "m:1-6", "m:5-6"),
    )
    assert stage_summaries(plan) == [
        "drain a (m:4-6), drain b (m:5-8)",
        "cover a of b (m:1-8)",
        "dial-old-master m, semi-sync-source a",
        "open a",
        "depose m of a, repoint b of a, repoint c of a",
        "forget-source a",
        "verify a",
    ]
    assert [step.number for step in plan.steps] == list(range(100, 111))
    assert (plan.cluster_id, plan.subject, plan.successor) == ("c", key("m"), key("a"))
    assert dict(plan.left_out) == {}


@pytest.mark.parametrize(
    ("code", "number"),
    [
        (RefusalCode.ACKNOWLEDGED_WRITES_MISSING, 1),
        (RefusalCode.NO_ELIGIBLE_REPLICA, 2),
        (RefusalCode.BACKLOG_UNAVAILABLE, 2),
        (RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES, 3),
        (RefusalCode.TOPOLOGY_CHANGED, 6),
        (RefusalCode.NOT_COMPARABLE, 10),
        (RefusalCode.WRITE_GATE, 10),
    ],
)
def test_a_refusal_names_its_rule(code: RefusalCode, number: int) -> None:
    assert Refusal(cause=Cause(code, "why")).rule == f"rule {number}"


# Rule 1: an acknowledged transaction may exist only in a relay log


def test_the_candidate_applies_its_relay_log_before_any_other_step() -> None:
    plan = plan_of(master("m:1-5"), replica("a", "m:1-5", "m:3-9"))
    drain = only_step(plan, StepKind.DRAIN)
    assert (drain.instance, shorten_gtids(drain.gtid_set), drain.required) == (key("a"), "m:3-9", True)
    assert drain.stage < min(step.stage for step in plan.steps if step is not drain)


def test_a_fully_applied_relay_log_needs_no_drain_step() -> None:
    assert steps(plan_of(master(), replica("a", "m:1-5", "m:1-5")), StepKind.DRAIN) == []


def test_a_replica_that_cannot_drain_yields_to_one_with_the_same_transactions() -> None:
    policy = PromotionPolicy(undrainable=frozenset({key("a")}))
    plan = plan_of(master(), replica("a", "m:1-5", "m:6"), replica("b", "m:1-5", "m:6"), policy=policy)
    assert plan.successor == key("b")
    assert [step.instance for step in steps(plan, StepKind.DRAIN)] == [key("b")]
    assert "a" not in promotable(plan)
    assert "in time" in reasons(plan, "a")


def test_failover_is_refused_if_only_a_stuck_replica_has_an_acknowledged_write() -> None:
    policy = PromotionPolicy(undrainable=frozenset({key("a")}))
    refusal = refusal_of(
        master(**LOSSLESS), acknowledging("a", "m:1-5", "m:6"), acknowledging("b", "m:1-5"), policy=policy
    )
    assert refusal.cause.code is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    assert "cannot fetch" in reasons(refusal, "b")
    assert missing(refusal, "b") == "m:6"


def test_a_replica_that_cannot_drain_still_supplies_its_executed_transactions() -> None:
    policy = PromotionPolicy(undrainable=frozenset({key("a")}))
    plan = plan_of(master(), replica("a", "m:1-6", "m:7"), replica("b", "m:1-5", "m:7"), policy=policy)
    cover = only_step(plan, StepKind.FETCH_MISSING)
    assert (cover.instance, cover.source, shorten_gtids(cover.gtid_set)) == (key("b"), key("a"), "m:1-6")
    assert [step.instance for step in steps(plan, StepKind.DRAIN)] == [key("b")]


def test_failover_is_refused_if_a_replica_restart_discarded_its_relay_log() -> None:
    """The replica had retrieved the transactions at its last poll, so it may have acknowledged them."""
    was, now = acknowledging("a", "m:1-5", "m:1-9"), acknowledging("a", "m:1-5", "m:1-5")

    def decided(*others: Instance, forced: bool = False) -> FailoverPlan | Refusal:
        frozen = FrozenCluster(
            cluster_id="c", failed=master(**LOSSLESS), reachable=(now, *others), unreachable=(), seen=(was,)
        )
        return plan_promotion(frozen, PromotionPolicy(forced=forced))

    refused = decided(acknowledging("b", "m:1-8"))
    assert isinstance(refused, Refusal)
    assert refused.cause.code is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    assert mentions(refused.reason, "a:3306", "discarded")
    assert refused.cause.unreachable == ()
    assert isinstance(decided(acknowledging("b", "m:1-9")), Refusal), "it may have had more since its poll"
    assert isinstance(decided(acknowledging("b", "m:1-8"), forced=True), FailoverPlan)


def test_failover_is_refused_if_acknowledged_writes_are_on_no_replica() -> None:
    """The replica that had the transactions restarted with an empty relay log, and has been polled since."""
    replicas = acknowledging("a", "m:1-5"), acknowledging("b", "m:1-4")
    refused = refusal_of(master("m:1-7", **LOSSLESS), *replicas)
    assert refused.cause.code is RefusalCode.ACKNOWLEDGED_WRITES_MISSING
    assert mentions(shorten_gtids(refused.reason), "still has", "m:6-7", "m:3306"), (
        "it is gone, not just out of reach"
    )
    assert "--accept-loss" in refused.way
    plan_of(master("m:1-7", **LOSSLESS), *replicas, forced=True)
    plan_of(master("m:1-7"), *replicas)  # without semi-sync no replica was waited for
    plan_of(master("m:1-7", **LOSSLESS), *replicas, acknowledging("c", "m:1-4", "m:5-7"))


# Rule 2: candidates are compared by inclusion of their retrieved and executed sets, ignoring errant GTIDs


def test_the_most_advanced_replica_is_promoted() -> None:
    assert plan_of(master(), replica("a", "m:1-5"), replica("b", "m:1-6")).successor == key("b")


def test_retrieved_transactions_count_as_much_as_executed_ones() -> None:
    assert plan_of(master(), replica("a", "m:1-6"), replica("b", "m:1-4", "m:5-7")).successor == key("b")


def test_candidates_are_compared_by_gtid_set_not_by_transaction_count() -> None:
    """The 100 errant transactions of b do not outweigh the one additional master transaction of a."""
    plan = plan_of(master(), replica("a", "m:1-6"), replica("b", "m:1-5 b:1-100"))
    assert plan.successor == key("a")


def test_a_replica_with_errant_transactions_ranks_after_an_equal_one() -> None:
    plan = plan_of(master(), replica("a", "m:1-5 a:1-3"), replica("b", "m:1-5"))
    assert plan.successor == key("b")
    assert promotable(plan) == ["b", "a"]
    assert "has errant transactions" in reasons(plan, "a")
    (ranked,) = (ranked for ranked in plan.ranking if ranked.key == key("a"))
    assert shorten_gtids(ranked.errant) == "a:1-3"


def test_errant_transactions_are_not_fetched_by_the_successor() -> None:
    assert steps(plan_of(master(), replica("a", "m:1-5 a:1-3"), replica("b")), StepKind.FETCH_MISSING) == []


def test_transactions_with_the_masters_uuid_are_never_errant() -> None:
    """Only one replica executed m:6, after the master's last poll, but the GTID has the master's UUID."""
    plan = plan_of(master("m:1-5"), replica("a", "m:1-5"), replica("b", "m:1-6"))
    assert plan.successor == key("b")
    assert all(not ranked.errant for ranked in plan.ranking)


def test_the_uuid_of_a_never_polled_master_is_taken_from_its_replicas() -> None:
    never = master("", server_uuid="", seen_at=0.0)
    plan = plan_of(never, replica("a", "m:1-5"), replica("b", "m:1-7"))
    assert plan.successor == key("b")
    assert all(not ranked.errant for ranked in plan.ranking)


def test_transactions_of_an_earlier_master_are_not_errant() -> None:
    plan = plan_of(master("x:1-9 m:1-5"), replica("a", "x:1-9 m:1-5"), replica("b", "x:1-9 m:1-5"))
    assert all(not ranked.errant for ranked in plan.ranking)


def test_a_transaction_on_two_replicas_is_not_errant() -> None:
    """Whichever server originated the transaction, both replicas would have to lose it."""
    plan = plan_of(master(), replica("a", "m:1-5 x:1"), replica("b", "m:1-5 x:1"), replica("c", "m:1-5"))
    assert plan.successor == key("a")
    assert all(not ranked.errant for ranked in plan.ranking)
    assert "catches up 1 transaction" in reasons(plan, "c")


@pytest.mark.parametrize(
    ("facts", "policy", "why"),
    [
        ({"promotion_rule": "must_not"}, PromotionPolicy(), "promotion rule must_not"),
        ({}, PromotionPolicy(ignores=lambda k: k == key("b")), "matches PromotionIgnoreHostnameFilters"),
        (
            {"data_center": "there"},
            PromotionPolicy(prevent_cross_data_center=True),
            "PreventCrossDataCenterMasterFailover",
        ),
        ({"region": "far"}, PromotionPolicy(prevent_cross_region=True), "PreventCrossRegionMasterFailover"),
        ({}, PromotionPolicy(unfit={key("b"): "it could not be prepared"}), "it could not be prepared"),
        ({"channels": (Channel(numbers_anonymous=True),)}, PromotionPolicy(), "ASSIGN_GTIDS_TO_ANONYMOUS"),
        ({"channels": (Channel(name="east"), Channel(name="west"))}, PromotionPolicy(), "several sources"),
    ],
)  # fmt: skip
def test_the_successor_first_catches_up_from_an_ineligible_replica_that_is_ahead(
    facts: dict[str, object], policy: PromotionPolicy, why: str
) -> None:
    plan = plan_of(master(), replica("a", "m:1-5"), replica("b", "m:1-5", "m:6-8", **facts), policy=policy)
    assert plan.successor == key("a")
    assert why in reasons(plan, "b")
    assert promotable(plan) == ["a"]
    assert stage_summaries(plan)[:2] == ["drain b (m:6-8)", "cover a of b (m:1-8)"]
    assert only_step(plan, StepKind.FETCH_MISSING).stage < only_step(plan, StepKind.MAKE_WRITABLE).stage


def test_a_delayed_replica_is_not_promoted() -> None:
    plan = plan_of(master(), replica("a", "m:1-5"), replica("b", "m:1-5", sql_delay_seconds=3600))
    assert plan.successor == key("a")
    assert promotable(plan) == ["a"]
    assert mentions(reasons(plan, "b"), "delayed", "3600 s")


def test_the_successor_first_catches_up_from_a_briefly_delayed_replica() -> None:
    delayed = replica("b", "m:1-3", "m:4-9", sql_delay_seconds=5)
    plan = plan_of(master(), replica("a", "m:1-8"), delayed)
    assert stage_summaries(plan)[:2] == ["drain b (m:4-9)", "cover a of b (m:1-9)"]


@pytest.mark.parametrize(
    ("facts", "why"),
    [
        ({"log_bin_enabled": False}, "has no binary log"),
        ({"has_replication_filters": True}, "has replication filters"),
        ({"log_replica_updates_enabled": False}, "does not log replicated transactions"),
    ],
)
def test_failover_is_refused_if_the_only_replica_with_a_write_cannot_be_a_source(
    facts: dict[str, object], why: str
) -> None:
    refusal = refusal_of(
        master(**LOSSLESS), acknowledging("a", "m:1-5"), acknowledging("b", "m:1-6", **facts)
    )
    assert refusal.cause.code is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    assert why in reasons(refusal, "b")
    assert "cannot fetch" in reasons(refusal, "a")
    assert missing(refusal, "a") == "m:6"


def test_failover_is_refused_if_the_only_replica_with_a_write_has_purged_it() -> None:
    purged = acknowledging("b", "m:1-6", promotion_rule="must_not", gtid_purged=transactions("m:1-6"))
    refusal = refusal_of(master(**LOSSLESS), acknowledging("a", "m:1-5"), purged)
    assert "cannot fetch" in reasons(refusal, "a")
    assert missing(refusal, "a") == "m:6"


def test_a_replica_cannot_be_a_source_for_a_candidate_that_lacks_its_purged_gtids() -> None:
    """Replica b still has m:6 in its binary log, but has purged the errant b:1, so a would get error 1236."""
    holder = acknowledging("b", "m:1-6 b:1", promotion_rule="must_not", gtid_purged=transactions("m:1-5 b:1"))
    refusal_of(master(**LOSSLESS), acknowledging("a", "m:1-5"), holder)


def test_transactions_purged_on_one_replica_are_first_fetched_from_another() -> None:
    """Replica d has every transaction but has purged m:6, which c has. So a fetches from c, then from d."""
    plan = plan_of(
        master(),
        replica("a", "m:1-5", promotion_rule="must"),
        replica("c", "m:1-6"),
        replica("d", "m:1-8", promotion_rule="must_not", gtid_purged=transactions("m:1-6")),
    )
    assert plan.successor == key("a")
    assert stage_summaries(plan)[:2] == ["cover a of c (m:1-6)", "cover a of d (m:1-8)"]


def test_the_successor_does_not_catch_up_from_a_newer_version() -> None:
    """Replicas b and c have the same transactions, but a can replicate only from the version of c."""
    plan = plan_of(
        master(),
        replica("a", "m:1-5", promotion_rule="must", version="8.4.3"),
        replica("b", "m:1-7", version="9.7.0", promotion_rule="must_not"),
        replica("c", "m:1-7", version="8.4.3", promotion_rule="must_not"),
    )
    assert stage_summaries(plan)[0] == "cover a of c (m:1-7)"
    assert [step.source for step in steps(plan, StepKind.FETCH_MISSING)] == [key("c")]


def test_the_successor_catches_up_from_each_replica_with_unique_transactions() -> None:
    """Neither b nor c has all the transactions of the other. The candidate ends up with both sets."""
    plan = plan_of(
        master("x:1-3 m:1-5"),
        replica("a", "m:1-5", promotion_rule="prefer"),
        replica("b", "m:1-7", "x:1"),
        replica("c", "m:1-6", "x:1-2"),
    )
    assert plan.successor == key("a")
    covers = [
        (step.source.hostname, shorten_gtids(step.gtid_set)) for step in steps(plan, StepKind.FETCH_MISSING)
    ]
    assert covers == [("b", "m:1-7 x:1"), ("c", "m:1-6 x:1-2")]
    stages = [step.stage for step in steps(plan, StepKind.FETCH_MISSING)]
    assert len(set(stages)) == 2, "it catches up from one source at a time"


def test_promotion_rules_order_equally_advanced_replicas() -> None:
    rules = {"a": "prefer_not", "b": "neutral", "c": "prefer", "d": "must"}
    plan = plan_of(master(), *(replica(name, promotion_rule=rule) for name, rule in rules.items()))
    assert promotable(plan) == ["d", "c", "b", "a"]


def test_a_designated_replica_overrides_promotion_rules_but_catches_up_first() -> None:
    policy = PromotionPolicy(designated=key("a"))
    plan = plan_of(
        master(), replica("a", "m:1-5"), replica("b", "m:1-6", promotion_rule="must"), policy=policy
    )
    assert plan.successor == key("a")
    assert only_step(plan, StepKind.FETCH_MISSING).source == key("b")


def test_ties_are_broken_by_data_center_and_by_which_replicas_can_follow() -> None:
    near = plan_of(master(), replica("a", data_center="there"), replica("b", data_center="here"))
    assert near.successor == key("b")
    followed = plan_of(master(), replica("a", version="9.7.0"), replica("b", version="8.4.3"))
    assert followed.successor == key("b"), "an older server cannot replicate from a newer one"
    readable = plan_of(
        master(), replica("a", "m:1-5", gtid_purged=transactions("m:1-5")), replica("b", "m:1-5"),
        replica("c", "m:1-4", "m:5"),
    )  # fmt: skip
    assert readable.successor == key("b"), "a has purged what c would ask for"


def test_failover_is_refused_if_no_replica_is_eligible() -> None:
    refusal = refusal_of(
        master("m:1-9"), replica("a", promotion_rule="must_not"), replica("b", log_bin_enabled=False)
    )
    assert refusal.cause.code is RefusalCode.NO_ELIGIBLE_REPLICA
    assert "a:3306: promotion rule must_not" in refusal.reason
    assert mentions(refusal.reason, "b:3306", "no binary log")
    assert shorten_gtids(refusal.loss).endswith("m:6-9")


def test_failover_is_refused_if_no_replica_is_reachable() -> None:
    refusal = refusal_of(master(), gone=[replica("a")])
    assert (refusal.cause.code, refusal.ranking) == (RefusalCode.NO_ELIGIBLE_REPLICA, ())
    assert "reached" in refusal.reason


# Rule 3: nothing is promoted while transactions can still be acknowledged elsewhere


def test_failover_is_refused_if_a_semi_sync_replica_is_unreachable() -> None:
    refusal = refusal_of(
        master("m:1-6", **LOSSLESS), acknowledging("a", "m:1-5"), gone=[acknowledging("b", "m:1-5")]
    )
    assert refusal.cause.code is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    assert refusal.cause.unreachable == (key("b"),)
    assert "b:3306" in refusal.reason
    assert "`orchestray -c force-master-failover -i m:3306 --accept-loss`" in str(refusal)
    assert "at least 1 transaction" in refusal.loss
    assert "2026-11-23T08:00:00Z" in refusal.loss, "the age of the bound"
    assert shorten_gtids(refusal.loss).endswith("m:6")
    assert refusal.loss in str(refusal)


def test_an_unknown_loss_is_not_reported_as_no_loss() -> None:
    refusal = refusal_of(master("m:1-5", **LOSSLESS), acknowledging("a"), gone=[acknowledging("b")])
    assert mentions(refusal.loss, "writes after", "may be missing")
    unknown = refusal_of(master("", **LOSSLESS), acknowledging("a"), gone=[acknowledging("b")])
    assert "is unknown" in unknown.loss


def test_a_wait_count_of_two_tolerates_one_unreachable_semi_sync_replica() -> None:
    two = {**LOSSLESS, "semi_sync_master_wait_count": 2}
    assert isinstance(
        decide(master(**two), acknowledging("a"), acknowledging("b"), gone=[acknowledging("c")]), FailoverPlan
    )
    refusal = refusal_of(master(**two), acknowledging("a"), gone=[acknowledging("b"), acknowledging("c")])
    assert "b:3306, c:3306" in refusal.reason
    assert "wait count 2" in refusal.reason


def test_an_unreachable_asynchronous_replica_does_not_block_a_failover() -> None:
    plan = plan_of(master(**LOSSLESS), acknowledging("a"), gone=[replica("b")])
    assert plan.successor == key("a")
    assert set(plan.left_out) == {key("b")}
    assert "reached" in plan.left_out[key("b")]


def test_a_replica_with_semi_sync_disabled_but_still_active_counts_as_semi_sync() -> None:
    still = replica("b", semi_sync_replica_enabled=False, semi_sync_replica_status=True)
    assert (
        refusal_of(master(**LOSSLESS), acknowledging("a"), gone=[still]).cause.code
        is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    )


def test_a_never_polled_replica_counts_as_semi_sync() -> None:
    assert (
        refusal_of(master(**LOSSLESS), acknowledging("a"), gone=[replica("b", seen_at=0.0)]).cause.code
        is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    )


def test_undiscovered_semi_sync_replicas_block_a_failover() -> None:
    """The master reports two semi-sync replicas, and only a is known to be one: c is asynchronous."""
    two = {**LOSSLESS, "semi_sync_master_clients": 2}
    as_read = {"seen_at": 0.0}  # state read after the freeze has no timestamps
    refusal = refusal_of(master(**two), acknowledging("a", **as_read), replica("c", **as_read))
    assert (refusal.cause.code, refusal.cause.unreachable) == (RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES, ())
    assert mentions(refusal.reason, "2 semi-sync", "1 of", "not discovered")
    assert isinstance(decide(master(**two), acknowledging("a"), acknowledging("c")), FailoverPlan)


@pytest.mark.parametrize(
    ("setting", "complaint"),
    [
        ({"semi_sync_master_enabled": False}, "rpl_semi_sync_source_enabled is OFF"),
        ({"semi_sync_master_wait_point": "AFTER_COMMIT"}, "rpl_semi_sync_source_wait_point is AFTER_COMMIT"),
        ({"semi_sync_master_timeout_ms": 10_000}, "rpl_semi_sync_source_timeout is 10000 ms"),
        ({"semi_sync_master_wait_no_replica": False}, "rpl_semi_sync_source_wait_no_replica is OFF"),
    ],
)
def test_a_setting_that_is_not_lossless_is_named_and_blocks_a_failover_only_by_default(
    setting: dict[str, object], complaint: str
) -> None:
    failed = master(**{**LOSSLESS, **setting})
    assert complaint in why_not_lossless(failed)
    if failed.semi_sync_master_enabled:
        assert (
            "AheadReplicaWaitSeconds" in refusal_of(failed, acknowledging("a"), gone=[acknowledging("b")]).way
        )
    assert plan_of(failed, acknowledging("a"), gone=[replica("b")])
    policy = PromotionPolicy(gives_up_unreachable=True)
    plan = plan_of(failed, acknowledging("a"), gone=[acknowledging("b")], policy=policy)
    assert set(plan.left_out) == {key("b")}
    assert "reached" in plan.left_out[key("b")]


@pytest.mark.parametrize("lapse", [{"semi_sync_master_status": False}, {"semi_sync_unbroken": False}])
def test_an_unreachable_semi_sync_replica_blocks_even_after_semi_sync_lapsed(
    lapse: dict[str, object],
) -> None:
    failed = master(**{**LOSSLESS, **lapse})
    assert why_not_lossless(failed), "nothing is promised about earlier commits"
    assert (
        refusal_of(failed, acknowledging("a"), gone=[acknowledging("b")]).cause.code
        is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    )


def test_lossless_settings_are_recognized_as_lossless() -> None:
    assert why_not_lossless(master(**LOSSLESS)) == ""


def test_a_forced_failover_proceeds_without_an_unreachable_semi_sync_replica() -> None:
    plan = plan_of(master("m:1-6", **LOSSLESS), acknowledging("a"), gone=[acknowledging("b")], forced=True)
    assert plan.successor == key("a")
    assert key("b") in plan.left_out


def test_the_freeze_stops_every_io_thread_and_tolerates_unreachable_replicas() -> None:
    stopped = replica("b", receiver_state=ThreadState.STOPPED)
    running = replica("a", receiver_state=ThreadState.OTHER)
    plan = plan_freeze("c", master(), [stopped, running])
    assert stage_summaries(plan) == ["stop-receiver a, stop-receiver b"]
    assert [step.required for step in plan.steps] == [False, False]
    assert [step.undo for step in plan.steps] == ["start the IO thread", ""]
    assert plan.successor == NO_KEY


# Rule 6: every change carries the cluster's expected master


@pytest.mark.parametrize(
    ("facts", "how"),
    [
        ({"master_key": key("x")}, "b:3306 replicates from x:3306"),
        ({"master_key": NO_KEY, "using_oracle_gtid": False}, "b:3306 is no longer a replica"),
    ],
)
def test_failover_is_refused_if_a_replica_was_moved_externally(facts: dict[str, object], how: str) -> None:
    """An operator has just promoted b manually, so promoting a would create a second master."""
    refusal = refusal_of(master(), replica("a"), replica("b", **facts))
    assert refusal.cause.code is RefusalCode.TOPOLOGY_CHANGED
    assert how in refusal.reason


# Rule 9: the other replicas are repointed only after the candidate is promoted


def test_other_replicas_are_repointed_after_the_promotion_or_reported_as_left_out() -> None:
    plan = plan_of(master(), replica("a"), replica("b"), replica("c"), gone=[replica("d")])
    make_writable = only_step(plan, StepKind.MAKE_WRITABLE)
    repoints = steps(plan, StepKind.REPOINT)
    assert {step.instance for step in repoints} == {key("b"), key("c")}
    assert all(step.stage > make_writable.stage and step.source == plan.successor for step in repoints)
    assert all(not step.required for step in repoints), "a failed repoint blocks no other"
    assert {step.instance for step in repoints} | set(plan.left_out) | {plan.successor} == {
        key(name) for name in "abcd"
    }


def test_every_step_before_the_promotion_except_draining_describes_its_undo() -> None:
    plan = plan_of(master(**LOSSLESS), acknowledging("a", promotion_rule="must"), acknowledging("b", "m:1-6"))
    make_writable = only_step(plan, StepKind.MAKE_WRITABLE)
    silent = {step.kind for step in plan.steps if step.stage < make_writable.stage and not step.undo}
    assert silent <= {StepKind.DRAIN}, "draining takes nothing away"


# Rule 10: if a rule cannot be proven to hold, nothing is done


def test_failover_is_refused_in_a_mixed_mysql_and_mariadb_cluster() -> None:
    mixed = refusal_of(master(), replica("a", version="10.11.6-MariaDB", using_mariadb_gtid=True))
    assert mixed.cause.code is RefusalCode.NOT_COMPARABLE
    mariadb = refusal_of(master(version="10.11.6-MariaDB"), replica("a"))
    assert mariadb.cause.code is RefusalCode.NOT_COMPARABLE


def test_a_replica_without_gtid_is_not_promoted_among_gtid_replicas() -> None:
    plan = plan_of(master(), replica("a", using_oracle_gtid=False), replica("b"))
    assert plan.successor == key("b")
    assert promotable(plan) == ["b"]
    assert "by GTID" in reasons(plan, "a")


def test_a_replica_with_an_unparsable_gtid_set_is_not_promoted() -> None:
    plan = plan_of(master(), replica("a", executed_gtid_set="0-1-100"), replica("b"))
    assert plan.successor == key("b")
    assert "GTID sets cannot be read" in reasons(plan, "a")


def test_two_endpoints_with_the_same_server_uuid_are_not_promoted() -> None:
    plan = plan_of(
        master(), replica("a", server_uuid=UUIDS["x"]), replica("b", server_uuid=UUIDS["x"]), replica("c")
    )
    assert promotable(plan) == ["c"]
    assert "same server_uuid" in reasons(plan, "a")


def test_a_replica_sharing_its_uuid_with_an_unreachable_one_is_not_promoted() -> None:
    duplicate = replica("b", server_uuid=UUIDS["a"])
    assert "same server_uuid" in refusal_of(master(), replica("a"), gone=[duplicate]).reason


# Rule 11: the successor gets the failed master's semi-sync settings before it is made writable


def test_semi_sync_settings_are_copied_before_the_successor_is_made_writable() -> None:
    settings = {
        "semi_sync_master_enabled": True,
        "semi_sync_master_wait_point": "AFTER_COMMIT",
        "semi_sync_master_wait_count": 2,
        "semi_sync_master_timeout_ms": 1234,
        "semi_sync_master_wait_no_replica": False,
    }
    plan = plan_of(master(**settings), acknowledging("a"), acknowledging("b"), acknowledging("c"))
    step = only_step(plan, StepKind.SEMI_SYNC_SOURCE)
    assert step.semi_sync == SemiSync(
        wait_point="AFTER_COMMIT", wait_count=2, timeout_ms=1234, wait_no_replica=False
    )
    assert step.instance == plan.successor
    assert step.required
    assert step.stage < only_step(plan, StepKind.MAKE_WRITABLE).stage
    assert [s.semi_sync_replica for s in steps(plan, StepKind.REPOINT)] == [True, True]
    assert plan.notes == ()


def test_the_successor_of_an_asynchronous_master_is_asynchronous() -> None:
    plan = plan_of(master(), acknowledging("a"), acknowledging("b"))
    assert steps(plan, StepKind.SEMI_SYNC_SOURCE) == []
    assert [step.semi_sync_replica for step in steps(plan, StepKind.REPOINT)] == [False]


def test_promoting_the_only_semi_sync_replica_enables_semi_sync_on_another() -> None:
    """Otherwise the first write on the new master would block forever."""
    plan = plan_of(
        master(**LOSSLESS),
        acknowledging("a", promotion_rule="must"),
        replica("b", sql_delay_seconds=60),
        replica("c"),
        replica("d", semi_sync_available=False),
    )
    assert {s.instance: s.semi_sync_replica for s in steps(plan, StepKind.REPOINT)} == {
        key("b"): False, key("c"): True, key("d"): False,
    }  # fmt: skip
    assert plan.notes == ()


def test_semi_sync_is_not_enabled_on_a_multi_source_replica() -> None:
    """The IO threads of its other, asynchronous channels would break."""
    several = replica("b", channels=(Channel(name="east"), Channel(name="west")))
    plan = plan_of(master(**LOSSLESS), acknowledging("a", promotion_rule="must"), several, replica("c"))
    assert {s.instance: s.semi_sync_replica for s in steps(plan, StepKind.REPOINT)} == {
        key("b"): False, key("c"): True,
    }  # fmt: skip


def test_the_plan_notes_that_writes_will_hang_if_no_semi_sync_replica_is_left() -> None:
    plan = plan_of(master(**LOSSLESS), acknowledging("a"))
    (note,) = plan.notes
    assert "writes on a:3306 will hang" in note
    assert "`orchestray -c disable-semi-sync-master -i a:3306`" in note


# Multi-source replicas


EAST_AND_WEST = (Channel(name="east"), Channel(name="west"))


def test_transactions_from_another_source_are_not_fetched_by_the_successor() -> None:
    """Two replicas share a second source. Only the failed master's transactions are fetched from them."""
    plan = plan_of(
        master("m:1-4"),
        replica("a", "m:1-4", promotion_rule="must"),
        replica("b", "m:1-5 x:1-9", "m:1-5", channels=EAST_AND_WEST),
        replica("c", "m:1-4 x:1-9", "m:1-4", channels=EAST_AND_WEST),
    )
    assert plan.successor == key("a")
    (cover,) = steps(plan, StepKind.FETCH_MISSING)
    assert cover.source == key("b")
    assert shorten_gtids(cover.gtid_set) == "m:1-5"
    plan = plan_of(master(), replica("a", promotion_rule="must"), *(
        replica(name, "m:1-5 x:1-9", channels=EAST_AND_WEST) for name in "bc"
    ))  # fmt: skip
    assert steps(plan, StepKind.FETCH_MISSING) == []


# Rule 12: the failed master is rechecked before the successor is made writable, and deposed afterwards


def test_the_failed_master_is_rechecked_before_and_deposed_after_the_promotion() -> None:
    plan = plan_of(master(), replica("a"))
    recheck, make_writable, depose = (
        only_step(plan, kind)
        for kind in (StepKind.RECHECK_OLD_MASTER, StepKind.MAKE_WRITABLE, StepKind.DEPOSE)
    )
    assert recheck.stage < make_writable.stage < depose.stage
    assert recheck.instance == depose.instance == key("m")
    assert depose.source == key("a")
    assert recheck.required
    assert depose.required


def test_the_recheck_of_the_old_master_uses_the_successors_final_gtid_set() -> None:
    """Only transactions of the old master beyond this set prevent the promotion."""
    plan = plan_of(
        master(), replica("a", "m:1-4", "m:5", promotion_rule="must"), replica("b", "m:1-5", "m:6-7")
    )
    assert shorten_gtids(only_step(plan, StepKind.RECHECK_OLD_MASTER).gtid_set) == "m:1-7"


# Rehearsals: what would happen if the master failed now


def test_a_rehearsal_ranks_replicas_by_their_last_polled_state() -> None:
    unreachable = replica("c", is_last_check_valid=False, last_check_outcome=CheckOutcome.SILENT)
    decided = rehearse(
        "c", master(), [replica("a"), replica("b", "m:1-6"), unreachable], PromotionPolicy()
    ).decided
    assert isinstance(decided, FailoverPlan)
    assert decided.successor == key("b")
    assert set(decided.left_out) == {key("c")}
    assert "reached" in decided.left_out[key("c")]


def test_a_rehearsal_reports_that_a_failover_would_be_refused() -> None:
    unreachable = acknowledging("b", is_last_check_valid=False)
    decided = rehearse("c", master(**LOSSLESS), [acknowledging("a"), unreachable], PromotionPolicy()).decided
    assert isinstance(decided, Refusal)
    assert decided.cause.code is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES


def test_a_replica_too_new_for_its_siblings_is_promoted_only_as_a_last_resort() -> None:
    """Even a preferred replica is skipped, because all other replicas would be lost."""
    newer = replica("a", promotion_rule="prefer", version="9.8.0")
    others = replica("b", version="9.7.0"), replica("c", version="9.7.0")
    assert plan_of(master(), newer, *others).successor != key("a")
    assert plan_of(master(), newer).successor == key("a"), "there is nobody else"


def test_a_never_polled_master_is_replaced_unless_a_semi_sync_replica_is_down() -> None:
    unseen = Instance(key=key("m"))
    plan = plan_of(unseen, acknowledging("a"), acknowledging("b"))
    assert any(mentions(note, "m:3306", "semi-sync", "unknown") for note in plan.notes)
    assert isinstance(decide(unseen, replica("a"), gone=[replica("b")]), FailoverPlan), "plainly asynchronous"
    refusal = refusal_of(unseen, acknowledging("a"), gone=[acknowledging("b")])
    assert refusal.cause.code is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    assert mentions(refusal.reason, "m:3306", "first poll", "b:3306")
