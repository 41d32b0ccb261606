"""How settings that make a replica unusable, less durable or different affect rankings and takeovers."""

import pytest

from services.analysis import AnalysisCode
from services.model.instance import ThreadState
from services.model.master_settings import MASTER_SETTINGS, Effect, setting_values
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import caveats
from services.planning.fitness import closed_warning, drawbacks, mismatches
from services.planning.operations.takeover import TakeoverPolicy, plan_takeover
from services.planning.plan import Refusal
from services.planning.step_kinds import StepKind
from tests.support.findings import advice_of
from tests.unit.planning.builders import (
    LOSSLESS,
    acknowledging,
    key,
    master,
    only_step,
    plan_of,
    promotable,
    reasons,
    replica,
)
from tests.unit.planning.recorded_site import Site


def settings(**variables):
    return {"master_settings": setting_values({name: str(value) for name, value in variables.items()})}


USUAL, OFFLINE, UNSYNCED = settings(), settings(offline_mode="ON"), settings(sync_binlog=0)
LOCKED_OUT = PromotionPolicy(unusable_sources=frozenset({key("a")}))


def test_each_setting_is_listed_once_and_its_usual_value_has_no_effect():
    assert len({setting.name for setting in MASTER_SETTINGS}) == len(MASTER_SETTINGS)
    assert not any(setting.applies(setting.usual, setting.usual) for setting in MASTER_SETTINGS)


@pytest.mark.parametrize(
    ("name", "ours", "theirs", "effect"),
    [
        ("sync_binlog", 0, 1, Effect.WEAKER),
        ("sync_binlog", 0, 1000, Effect.WEAKER),
        ("sync_binlog", 100, 1, Effect.WEAKER),
        ("sync_binlog", 1, 0, None),
        ("innodb_flush_log_at_trx_commit", 2, 1, Effect.WEAKER),
        ("innodb_flush_log_at_trx_commit", 2, 0, None),
        ("innodb_flush_log_at_trx_commit", 1, 3, None),
        ("rocksdb_flush_log_at_trx_commit", 2, 1, Effect.WEAKER),
        ("rocksdb_flush_log_at_trx_commit", 1, 0, None),
        ("kill_idle_transaction", 60, 0, Effect.DIFFERENT),
        ("kill_idle_transaction", 0, 60, None),
        ("binlog_space_limit", 2**30, 2**35, Effect.DIFFERENT),
        ("binlog_space_limit", 0, 2**35, None),
        ("innodb_flush_method", "O_DIRECT", "fsync", None),
        ("max_connections", 20, 500, Effect.DIFFERENT),
        ("max_connections", 500, 20, None),
        ("max_statement_time", "1.500000", "0.000000", Effect.DIFFERENT),
        ("max_execution_time", 0, 1000, None),
        ("sql_mode", "ANSI", "TRADITIONAL", Effect.DIFFERENT),
        ("tx_isolation", "READ-COMMITTED", "REPEATABLE-READ", Effect.DIFFERENT),
        ("tx_read_only", "ON", "ON", Effect.CLOSED),
        ("innodb_force_recovery", 1, 0, Effect.CLOSED),
    ],
)
def test_a_value_has_an_effect_only_if_it_is_worse_for_a_master(name, ours, theirs, effect):
    servers = replica("a", **settings(**{name: ours})), master(**settings(**{name: theirs}))
    assert [found for found in Effect if mismatches(found, *servers)] == ([effect] if effect else [])


def test_the_system_time_zone_is_compared_only_if_time_zone_is_system():
    def differs(time_zone):
        ours, theirs = (settings(time_zone=time_zone, system_time_zone=zone) for zone in ("CET", "UTC"))
        return bool(mismatches(Effect.DIFFERENT, replica("a", **ours), master(**theirs)))

    assert differs("SYSTEM") and not differs("+00:00")


def test_the_text_of_init_connect_is_neither_kept_nor_shown():
    server = replica("a", **settings(init_connect="SET @password = 'hunter2'"))
    (text,) = drawbacks(server, master(**USUAL))
    assert "init_connect" in text and "hunter2" not in text + repr(server)


def test_settings_that_were_never_read_are_not_compared():
    assert not list(drawbacks(replica("a", **UNSYNCED), master()))


@pytest.mark.parametrize(
    ("version", "variable"),
    [
        ("10.11.6-MariaDB", "tx_read_only"),
        ("11.4.2-MariaDB", "transaction_read_only"),
        ("5.7.44", "transaction_read_only"),
    ],
)
def test_the_advised_statement_uses_the_variable_name_of_the_server_version(version, variable):
    server = replica("a", version=version, **settings(tx_read_only="ON"))
    assert f"SET GLOBAL {variable} = OFF" in closed_warning(server)


def test_an_offline_replica_ranks_after_a_downtimed_one_even_if_preferred():
    closed = replica("a", promotion_rule="prefer", **OFFLINE)
    plan = plan_of(master(**USUAL), closed, replica("b", is_downtimed=True, **USUAL))
    assert promotable(plan) == ["b", "a"] and "offline_mode" in reasons(plan, "a") and not plan.warning


def test_the_only_candidate_is_promoted_even_in_offline_mode():
    plan = plan_of(master(**USUAL), replica("a", **OFFLINE))
    assert "SET GLOBAL offline_mode = OFF" in plan.closed and plan.closed in plan.warning


def test_the_successor_first_catches_up_from_an_offline_replica_that_is_ahead():
    plan = plan_of(master(**USUAL), replica("a", "m:1-6", **OFFLINE), replica("b", **USUAL))
    assert (plan.successor, only_step(plan, StepKind.FETCH_MISSING).source) == (key("b"), key("a"))


