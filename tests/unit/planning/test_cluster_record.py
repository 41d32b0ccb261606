"""How the cluster record tracks a DBA's manual changes, and which actions continue during a pause."""

from dataclasses import replace

import pytest

from services.analysis import AnalysisCode
from services.analysis.lone_dead_masters import continuation_advice
from services.model.durability_policy import DurabilityPolicy
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.records.cluster_record import (
    NO_MEMBERSHIP,
    SEMI_SYNC_FIELDS,
    ClusterKind,
    History,
    Member,
    Membership,
    Role,
    WriteState,
)
from services.model.records.durability_record import DurabilityRecord, Protection
from services.monitoring.external_changes import Origin, tree_origin
from services.planning.cluster_record_updates import SETTLED_SECONDS, stray_members
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.frozen_cluster import FrozenCluster
from services.planning.failover.rehearsal import rehearse
from services.planning.failover.succession import SuccessionCheck
from services.planning.manual_promotions import find_manual_promotion, why_cannot_follow_promotion
from services.planning.plan import FailoverPlan, RefusalCode, SemiSync
from services.planning.rejoin.delete_evidence import with_recorded_identity
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.semi_sync.transitions import Transition
from services.planning.step_kinds import StepKind
from services.planning.step_options import RepointOptions
from services.planning.write_gate import Condition, WriteReason
from tests.support.messages import mentions
from tests.unit.planning import builders
from tests.unit.planning.builders import UUIDS, key, transactions
from tests.unit.planning.recorded_site import BOOTED, DETACHED, Site, makes_writable

# pauses


@pytest.mark.parametrize("pause", ["switch", "master", "replica"])
def test_a_pause_restores_semi_sync_after_a_restart_but_not_after_a_dba_disabled_it(pause):
    site = Site(**builders.LOSSLESS, semi_sync_master_clients=1)
    record = DurabilityRecord(protection=Protection.PROTECTED, replicas=(key("a"), key("b")), started_at=1000)
    site.inventory.set_registered(key("m"), durability=record, is_downtimed=pause == "master")
    site.inventory.set_registered(key("a"), is_downtimed=pause == "replica")
    on, off = (
        {"semi_sync_replica_enabled": enabled, "semi_sync_replica_status": enabled}
        for enabled in (True, False)
    )

    def joins():
        policy = DurabilityPolicy(name="lossless", is_paused=pause == "switch")
        return any(plan.name == Transition.JOIN for plan in due_plans(site["m"], site.cluster[0], policy))

    site.set("b", **on)
    site.set("a", **on)
    site.set("a", **off, started_at=5000)
    assert joins()
    site.inventory.set_registered(key("a"), maintenance="dba: upgrade")
    assert not joins()
    site.inventory.set_registered(key("a"), maintenance="")
    site.set("a", **on)
    site.set("a", **off)
    assert not joins()


def test_a_pause_protects_a_restarted_master_but_does_not_make_it_writable():
    site = Site(**builders.LOSSLESS)
    record = DurabilityRecord(protection=Protection.PROTECTED, replicas=(key("a"),), started_at=1000)
    site.inventory.set_registered(key("m"), durability=record)
    site.set("a", semi_sync_replica_enabled=True, semi_sync_replica_status=True)
    site.set("m", **BOOTED, semi_sync_master_enabled=False)
    (plan,) = due_plans(site["m"], site.cluster[0], DurabilityPolicy(name="lossless", is_paused=True))
    assert plan.steps[-1].kind is StepKind.SEMI_SYNC_SOURCE
    assert makes_writable(next(due_plans(site["m"], site.cluster[0], DurabilityPolicy(name="lossless"))))


def test_the_downtime_of_a_lost_server_does_not_pause_its_protection_once_it_is_the_master():
    site = Site()
    site.inventory.set_registered(key("m"), is_downtimed=True, downtime_reason="lost-in-recovery")
    assert next(due_plans(site["m"], site.cluster[0], DurabilityPolicy(name="lossless")), None)


def test_a_read_only_root_that_is_not_the_recorded_master_is_left_alone():
    site = Site()
    root = replace(site["m"], read_only=True, membership=NO_MEMBERSHIP)
    assert not list(due_plans(root, site.cluster[0], DurabilityPolicy(name="lossless")))


# the record


