"""The conditions of the write gate, as a node's inventory evaluates them after a DBA's manual changes."""

import ast
from dataclasses import replace

import pytest

from services.analysis import AnalysisCode, RecoveryKind
from services.analysis.restored_masters import check_write_gate
from services.cluster_record.members import SETTLED_SECONDS
from services.cluster_record.outside_promotions import why_cannot_follow_promotion
from services.cluster_record.write_gate import WriteReason, write_gate
from services.model.advice_kinds import AdviceKind
from services.model.cluster import ClusterIdentity
from services.model.commit_wait import CommitWait, WaitCause
from services.model.durability_policy import DurabilityPolicy
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY
from services.model.records.cluster_record import ClusterKind
from services.model.records.durability_record import DurabilityRecord, Protection
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import rehearse
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import FailoverPlan, Refusal, RefusalCode
from services.planning.rejoin.delete_evidence import state_at_failover
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.semi_sync.policy_situation import has_other_writer
from services.planning.step_kinds import StepKind
from services.planning.writable_steps import writable_step
from tests.support.findings import advice_of
from tests.support.paths import ROOT
from tests.unit.planning import builders
from tests.unit.planning.builders import LOSSLESS, UUIDS, key
from tests.unit.planning.recorded_site import BOOTED, DETACHED, OTHER_UUID, Site, makes_writable


def test_only_the_gate_creates_a_step_that_makes_a_server_writable():
    def creates(node):
        given = (
            [*node.args, *(keyword.value for keyword in node.keywords)] if isinstance(node, ast.Call) else []
        )
        if given and ast.unparse(node.func) == "implements":  # registers an action
            return False
        return any(
            ast.unparse(argument) in ("StepKind.MAKE_WRITABLE", "StepKind.SWITCH") for argument in given
        )

    files = [file for package in ("services", "actors", "api") for file in (ROOT / package).rglob("*.py")]
    texts = {file: text for file in files if "StepKind" in (text := file.read_text())}
    assert [file for file, text in texts.items() if any(map(creates, ast.walk(ast.parse(text))))] == []
    site = Site(read_only=True)
    with pytest.raises(AssertionError, match="refuses"):
        writable_step(check_write_gate(WriteReason.RESTARTED, site["m"], site.topology), "make writable")


# role


def test_a_master_that_was_writable_before_a_restart_may_be_made_writable_again():
    site = Site()
    site.kill("m")
    site.set("m", **BOOTED)
    assert site.failed_conditions() == set()


def test_a_master_that_a_dba_set_read_only_stays_read_only_after_a_restart():
    site = Site()
    site.set("m", read_only=True)
    assert site.failed_conditions() == {AdviceKind.ROLE}
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.ROLE}
    assert (
        site.failed_conditions(WriteReason.ROLLBACK)
        == site.failed_conditions(WriteReason.READ_ONLY_ROOT)
        == set()
    )
    site.inventory.set_registered(key("m"), durability=DurabilityRecord(is_held=True))
    assert site.failed_conditions() == set()


def test_a_cluster_that_was_never_writable_needs_a_command_or_the_repair():
    site = Site(read_only=True)
    assert site.failed_conditions() == {AdviceKind.ROLE}
    assert (
        site.failed_conditions(WriteReason.READ_ONLY_ROOT)
        == site.failed_conditions(WriteReason.REQUEST)
        == set()
    )
    assert "set-writeable" in site.finding().reasons[-1]


def test_a_root_without_a_record_is_not_made_writable():
    site = Site()
    site.set("a", **DETACHED)
    assert (
        site.failed_conditions(WriteReason.READ_ONLY_ROOT, "a")
        == site.failed_conditions(name="a")
        == {AdviceKind.ROLE}
    )


