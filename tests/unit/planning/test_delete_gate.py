"""Each condition of the delete gate can refuse a rebuild on its own, and missing evidence fails it."""

from dataclasses import replace

import pytest

from services.model.identity import Identity
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.mariadb_gtid import MariadbGtidSet
from services.planning.frozen_cluster import FrozenCluster
from services.planning.rejoin.delete_evidence import gtids_reused_since_failover, was_undone
from services.planning.rejoin.delete_gate import (
    Condition,
    DeleteFacts,
    Promotion,
    Writes,
    approval,
    delete_gate,
    why_not_repeat,
)

gtids = MariadbGtidSet.parse
SAFE = Promotion(is_lossless=True)
WRITES = Writes(count=2, seconds_after_failover=-0.5)
CRASHED = DeleteFacts(
    is_automatic=True,
    server=Identity(name="1", executed=gtids("0-1-12")),
    master_executed=gtids("0-1-10,0-2-20"),
    extra=gtids("0-1-11..12"),
    saved=gtids("0-1-11..12"),
    recorded=Identity(name="1", executed=gtids("0-1-9")),
    writes=WRITES,
    max_waiting=2,
    blocked=gtids("0-1-12"),
    promotions=(SAFE, SAFE),
    unpolled_replicas=(),
    local_tables=(),
    copy_problems=(),
    pauses=(),
)
LATE = replace(WRITES, seconds_after_failover=2)
FAULTS = [
    (Condition.SAVED, {"saved": None}),
    (Condition.SAVED, {"may_hide_extra": True}),
    (Condition.SAVED, {"saved": gtids("0-1-11..11")}),
    (Condition.RECORDED_SERVER, {"recorded": None}),
    (Condition.RECORDED_SERVER, {"server": Identity(name="7", executed=gtids("0-1-12"))}),
    (Condition.RECORDED_SERVER, {"server": Identity(name="1", executed=gtids("0-1-8"))}),
    (Condition.RECORDED_SERVER, {"master_executed": gtids("0-2-20")}),
    (Condition.UNACKNOWLEDGED, {"blocked": None}),
    (Condition.UNACKNOWLEDGED, {"reused": gtids("0-1-9..10"), "saved": gtids("0-1-9..12")}),
    (Condition.UNACKNOWLEDGED, {"blocked": gtids("0-1-11")}),
    (Condition.UNACKNOWLEDGED, {"writes": None}),
    (Condition.UNACKNOWLEDGED, {"writes": LATE}),
    (Condition.UNACKNOWLEDGED, {"writes": LATE, "seen_waiting": gtids("0-1-12..12")}),
    (Condition.UNACKNOWLEDGED, {"max_waiting": 1}),
    (Condition.UNACKNOWLEDGED, {"writes": replace(WRITES, share_a_connection=True)}),
    (Condition.UNACKNOWLEDGED, {"writes": replace(WRITES, share_a_connection=None)}),
    (Condition.UNACKNOWLEDGED, {"writes": replace(WRITES, share_a_connection=None, commit_groups=4)}),
    (Condition.UNACKNOWLEDGED, {"writes": replace(WRITES, share_a_connection=True, commit_groups=2)}),
    (Condition.SAFE_PROMOTIONS, {"promotions": None}),
    (Condition.SAFE_PROMOTIONS, {"promotions": (SAFE, replace(SAFE, is_forced=True))}),
    (Condition.SAFE_PROMOTIONS, {"promotions": (Promotion(), SAFE)}),
    (Condition.SAFE_PROMOTIONS, {"promotions": (replace(SAFE, may_have_lost_relay_log=True),)}),
    (Condition.SAFE_PROMOTIONS, {"promotions": (replace(SAFE, was_undone=True),)}),
    (Condition.NO_REPLICAS, {"unpolled_replicas": ("db4:3306",)}),
    (Condition.NO_LOCAL_DATA, {"local_tables": None}),
    (Condition.NO_LOCAL_DATA, {"local_tables": ("app.notes",)}),
    (Condition.NO_LOCAL_DATA, {"has_binlog_filter": True}),
    (Condition.COMPLETE_COPY, {"copy_problems": None}),
    (Condition.COMPLETE_COPY, {"copy_problems": ("a MyISAM table",)}),
    (Condition.NOT_PAUSED, {"pauses": None}),
    (Condition.NOT_PAUSED, {"pauses": ("it is downtimed",)}),
    (Condition.NOT_PAUSED, {"running_rebuilds": 1}),
]


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"writes": LATE, "seen_waiting": gtids("0-1-11..12")},
        {"recorded": Identity(name="1", executed=gtids("0-1-13"))},
        {"extra": gtids(""), "saved": None, "blocked": None, "writes": None, "promotions": None},
        {"running_rebuilds": 1, "max_rebuilds": 2},
    ],
    ids=["crashed", "still waiting", "log truncated by the crash", "nothing extra", "below the limit"],
)
def test_the_gate_allows_a_rebuild_when_every_condition_holds(changes):
    verdict = delete_gate(replace(CRASHED, **changes))
    assert verdict.is_allowed and not verdict.stated


@pytest.mark.parametrize(("condition", "changes"), FAULTS)
def test_each_condition_stops_an_automatic_rebuild(condition, changes):
    verdict = delete_gate(replace(CRASHED, accepts_loss=True, **changes))
    assert not verdict.is_allowed and list(verdict.refused) == [condition]