def test_the_record_survives_json_and_the_gtid_set_is_written_at_a_bounded_rate():
    site = Site(**builders.LOSSLESS)
    tracker, record = site.inventory.memberships, site["m"].membership
    assert Membership.from_json(record.to_json()) == record and record.writes is WriteState.WRITABLE
    tracker.unsaved.clear()
    site.set("m", "m:1-6")
    assert not tracker.unsaved
    site.poll(60)
    assert list(tracker.unsaved) == ["m"] and site["m"].membership.gtid_set == transactions("m:1-6")


def test_the_replica_of_an_unreachable_member_reveals_its_promotion():
    site = Site(repairs=True)
    site.down |= {"m", "a"}
    site.set("b", master_key=key("a"))
    site.set("m", **BOOTED)
    assert site.failed_conditions(WriteReason.READ_ONLY_ROOT) == set()
    site.set("b", "m:1-5 a:1")
    assert site.failed_conditions(WriteReason.READ_ONLY_ROOT) == {Condition.EXCLUSIVITY}


@pytest.mark.parametrize("replicas", ["a", "ab"])
@pytest.mark.parametrize("was_seen_between", [False, True])
def test_a_member_promoted_between_polls_is_reported_as_a_second_writer(replicas, was_seen_between):
    site = Site(replicas)
    site.down |= {"m", "a"}
    site.set("m", **BOOTED)
    site.set("m", read_only=False)
    if was_seen_between:  # Seen replicating in between, so it was split off later, on purpose.
        site.set("a")
    site.set("a", "m:1-5 a:1", read_only=False, **DETACHED)
    site.wait(SETTLED_SECONDS + 1)
    warnings = {code for finding in site.inventory.analysis(site.now) for code in finding.structure_analysis}
    assert (AnalysisCode.SECOND_WRITER in warnings) is not was_seen_between
    site.set("a", read_only=True)
    assert not any(
        AnalysisCode.SECOND_WRITER in finding.structure_analysis
        for finding in site.inventory.analysis(site.now)
    )


@pytest.mark.parametrize("replicas", ["a", "ab"])
@pytest.mark.parametrize(("was_seen_between", "successor"), [(True, key("a")), (False, None)])
def test_a_second_writer_does_not_automatically_succeed_a_dead_master(replicas, was_seen_between, successor):
    site = Site(replicas)
    site.down |= {"m", "a"}
    site.set("m", **BOOTED)
    site.set("m", "m:1-9", read_only=False)
    if was_seen_between:
        site.set("a", "m:1-9")
    site.down |= {"m", "b"}
    site.poll()
    site.set("a", "m:1-5 a:1", read_only=False, **DETACHED)
    site.poll()
    assert find_manual_promotion(site["m"], site.topology) == successor
    if successor is None:
        assert f"follow-promotion -i {key('m')} -d {key('a')}" in " ".join(site.finding().reasons)


def test_a_replica_that_takes_writes_while_reconnecting_stops_a_failover():
    site = Site()
    site.kill("m")
    site.set("a", "m:1-5 a:1", read_only=False, receiver_state=ThreadState.OTHER)
    decided = site.failover()
    assert (
        decided.successor == key("a")
        if isinstance(decided, FailoverPlan)
        else "promoted by hand" in str(decided)
    )


def test_a_promotion_in_place_is_remembered_after_a_restart():
    site = Site()
    site.kill("m")
    site.set("a", "m:1-5 a:1", read_only=False, receiver_state=ThreadState.STOPPED)
    site.set("m", **BOOTED)
    site.set("a", **BOOTED)
    assert site.failed_conditions() == {Condition.EXCLUSIVITY}
    site.set("m", read_only=False)
    site.set("m", read_only=True, started_at=9000)
    assert site.failed_conditions() == set()


def test_a_replica_stays_marked_diverged_until_it_may_have_been_restored():
    site = Site()
    site.kill("m")
    site.set("a", receiver_state=ThreadState.STOPPED, last_io_errno=1236)
    site.set("m", "m:1-2", read_only=False, started_at=5000)
    site.set("m", "m:1-9")
    site.set("a", "m:1-9", receiver_state=ThreadState.RUNNING, last_io_errno=0)
    assert site["m"].membership.member(key("a")).history is History.DIVERGED
    site.set("a", started_at=7000)
    assert site["m"].membership.member(key("a")).history is History.SAME