@pytest.mark.parametrize("was_master", [False, True])
def test_an_intermediate_master_whose_channel_was_reset_is_still_a_replica(was_master):
    site = Site(repairs=True)
    site.set("b", master_key=key("a"), master_uuid=UUIDS["a"])
    if was_master:  # It led a cluster that was merged into this one, and whose identity remains.
        replica = site.servers["a"]
        site.set("a", **DETACHED, read_only=False)
        site.identify("a")
        site.poll()
        site.servers["a"] = replica
        site.poll()
    site.set("a", **DETACHED, started_at=7000)
    site.identify("a")
    site.wait(2 * SETTLED_SECONDS)
    assert (
        site.failed_conditions(WriteReason.READ_ONLY_ROOT, "a")
        == site.failed_conditions(name="a")
        == {AdviceKind.ROLE}
    )
    assert not site.finding("a").actionable


def test_a_promoted_server_that_was_left_detached_is_not_repaired():
    site = Site()
    site.set("m", read_only=True, master_key=replace(key("c"), hostname="//c"))
    assert site.failed_conditions(WriteReason.READ_ONLY_ROOT) == {AdviceKind.ROLE}


def test_set_writeable_overrides_the_gate_with_a_warning():
    site = Site()
    plan = site.request("set-writeable", "a")
    assert makes_writable(plan) and "(role)" in plan.warning
    site.set("m", read_only=True)
    assert site.request("set-writeable").warning == ""


def test_the_successor_of_a_standby_master_stays_read_only():
    site = Site()
    site.set("m", read_only=True)
    assert makes_writable(site.failover())  # a script may set it read-only just before it shuts down
    site.wait(SETTLED_SECONDS)
    site.kill("m")
    assert site["m"].cluster_record.kind is ClusterKind.STANDBY
    assert not makes_writable(site.failover()) and "set-writeable" in site.failover().notes[-1]
    site.set("a", "m:1-6")  # it was made writable after its last poll
    assert makes_writable(site.failover())


def test_the_replica_of_a_detached_intermediate_master_is_not_made_writable():
    site = Site()
    site.set("b", master_key=key("a"), master_uuid=UUIDS["a"])
    site.set("a", **DETACHED)
    site.identify("a")
    site.poll()
    site.kill("a")
    plan = rehearse("a", site["a"], [site["b"]], PromotionPolicy(), [site["a"], site["b"]]).decided
    assert isinstance(plan, FailoverPlan) and not makes_writable(plan)


@pytest.mark.parametrize("semi_sync", [{}, builders.LOSSLESS], ids=["asynchronous", "lossless"])
def test_a_master_without_replicas_that_booted_read_only_has_a_finding(semi_sync):
    site = Site(replicas="", **{**semi_sync, "semi_sync_master_clients": 0})
    site.set("m", **BOOTED)
    site.wait(SETTLED_SECONDS)
    assert "set-writeable" in site.finding().reasons[-1]


def test_a_deposed_master_is_reported_if_its_successor_has_no_replica():
    site = Site(replicas="a")
    site.servers["m"] = replace(site.servers["m"], **BOOTED)
    site.inventory.set_identities(
        [ClusterIdentity(id="m", master_key=key("a"), deposed=frozenset({key("m")}))]
    )
    site.set("a", **DETACHED, read_only=False)
    assert "orchestray -c rejoin" in advice_of(site.finding())[AnalysisCode.DEPOSED_MASTER]
    site.set("a", read_only=True)
    assert "set-writeable" in site.finding("a").reasons[-1]


# identity and data


def test_a_restore_of_all_servers_does_not_block_later_failovers():
    site = Site(replicas="a", **builders.LOSSLESS)
    site.set("a", semi_sync_replica_enabled=True, semi_sync_replica_status=True)
    site.set("a", **DETACHED)
    site.kill("m")
    site.servers["a"] = replace(Site().servers["a"], semi_sync_replica_enabled=True, started_at=5000)
    site.set("a", "m:1-3", retrieved_gtid_set="")
    site.set("m", "m:1-3", started_at=5000)
    site.wait(1)
    assert not site["m"].departures


