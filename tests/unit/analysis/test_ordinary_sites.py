"""Findings and predictions for clusters that lack the recommended setup."""

import pytest

from services.analysis import AnalysisCode as Code
from services.analysis.families import families_of
from services.analysis.finding import finding_of
from services.analysis.planned_work import PlannedWork, SlowSwitch
from services.analysis.semi_sync import regain_acknowledger_fix
from services.model.abilities import Feature
from services.model.advice import Command, Prose
from services.model.downtime_kinds import DowntimeKind
from services.model.durability_policy import UNMANAGED, DurabilityPolicy
from services.model.filters import ignores_only_system_schemas
from services.model.instance import CheckOutcome
from services.model.topology.tree import TreePolicy, derive
from services.monitoring.cluster_aliases import alias_conflicts
from services.node.verdicts import remedy_checker
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import rehearse
from services.planning.failover.survival import OutagePrediction, Outcome
from services.recovery.failover.shared_hosts import servers_on_host, without_node
from tests.support.findings import commands_in
from tests.unit.analysis.verdicts import ACKS, DOWN, DUPLICATE, codes, running, verdict
from tests.unit.api import memory_node
from tests.unit.api.memory_node import NOW, R1, R2, M, settings
from tests.unit.planning.builders import LOSSLESS

DUMPED = "32fc4ece-0884-11f2-bcb5-f0f2ecc7204a:1-3"
MANAGED = DurabilityPolicy(name="lossless")


def identity(key):
    number = (M, R1, R2).index(key) + 1
    return {"server_id": number, "server_uuid": f"00000000-0000-0000-0000-{number:012}"}


def master(key, **facts):
    return memory_node.master(key, **identity(key), **facts)


def replica(key, source, **facts):
    return memory_node.replica(key, source, **identity(key), **facts)


def filtered(rules):
    return {"has_replication_filters": True, "replication_filters": rules}


SYSTEM_FILTER = filtered("Replicate_Ignore_DB=mysql,sys")


def test_a_slow_switch_is_critical_and_says_what_it_waits_for():
    findings, top = [finding_of(Code.NO_WRITEABLE_MASTER, M)], master(M, read_only=True)
    assert not list(PlannedWork(is_switching=True).unexplained(findings, top, [top]))
    slow = PlannedWork(is_switching=True, slow_switch=SlowSwitch("1:a", "failover", "apply its relay log"))
    (found,) = slow.unexplained(findings, top, [top])
    assert "apply its relay log" in found.reason
    assert not commands_in(found.remedy)


@pytest.mark.parametrize(("failed", "expected"), [(M, [(Code.MASTER_CUT_OFF_FROM_REPLICAS, M)]), (R1, [])])
def test_a_master_that_returns_during_its_slow_failover_is_not_fine(failed, expected):
    slow = PlannedWork(is_switching=True, slow_switch=SlowSwitch("1:a", "failover", "", failed))
    top = master(M, is_last_check_valid=True)
    assert codes(slow.unexplained([], top, [top])) == expected


def test_a_slow_failover_is_not_fine_until_it_has_ended():
    slow = PlannedWork(is_switching=True, slow_switch=SlowSwitch("1:a", "failover", "", M))
    findings = [finding_of(Code.LOST_REPLICA, M), finding_of(Code.REPLICA_STOPPED, R2)]
    (found,) = slow.unexplained(findings, master(R1), [])
    assert (found.server, found.remedy.split(",")[0]) == (M, "wait")


def test_running_replicas_are_not_credited_with_a_loaded_dump():
    dumped = dict.fromkeys(("executed_gtid_set", "gtid_purged", "foreign_purged"), DUMPED)
    top = master(M, **dumped, **{**LOSSLESS, "semi_sync_master_clients": 2})
    replicas = [replica(key, M, **ACKS) for key in (R1, R2)]
    found = verdict(top, *replicas)
    assert {(Code.REPLICA_DIFFERS, R1), (Code.REPLICA_DIFFERS, R2), (Code.NO_SUCCESSOR, M)} <= set(
        codes(found)
    )
    assert commands_in(found[0].remedy) == [f"orchestray -c rebuild -i {R1} --confirm"]