def test_a_restored_replica_has_no_recorded_identity_until_it_replicates():
    site = Site()
    site.set("a", "m:1-2", started_at=5000, receiver_state=ThreadState.STOPPED, last_io_errno=1236)
    assert with_recorded_identity(site["a"], site["m"]) is None
    site.set("a", receiver_state=ThreadState.RUNNING, last_io_errno=0)
    assert with_recorded_identity(site["a"], site["m"]) is not None


@pytest.mark.parametrize(("executed", "successor"), [("m:1-5", key("a")), ("m:1-6", None)])
def test_a_migration_is_followed_unless_the_old_master_went_on_writing(executed, successor):
    site = Site()
    site.set("a", read_only=False, **DETACHED)
    site.set("b", master_key=key("a"))
    site.set("m", executed)
    site.wait(SETTLED_SECONDS + 1)
    site.kill("m")
    assert find_manual_promotion(site["m"], site.topology) == successor


def test_an_empty_server_at_the_address_of_a_replica_is_not_offered_as_a_master():
    site = Site("a")
    site.set("a", "", **DETACHED, read_only=False, server_uuid=UUIDS["c"], started_at=5000)
    site.identify("a")
    site.poll()
    site.set("a", read_only=True, started_at=6000)
    advice = " ".join(site.finding("a").reasons)
    assert mentions(advice, "m:3306", "separate cluster") and "-c set-writeable" not in advice


# manual promotions


def test_a_detached_read_only_member_does_not_prevent_following_a_promotion():
    site = Site()
    site.set("b", **DETACHED)
    site.kill("m")
    site.set("a", **DETACHED, read_only=False)
    assert find_manual_promotion(site["m"], site.topology) == key("a")


def test_a_master_repointed_to_a_writable_member_is_replaced_even_if_not_replicating():
    site = Site("a")
    site.set("a", **DETACHED, read_only=False)
    site.set("m", read_only=True, master_key=key("a"), receiver_state=ThreadState.STOPPED)
    assert find_manual_promotion(site["m"], site.topology) == key("a")


@pytest.mark.parametrize("is_master_below", [True, False])
@pytest.mark.parametrize(("executed", "successor"), [("m:1-5 c:1", key("a")), ("c:1-9", None)])
def test_an_unrelated_server_at_a_members_address_does_not_succeed_the_master(
    executed, successor, is_master_below
):
    site = Site()
    site.set("m", **BOOTED)
    site.set("a", executed, **DETACHED, read_only=False, server_uuid=UUIDS["c"], started_at=5000)
    site.set("b", master_key=key("a"))
    if is_master_below:
        site.set("m", master_key=key("a"), receiver_state=ThreadState.STOPPED)
    else:
        site.kill("m")
    assert find_manual_promotion(site["m"], site.topology) == successor


@pytest.mark.parametrize(("delayed", "named"), [("a", "b"), ("b", "a")])
def test_the_advice_for_a_lone_dead_master_prefers_an_undelayed_member(delayed, named):
    site = Site()
    site.set(delayed, sql_delay_seconds=3600)
    site.kill("m")
    for name in "ab":
        site.set(name, master_key=replace(key("m"), hostname="//m"), receiver_state=ThreadState.STOPPED)
    assert f"reset-replica -i {key(named)}" in continuation_advice(site["m"], site.topology)


def test_the_master_that_takes_back_a_replica_does_not_succeed_a_split_off_server():
    site = Site()
    site.set("b", master_key=key("a"))
    site.set("a", **DETACHED)
    site.identify("a")
    site.poll()
    site.set("b", master_key=key("m"))
    assert find_manual_promotion(site["a"], site.topology) is None


@pytest.mark.parametrize(("executed", "successor"), [("m:1-5 c:1", key("c")), ("c:1-9", None)])
def test_a_server_outside_the_record_succeeds_the_master_only_with_its_data(executed, successor):
    site = Site("a")
    site.servers["c"] = replace(site.servers["m"], key=key("c"), server_uuid=UUIDS["c"], server_id=99)
    site.inventory.add(key("c"), site.now)
    site.set("c", executed)
    site.kill("m")
    site.set("a", master_key=key("c"))
    assert find_manual_promotion(site["m"], site.topology) == successor