def test_a_lost_relay_log_counts_under_a_protected_record_even_if_polls_show_async():
    site = Site(replicas="a")
    record = DurabilityRecord(protection=Protection.PROTECTED, replicas=(key("a"),), started_at=1000)
    site.inventory.set_registered(key("m"), durability=record)
    site.down.add("m")
    site.set("a", started_at=5000, uptime_seconds=1, relay_log_recovery=True, master_server_id=0)
    assert [departure.cause.name for departure in site["m"].departures] == ["RELAY_LOG_LOST"]


def test_an_unrelated_server_that_a_failover_replaced_is_not_the_recorded_server():
    site = Site()
    frozen = FrozenCluster(cluster_id="m", failed=site["m"], reachable=(), unreachable=())
    assert state_at_failover(frozen, key("m")) == site["m"]
    site.set("m", "", server_uuid=OTHER_UUID, **BOOTED)
    assert state_at_failover(replace(frozen, failed=site["m"]), key("m")) is None


def test_a_replica_that_attached_and_rebooted_between_two_polls_may_have_lost_its_relay_log():
    site = Site(replicas="a", **builders.LOSSLESS)
    attached = replace(site.servers["a"], semi_sync_replica_enabled=True, relay_log_recovery=True)
    site.set("a", **DETACHED)
    site.kill("m")
    site.servers["a"] = replace(attached, receiver_state=ThreadState.OTHER, master_server_id=0)
    site.set("a", started_at=5000, uptime_seconds=1)
    assert not isinstance(site.failover(), FailoverPlan)


@pytest.mark.parametrize(
    "returned",
    [
        {"executed": "", "server_uuid": OTHER_UUID},
        {"executed": "m:1-3"},
        {"executed": "m:1-5", "server_uuid": OTHER_UUID},
    ],
    ids=["empty", "snapshot", "another uuid"],
)
def test_a_master_that_has_lost_data_is_replaced_like_a_dead_master(returned):
    site = Site(**builders.LOSSLESS)
    site.kill("m")
    site.set("m", **BOOTED, semi_sync_master_enabled=False, **returned)
    assert all(
        site.failed_conditions(reason) == {AdviceKind.IDENTITY_AND_DATA}
        for reason in WriteReason
        if not reason.is_promotion
    )
    assert (site.finding().recovery, site.finding().actionable) == (RecoveryKind.LOST_DATA, True)
    plan = site.failover()
    assert builders.only_step(plan, StepKind.RECHECK_OLD_MASTER).options.has_lost_data
    assert builders.only_step(plan, StepKind.SEMI_SYNC_SOURCE).semi_sync.wait_point == "AFTER_SYNC"


def test_data_loss_on_the_master_is_detected_from_the_record_alone():
    site = Site()
    site.set("m", "m:1-9")
    site.kill("m")
    site.set("m", "m:1-7", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.IDENTITY_AND_DATA}
    assert not site.finding().actionable  # no replica has more


def test_data_loss_on_the_master_is_detected_from_a_replica_alone():
    site = Site()
    site.kill("m")
    site.set("a", "m:1-7")
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.IDENTITY_AND_DATA}


def test_data_loss_is_detected_on_a_mariadb_master_restored_with_another_server_id():
    site = Site("a")
    for name, server_id in (("a", 2), ("m", 1)):
        site.set(
            name,
            "",
            version="10.11.8-MariaDB",
            server_uuid="",
            server_id=server_id,
            gtid_binlog_state="0-1-5",
        )
    site.kill("m")
    site.set("a", gtid_binlog_state="0-1-7")
    site.set("m", **BOOTED, server_id=10)
    assert site.failed_conditions() == {AdviceKind.IDENTITY_AND_DATA}


def test_errant_transactions_on_a_replica_are_not_data_loss_on_the_master():
    site = Site()
    site.set("a", "m:1-5 a:1")
    site.set("m", **BOOTED)
    assert site.failed_conditions() == set()


