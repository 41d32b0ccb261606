"""What the cluster record remembers about its members, across a DBA's changes and restores."""

import pytest

from services.analysis import AnalysisCode
from services.cluster_record.leftover_channels import ignore_channel_to_predecessor
from services.cluster_record.members import SETTLED_SECONDS
from services.cluster_record.stored_format import decode_record, encode_record
from services.cluster_record.write_gate import WriteReason
from services.model.advice_kinds import AdviceKind
from services.model.instance import Instance, ThreadState
from services.model.records.cluster_record import (
    SEMI_SYNC_FIELDS,
    ClusterKind,
    ClusterRecord,
    Member,
    MemberState,
    Role,
    WriteState,
)
from services.model.records.durability_record import NO_RECORD, DurabilityRecord, Protection
from services.planning.plan import FailoverPlan, RefusalCode, SemiSync
from services.planning.rejoin.delete_evidence import with_recorded_identity
from services.planning.step_kinds import StepKind
from services.planning.step_options import RepointOptions
from tests.support.messages import mentions
from tests.unit.planning import builders
from tests.unit.planning.builders import UUIDS, key, transactions
from tests.unit.planning.recorded_site import BOOTED, DETACHED, Site


def test_the_record_survives_json_and_the_gtid_set_is_written_at_a_bounded_rate():
    site = Site(**builders.LOSSLESS)
    tracker, record = site.inventory.cluster_records, site["m"].cluster_record
    assert decode_record(encode_record(record)) == record and record.writes is WriteState.WRITABLE
    tracker.unsaved.clear()
    site.set("m", "m:1-6")
    assert not tracker.unsaved
    site.poll(60)
    assert list(tracker.unsaved) == ["m"] and site["m"].cluster_record.gtid_set == transactions("m:1-6")


def test_the_replica_of_an_unreachable_member_reveals_its_promotion():
    site = Site(repairs=True)
    site.down |= {"m", "a"}
    site.set("b", master_key=key("a"))
    site.set("m", **BOOTED)
    assert site.failed_conditions(WriteReason.READ_ONLY_ROOT) == set()
    site.set("b", "m:1-5 a:1")
    assert site.failed_conditions(WriteReason.READ_ONLY_ROOT) == {AdviceKind.EXCLUSIVITY}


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
    assert site.successor() == successor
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
    assert site.failed_conditions() == {AdviceKind.EXCLUSIVITY}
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
    assert site["m"].cluster_record.member(key("a")).state is MemberState.DIVERGED
    site.set("a", started_at=7000)
    assert site["m"].cluster_record.member(key("a")).state is MemberState.FOLLOWING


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
    assert site.successor() == successor


def test_an_empty_server_at_the_address_of_a_replica_is_not_offered_as_a_master():
    site = Site("a")
    site.set("a", "", **DETACHED, read_only=False, server_uuid=UUIDS["c"], started_at=5000)
    site.identify("a")
    site.poll()
    site.set("a", read_only=True, started_at=6000)
    advice = " ".join(site.finding("a").reasons)
    assert mentions(advice, "m:3306", "separate cluster") and "-c set-writeable" not in advice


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
    assert site["m"].cluster_record.member(key("a")).state is MemberState.DIVERGED
    site.set("a", receiver_state=ThreadState.STOPPED)
    site.set("a", "m:1-2")  # the replica is restored too
    site.set("a", "m:1-9", receiver_state=ThreadState.RUNNING)
    assert site["m"].cluster_record.member(key("a")).state is MemberState.FOLLOWING


def test_a_server_never_seen_replicating_has_no_recorded_identity():
    site = Site("a")
    site.servers["b"] = builders.replica("b", "m:1-2", receiver_state=ThreadState.STOPPED, last_io_errno=1236)
    site.inventory.add(key("b"), site.now)
    site.poll()
    assert with_recorded_identity(site["b"], site["m"]) is None
    assert with_recorded_identity(site["a"], site["m"]) is not None


def test_an_unrelated_server_briefly_at_the_masters_address_leaves_no_replica_diverged():
    site = Site("a")
    site.set("a", receiver_state=ThreadState.STOPPED)
    site.set("m", "c:1", server_uuid=UUIDS["c"], started_at=3000)
    site.set("m", "m:1-5", server_uuid=UUIDS["m"], started_at=5000)
    site.set("a", receiver_state=ThreadState.RUNNING)
    assert site.failover().successor == key("a")


def test_the_successor_of_a_master_known_only_from_its_record_stays_lossless():
    lossless = builders.master(**builders.LOSSLESS)
    record = ClusterRecord(
        members=(Member(key=lossless.key, role=Role.MASTER),),
        master=lossless.key,
        writes=WriteState.WRITABLE,
        semi_sync=tuple(getattr(lossless, name) for name in SEMI_SYNC_FIELDS),
    )
    unpolled = Instance(key=lossless.key, cluster_record=decode_record(encode_record(record)))
    plan = builders.plan_of(unpolled, builders.acknowledging("a"), builders.acknowledging("b"))
    assert builders.only_step(plan, StepKind.SEMI_SYNC_SOURCE).semi_sync == SemiSync.of(lossless)
    assert (plan.acknowledging, plan.warning) == ((key("b"),), "")

    delayed = builders.replica("c", "m:1-5", "m:6-8", sql_delay_seconds=3600)
    plan = builders.plan_of(unpolled, builders.acknowledging("a"), builders.acknowledging("b"), delayed)
    assert builders.shorten_gtids(plan.abandoned) == "m:6-8", "semi-sync may have lapsed after the backup"
    assert all(step.options != RepointOptions(discards_surplus=True) for step in plan.steps)

    plan = builders.plan_of(unpolled, builders.acknowledging("a"))
    assert all(step.semi_sync is None for step in plan.steps), "an old record must not block commits"

    plan = builders.plan_of(unpolled, builders.replica("a"), builders.replica("b"))
    assert all(step.semi_sync is None for step in plan.steps), "semi-sync was disabled after the backup"


def test_the_successor_of_a_standby_is_recorded_as_its_read_only_master():
    site = Site(read_only=True)
    site.kill("m")
    site.inventory.promoted(key("a"), key("m"))
    site.identify("a", "m")
    site.inventory.findings(site.now)
    site.set("a", receiver_state=ThreadState.STOPPED)  # polled before its channel was removed
    site.set("a", **DETACHED)
    record = site["a"].cluster_record
    assert (record.kind, record.writes) == (ClusterKind.STANDBY, WriteState.NEVER)
    assert site.failed_conditions(WriteReason.REQUEST, "a") == set()


@pytest.mark.parametrize(
    ("change", "is_master"),
    [
        pytest.param({}, True, id="held"),
        pytest.param({"durability": NO_RECORD}, False, id="no policy"),
        pytest.param({"receiver_state": ThreadState.OTHER}, False, id="started by hand"),
        pytest.param({"started_at": 5000}, False, id="restarted"),
    ],
)
def test_a_read_only_successor_with_a_channel_to_the_deposed_master(change, is_master):
    facts = {
        "read_only": True,
        "started_at": 1000,
        "receiver_state": ThreadState.STOPPED,
        "durability": DurabilityRecord(protection=Protection.PROTECTED),
        "cluster_record": ClusterRecord(master=key("a"), started_at=1000),
    }
    seen = ignore_channel_to_predecessor(builders.replica("a", **facts | change))
    assert seen.read_only
    assert seen.is_replica is not is_master