def test_an_operator_can_declare_a_promotion_once_the_old_master_takes_no_writes():
    site = Site()

    def why_not(old="m", new="a"):
        return why_cannot_follow_promotion(site[old], site[new], site.topology)

    assert "set-read-only" in why_not()
    site.set("m", **BOOTED)
    assert "is a replica" in why_not()
    site.set("a", **DETACHED, read_only=False)
    assert find_manual_promotion(site["m"], site.topology) is None  # b still follows m
    assert f"follow-promotion -i {key('m')} -d {key('a')}" in " ".join(site.finding().reasons)
    assert why_not() == ""
    assert mentions(why_not(old="b"), "b:3306", "not the recorded")
    assert "already" in why_not(new="m")
    site.kill("a")
    assert "unreachable" in why_not()


def test_the_finding_for_a_read_only_ring_advises_reset_replica():
    site = Site()
    site.set("b", master_key=key("a"))
    site.set("m", read_only=True, master_key=key("b"), receiver_state=ThreadState.RUNNING)
    assert f"reset-replica -i {key('m')}" in " ".join(site.finding().reasons)


def test_a_master_that_a_restore_has_made_a_replica_again_is_not_promoted():
    site = Site("a")
    site.set("a", "m:1-5 a:1-9", **DETACHED, read_only=False)
    site.identify("a")
    site.poll()
    site.kill("m")
    connecting = {"master_key": key("m"), "using_oracle_gtid": True, "applier_state": ThreadState.RUNNING}
    site.set("a", "m:1-5", **BOOTED, **connecting, master_server_id=0)
    frozen = FrozenCluster(cluster_id="m", failed=site["m"], reachable=(site["a"],), unreachable=())
    assert key("a") in SuccessionCheck(frozen, PromotionPolicy()).policy.unfit


def test_a_replica_that_a_promotion_may_have_repointed_counts_in_the_next_failover():
    site = Site("abc", **builders.LOSSLESS)
    for name in "abc":
        site.set(name, semi_sync_replica_enabled=True, master_key=key("a" if name == "c" else "m"))
    site.down |= {"m", "a", "b"}
    site.inventory.promoted(key("a"), key("m"))
    site.identify("a", "m")
    site.poll()
    cluster, replicas = site.topology.cluster_of(key("a")), site.topology.replicas_of(key("a"))
    strays = stray_members(cluster, site.topology)
    refusal = rehearse("m", site["a"], replicas, PromotionPolicy(), replicas, strays=strays).decided
    assert refusal.cause.code is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES and str(key("b")) in refusal.reason


def test_the_old_source_of_a_restored_master_is_not_failed_over():
    site = Site()
    site.set("a", "m:1-5 a:1-9", **DETACHED, read_only=False)
    site.identify("a", "m")
    site.set("m", read_only=True)
    site.set("a", "m:1-5", **BOOTED, master_key=key("m"), master_server_id=7, using_oracle_gtid=True)
    site.kill("m")
    refusal = site.failover()
    assert refusal.cause.code is RefusalCode.WRITE_GATE
    assert mentions(refusal.reason, "recorded master", "a:3306", "m:3306")


def test_the_advice_for_lost_data_names_the_detached_member_that_still_has_the_data():
    site = Site("a")
    site.set("a", **DETACHED)
    site.set("m", "m:1-2", **BOOTED)
    reasons = " ".join(site.finding().reasons)
    assert f"follow-promotion -i {key('m')} -d {key('a')}" in reasons and "-c rebuild" not in reasons


def test_a_co_master_is_rebuilt_only_after_the_master_has_stopped_replicating_from_it():
    site = Site("a")
    site.set("m", master_key=key("a"), receiver_state=ThreadState.RUNNING)
    site.set("a", "m:1-5 a:1", receiver_state=ThreadState.STOPPED, last_io_errno=1236)
    assert f"reset-replica -i {key('m')}" in " ".join(site.finding("a").reasons)


def test_a_logical_restore_of_the_master_is_detected_by_error_1236_on_a_replica():
    site = Site("a")
    site.set("a", receiver_state=ThreadState.STOPPED, last_io_errno=1236)
    site.set("m", "m:1-2")
    site.set("m", "m:1-9")
    site.set("a", receiver_state=ThreadState.RUNNING, last_io_errno=0)
    assert site["m"].membership.member(key("a")).history is History.DIVERGED
    site.set("a", receiver_state=ThreadState.STOPPED)
    site.set("a", "m:1-2")  # the replica is restored too
    site.set("a", "m:1-9", receiver_state=ThreadState.RUNNING)
    assert site["m"].membership.member(key("a")).history is History.SAME