def test_an_unsynced_master_waits_for_an_unreachable_acknowledging_replica():
    site = Site(sync_binlog=0)
    site.inventory.set_registered(key("m"), durability=DurabilityRecord(replicas=(key("a"),)))
    site.kill("a")
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.IDENTITY_AND_DATA}
    site.set("a")
    assert site.failed_conditions() == set()


def test_a_restored_master_with_new_writes_is_failed_over_only_by_force():
    site = Site()
    site.kill("m")
    for name in "ab":
        site.set(name, receiver_state=ThreadState.OTHER)
    site.set("m", "m:1-3 c:1-2", server_uuid=UUIDS["c"], **BOOTED)
    assert site.failover().cause.code is RefusalCode.NOT_COMPARABLE
    assert isinstance(site.failover(forced=True), FailoverPlan)


def test_the_record_follows_a_restore_of_all_servers():
    site = Site()
    for name in "mab":
        site.kill(name)
    site.set("m", "m:1-2", **BOOTED, server_uuid=OTHER_UUID)
    for name in "ab":
        site.set(name, "m:1-2", started_at=5000, uptime_seconds=1)
    assert not site.finding().actionable and "set-writeable" in site.finding().reasons[-1]
    site.set("m", read_only=False)
    site.set("m", read_only=True, started_at=9000)
    assert site.failed_conditions() == set()
    site.kill("m")
    assert makes_writable(site.failover())


def test_replicas_that_missed_a_restore_are_reported_and_not_promoted():
    site = Site()
    site.set("b", receiver_state=ThreadState.STOPPED)
    site.set("a", "m:1-2")
    site.kill("m")
    site.set("m", "m:1-2", started_at=5000)
    assert AnalysisCode.MASTER_LOST_DATA in site.finding().structure_analysis
    site.kill("m")
    assert (site.failover().successor, list(site.failover().left_out)) == (key("a"), [key("b")])


def test_an_empty_master_that_was_briefly_writable_is_not_made_writable_again():
    site = Site()
    site.kill("m")
    site.set("m", "", server_uuid=OTHER_UUID, started_at=3000)
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.IDENTITY_AND_DATA}
    assert isinstance(site.failover(forced=True), FailoverPlan)


@pytest.mark.parametrize(("sync_relay_log", "is_refused"), [(1, False), (10_000, True)])
def test_a_replica_that_restarted_with_the_master_may_have_lost_its_relay_log(sync_relay_log, is_refused):
    site = Site(**builders.LOSSLESS)
    for name in "ab":
        site.set(name, semi_sync_replica_enabled=True, sync_relay_log=sync_relay_log)
    site.kill("m")
    site.set("a", started_at=5000)
    assert isinstance(site.failover(), FailoverPlan) != is_refused


# exclusivity


def test_a_manual_promotion_keeps_the_old_master_read_only_and_blocks_a_failover():
    site = Site()
    site.kill("m")
    site.set("a", **DETACHED, read_only=False)
    site.wait(2 * SETTLED_SECONDS)
    refusal = site.failover()
    assert refusal.cause.code is RefusalCode.WRITE_GATE and "follow-promotion" in refusal.way
    assert "(exclusivity)" in " ".join(site.failover(forced=True).notes)
    site.set("m", **BOOTED)
    assert (
        site.failed_conditions() == site.failed_conditions(WriteReason.ROLLBACK) == {AdviceKind.EXCLUSIVITY}
    )
    site.kill("a")
    assert site.failed_conditions() == {AdviceKind.EXCLUSIVITY}
    site.set("a")
    assert site.successor() is None
    site.set("b", master_key=key("a"), master_uuid=UUIDS["a"])
    assert site.successor() == key("a")


def test_a_manually_promoted_server_still_blocks_after_restarting_read_only():
    site = Site()
    site.kill("m")
    site.set("a", "m:1-5 a:1-3", **DETACHED, **BOOTED)
    assert site.failover().cause.code is RefusalCode.WRITE_GATE
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.EXCLUSIVITY}


