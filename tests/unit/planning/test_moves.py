"""Relocations: which way a replica can be moved, what forbids it, and who else is touched."""

from __future__ import annotations

from typing import Any

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY
from services.planning.compatibility import ReplicationPolicy
from services.planning.operations.moves import MoveRequest, plan_move
from services.planning.plan import Plan, Refusal
from services.planning.rollback import plan_rollback
from tests.support.messages import mentions
from tests.unit.planning.stories import key, master, replica, transactions

POSITION: dict[str, Any] = {
    "using_oracle_gtid": False,
    "gtid_mode": "OFF",
    "receiver_state": ThreadState.RUNNING,
    "replication_lag_seconds": 0,
    "read_coordinates": BinlogCoordinates("binlog.000001", 4),
}
DEAD = {"is_last_check_valid": False}


def tree(**facts: Any) -> list[Instance]:
    """m has a and b; a has c and d."""
    return [
        master(),
        replica("a", **facts),
        replica("b", **facts),
        replica("c", master_key=key("a"), **facts),
        replica("d", master_key=key("a"), **facts),
    ]


def moved(
    name: str, server: str, other: str = "", pattern: str = "", servers: list[Instance] | None = None
) -> list[str]:
    request = MoveRequest(name, key(server), key(other) if other else NO_KEY, pattern)
    made = plan_move(request, servers or tree(), ReplicationPolicy())
    assert isinstance(made, Plan), str(made)
    return [f"{step.kind.value} {step.instance.hostname} > {step.source.hostname}" for step in made.steps]


def refused(name: str, server: str, other: str = "", servers: list[Instance] | None = None) -> str:
    request = MoveRequest(name, key(server), key(other) if other else NO_KEY)
    made = plan_move(request, servers or tree(), ReplicationPolicy())
    assert isinstance(made, Refusal), "it would be done"
    return made.reason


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
def test_by_gtid_every_replica_finds_its_place(words: str, steps: list[str]) -> None:
    assert moved(*words.split()) == steps


def test_by_position_only_siblings_and_the_source_above_are_within_reach() -> None:
    servers = tree(**POSITION)
    assert moved("relocate", "a", "b", servers=servers) == ["move-below a > b"]
    assert moved("relocate", "c", "m", servers=servers) == ["move-up c > m"]
    assert "does not use GTID" in refused("relocate", "c", "b", servers=servers)
    assert "are not GTID compatible" in refused("move-below-gtid", "c", "m", servers=servers)
    assert moved("take-master", "c", servers=servers) == ["move-up c > m", "move-below a > c"]


def test_by_position_a_master_follows_its_replica_from_the_end_of_its_log() -> None:
    plan = plan_move(MoveRequest("make-co-master", key("a")), tree(**POSITION), ReplicationPolicy())
    assert isinstance(plan, Plan)
    assert [(step.kind.value, step.instance, step.by_position) for step in plan.steps] == [
        ("follow", key("m"), True)
    ]
    pair = [master(master_key=key("b"), is_co_master=True, **POSITION), *tree(**POSITION)[1:]]
    assert "first run `orchestray -c reset-replica -i m:3306`" in refused("make-co-master", "a", servers=pair)


def test_by_position_both_have_to_come_to_the_same_place() -> None:
    stopped = replica(
        "b", **{**POSITION, "applier_state": ThreadState.STOPPED, "last_sql_error": "no such row"}
    )
    servers = [*tree(**POSITION)[:2], stopped]
    assert (
        refused("relocate", "a", "b", servers=servers) == "instance is not replicating: b:3306: no such row"
    )
    late = replica("b", **{**POSITION, "replication_lag_seconds": 100})
    assert "lags too much" in refused("relocate", "a", "b", servers=[*servers[:2], late])


def test_by_position_no_two_moves_are_made_side_by_side() -> None:
    servers = [master(), *(replica(name, **POSITION) for name in "abcd")]
    request = MoveRequest("take-siblings", key("a"))
    plan = plan_move(request, servers, ReplicationPolicy())
    assert isinstance(plan, Plan)
    assert [step.stage for step in plan.steps] == [1, 2, 3]


