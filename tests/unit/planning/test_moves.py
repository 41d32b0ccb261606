"""Relocations: how a replica can be moved, when a move is refused, and which other servers are affected."""

from __future__ import annotations

from typing import Any

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY
from services.planning.compatibility import ReplicationPolicy
from services.planning.plan import Plan, Refusal
from services.planning.relocation.moves import MoveRequest, plan_move
from services.planning.rollback import plan_rollback
from tests.support.messages import mentions
from tests.unit.planning.builders import key, master, replica, transactions

POSITION: dict[str, Any] = {
    "using_oracle_gtid": False,
    "gtid_mode": "OFF",
    "receiver_state": ThreadState.RUNNING,
    "replication_lag_seconds": 0,
    "read_coordinates": BinlogCoordinates("binlog.000001", 4),
}
DEAD = {"is_last_check_valid": False}


def tree(**facts: Any) -> list[Instance]:
    """Build master m with replicas a and b. Servers c and d replicate from a."""
    return [
        master(),
        replica("a", **facts),
        replica("b", **facts),
        replica("c", master_key=key("a"), **facts),
        replica("d", master_key=key("a"), **facts),
    ]


def planned_moves(
    name: str, server: str, other: str = "", pattern: str = "", servers: list[Instance] | None = None
) -> list[str]:
    request = MoveRequest(name, key(server), key(other) if other else NO_KEY, pattern)
    result = plan_move(request, servers or tree(), ReplicationPolicy())
    assert isinstance(result, Plan), str(result)
    return [f"{step.kind.value} {step.instance.hostname} > {step.source.hostname}" for step in result.steps]


def refusal_reason(name: str, server: str, other: str = "", servers: list[Instance] | None = None) -> str:
    request = MoveRequest(name, key(server), key(other) if other else NO_KEY)
    result = plan_move(request, servers or tree(), ReplicationPolicy())
    assert isinstance(result, Refusal), "it would be done"
    return result.reason


@pytest.mark.parametrize(
    ("words", "steps"),
    [
        ("relocate c b", ["move c > b"]),
        ("relocate-replicas a b", ["move c > b", "move d > b"]),
        ("move-up c", ["move c > m"]),
        ("move-up-replicas a", ["move c > m", "move d > m"]),
        ("move-below a b", ["move a > b"]),
        ("take-siblings a", ["move b > a"]),
        ("take-master c", ["move c > m", "move a > c"]),
        ("repoint-replicas a", ["move c > a", "move d > a"]),
        ("make-local-master c", ["move d > c", "move c > m"]),
        ("make-co-master b", ["follow m > b"]),
        ("move-equivalent c b", ["move c > b"]),
    ],
)
def test_each_move_command_plans_the_expected_steps_with_gtid(words: str, steps: list[str]) -> None:
    assert planned_moves(*words.split()) == steps


def test_without_gtid_a_replica_moves_only_to_a_sibling_or_up_one_level() -> None:
    servers = tree(**POSITION)
    assert planned_moves("relocate", "a", "b", servers=servers) == ["move-below a > b"]
    assert planned_moves("relocate", "c", "m", servers=servers) == ["move-up c > m"]
    assert "does not use GTID" in refusal_reason("relocate", "c", "b", servers=servers)
    assert "are not GTID compatible" in refusal_reason("move-below-gtid", "c", "m", servers=servers)
    assert planned_moves("take-master", "c", servers=servers) == ["move-up c > m", "move-below a > c"]


def test_without_gtid_make_co_master_replicates_by_binlog_position() -> None:
    plan = plan_move(MoveRequest("make-co-master", key("a")), tree(**POSITION), ReplicationPolicy())
    assert isinstance(plan, Plan)
    assert [(step.kind.value, step.instance, step.by_position) for step in plan.steps] == [
        ("follow", key("m"), True)
    ]
    pair = [master(master_key=key("b"), is_co_master=True, **POSITION), *tree(**POSITION)[1:]]
    assert "first run `orchestray -c reset-replica -i m:3306`" in refusal_reason(
        "make-co-master", "a", servers=pair
    )


def test_without_gtid_a_move_to_a_stopped_or_lagging_sibling_is_refused() -> None:
    stopped = replica(
        "b", **{**POSITION, "applier_state": ThreadState.STOPPED, "last_sql_error": "no such row"}
    )
    servers = [*tree(**POSITION)[:2], stopped]
    assert (
        refusal_reason("relocate", "a", "b", servers=servers)
        == "instance is not replicating: b:3306: no such row"
    )
    lagging = replica("b", **{**POSITION, "replication_lag_seconds": 100})
    assert "lags too much" in refusal_reason("relocate", "a", "b", servers=[*servers[:2], lagging])