@pytest.mark.parametrize("source", [key("b"), replace(key("m"), hostname="//m")], ids=["ring", "detached"])
def test_a_manually_promoted_server_still_blocks_in_a_ring_or_when_detached(source):
    site = Site()
    site.kill("m")
    site.set("b", "m:1-5 a:1-3", master_key=key("a"), master_uuid=UUIDS["a"])
    site.set("a", "m:1-5 a:1-3", master_key=source, **BOOTED)
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.EXCLUSIVITY}


def test_a_manual_promotion_that_keeps_the_replication_channel_also_blocks():
    site = Site()
    site.kill("m")
    site.set("b", read_only=False, receiver_state=ThreadState.STOPPED)
    assert site.failover(designated=key("a")).cause.code is RefusalCode.WRITE_GATE
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.EXCLUSIVITY}


def test_a_member_that_has_not_been_polled_yet_keeps_the_master_read_only():
    site = Site()
    site.set("m", **BOOTED)
    verdict = write_gate(
        WriteReason.RESTARTED, site["m"], site["m"], [site["m"], site["a"], Instance(key=key("b"))]
    )
    assert verdict.refusal == f"{key('b')} has not been polled yet"


def test_a_forgotten_member_blocks_no_failover_when_it_is_discovered_again():
    site = Site()
    site.set("b", **DETACHED)
    site.inventory.forget([key("b")], site.now)
    site.inventory.add(key("b"), site.now)
    site.set("b", "m:1-5 b:1", read_only=False)
    assert site["m"].cluster_record.member(key("b")) is None
    site.kill("m")
    assert site.failover().successor == key("a")


def test_a_split_off_replica_stops_blocking_a_failover_after_a_minute():
    site = Site()
    site.set("a", "m:1-5 a:1", **DETACHED, read_only=False)
    site.wait(5)
    assert site.failover().cause.code is RefusalCode.WRITE_GATE
    site.wait(SETTLED_SECONDS)
    site.kill("m")
    assert site.failover().successor == key("b")
    assert site.successor() is None


@pytest.mark.parametrize("receiver", [ThreadState.RUNNING, ThreadState.STOPPED])
def test_a_replica_that_was_left_writable_blocks_nothing(receiver):
    site = Site()
    site.set("b", read_only=False, receiver_state=receiver)
    site.wait(5)
    site.kill("m")
    assert makes_writable(site.failover(designated=key("a")))
    site.set("m", **BOOTED)
    assert site.failed_conditions() == set()


def test_an_unrelated_writable_server_at_a_members_address_blocks_nothing():
    site = Site()
    site.kill("m")
    site.set("a", "c:1-9", **DETACHED, server_uuid=UUIDS["c"], read_only=False)
    assert site.failover().successor == key("b")


# no group


@pytest.mark.parametrize("group", [{"is_galera_node": True}, {"group_state": "ONLINE"}])
def test_the_replica_of_a_group_member_is_never_promoted(group):
    site = Site(**group)
    assert isinstance(site.request("graceful-master-takeover", other="a"), Refusal)
    site.kill("m")
    assert (
        site.failover().cause.code
        is site.failover(apply_promotion=False).cause.code
        is RefusalCode.WRITE_GATE
    )
    site.set("m", **BOOTED, is_galera_node=False, group_state="")  # restarted outside its group
    assert (
        site.failed_conditions()
        == site.failed_conditions(WriteReason.READ_ONLY_ROOT)
        == {AdviceKind.NO_GROUP}
    )
    site.set("m", read_only=False)  # the DBA has dissolved the group
    site.kill("m")
    assert makes_writable(site.failover())


def test_a_new_primary_does_not_depose_the_old_one():
    site = Site(group_state="ONLINE")
    site.kill("m")
    site.set("a", **DETACHED, read_only=False, group_state="ONLINE")
    site.set("b", master_key=key("a"), master_uuid=UUIDS["a"])
    assert site.successor() is None


