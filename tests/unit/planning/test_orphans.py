"""Finding a new source for the replicas of a dead intermediate master, co-master or group member."""

from __future__ import annotations

from typing import Any

import pytest

from services.model.addresses import match_nothing
from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.planning.compatibility import ReplicationPolicy
from services.planning.plan import Plan
from services.planning.relocation.move_checks import Servers
from services.planning.relocation.orphans import (
    NO_ROUNDS,
    EarlierRounds,
    plan_for_co_master,
    plan_for_group_member,
    plan_for_intermediate,
)
from tests.support.messages import mentions
from tests.unit.planning.builders import key, master, replica

RUNNING: dict[str, Any] = {"receiver_state": ThreadState.RUNNING}
DEAD: dict[str, Any] = {
    "is_last_check_valid": False,
    "last_check_outcome": CheckOutcome.REFUSED,
    "last_check_error": "connection refused",
}


def orphan(name: str, executed: str = "m:1-5", **facts: Any) -> Instance:
    """Build a replica of the dead server ``x``."""
    return replica(name, executed, **{"master_key": key("x"), "receiver_state": ThreadState.OTHER, **facts})


def intermediate(**facts: Any) -> Instance:
    return replica("x", **{**DEAD, **facts})


def servers(*instances: Instance, ignores: Any = match_nothing) -> Servers:
    return Servers(instances, ReplicationPolicy(), ignores)


def step_summaries(plan: Plan) -> list[str]:
    return [f"{step.kind.value} {step.instance.hostname} > {step.source.hostname}" for step in plan.steps]


def left_out_reasons(plan: Plan) -> dict[str, str]:
    return {server.hostname: why for server, why in plan.left_out.items()}


def test_orphans_move_to_a_sibling_of_the_dead_source_in_the_same_data_center() -> None:
    plan = plan_for_intermediate(
        key("x"),
        servers(
            master(),
            intermediate(),
            replica("a", data_center="there", promotion_rule="prefer", **RUNNING),
            replica("b", **RUNNING),
            orphan("c"),
            orphan("d"),
        ),
    )
    assert step_summaries(plan) == ["move c > b", "move d > b"]
    assert (plan.successor, plan.left_out) == (key("b"), {})


def test_a_sibling_with_promotion_rule_prefer_is_chosen_first() -> None:
    family = (master(), intermediate(), replica("a", **RUNNING), orphan("d"))
    preferred = replica("b", promotion_rule="prefer", **RUNNING)
    assert step_summaries(plan_for_intermediate(key("x"), servers(*family, preferred))) == ["move d > b"]


def test_an_unsuitable_sibling_is_skipped_in_favor_of_the_master() -> None:
    for unfit in (
        {"promotion_rule": "must_not"},
        {"log_replica_updates_enabled": False},
        {"has_replication_filters": True},
        {"receiver_state": ThreadState.STOPPED},
        DEAD,
    ):
        sibling = replica("a", **{**RUNNING, **unfit})
        plan = plan_for_intermediate(key("x"), servers(master(), intermediate(), sibling, orphan("d")))
        assert step_summaries(plan) == ["move d > m"], unfit
    ignored = servers(
        master(),
        intermediate(),
        replica("a", **RUNNING),
        orphan("d"),
        ignores=lambda server: server == key("a"),
    )
    assert step_summaries(plan_for_intermediate(key("x"), ignored)) == ["move d > m"]


def test_without_a_sibling_the_most_advanced_orphan_moves_up_and_takes_the_rest() -> None:
    family = (master(), intermediate(), orphan("b", "m:1-4"), orphan("c"), orphan("d", "m:1-4"))
    first = plan_for_intermediate(key("x"), servers(*family))
    assert step_summaries(first) == ["move c > m"], "the most advanced orphan moves first"
    assert first.successor == key("c")
    moved = replica("c", **RUNNING)
    then = plan_for_intermediate(
        key("x"), servers(*family[:3], moved, family[4]), EarlierRounds(first=key("c"))
    )
    assert step_summaries(then) == ["move b > c", "move d > c"]
    assert then.successor == key("c")
    last = plan_for_intermediate(
        key("x"), servers(master(), intermediate(), moved), EarlierRounds(first=key("c"))
    )
    assert (last.steps, last.left_out) == ((), {})


def test_an_orphan_that_cannot_be_moved_is_reported_with_the_reason() -> None:
    plan = plan_for_intermediate(
        key("x"),
        servers(
            master(),
            intermediate(),
            replica("a", **RUNNING),
            orphan("b", "m:1-9"),
            orphan("c", **DEAD),
            orphan("d"),
        ),
    )
    assert step_summaries(plan) == ["move d > a"]
    assert mentions(left_out_reasons(plan)["c"], "unreachable", "connection refused")
    assert mentions(left_out_reasons(plan)["b"], "b:3306", "unreachable source", "x:3306", "a:3306")


def test_a_source_that_was_tried_is_not_tried_again() -> None:
    family = servers(master(), intermediate(), replica("a", **RUNNING), orphan("d"))
    tried = {(key("d"), key("a")): "it does not receive"}
    assert step_summaries(plan_for_intermediate(key("x"), family, EarlierRounds(tried))) == ["move d > m"]
    plan = plan_for_intermediate(key("x"), family, EarlierRounds({**tried, (key("d"), key("m")): "nor here"}))
    assert not plan.steps
    assert mentions(left_out_reasons(plan)["d"], "m:3306", "nor here")