@pytest.mark.parametrize("replicas", ["a", "ab"])
def test_trial_writes_on_a_detached_replica_of_a_standby_are_not_a_promotion(replicas):
    site = Site(replicas, read_only=True)
    site.set("a", "m:1-5 a:1", **DETACHED, read_only=False)
    site.kill("b")
    assert find_manual_promotion(site["m"], site.topology) is None
    assert tree_origin(site.topology, site["a"]) is not Origin.FAILOVER


def test_a_server_never_seen_replicating_has_no_recorded_identity():
    site = Site("a")
    site.servers["b"] = builders.replica("b", "m:1-2", receiver_state=ThreadState.STOPPED, last_io_errno=1236)
    site.inventory.add(key("b"), site.now)
    site.poll()
    assert with_recorded_identity(site["b"], site["m"]) is None
    assert with_recorded_identity(site["a"], site["m"]) is not None


def test_the_replica_of_a_restored_member_reveals_its_promotion():
    site = Site()
    site.set("b", "m:1-5 a:1-2", master_key=key("a"))
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {Condition.EXCLUSIVITY}


def test_an_unrelated_server_briefly_at_the_masters_address_leaves_no_replica_diverged():
    site = Site("a")
    site.set("a", receiver_state=ThreadState.STOPPED)
    site.set("m", "c:1", server_uuid=UUIDS["c"], started_at=3000)
    site.set("m", "m:1-5", server_uuid=UUIDS["m"], started_at=5000)
    site.set("a", receiver_state=ThreadState.RUNNING)
    assert site.failover().successor == key("a")


def test_the_successor_of_a_master_known_only_from_its_record_stays_lossless():
    lossless = builders.master(**builders.LOSSLESS)
    record = Membership(
        members=(Member(key=lossless.key, role=Role.MASTER),),
        master=lossless.key,
        writes=WriteState.WRITABLE,
        semi_sync=tuple(getattr(lossless, name) for name in SEMI_SYNC_FIELDS),
    )
    unpolled = Instance(key=lossless.key, membership=Membership.from_json(record.to_json()))
    plan = builders.plan_of(unpolled, builders.acknowledging("a"), builders.acknowledging("b"))
    assert builders.only_step(plan, StepKind.SEMI_SYNC_SOURCE).semi_sync == SemiSync.of(lossless)
    assert (plan.acknowledging, plan.warning) == ((key("b"),), "")

    stopped = builders.replica("c", "m:1-5", "m:6-8", applier_state=ThreadState.STOPPED)
    plan = builders.plan_of(unpolled, builders.acknowledging("a"), builders.acknowledging("b"), stopped)
    assert builders.shorten_gtids(plan.abandoned) == "m:6-8", "semi-sync may have lapsed after the backup"
    assert all(step.options != RepointOptions(discards_surplus=True) for step in plan.steps)

    plan = builders.plan_of(unpolled, builders.acknowledging("a"))
    assert all(step.semi_sync is None for step in plan.steps), "an old record must not block commits"

    plan = builders.plan_of(unpolled, builders.replica("a"), builders.replica("b"))
    assert all(step.semi_sync is None for step in plan.steps), "semi-sync was disabled after the backup"


def test_a_poll_from_before_a_takeover_does_not_mark_the_old_master_as_promoted():
    site = Site()
    site.set("m", "m:1-9")
    site.inventory.promoted(key("a"), key("m"))
    site.identify("a", "m")
    site.inventory.findings(site.now)
    site.now += 1
    refused = Observation(key=key("a"), outcome=CheckOutcome.REFUSED)
    site.inventory.observe([refused], now=site.now, utc="2026-11-23T08:00:00Z")
    site.inventory.findings(site.now)
    assert not site["a"].membership.member(key("m")).was_promoted


def test_the_successor_of_a_standby_is_recorded_as_its_read_only_master():
    site = Site(read_only=True)
    site.kill("m")
    site.inventory.promoted(key("a"), key("m"))
    site.identify("a", "m")
    site.inventory.findings(site.now)
    site.set("a", receiver_state=ThreadState.STOPPED)  # polled before its channel was removed
    site.set("a", **DETACHED)
    record = site["a"].membership
    assert (record.kind, record.writes) == (ClusterKind.STANDBY, WriteState.NEVER)
    assert site.failed_conditions(WriteReason.REQUEST, "a") == set()