def test_a_member_that_is_first_seen_outside_its_group_is_not_made_writable():
    assert Site(read_only=True, group_state="OFFLINE").failed_conditions(WriteReason.READ_ONLY_ROOT) == {
        AdviceKind.NO_GROUP
    }


def test_a_replica_that_is_a_group_member_is_not_promoted():
    site = Site()
    site.set("a", is_galera_node=True, replication_lag_seconds=0)
    assert isinstance(site.request("graceful-master-takeover", other="a"), Refusal)
    site.kill("m")
    assert site.failover().successor == key("b")


def test_a_member_with_unobserved_writes_blocks_even_as_a_replica_of_another_server():
    site = Site()
    site.kill("m")
    site.set("b", "m:1-5", **DETACHED, **BOOTED)
    site.set("a", "m:1-5 a:1-3", master_key=key("b"), master_uuid=UUIDS["b"])
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.EXCLUSIVITY}


@pytest.mark.parametrize("uuid", [UUIDS["a"], OTHER_UUID])
@pytest.mark.parametrize("receiver", [ThreadState.RUNNING, ThreadState.STOPPED])
def test_a_restored_member_still_blocks_if_its_replica_has_its_unobserved_writes(uuid, receiver):
    site = Site()
    site.kill("m")
    site.kill("a")
    site.set("b", "m:1-5 a:1-3", master_key=key("a"), master_uuid=UUIDS["a"])
    site.set("m", **BOOTED)
    site.set("a", "m:1-5", server_uuid=uuid, receiver_state=receiver, **BOOTED)
    site.wait(5)
    assert site.failed_conditions() == {AdviceKind.EXCLUSIVITY}


@pytest.mark.parametrize("is_promoted", [False, True])
def test_a_detached_server_is_advised_over_an_intact_replica_only_if_it_was_promoted(is_promoted):
    site = Site()
    site.set("m", "m:1-9")
    site.set("a", "m:1-9")
    site.kill("m")
    site.set("b", **DETACHED, read_only=not is_promoted)
    site.set("m", "m:1-2", **BOOTED)
    refusal = check_write_gate(WriteReason.RESTARTED, site["m"], site.topology).refusal
    assert "has lost data" in refusal and ("follow-promotion" in refusal) is is_promoted


def test_an_empty_server_is_neither_advised_nor_accepted_as_the_promoted_master():
    site = Site()
    site.kill("m")
    site.set("b", executed_gtid_set="", server_uuid=OTHER_UUID, **DETACHED, **BOOTED)
    site.set("a", "m:1-5 a:1-3", master_key=key("b"), master_uuid=OTHER_UUID)
    site.set("m", **BOOTED)
    refusal = check_write_gate(WriteReason.RESTARTED, site["m"], site.topology).refusal
    assert f"reset-replica -i {key('a')}" in refusal and "follow-promotion" not in refusal
    assert "reinstalled" in why_cannot_follow_promotion(site["m"], site["b"], site.topology)


# manual promotions


def _site_after_manual_promotion():
    site = Site(**LOSSLESS)
    site.set("m", "m:1-9")
    site.set("a", "m:1-9")
    site.kill("m")
    site.set("a", **DETACHED, read_only=False)
    site.set("b", master_key=key("a"), master_uuid=UUIDS["a"])
    site.identify("a", cluster_id="m")
    site.set("m", **BOOTED)
    site.wait(5)
    return site


def test_a_replica_must_have_the_commits_of_the_previous_lossless_master():
    site = _site_after_manual_promotion()
    site.kill("a")
    refusal = site.failover("a")
    assert refusal.cause.code is RefusalCode.ACKNOWLEDGED_WRITES_MISSING
    assert f"follow-promotion -i {key('a')} -d {key('m')}" in refusal.way
    assert makes_writable(site.failover("a", forced=True))


def test_a_replica_that_has_caught_up_after_a_manual_promotion_is_promoted():
    site = _site_after_manual_promotion()
    site.set("b", "m:1-9")
    site.kill("a")
    assert makes_writable(site.failover("a"))