def test_without_gtid_moves_run_one_at_a_time() -> None:
    servers = [master(), *(replica(name, **POSITION) for name in "abcd")]
    request = MoveRequest("take-siblings", key("a"))
    plan = plan_move(request, servers, ReplicationPolicy())
    assert isinstance(plan, Plan)
    assert [step.stage for step in plan.steps] == [1, 2, 3]


def test_replicas_of_a_dead_source_regroup_under_the_most_advanced_one() -> None:
    servers = [
        master("m:1-9", **DEAD),
        replica("a", "m:1-5"),
        replica("b", "m:1-6", "m:6-7"),
        replica("c", "m:1-6"),
    ]
    assert planned_moves("regroup-replicas", "m", servers=servers) == ["move a > b", "move c > b"]
    assert planned_moves("regroup-replicas-gtid", "m", servers=servers[:2]) == []
    servers[2] = replica("b", "m:1-6", "m:6-7", promotion_rule="must_not")
    plan = plan_move(MoveRequest("regroup-replicas", key("m")), servers, ReplicationPolicy())
    assert isinstance(plan, Plan)
    assert (plan.successor, [step.instance for step in plan.steps]) == (key("c"), [key("a")])
    ((left, reason),) = plan.left_out.items()
    assert left == key("b")
    assert mentions(reason, "unreachable source", "m:3306", "c:3306")


def test_a_move_to_a_source_with_errant_transactions_is_refused() -> None:
    servers = [*tree()[:2], replica("b", "m:1-5 b:1", gtid_errant=transactions("b:1")), *tree()[3:]]
    assert mentions(refusal_reason("relocate", "c", "b", servers=servers), "b:3306", "errant", "c:3306")
    request = MoveRequest("relocate", key("b"), key("a"))
    plan = plan_move(request, servers, ReplicationPolicy())
    assert isinstance(plan, Plan)
    assert "b:3306 has errant transactions" in plan.notes[0]


def test_a_master_gets_no_second_writable_co_master() -> None:
    writable = [master(), replica("a", read_only=False)]
    assert "first make it read-only" in refusal_reason("make-co-master", "a", servers=writable)
    pair = [
        master(master_key=key("b"), is_co_master=True, using_oracle_gtid=True),
        replica("a"),
        replica("b", is_co_master=True, read_only=False),
    ]
    assert "cowardly refusing to demote it" in refusal_reason("make-co-master", "a", servers=pair)
    pair[2] = replica("b", is_co_master=True)
    assert planned_moves("make-co-master", "a", servers=pair) == ["move m > a"]
    assert "already co master" in refusal_reason("make-co-master", "b", servers=pair)


def test_a_move_is_rolled_back_by_the_opposite_move() -> None:
    servers = tree(**POSITION)
    for name, other, back in (("c", "m", "move-below c > a"), ("a", "b", "move-up a > m")):
        plan = plan_move(MoveRequest("relocate", key(name), key(other)), servers, ReplicationPolicy())
        assert isinstance(plan, Plan)
        (undo_step,) = plan_rollback(plan.steps, {server.key: server for server in servers})
        assert f"{undo_step.kind.value} {undo_step.instance.hostname} > {undo_step.source.hostname}" == back


def test_a_pattern_selects_the_replicas_to_move() -> None:
    assert planned_moves("relocate-replicas", "a", "b", "^d") == ["move d > b"]
    assert planned_moves("relocate-replicas", "a", "b", "nobody") == []


def test_an_empty_plan_notes_that_no_replica_needs_to_move() -> None:
    result = plan_move(MoveRequest("relocate-replicas", key("b"), key("a")), tree(), ReplicationPolicy())
    assert isinstance(result, Plan)
    assert (result.steps, result.notes) == ((), ("no replica needs to be moved",))


def test_a_server_cannot_be_moved_under_its_own_replica() -> None:
    assert mentions(refusal_reason("relocate", "a", "c"), "c:3306", "a:3306", "its replicas")


def test_an_incompatible_replica_is_skipped_in_a_bulk_move_and_refused_alone() -> None:
    old = [*tree()[:3], replica("c", master_key=key("a"), version="8.4.0"), tree()[4]]
    assert planned_moves("relocate-replicas", "a", "b", servers=old) == ["move d > b"]
    assert "has version 8.4.0, which is lower" in refusal_reason("relocate", "c", "b", servers=old)


def test_a_group_replication_secondary_cannot_be_relocated() -> None:
    secondary = {"replication_group_name": "g", "replication_group_member_role": "SECONDARY"}
    servers = [*tree()[:3], replica("c", master_key=key("a"), **secondary)]
    assert "cannot be relocated" in refusal_reason("relocate", "c", "b", servers=servers)