@pytest.mark.parametrize(("lag", "is_promised"), [(0, True), (2, False)])
def test_a_candidate_whose_sql_thread_is_blocked_is_not_promised(lag, is_promised):
    blocked = replica(R1, M, applier_lock_wait="Waiting for backup lock", seconds_behind_master=lag)
    found = verdict(master(M), blocked)
    assert codes(found) == ([] if is_promised else [(Code.NO_SUCCESSOR, M)])
    assert is_promised or "KILL" in found[0].remedy


@pytest.mark.parametrize(("read_only", "code"), [(True, Code.LOST_REPLICA), (False, Code.SECOND_WRITER)])
def test_the_failed_rebuild_of_an_old_master_has_a_finding(read_only, code):
    servers = (
        master(M),
        master(R1, read_only=read_only, is_downtimed=True, downtime_kind=DowntimeKind.REBUILD),
    )
    assert (code, R1) in codes(verdict(*servers, deposed=[R1]))
    assert not verdict(*servers, deposed=[R1], recoveries=running("rebuild", R1))


def test_all_obstacles_to_a_rebuild_are_named_at_once():
    lacking = (
        (Feature.REBUILD, "SHOW VIEW"),
        (Feature.CLONE, "CLONE_ADMIN"),
        (Feature.CLONE, "BACKUP_ADMIN"),
    )
    bare = {"lacks_clone_plugin": True, "missing_feature_privileges": lacking, "account": "`orc`@`%`"}
    old = master(R1, read_only=True, is_downtimed=True, downtime_kind=DowntimeKind.REBUILD, **bare)
    remedy = verdict(master(M, **bare), old, deposed=[R1])[0].remedy
    assert "set ReplicationCredentialsQuery" in remedy
    assert remedy.count("INSTALL PLUGIN clone") == 2
    assert remedy.count("GRANT SHOW VIEW, CLONE_ADMIN, BACKUP_ADMIN ON *.* TO `orc`@`%`;") == 2
    assert "restart" not in remedy


@pytest.mark.parametrize(("timeout_ms", "is_allowed"), [(10_000, True), (2**32 - 1, False)])
def test_the_only_replica_can_be_rebuilt_if_semi_sync_times_out(timeout_ms, is_allowed):
    top = master(M, **{**LOSSLESS, "semi_sync_master_timeout_ms": timeout_ms, "semi_sync_master_clients": 1})
    found = next(one for one in verdict(top, replica(R1, M, **ACKS, **DUPLICATE)) if one.server == R1)
    assert any(" rebuild " in command for command in commands_in(found.remedy)) is is_allowed


def test_a_writable_replica_is_fenced_before_it_is_repaired():
    assert verdict(master(M), replica(R1, M, read_only=False, **DUPLICATE))[0].code is Code.WRITABLE_REPLICA


@pytest.mark.parametrize(
    ("rules", "is_harmless"),
    [
        ("Replicate_Ignore_DB=mysql,sys", True),
        (r"Replicate_Ignore_Table=mysql.user; Replicate_Wild_Ignore_Table=performance\_schema.%", True),
        ("Replicate_Ignore_DB=mysql,shop", False),
        ("Replicate_Wild_Ignore_Table=mysql%.%", False),
        ("Replicate_Do_DB=mysql", False),
        ("", False),
    ],
)
def test_only_filters_that_ignore_system_schemas_are_harmless(rules, is_harmless):
    assert ignores_only_system_schemas(replica(R1, M, **filtered(rules))) is is_harmless


def test_a_replica_that_ignores_system_schemas_is_the_last_choice():
    last = replica(R1, M, promotion_rule="prefer", is_last_check_valid=True, **SYSTEM_FILTER)
    other, policy = replica(R2, M, is_last_check_valid=True), PromotionPolicy()
    assert rehearse("", master(M), [last, other], policy).decided.successor == R2
    plan = rehearse("", master(M), [last], policy).decided
    assert plan.successor == R1
    assert "its accounts and data may differ" in " ".join(plan.notes)


@pytest.mark.parametrize("binlog_format", ["MIXED", "STATEMENT"])
def test_a_rule_by_table_is_tolerated_whatever_the_master_logs(binlog_format):
    only = replica(R1, M, is_last_check_valid=True, **filtered("Replicate_Wild_Ignore_Table=mysql.%"))
    assert (
        rehearse("", master(M, binlog_format=binlog_format), [only], PromotionPolicy()).decided.successor
        == R1
    )


