"""Where the replicas of a dead server go that is not the cluster's master."""

from __future__ import annotations

from typing import Any

import pytest

from services.model.addresses import match_nothing
from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.planning.compatibility import ReplicationPolicy
from services.planning.failover.orphans import (
    NO_ROUNDS,
    EarlierRounds,
    plan_for_co_master,
    plan_for_group_member,
    plan_for_intermediate,
)
from services.planning.operations.move_checks import Servers
from services.planning.plan import Plan
from tests.support.messages import mentions
from tests.unit.planning.stories import key, master, replica

RUNNING: dict[str, Any] = {"receiver_state": ThreadState.RUNNING}
DEAD: dict[str, Any] = {
    "is_last_check_valid": False,
    "last_check_outcome": CheckOutcome.REFUSED,
    "last_check_error": "connection refused",
}


def orphan(name: str, executed: str = "m:1-5", **facts: Any) -> Instance:
    """A replica of the dead ``x``."""
    return replica(name, executed, **{"master_key": key("x"), "receiver_state": ThreadState.OTHER, **facts})


def intermediate(**facts: Any) -> Instance:
    return replica("x", **{**DEAD, **facts})


def servers(*instances: Instance, ignores: Any = match_nothing) -> Servers:
    return Servers(instances, ReplicationPolicy(), ignores)


def told(plan: Plan) -> list[str]:
    return [f"{step.kind.value} {step.instance.hostname} > {step.source.hostname}" for step in plan.steps]


def left(plan: Plan) -> dict[str, str]:
    return {one.hostname: why for one, why in plan.left_out.items()}


def test_they_go_to_a_sibling_in_the_same_data_center() -> None:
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
    assert told(plan) == ["move c > b", "move d > b"]
    assert (plan.successor, plan.left_out) == (key("b"), {})


def test_of_several_siblings_a_promotion_candidate_goes_first() -> None:
    family = (master(), intermediate(), replica("a", **RUNNING), orphan("d"))
    preferred = replica("b", promotion_rule="prefer", **RUNNING)
    assert told(plan_for_intermediate(key("x"), servers(*family, preferred))) == ["move d > b"]


def test_a_sibling_that_may_not_take_them_is_passed_over() -> None:
    for unfit in (
        {"promotion_rule": "must_not"},
        {"log_replica_updates_enabled": False},
        {"has_replication_filters": True},
        {"receiver_state": ThreadState.STOPPED},
        DEAD,
    ):
        sibling = replica("a", **{**RUNNING, **unfit})
        plan = plan_for_intermediate(key("x"), servers(master(), intermediate(), sibling, orphan("d")))
        assert told(plan) == ["move d > m"], unfit
    ignored = servers(
        master(), intermediate(), replica("a", **RUNNING), orphan("d"), ignores=lambda one: one == key("a")
    )
    assert told(plan_for_intermediate(key("x"), ignored)) == ["move d > m"]


def test_without_a_sibling_near_one_goes_up_and_the_others_follow_it() -> None:
    family = (master(), intermediate(), orphan("b", "m:1-4"), orphan("c"), orphan("d", "m:1-4"))
    first = plan_for_intermediate(key("x"), servers(*family))
    assert told(first) == ["move c > m"], "the one that has most"
    assert first.successor == key("c")
    moved = replica("c", **RUNNING)
    then = plan_for_intermediate(
        key("x"), servers(*family[:3], moved, family[4]), EarlierRounds(first=key("c"))
    )
    assert told(then) == ["move b > c", "move d > c"]
    assert then.successor == key("c")
    last = plan_for_intermediate(
        key("x"), servers(master(), intermediate(), moved), EarlierRounds(first=key("c"))
    )
    assert (last.steps, last.left_out) == ((), {})


def test_what_cannot_be_moved_is_named_with_the_reason() -> None:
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
    assert told(plan) == ["move d > a"]
    assert mentions(left(plan)["c"], "unreachable", "connection refused")
    assert mentions(left(plan)["b"], "b:3306", "unreachable source", "x:3306", "a:3306")


def test_a_source_that_was_tried_is_not_tried_again() -> None:
    family = servers(master(), intermediate(), replica("a", **RUNNING), orphan("d"))
    tried = {(key("d"), key("a")): "it does not receive"}
    assert told(plan_for_intermediate(key("x"), family, EarlierRounds(tried))) == ["move d > m"]
    plan = plan_for_intermediate(key("x"), family, EarlierRounds({**tried, (key("d"), key("m")): "nor here"}))
    assert not plan.steps
    assert mentions(left(plan)["d"], "m:3306", "nor here")