def test_a_failover_says_when_the_successor_catches_up_from_a_replica_that_skipped_a_transaction():
    skipped = replica("a", "m:1-6", has_skipped_transaction=True)
    plan = plan_of(master(), skipped, replica("b"))
    assert plan.successor == key("b") and "has skipped a transaction" in " ".join(plan.consequences)
    plan = plan_of(master(), skipped, replica("b", "m:1-6"))
    assert plan.successor == key("b") and not plan.consequences


@pytest.mark.parametrize(
    ("semi_sync", "ahead", "successor"),
    [({}, replica, "a"), (LOSSLESS, acknowledging, "a"), (LOSSLESS, replica, "b")],
    ids=["asynchronous", "it acknowledges", "no client saw its transactions commit"],
)
def test_an_offline_replica_unusable_as_source_is_promoted_only_for_acknowledged_commits(
    semi_sync, ahead, successor
):
    servers = ahead("a", "m:1-6", **OFFLINE), acknowledging("b", **USUAL), acknowledging("c", **USUAL)
    plan = plan_of(master(**USUAL, **semi_sync), *servers, policy=LOCKED_OUT)
    assert plan.successor == key(successor) == plan.ranking[0].key


@pytest.mark.parametrize(("lag", "successor"), [(0, "b"), (600, "a")])
def test_a_less_durable_replica_ranks_after_its_sibling_unless_the_sibling_lags(lag, successor):
    sibling = replica("b", "m:1-3", "m:1-5", replication_lag_seconds=lag, **USUAL)
    plan = plan_of(master(**USUAL), replica("a", **UNSYNCED), sibling)
    assert plan.successor == key(successor)
    assert ("SET GLOBAL sync_binlog = 1" in " ".join(plan.consequences)) is (successor == "a")


@pytest.mark.parametrize(("has_tls", "successor"), [(False, "b"), (True, "a")])
def test_a_replica_that_requires_tls_ranks_last_if_its_siblings_could_not_follow_it(has_tls, successor):
    strict = replica("a", allow_tls=has_tls, **settings(require_secure_transport="ON"))
    sibling = replica("b", allow_tls=has_tls, data_center="far", **USUAL)
    assert plan_of(master(**USUAL), strict, sibling).successor == key(successor)


def test_the_rehearsal_warns_that_an_offline_replica_may_be_promoted():
    replicas = [replica("a", **settings(offline_mode="ON")), replica("b", **USUAL)]
    assert any("offline_mode is ON on a" in text for text in caveats(master(**USUAL), replicas))
    assert not list(caveats(master(**USUAL), replicas[1:] * 2))


def test_a_replica_with_another_sql_mode_ranks_lower_and_is_reported_when_promoted():
    different = replica("a", **settings(sql_mode="ANSI"))
    sibling = replica("b", "m:1-3", "m:1-5", replication_lag_seconds=0, **USUAL)
    assert plan_of(master(**USUAL), different, sibling).successor == key("b")
    plan = plan_of(master(**USUAL), different, replica("b", data_center="far", **USUAL))
    assert plan.successor == key("a") and "sql_mode is 'ANSI'" in plan.consequences[0] and not plan.warning


def site_with(**facts_of_a):
    site = Site(**USUAL)
    for name, facts in (("a", facts_of_a), ("b", USUAL)):
        site.set(name, replication_lag_seconds=0, receiver_state=ThreadState.RUNNING, **facts)
    return site


def test_a_takeover_is_refused_for_an_offline_replica_and_chooses_its_sibling():
    site = site_with(**OFFLINE)
    refusal = site.request("graceful-master-takeover", other="a")
    assert isinstance(refusal, Refusal) and "SET GLOBAL offline_mode = OFF" in refusal.reason
    assert plan_takeover(site["m"], site.cluster[0], TakeoverPolicy(may_choose=True)).successor == key("b")


def test_a_takeover_to_a_less_durable_replica_only_warns():
    assert "sync_binlog is 0" in site_with(**UNSYNCED).request("graceful-master-takeover", other="a").warning


def test_offline_mode_is_a_finding_only_on_the_master():
    site = site_with(**settings(offline_mode="ON", sync_binlog=0, sql_mode="ANSI"))
    assert not site.inventory.analysis(site.now)
    site.set("m", **OFFLINE)
    assert "offline_mode = OFF" in advice_of(site.finding())[AnalysisCode.CLOSED_MASTER]


@pytest.mark.parametrize(
    ("facts", "is_locked"),
    [
        ({"semi_sync_replica_status": True}, False),
        ({"receiver_state": ThreadState.OTHER, "last_io_errno": 2013}, False),
        ({}, True),
    ],
    ids=["not polled yet", "just disconnected", "connected without semi-sync"],
)
def test_offline_mode_explains_the_replicas_that_it_has_just_disconnected(facts, is_locked):
    site = site_with()
    for name in "ab":
        site.set(name, semi_sync_replica_status=False)
    site.set("a", **facts)
    site.set("m", **LOSSLESS | OFFLINE | {"semi_sync_master_clients": 0})
    assert site.finding().analysis.startswith("LockedSemiSync") is is_locked


@pytest.mark.parametrize(
    ("version", "level", "is_writable"),
    [("10.11.6-MariaDB", 3, True), ("10.11.6-MariaDB", 4, False), ("8.4.2", 1, False)],
)
def test_forced_recovery_is_said_to_prevent_writes_only_where_it_does(version, level, is_writable):
    warning = closed_warning(replica("a", version=version, **settings(innodb_force_recovery=level)))
    assert "restart it with innodb_force_recovery = 0" in warning
    assert ("cannot write" not in warning) is is_writable