@pytest.mark.parametrize(
    ("top", "rules"),
    [
        (LOSSLESS, "mysql"),
        ({}, "shop"),
        ({"binlog_format": "MIXED"}, "mysql"),
        ({"binlog_format": "STATEMENT"}, "sys"),
    ],
)
def test_any_other_filter_is_named_with_its_removal(top, rules):
    found = verdict(master(M, **top), replica(R1, M, **ACKS, **filtered(f"Replicate_Ignore_DB={rules}")))
    refusal = next(one for one in found if one.code is Code.NO_SUCCESSOR)
    assert f"Replicate_Ignore_DB={rules}" in refusal.reason
    assert "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = ()" in refusal.remedy


@pytest.mark.parametrize(
    ("facts", "policy", "beginning"),
    [
        ({}, MANAGED, "none: "),
        (ACKS, UNMANAGED, "none: "),
        ({"is_downtimed": True}, MANAGED, f"let the policy use {R1} again: run `orchestray -c end-downtime"),
        ({"log_replica_updates_enabled": False}, MANAGED, f"restart {R1} with log_replica_updates = ON"),
        (DUPLICATE, MANAGED, "start, fix or rebuild"),
    ],
)
def test_an_unprotected_master_asks_only_for_what_its_replica_needs(facts, policy, beginning):
    only = replica(R1, M, **{"semi_sync_available": True, "is_last_check_valid": True, **facts})
    assert regain_acknowledger_fix(master(M), [only], policy).startswith(beginning)


def test_a_master_whose_commits_stall_its_polls_is_not_called_dead():
    found = verdict(master(M, **LOSSLESS, last_check_outcome=CheckOutcome.STALLED), replica(R1, M, **DOWN))
    assert Code.DEAD_MASTER_AND_REPLICAS not in dict(codes(found))


@pytest.mark.parametrize(("rule", "is_accepted"), [("neutral", True), ("must_not", False)])
def test_recover_is_printed_only_if_it_would_promote_a_replica(rule, is_accepted):
    servers = master(M, **DOWN), replica(R1, M, promotion_rule=rule)
    topology, command = derive(servers, [], TreePolicy(), NOW), Command("recover", M)
    checked = remedy_checker(families_of(topology)[0], topology, settings()).check(Prose(command))
    assert (command.line in commands_in(checked)) is is_accepted


@pytest.mark.parametrize(
    ("names", "node", "shared"),
    [(("db1", "db2"), "DB1", [M]), (("db1", "db2"), "orc", []), (("vm", "vm"), "vm", [])],
)
def test_only_a_distinct_host_name_shows_a_shared_host(names, node, shared):
    servers = master(M, reported_hostname=names[0]), replica(R1, M, reported_hostname=names[1])
    assert [server.key for server in servers_on_host(servers, node)] == shared


@pytest.mark.parametrize(
    ("outcome", "relies_on_policy", "needs_human"),
    [
        (Outcome.FAILOVER, False, True),
        (Outcome.WRITES_CONTINUE, True, True),
        (Outcome.WRITES_CONTINUE, False, False),
    ],
)
def test_what_the_node_would_do_is_not_promised_for_the_loss_of_its_host(
    outcome, relies_on_policy, needs_human
):
    case = OutagePrediction(outcome, relies_on_policy=relies_on_policy, lost=str(M))
    assert (without_node(case, [master(M)]).outcome is Outcome.NEEDS_HUMAN) is needs_human
    assert without_node(case, [replica(R1, M)]) == case


def test_a_master_without_an_acknowledging_replica_says_how_to_repair_it():
    first = verdict(master(M, semi_sync_master_enabled=True), replica(R1, M, **DOWN))[0]
    assert first.server == M
    assert first.remedy.startswith(f"repair {R1}: start it")


@pytest.mark.parametrize(
    ("facts", "is_reported"),
    [({}, True), ({"is_retired": True}, False), ({"read_only": True, "former_master_key": M}, False)],
)
def test_a_server_that_is_being_retired_does_not_contest_the_alias(facts, is_reported):
    servers = master(M, suggested_cluster_alias="shop"), master(R1, suggested_cluster_alias="shop", **facts)
    assert bool(alias_conflicts(derive(servers, [], TreePolicy(), NOW))) is is_reported