END = BinlogCoordinates("binlog.000002", 700)
PLACE = BinlogCoordinates("binlog.000009", 120)
BY_POSITION: dict[str, Any] = {
    "using_oracle_gtid": False,
    "gtid_mode": "OFF",
    "read_coordinates": END,
    "exec_coordinates": END,
}


def quiet(**facts: Any) -> Instance:
    """An intermediate master that wrote nothing between its last two polls."""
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


def test_without_gtid_they_go_to_its_source_where_their_place_is_known() -> None:
    family = (master(), replica("a", **{**BY_POSITION, **RUNNING}), orphan("b", **BY_POSITION))
    plan = plan_for_intermediate(key("x"), servers(quiet(), *family))
    (step,) = plan.steps
    assert told(plan) == ["repoint b > m"]
    assert (step.place, step.options.expected_position) == (str(PLACE), str(END))


def test_without_gtid_a_place_is_never_guessed() -> None:
    behind = BinlogCoordinates("binlog.000002", 650)
    for failed, facts, why in (
        (quiet(binlog_coordinates_stale_seconds=0.0), {}, "was writing when it was last polled"),
        (quiet(read_coordinates=END), {}, "was writing when it was last polled"),
        (quiet(), {"exec_coordinates": behind}, "has executed the binary log of x:3306 up to"),
        (quiet(), {"applier_state": ThreadState.STOPPED}, "has executed the binary log of x:3306 up to"),
    ):
        alone = orphan("b", **{**BY_POSITION, **facts})
        plan = plan_for_intermediate(key("x"), servers(master(), failed, alone))
        assert not plan.steps
        assert why in left(plan)["b"]


def test_those_of_a_co_master_go_to_the_other_one_which_stays() -> None:
    other = master(master_key=key("x"), using_oracle_gtid=True)
    plan = plan_for_co_master(key("x"), servers(other, intermediate(), orphan("c")))
    assert told(plan) == ["move c > m"]


def member(name: str, role: str = "SECONDARY", **facts: Any) -> Instance:
    usual = {
        "replication_group_name": "g",
        "replication_group_member_state": "ONLINE",
        "replication_group_member_role": role,
        "master_key": key(""),
    }
    return replica(name, **{**usual, **facts})


def test_those_of_a_group_member_go_to_another_that_is_online() -> None:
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
    assert told(plan) == ["move d > a"]
    none = plan_for_group_member(key("x"), servers(member("x", **DEAD), orphan("d")))
    assert set(left(none)) == {"d"}
    assert mentions(left(none)["d"], "no server", "x:3306")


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
def test_an_orphan_gets_the_same_data_as_before(dead: str, sibling: str, own: str, source: str) -> None:
    family = intermediate(**filtered(dead)), replica("a", **RUNNING, **filtered(sibling))
    plan = plan_for_intermediate(key("x"), servers(master(), *family, orphan("c", **filtered(own))))
    assert told(plan) == ([f"move c > {source}"] if source else [])
    assert source or "different replication filters" in left(plan)["c"]


@pytest.mark.parametrize(
    "flaw",
    [
        filtered("app"),
        {"binlog_filters": "app"},
        {"sql_delay_seconds": 5},
        {"applier_state": ThreadState.STOPPED},
    ],
)
def test_no_orphan_follows_a_sibling_or_an_orphan_that_holds_data_back(flaw: dict[str, Any]) -> None:
    flawed = replica("a", **RUNNING, **flaw), orphan("b", **flaw), orphan("c", **flaw)
    plan = plan_for_intermediate(key("x"), servers(master(), intermediate(), *flawed))
    assert told(plan) == ["move b > m", "move c > m"]


@pytest.mark.parametrize("flaw", [{"last_sql_errno": 1062}, {"receiver_state": ThreadState.STOPPED}])
def test_a_broken_or_stopped_orphan_is_reported(flaw: dict[str, Any]) -> None:
    plan = plan_for_intermediate(key("x"), servers(master(), intermediate(), orphan("c", **flaw)))
    assert (told(plan), list(left(plan))) == ([], ["c"])
