"""The refusals and the order of the routine jobs, and the rank of a server that HAProxy does not list."""

from dataclasses import replace

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome
from services.planning.eligibility import PromotionPolicy
from services.planning.operations.retirement import plan_retirement
from services.planning.operations.rolling_restart import Action, plan_rolling_restart
from services.planning.operations.routine_checks import absence_of, needs_second_poll
from services.planning.operations.takeover import TakeoverPolicy, plan_takeover
from services.planning.plan import Refusal
from tests.unit.analysis.verdicts import ACKS
from tests.unit.planning.builders import (
    LOSSLESS,
    acknowledging,
    healthy_replica,
    key,
    master,
    plan_of,
    reasons,
    replica,
    transactions,
)

POLICY = PromotionPolicy()
MASTER = master(is_last_check_valid=True)


@pytest.mark.parametrize(
    ("facts", "name"),
    [
        ({"is_galera_node": True}, "Galera"),
        ({"group_state": "ONLINE"}, "Group Replication"),
        ({"is_co_master": True}, "co-masters"),
    ],
)
def test_groups_and_co_masters_are_refused_by_name(facts, name):
    servers = (replace(MASTER, **facts), healthy_replica("a"), healthy_replica("b"))
    assert name in plan_rolling_restart(servers[0], servers, POLICY).refusal
    assert name in plan_retirement(servers[1], servers[0], servers, POLICY).reason


@pytest.mark.parametrize(
    ("facts", "is_refused", "is_polled_again"),
    [
        pytest.param({}, True, True, id="behind after a pause"),
        pytest.param({"received_at": 70.0}, False, False, id="has just received"),
        pytest.param({"unreceived_seconds": 3}, True, False, id="proved silent"),
        pytest.param({"executed_gtid_set": transactions("m:1-6")}, False, False, id="awaits a heartbeat"),
    ],
)
def test_a_replica_that_seems_stalled_is_polled_again(facts, is_refused, is_polled_again):
    polled = {"last_check_outcome": CheckOutcome.OK}
    writer = master("m:1-6", **LOSSLESS, **polled, self_coordinates=BinlogCoordinates("log.000001", 900))
    idle = {"read_coordinates": BinlogCoordinates("log.000001", 500), "received_at": 10.0, "seen_at": 70.0}
    first, second = (healthy_replica(name, **ACKS | polled) for name in "ab")
    servers = writer, first, replace(second, **idle | facts)
    assert ("does not keep up" in absence_of(first, writer, servers, POLICY).refusal) is is_refused
    assert needs_second_poll(writer, servers) is is_polled_again


def test_replicas_come_before_their_sources_and_done_or_delayed_ones_are_left_out():
    leaf = replace(healthy_replica("c"), master_key=key("a"), replication_depth=2)
    first, delayed = (replace(healthy_replica(name), replication_depth=1) for name in "ab")
    servers = (MASTER, first, replace(delayed, sql_delay_seconds=60), leaf)
    plan = plan_rolling_restart(MASTER, servers, POLICY, done={leaf.key})
    assert [(turn.server.key, turn.action) for turn in plan.turns] == [
        (leaf.key, Action.DONE),
        (first.key, Action.RESTART),
        (delayed.key, Action.SKIP),
        (MASTER.key, Action.RESTART),
    ]


def test_only_a_resumed_job_takes_on_an_old_master():
    old = replace(MASTER, key=key("b"), read_only=True)
    servers = (MASTER, healthy_replica("a"), old)
    for is_resumed in (False, True):
        plan = plan_rolling_restart(MASTER, servers, POLICY, deposed={old.key}, is_resumed=is_resumed)
        assert any(turn.obstacle for turn in plan.turns) != is_resumed


def test_an_unrouted_replica_is_promoted_only_if_it_alone_has_all_acknowledged_writes():
    unrouted = replica("a", "m:1-6", is_unrouted=True, promotion_rule="prefer")
    plan = plan_of(master(), unrouted, replica("b"))
    assert plan.successor == key("b") and "HAProxy" in reasons(plan, "a")
    alone = plan_of(master(**LOSSLESS), acknowledging("a", is_unrouted=True))
    assert alone.successor == key("a") and "HAProxy" in alone.closed


def test_a_graceful_takeover_to_an_unrouted_replica_needs_force():
    servers = (MASTER, healthy_replica("a", is_unrouted=True), healthy_replica("b"))
    assert plan_takeover(MASTER, servers, TakeoverPolicy(may_choose=True)).successor == key("b")
    refused = plan_takeover(MASTER, servers, TakeoverPolicy(), key("a"))
    assert isinstance(refused, Refusal) and "--force" in refused.reason
    assert "HAProxy" in plan_takeover(MASTER, servers, TakeoverPolicy(accepts_loss=True), key("a")).warning


@pytest.mark.parametrize(("lag", "successor"), [(1, "a"), (2, "b")])
def test_a_second_of_lag_does_not_change_the_successor_that_a_dry_run_named(lag, successor):
    servers = (MASTER, replace(healthy_replica("a"), replication_lag_seconds=lag), healthy_replica("b"))
    assert plan_takeover(MASTER, servers, TakeoverPolicy(may_choose=True)).successor == key(successor)