@pytest.mark.parametrize("accepts_loss", [False, True])
@pytest.mark.parametrize(("condition", "changes"), FAULTS)
def test_a_requested_rebuild_is_refused_only_if_it_may_lose_data(condition, changes, accepts_loss):
    verdict = delete_gate(replace(CRASHED, is_automatic=False, accepts_loss=accepts_loss, **changes))
    loses_data = condition in (Condition.SAVED, Condition.NO_LOCAL_DATA, Condition.COMPLETE_COPY)
    is_refused = loses_data and not accepts_loss
    is_stated = condition is not Condition.NOT_PAUSED and not is_refused
    assert (list(verdict.refused), list(verdict.stated)) == (
        [condition] * is_refused,
        [condition] * is_stated,
    )


@pytest.mark.parametrize(
    ("changes", "is_allowed"),
    [
        ({"is_empty": True, "saved": None, "has_binlog_filter": True}, True),
        ({"is_empty": True, "copy_problems": ("a MyISAM table",)}, False),
        ({"local_tables": ("app.new",), "saved_tables": frozenset({"app.new"})}, True),
        ({"local_tables": ("app.new", "app.notes"), "saved_tables": frozenset({"app.new"})}, False),
    ],
)
def test_an_empty_server_and_a_saved_table_need_no_accept_loss(changes, is_allowed):
    assert delete_gate(replace(CRASHED, is_automatic=False, **changes)).is_allowed is is_allowed
    assert not delete_gate(replace(CRASHED, **changes)).is_allowed


def test_without_evidence_every_condition_fails():
    facts = DeleteFacts(
        is_automatic=True, server=CRASHED.server, master_executed=CRASHED.master_executed, extra=CRASHED.extra
    )
    assert set(delete_gate(facts).refused) == set(Condition)


@pytest.mark.parametrize(
    ("lost", "now", "is_hidden"),
    [("0-1-3", "0-2-8,0-1-9", True), ("0-1-3", "0-1-2,0-2-8", False), ("0-1-2", "0-2-8,0-1-9", False)],
    ids=["the failed master writes again", "the extra shows", "the replica has nothing extra"],
)
def test_new_writes_of_a_failed_mariadb_master_hide_what_the_failover_lost(lost, now, is_hidden):
    def server(number, state):
        key = InstanceKey(f"db{number}", 3306)
        return Instance(key=key, server_id=number, version="10.11.8-MariaDB", gtid_binlog_state=state)

    frozen = FrozenCluster(
        cluster_id="c", failed=server(1, "0-1-2"), reachable=(server(2, "0-1-2"),), unreachable=()
    )
    assert bool(gtids_reused_since_failover(frozen, server(3, lost), server(1, now))) is is_hidden


@pytest.mark.parametrize(("now", "is_undone"), [("0-1-5,0-2-9", False), ("0-1-3", True)])
def test_a_restore_of_the_successor_undoes_the_failover(now, is_undone):
    old, new = (
        Instance(
            key=InstanceKey(f"db{number}", 3306),
            server_id=number,
            version="10.11.8-MariaDB",
            gtid_binlog_state="0-1-5",
        )
        for number in (1, 2)
    )
    frozen = FrozenCluster(cluster_id="c", failed=old, reachable=(new,), unreachable=())
    assert was_undone(frozen, new.key, gtids(now)) is is_undone


@pytest.mark.parametrize(("received", "is_undone"), [("0-1-2", False), ("0-2-3", True)])
def test_a_successor_need_not_have_the_old_masters_first_commit_unless_it_received_it(received, is_undone):
    old = Instance(
        key=InstanceKey("db2", 3306), server_id=2, version="10.11.8-MariaDB", gtid_binlog_state="0-1-2,0-2-3"
    )
    new = replace(
        old,
        key=InstanceKey("db3", 3306),
        server_id=3,
        using_mariadb_gtid=True,
        gtid_binlog_state="0-1-2",
        gtid_slave_pos="0-1-2",
        gtid_io_pos=received,
    )
    frozen = FrozenCluster(cluster_id="c", failed=old, reachable=(new,), unreachable=())
    assert was_undone(frozen, new.key, gtids("0-1-2")) is is_undone


def test_every_condition_has_a_test_case():
    assert {condition for condition, _ in FAULTS} == set(Condition)


@pytest.mark.parametrize(
    ("now", "is_repeated"),
    [
        ({}, True),
        ({"extra": gtids("")}, True),
        ({"extra": gtids("0-1-11..13")}, False),
        ({"server": Identity(name="server_id 7", executed=gtids(""))}, False),
        ({"server": Identity(name="server_id 7", executed=gtids("")), "extra": gtids("")}, True),
        (
            {"server": Identity(name="7", executed=gtids("")), "extra": gtids(""), "local_tables": ("a.b",)},
            False,
        ),
    ],
)
def test_a_copy_is_repeated_only_over_data_that_the_first_attempt_covered(now, is_repeated):
    first = replace(CRASHED, server=replace(CRASHED.server, name="server_id 1"))
    assert (not why_not_repeat(replace(first, **now), approval(first))) is is_repeated


def test_on_mariadb_the_group_commit_count_substitutes_for_connection_ids():
    def allows(groups, **facts):
        writes = replace(WRITES, share_a_connection=None, commit_groups=groups)
        return delete_gate(replace(CRASHED, writes=writes, **facts)).is_allowed

    assert allows(3)
    assert allows(4, seen_waiting=gtids("0-1-12..12"))
    assert not allows(5, seen_waiting=gtids("0-1-12..12"))


def test_transactions_with_reused_gtids_must_be_saved_too():
    facts = replace(CRASHED, reused=gtids("0-1-9..10"), save_error="the disk is full")
    assert "not saved (the disk is full)" in delete_gate(facts).refused[Condition.SAVED]


def test_a_commit_that_is_logged_one_second_after_the_failover_may_precede_it():
    assert delete_gate(replace(CRASHED, writes=replace(WRITES, seconds_after_failover=1.0))).is_allowed