END = BinlogCoordinates("binlog.000002", 700)
PLACE = BinlogCoordinates("binlog.000009", 120)
BY_POSITION: dict[str, Any] = {
    "using_oracle_gtid": False,
    "gtid_mode": "OFF",
    "read_coordinates": END,
    "exec_coordinates": END,
}


def idle_intermediate(**facts: Any) -> Instance:
    """Build a dead intermediate master that wrote nothing between its last two polls."""
    return intermediate(
        **{
            **BY_POSITION,
            "self_coordinates": END,
            "read_coordinates": PLACE,
            "exec_coordinates": PLACE,
            "binlog_coordinates_stale_seconds": 5.0,
            **facts,
        }
    )


def test_without_gtid_orphans_move_up_if_the_equivalent_position_is_known() -> None:
    family = (master(), replica("a", **{**BY_POSITION, **RUNNING}), orphan("b", **BY_POSITION))
    plan = plan_for_intermediate(key("x"), servers(idle_intermediate(), *family))
    (step,) = plan.steps
    assert step_summaries(plan) == ["repoint b > m"]
    assert (step.place, step.options.expected_position) == (str(PLACE), str(END))


def test_without_gtid_a_binlog_position_is_never_guessed() -> None:
    behind = BinlogCoordinates("binlog.000002", 650)
    for failed, facts, why in (
        (idle_intermediate(binlog_coordinates_stale_seconds=0.0), {}, "was writing when it was last polled"),
        (idle_intermediate(read_coordinates=END), {}, "was writing when it was last polled"),
        (idle_intermediate(), {"exec_coordinates": behind}, "has executed the binary log of x:3306 up to"),
        (
            idle_intermediate(),
            {"applier_state": ThreadState.STOPPED},
            "has executed the binary log of x:3306 up to",
        ),
    ):
        alone = orphan("b", **{**BY_POSITION, **facts})
        plan = plan_for_intermediate(key("x"), servers(master(), failed, alone))
        assert not plan.steps
        assert why in left_out_reasons(plan)["b"]


def test_orphans_of_a_co_master_move_to_the_surviving_co_master() -> None:
    other = master(master_key=key("x"), using_oracle_gtid=True)
    plan = plan_for_co_master(key("x"), servers(other, intermediate(), orphan("c")))
    assert step_summaries(plan) == ["move c > m"]


def member(name: str, role: str = "SECONDARY", **facts: Any) -> Instance:
    usual = {
        "replication_group_name": "g",
        "replication_group_member_state": "ONLINE",
        "replication_group_member_role": role,
        "master_key": key(""),
    }
    return replica(name, **{**usual, **facts})


def test_orphans_of_a_group_member_move_to_an_online_member() -> None:
    plan = plan_for_group_member(
        key("x"),
        servers(
            member("x", **DEAD),
            member("a", "PRIMARY"),
            member("b", replication_group_member_state="RECOVERING"),
            member("c", data_center="there"),
            orphan("d"),
        ),
        NO_ROUNDS,
    )
    assert step_summaries(plan) == ["move d > a"]
    none = plan_for_group_member(key("x"), servers(member("x", **DEAD), orphan("d")))
    assert set(left_out_reasons(none)) == {"d"}
    assert mentions(left_out_reasons(none)["d"], "no server", "x:3306")


def filtered(rules: str) -> dict[str, Any]:
    return {"has_replication_filters": bool(rules), "replication_filters": rules}


@pytest.mark.parametrize(
    ("dead", "sibling", "own", "source"),
    [
        ("app", "mail", "app", "m"),
        ("app", "app", "", "a"),
        ("app", "", "app", "a"),
        ("", "app", "", "m"),
        ("app", "", "", ""),
    ],
)
def test_an_orphan_moves_only_to_a_source_with_equivalent_replication_filters(
    dead: str, sibling: str, own: str, source: str
) -> None:
    family = intermediate(**filtered(dead)), replica("a", **RUNNING, **filtered(sibling))
    plan = plan_for_intermediate(key("x"), servers(master(), *family, orphan("c", **filtered(own))))
    assert step_summaries(plan) == ([f"move c > {source}"] if source else [])
    assert source or "different replication filters" in left_out_reasons(plan)["c"]


@pytest.mark.parametrize(
    "flaw",
    [
        filtered("app"),
        {"binlog_filters": "app"},
        {"sql_delay_seconds": 5},
        {"applier_state": ThreadState.STOPPED},
    ],
)
def test_a_filtered_delayed_or_stopped_server_is_not_chosen_as_the_new_source(flaw: dict[str, Any]) -> None:
    flawed = replica("a", **RUNNING, **flaw), orphan("b", **flaw), orphan("c", **flaw)
    plan = plan_for_intermediate(key("x"), servers(master(), intermediate(), *flawed))
    assert step_summaries(plan) == ["move b > m", "move c > m"]


@pytest.mark.parametrize("flaw", [{"last_sql_errno": 1062}, {"receiver_state": ThreadState.STOPPED}])
def test_a_broken_or_stopped_orphan_is_reported(flaw: dict[str, Any]) -> None:
    plan = plan_for_intermediate(key("x"), servers(master(), intermediate(), orphan("c", **flaw)))
    assert (step_summaries(plan), list(left_out_reasons(plan))) == ([], ["c"])
