"""The preconditions of a rebuild, the choice of donor, and the proof that extra transactions were never
acknowledged.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.downtime_kinds import DowntimeKind
from services.model.gtid import GtidSet
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.departure import Departure, DepartureCause, Position
from services.model.records.durability_record import DurabilityRecord, Protection
from services.model.reported_replica import ReportedReplica
from services.planning.compatibility import ReplicationPolicy
from services.planning.eligibility import PromotionPolicy, promotion_bans
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import Refusal
from services.planning.rejoin.copy_checks import Catalog, clone_problems
from services.planning.rejoin.delete_evidence import may_have_lost_relay_log, why_commits_not_blocked
from services.planning.rejoin.rebuild import RebuildRequest, plan_rebuild
from services.planning.rejoin.rejoin import RejoinRules
from services.planning.relocation.move_checks import Servers
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master, replica, transactions


def running(name, **facts):
    return replica(name, **{"receiver_state": ThreadState.RUNNING, **facts})


def rebuild_plan(*servers, target="a", **request):
    rebuild_request = RebuildRequest(target=key(target), master=key("m"), **request)
    return plan_rebuild(
        rebuild_request, Servers(servers, ReplicationPolicy()), RejoinRules(queries_account=True)
    )


@pytest.mark.parametrize(
    ("servers", "reason"),
    [
        ([running("a"), running("b", master_key=key("a"))], "has replicas (b:3306)"),
        ([running("a", is_co_master=True)], "is a master"),
        ([running("a", master_key=key("x"), cluster_id="other")], "is not in the same cluster"),
        ([running("a", version="9.7.1-x"), running("b")], None),
        ([running("a", version="10.0.0")], "CLONE needs 10.0.0"),
        ([running("a", gtid_mode="OFF")], "GTID"),
    ],
)
def test_a_rebuild_is_refused_with_the_reason_if_a_precondition_fails(servers, reason):
    plan = rebuild_plan(master(), *servers)
    assert isinstance(plan, Refusal) == (reason is not None), plan
    assert reason is None or reason in plan.reason


def test_the_only_replica_supplies_its_own_account_but_a_server_without_a_channel_cannot():
    def plan_for(target):
        servers = Servers((master(), target), ReplicationPolicy())
        request = RebuildRequest(target=key("a"), master=key("m"))
        return plan_rebuild(request, servers, RejoinRules(queries_account=False))

    assert plan_for(running("a")).steps[-1].options.template == key("a")
    assert "set ReplicationCredentialsQuery" in plan_for(running("a", master_key=NO_KEY)).reason


def test_the_master_is_never_rebuilt():
    assert "is a master" in rebuild_plan(master(), running("a"), target="m").reason


def test_the_only_semi_sync_replica_is_not_rebuilt():
    needed = running("a", semi_sync_replica_enabled=True, semi_sync_replica_status=True)
    assert isinstance(rebuild_plan(master(semi_sync_master_clients=1, **LOSSLESS), needed), Refusal)


def test_a_rebuild_without_clone_support_needs_rebuild_processes():
    old = master(version="5.7.44"), running("a", version="5.7.44")
    assert "set RebuildProcesses" in rebuild_plan(*old).reason
    assert rebuild_plan(*old, has_hook=True).successor == key("m")


@pytest.mark.parametrize(
    "unfit",
    [
        {"sql_delay_seconds": 60},
        {"has_replication_filters": True},
        {"gtid_errant": transactions("b:1")},
        {"is_last_check_valid": False},
        {"has_incomplete_copy": True},
        {"applier_state": ThreadState.STOPPED},
    ],
)
def test_the_donor_is_a_healthy_replica_or_else_the_master(unfit):
    assert rebuild_plan(master(), running("a"), running("b")).successor == key("b")
    assert rebuild_plan(master(), running("a"), running("b", **unfit)).successor == key("m")
    assert "no donor" in rebuild_plan(master(), running("a"), running("b", **unfit), donor=key("b")).reason


def test_a_mariadb_replica_with_errant_transactions_is_not_a_donor():
    mariadb = {"version": "10.11.9-MariaDB", "using_mariadb_gtid": True, "executed_gtid_set": ""}
    old = master(server_id=1, gtid_binlog_state="0-1-5", **mariadb)
    target = running("a", gtid_binlog_state="0-1-5", **mariadb)
    for state, donor in (("0-1-6", "b"), ("0-1-5,6-6-1", "m")):
        other = running("b", gtid_binlog_state=state, **mariadb)
        assert rebuild_plan(old, target, other, has_hook=True).successor == key(donor)


def test_an_automatic_rebuild_compares_again_before_it_discards_the_relay_log():
    kinds = [step.kind for step in rebuild_plan(master(), running("a"), is_automatic=True).steps]
    assert (
        kinds.index(StepKind.SET_READ_ONLY)
        < kinds.index(StepKind.CHECK_NO_EXTRA)
        < kinds.index(StepKind.FORGET_SOURCE)
    )


def test_a_server_with_an_incomplete_copy_is_not_promoted_even_by_force():
    policy = PromotionPolicy(forced=True, designated=key("a"))
    assert not promotion_bans(master(), running("a"), policy, "")
    assert (
        "incomplete copy" in promotion_bans(master(), running("a", has_incomplete_copy=True), policy, "")[0]
    )


def test_the_promotion_ban_of_a_failed_rebuild_names_the_commands_that_lift_it():
    failed = running("a", is_downtimed=True, downtime_kind=DowntimeKind.REBUILD)
    (untagged,) = promotion_bans(master(), failed, PromotionPolicy(), "")
    (tagged,) = promotion_bans(master(), replace(failed, has_incomplete_copy=True), PromotionPolicy(), "")
    assert "-c end-downtime -i a:3306" in untagged and "untag" not in untagged
    assert "-c end-downtime -i a:3306" in tagged and "-c untag -i a:3306" in tagged


CRASHED = master(started_at=1000, last_check_outcome=CheckOutcome.REFUSED, **LOSSLESS)
SILENT = replace(CRASHED, last_check_outcome=CheckOutcome.UNREACHABLE)
RESTARTED = master(started_at=2000)


@pytest.mark.parametrize(
    ("failed", "unreachable", "returned", "why"),
    [
        (CRASHED, (), RESTARTED, ""),
        (SILENT, (), SILENT, ""),
        (replace(CRASHED, semi_sync_master_timeout_ms=10_000), (), RESTARTED, "not lossless"),
        (SILENT, (acknowledging("b"),), RESTARTED, "b:3306 may have acknowledged"),
        (SILENT, (), replace(SILENT, semi_sync_master_enabled=False), "semi-sync was disabled"),
        (SILENT, (), replace(SILENT, semi_sync_master_no_tx=1), "semi-sync was disabled"),
    ],
)
def test_commits_count_as_blocked_only_if_lossless_semi_sync_stayed_in_effect(
    failed, unreachable, returned, why
):
    frozen = FrozenCluster(
        cluster_id="c", failed=failed, reachable=(acknowledging("a"),), unreachable=unreachable
    )
    found = why_commits_not_blocked(frozen, returned)
    assert why in found and bool(found) == bool(why)


@pytest.mark.parametrize(
    ("change", "is_cleared"),
    [
        ({}, True),
        ({"semi_sync_replica_enabled": True}, False),
        ({"semi_sync_replica_status": True}, False),
        ({"seen_at": 131.0}, False),
        ({"uptime_seconds": 3}, False),
        ({"self_coordinates": BinlogCoordinates.parse("binlog.000003:4")}, False),
        ({"is_last_check_valid": False}, False),
    ],
)
def test_a_replica_that_has_just_started_without_semi_sync_acknowledged_nothing(change, is_cleared):
    down = acknowledging("b", last_check_outcome=CheckOutcome.REFUSED, checked_at=100.0)
    down = replace(down, self_coordinates=BinlogCoordinates.parse("binlog.000001:900"))
    frozen = FrozenCluster(
        cluster_id="c", failed=SILENT, reachable=(acknowledging("a"),), unreachable=(down,)
    )
    started = Instance(key=down.key, is_last_check_valid=True, seen_at=103.0, uptime_seconds=1)
    started = replace(started, self_coordinates=BinlogCoordinates.parse("binlog.000002:4"))
    returned = replace(SILENT, registered_replicas=(ReportedReplica(server_id=down.server_id),))

    assert bool(why_commits_not_blocked(frozen, returned, [replace(started, **change)])) is not is_cleared


def test_a_replica_that_has_stayed_down_acknowledged_nothing():
    down = acknowledging("b", last_check_outcome=CheckOutcome.REFUSED, last_seen_timestamp="08:00")
    frozen = FrozenCluster(
        cluster_id="c", failed=SILENT, reachable=(acknowledging("a"),), unreachable=(down,)
    )
    assert not why_commits_not_blocked(frozen, SILENT, [down])
    assert why_commits_not_blocked(frozen, SILENT, [replace(down, last_seen_timestamp="08:01")])
    assert why_commits_not_blocked(
        frozen, SILENT, [replace(down, last_check_outcome=CheckOutcome.UNREACHABLE)]
    )
    listed = (ReportedReplica(server_id=down.server_id),)
    assert why_commits_not_blocked(frozen, replace(SILENT, registered_replicas=listed), [down])


LOST = Departure(key=key("a"), cause=DepartureCause.RELAY_LOG_LOST)


@pytest.mark.parametrize(
    ("facts", "departures", "expected"),
    [
        ({"uptime_seconds": 100, "sync_relay_log": 10_000}, (), False),
        ({"uptime_seconds": 5, "sync_relay_log": 10_000}, (), True),
        ({"uptime_seconds": 5, "sync_relay_log": 1}, (), False),
        ({"uptime_seconds": 5, "sync_relay_log": 1, "relay_log_recovery": True}, (), True),
        ({"uptime_seconds": 100}, (LOST,), True),
        ({"uptime_seconds": 100}, (replace(LOST, bound=Position(transactions("m:1-5"))),), False),
    ],
)
def test_a_possible_relay_log_loss_is_detected_from_restarts_and_settings(facts, departures, expected):
    failed = replace(CRASHED, departures=departures)
    frozen = FrozenCluster(
        cluster_id="c", failed=failed, reachable=(acknowledging("a", **facts),), unreachable=()
    )
    restarted = [key("a")] if facts["uptime_seconds"] < 30 else []
    assert may_have_lost_relay_log(frozen, restarted, GtidSet.parse(transactions("m:1-5"))) is expected


@pytest.mark.parametrize(
    ("wait_count", "recorded_count", "restarted", "unreachable", "expected"),
    [
        (2, 2, "a", "", False),
        (2, 2, "ab", "", True),
        (2, 2, "a", "c", True),
        (1, 2, "a", "", True),
        (2, 1, "a", "", True),
    ],
)
def test_a_commit_survives_the_loss_of_fewer_relay_logs_than_the_wait_count(
    wait_count, recorded_count, restarted, unreachable, expected
):
    record = DurabilityRecord(protection=Protection.PROTECTED, wait_count=recorded_count)
    frozen = FrozenCluster(
        cluster_id="c",
        failed=replace(CRASHED, semi_sync_master_wait_count=wait_count, durability=record),
        reachable=tuple(acknowledging(name, sync_relay_log=10_000) for name in "ab"),
        unreachable=tuple(map(acknowledging, unreachable)),
    )
    executed = GtidSet.parse(transactions("m:1-5"))
    assert may_have_lost_relay_log(frozen, list(map(key, restarted)), executed) is expected


@pytest.mark.parametrize(
    ("target", "donor", "uncloned", "problem"),
    [
        ({}, {}, (), ""),
        ({}, {}, None, "GRANT SHOW VIEW"),
        ({}, {}, ("app.legacy",), "non-InnoDB tables empty (app.legacy)"),
        ({}, {"is_encrypted": True, "has_tls": True}, (), "no writable keyring"),
        ({"has_keyring": True}, {"is_encrypted": True}, (), "only over TLS"),
        ({"has_keyring": True}, {"is_encrypted": True, "has_tls": True}, (), ""),
        ({}, {"key": InstanceKey("::1", 3306)}, (), "IPv6"),
        ({}, {"engines_and_keyrings": frozenset({"ROCKSDB"})}, (), "load ROCKSDB"),
        ({}, {"lower_case_table_names": 1}, (), "lower_case_table_names = 1"),
        ({"max_allowed_packet": 2**20}, {}, (), "max_allowed_packet"),
        ({}, {"undo_files": ("./u.ibu", "/disk/u.ibu")}, (), "unique names"),
        ({}, {"external_files": ("/disk/t.ibd",)}, (), "same host"),
        ({"host": "a"}, {"external_files": ("/disk/t.ibd",)}, (), "innodb_directories"),
        ({"host": "a", "directories": ("/disk/",)}, {"external_files": ("/disk/t.ibd",)}, (), ""),
        ({}, {"has_enabled_events": True}, (), "GRANT EVENT"),
        ({"may_alter_events": True}, {"has_enabled_events": True}, (), ""),
    ],
)
def test_each_limitation_of_clone_is_reported(target, donor, uncloned, problem):
    catalogs = Catalog(key=key("a"), **target), Catalog(**{"key": key("m"), **donor})
    found = list(clone_problems(*catalogs, uncloned, is_donor_master=True))
    assert len(found) == bool(problem) and all(problem in text for text in found)


@pytest.mark.parametrize(("runs_template", "is_refused"), [(True, True), (False, False)])
def test_the_shipped_script_is_refused_for_a_binary_log_in_innodb(runs_template, is_refused):
    log = {"self_coordinates": BinlogCoordinates("binlog-000002.ibb", 4)}
    plan = rebuild_plan(master(**log), running("a", **log), has_hook=True, runs_template=runs_template)
    assert (isinstance(plan, Refusal) and "binlog_storage_engine" in plan.reason) is is_refused, plan