def test_below_a_dead_source_the_fullest_replica_takes_the_others() -> None:
    servers = [
        master("m:1-9", **DEAD),
        replica("a", "m:1-5"),
        replica("b", "m:1-6", "m:6-7"),
        replica("c", "m:1-6"),
    ]
    assert moved("regroup-replicas", "m", servers=servers) == ["move a > b", "move c > b"]
    assert moved("regroup-replicas-gtid", "m", servers=servers[:2]) == []
    servers[2] = replica("b", "m:1-6", "m:6-7", promotion_rule="must_not")
    plan = plan_move(MoveRequest("regroup-replicas", key("m")), servers, ReplicationPolicy())
    assert isinstance(plan, Plan)
    assert (plan.successor, [step.instance for step in plan.steps]) == (key("c"), [key("a")])
    ((left, reason),) = plan.left_out.items()
    assert left == key("b")
    assert mentions(reason, "unreachable source", "m:3306", "c:3306")


def test_no_replica_gets_what_another_wrote_itself() -> None:
    servers = [*tree()[:2], replica("b", "m:1-5 b:1", gtid_errant=transactions("b:1")), *tree()[3:]]
    assert mentions(refused("relocate", "c", "b", servers=servers), "b:3306", "errant", "c:3306")
    request = MoveRequest("relocate", key("b"), key("a"))
    plan = plan_move(request, servers, ReplicationPolicy())
    assert isinstance(plan, Plan)
    assert "b:3306 has errant transactions" in plan.notes[0]


def test_a_master_gets_no_second_writable_co_master() -> None:
    writable = [master(), replica("a", read_only=False)]
    assert "first make it read-only" in refused("make-co-master", "a", servers=writable)
    pair = [
        master(master_key=key("b"), is_co_master=True, using_oracle_gtid=True),
        replica("a"),
        replica("b", is_co_master=True, read_only=False),
    ]
    assert "cowardly refusing to demote it" in refused("make-co-master", "a", servers=pair)
    pair[2] = replica("b", is_co_master=True)
    assert moved("make-co-master", "a", servers=pair) == ["move m > a"]
    assert "already co master" in refused("make-co-master", "b", servers=pair)


def test_a_move_is_undone_by_its_opposite() -> None:
    servers = tree(**POSITION)
    for name, other, back in (("c", "m", "move-below c > a"), ("a", "b", "move-up a > m")):
        plan = plan_move(MoveRequest("relocate", key(name), key(other)), servers, ReplicationPolicy())
        assert isinstance(plan, Plan)
        (undoing,) = plan_rollback(plan.steps, {one.key: one for one in servers})
        assert f"{undoing.kind.value} {undoing.instance.hostname} > {undoing.source.hostname}" == back


def test_a_pattern_chooses_among_replicas() -> None:
    assert moved("relocate-replicas", "a", "b", "^d") == ["move d > b"]
    assert moved("relocate-replicas", "a", "b", "nobody") == []


def test_a_plan_without_steps_says_so() -> None:
    made = plan_move(MoveRequest("relocate-replicas", key("b"), key("a")), tree(), ReplicationPolicy())
    assert isinstance(made, Plan)
    assert (made.steps, made.notes) == ((), ("no replica needs to be moved",))


def test_no_replica_is_put_below_itself() -> None:
    assert mentions(refused("relocate", "a", "c"), "c:3306", "a:3306", "its replicas")


def test_those_that_can_be_moved_are_moved_and_one_alone_is_refused_with_its_rule() -> None:
    old = [*tree()[:3], replica("c", master_key=key("a"), version="8.4.0"), tree()[4]]
    assert moved("relocate-replicas", "a", "b", servers=old) == ["move d > b"]
    assert "has version 8.4.0, which is lower" in refused("relocate", "c", "b", servers=old)


def test_members_of_a_group_stay() -> None:
    secondary = {"replication_group_name": "g", "replication_group_member_role": "SECONDARY"}
    servers = [*tree()[:3], replica("c", master_key=key("a"), **secondary)]
    assert "cannot be relocated" in refused("relocate", "c", "b", servers=servers)