def test_the_record_of_a_master_demoted_by_a_restore_still_detects_other_writers():
    site = Site()
    site.set("a", **DETACHED, **BOOTED)
    site.set("m", **BOOTED, master_key=key("a"), using_oracle_gtid=True, receiver_state=ThreadState.RUNNING)
    site.set("b", "m:1-5 b:1-3", **DETACHED, read_only=False)
    assert AdviceKind.EXCLUSIVITY in site.failed_conditions(WriteReason.REQUEST, "a")
    assert any(f"follow-promotion -i {key('m')} -d {key('b')}" in text for text in site.finding("a").reasons)


@pytest.mark.parametrize(("received", "is_followed"), [("m:1-9", True), ("m:1-5", False)])
def test_a_stopped_writable_replica_replaces_a_reachable_master_only_with_all_its_data(received, is_followed):
    site = Site("a")
    site.set("m", "m:1-9")
    site.set("m", **BOOTED)
    site.set("a", f"{received} a:1", receiver_state=ThreadState.STOPPED, read_only=False)
    assert (site.successor() == key("a")) is is_followed


def test_a_replica_with_the_masters_former_server_id_is_merely_behind():
    site = Site("a", server_id=ord("a"))
    site.set("m", "m:1-9", server_id=1)
    site.set("a", receiver_state=ThreadState.OTHER)
    assert makes_writable(site.failover())


@pytest.mark.parametrize("was_stopped", [False, True])
def test_a_writable_replica_of_a_read_only_master_stays_writable_if_a_dba_stopped_it(was_stopped):
    site = Site("a")
    site.set("m", read_only=True)
    site.wait(70)
    site.set("a", read_only=False, **({"receiver_state": ThreadState.STOPPED} if was_stopped else {}))
    site.kill("m")
    closes = [step for step in site.failover().steps if step.kind is StepKind.SET_READ_ONLY]
    assert [step.instance for step in closes] == ([] if was_stopped else [key("a")])


@pytest.mark.parametrize(("in_maintenance", "used"), [("", key("a")), ("a", key("b")), ("ab", NO_KEY)])
def test_commits_are_released_without_changing_a_replica_in_maintenance(in_maintenance, used):
    site = Site(**LOSSLESS, semi_sync_master_clients=2)
    record = DurabilityRecord(protection=Protection.PROTECTED, replicas=(key("a"), key("b")), started_at=1000)
    site.inventory.set_registered(key("m"), durability=record)
    for name in "ab":
        acknowledging = {"semi_sync_replica_enabled": True, "semi_sync_replica_status": True}
        site.set(name, **acknowledging, read_coordinates=site["m"].self_coordinates)
    for name in in_maintenance:
        site.inventory.set_registered(key(name), maintenance="dba: backup")
    master = replace(
        site["m"], commit_wait=CommitWait(cause=WaitCause.ACKNOWLEDGEMENT, sessions=3, seconds=6)
    )
    plans = due_plans(master, site.cluster[0], DurabilityPolicy(name="lossless"))
    assert [plan.steps[0].source for plan in plans if plan.name == "release-commits"] == [used]


@pytest.mark.parametrize("is_feeder_down", [False, True])
def test_a_group_that_replicates_from_the_master_is_not_a_competing_writer(is_feeder_down):
    site = Site("abc")
    member = {
        "is_galera_node": True,
        "read_only": False,
        "replication_group_name": "shop",
        "replication_group_member_state": "ONLINE",
        "replication_group_member_role": "PRIMARY",
    }
    site.set("b", **member)
    site.set("c", **member, **DETACHED)
    site.wait(5)
    assert not has_other_writer(site["m"], site.cluster[0])
    site.down |= {"b"} if is_feeder_down else set()
    site.kill("m")
    assert site.failover().successor == key("a")
    site.set("m", **BOOTED)
    assert site.failed_conditions() == set()
