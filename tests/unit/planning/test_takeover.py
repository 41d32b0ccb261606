"""Planned takeovers: what is done before, during and after the moment in which nobody takes writes."""

from __future__ import annotations

from typing import Any

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.merging import as_promoted
from services.planning.operations.takeover import END_TRANSACTIONS, TakeoverPolicy, plan_takeover
from services.planning.plan import Plan, Refusal
from tests.support.messages import mentions
from tests.unit.planning.stories import LOSSLESS, UUIDS, key, master, plan_of, replica

ACKS = {"semi_sync_replica_enabled": True, "semi_sync_replica_status": True}
CHOOSING = TakeoverPolicy(may_choose=True)


def working(name: str, **facts: Any) -> Instance:
    usual = {
        "receiver_state": ThreadState.RUNNING,
        "replication_lag_seconds": 0,
        "read_coordinates": BinlogCoordinates("binlog.000001", 4),
    }
    return replica(name, **{**usual, **facts})


def plan(*servers: Instance, designated: InstanceKey = NO_KEY, policy: TakeoverPolicy = CHOOSING) -> Plan:
    made = plan_takeover(servers[0], servers, policy, designated)
    assert isinstance(made, Plan), str(made)
    return made


def refusal(*servers: Instance, designated: InstanceKey = NO_KEY, policy: TakeoverPolicy = CHOOSING) -> str:
    made = plan_takeover(servers[0], servers, policy, designated)
    assert isinstance(made, Refusal), "it would take over"
    return made.reason


def told(made: Plan) -> list[str]:
    return [f"{step.stage} {step.kind.value} {step.instance.hostname}" for step in made.steps]


def test_siblings_are_moved_and_the_way_back_is_prepared_before_writes_stop() -> None:
    made = plan(master(), working("a"), working("b"), designated=key("a"))
    assert told(made) == [
        "1 check-takeover a",
        "2 move b",
        "2 follow m",
        "3 check-takeover a",
        "4 switch a",
        "5 semi-sync-source-off m",
        "5 forget-source a",
        "6 verify a",
    ]
    assert made.successor == key("a")


def test_replicas_that_the_master_needs_for_acknowledgements_are_moved_afterwards() -> None:
    waiting = master(**LOSSLESS | {"semi_sync_master_wait_count": 2})
    made = plan(waiting, *(working(name, **ACKS) for name in "abc"), designated=key("a"))
    assert told(made)[1:6] == ["2 move c", "2 follow m", "3 check-takeover a", "4 switch a", "5 move b"]
    made = plan(master(**LOSSLESS), working("a"), working("b", **ACKS), designated=key("a"))
    assert told(made)[3:5] == ["4 switch a", "5 move b"]


def test_a_replica_that_both_masters_need_is_moved_during_the_switch() -> None:
    waiting = master(**LOSSLESS | {"semi_sync_master_wait_count": 2})
    assert told(plan(waiting, *(working(name, **ACKS) for name in "ab")))[3:5] == ["4 switch a", "4 move b"]


def test_without_gtid_only_one_replica_can_be_moved_during_the_switch() -> None:
    servers = [working(name, using_oracle_gtid=False, gtid_mode="OFF", **ACKS) for name in "abc"]
    two, three = (
        master(gtid_mode="OFF", **LOSSLESS | {"semi_sync_master_wait_count": count}) for count in (2, 3)
    )
    assert told(plan(two, *servers))[4:6] == ["5 switch a", "5 move-below b"]
    assert mentions(refusal(three, *servers), "wait count", "3", "2")


def test_an_old_master_that_cannot_follow_is_left_out_unless_it_has_to_acknowledge() -> None:
    made = plan(master(version="8.4.0"), working("a"))
    assert "LowerReplicaVersionAllowed" in dict(made.left_out)[key("m")]
    assert not any("follow" in step for step in told(made))
    said = refusal(master(version="8.4.0", **LOSSLESS), working("a", **ACKS))
    assert mentions(said, "a:3306", "too few") and "LowerReplicaVersionAllowed" in said


def test_of_several_the_one_with_the_best_promotion_rule_and_place_is_chosen() -> None:
    assert plan(master(), working("a"), working("b", promotion_rule="prefer")).successor == key("b")
    assert plan(master(), working("a", data_center="there"), working("b")).successor == key("b")
    assert plan(master(), working("a", version="9.9.0"), working("b")).successor == key("b"), (
        "a would strand b"
    )


def test_only_the_automatic_form_chooses() -> None:
    said = refusal(master(), working("a"), working("b"), policy=TakeoverPolicy())
    assert said.startswith("GracefulMasterTakeover: target instance not indicated")
    assert mentions(said, "a:3306", "b:3306")
    assert plan(master(), working("a"), policy=TakeoverPolicy()).successor == key("a")


@pytest.mark.parametrize(
    ("facts", "said"),
    [
        ({"promotion_rule": "must_not"}, "promotion rule must_not"),
        ({"replication_lag_seconds": 21}, "lags by 21 s"),
        ({"replication_lag_seconds": None}, "reports no replication lag"),
        ({"applier_state": ThreadState.STOPPED, "last_sql_error": "duplicate key"}, "duplicate key"),
        ({"gtid_errant": "x:1"}, "errant transactions"),
        ({"read_only": False}, "make it read-only first"),
        ({"log_replica_updates_enabled": False}, "log_replica_updates"),
        ({"sql_delay_seconds": 60}, "delayed by 60 s"),
        ({"is_last_check_valid": False, "last_check_error": "refused"}, "is unreachable: refused"),
    ],
)
def test_a_server_that_cannot_take_over_is_refused_with_the_reason(facts: dict[str, Any], said: str) -> None:
    assert said in refusal(master(), working("a", **facts), designated=key("a"))


def test_a_replica_that_could_not_follow_stops_it_unless_it_is_downtimed() -> None:
    old = {"version": "8.4.0"}
    said = refusal(master(), working("a"), working("b", **old), designated=key("a"))
    assert said.startswith("b:3306 cannot replicate from a:3306") and "begin-downtime -i b:3306" in said
    left = plan(master(), working("a"), working("b", is_downtimed=True, **old), designated=key("a"))
    assert not any(step.instance == key("b") for step in left.steps)


def test_the_master_must_be_up_but_may_be_read_only() -> None:
    assert plan(master(read_only=True), working("a")).switch.undo == ""
    assert "use recover" in refusal(master(is_last_check_valid=False), working("a"))
    assert "c:3306 must be directly replicating from the master" in refusal(
        master(), working("a"), designated=key("c")
    )
    assert "has no replica" in refusal(master())


def test_mariadb_needs_a_query_for_the_account_before_anything_is_moved() -> None:
    servers = master(version="11.8.3-MariaDB"), working("a", version="11.8.3-MariaDB")
    without = TakeoverPolicy(may_choose=True, queries_account=False)
    assert refusal(*servers, policy=without).endswith("set ReplicationCredentialsQuery")
    assert plan(*servers).successor == key("a")
    assert plan(master(), working("a"), policy=without).successor == key("a"), "MySQL has a table"


def test_co_masters_stay_a_pair_and_only_the_other_one_can_take_over() -> None:
    both = master(master_key=key("a"), using_oracle_gtid=True, receiver_state=ThreadState.RUNNING)
    made = plan(both, working("a"), working("b"), designated=key("a"))
    assert told(made) == [
        "1 check-takeover a",
        "2 move b", "3 check-takeover a", "4 switch a", "5 semi-sync-source-off m", "6 verify a",
    ]  # fmt: skip
    assert "replicates from a:3306" in refusal(both, working("a"), working("b"), designated=key("b"))


def test_a_forced_one_leaves_behind_what_cannot_follow_and_ends_what_holds_it_up() -> None:
    forced = TakeoverPolicy(may_choose=True, forced=True)
    made = plan(master(), working("a"), working("b", version="8.4.0"), designated=key("a"), policy=forced)
    assert not any(step.instance == key("b") for step in made.steps)
    assert made.notes[0].startswith("b:3306: it stays a replica of m:3306: b:3306 cannot replicate")
    assert [step.options.encode() for step in made.steps if step.source == master().key] == [
        END_TRANSACTIONS,
        END_TRANSACTIONS,
        "",
    ]


def test_without_gtid_replicas_are_moved_one_after_another_and_all_before_the_switch() -> None:
    by_place = {"using_oracle_gtid": False, "gtid_mode": "OFF"}
    made = plan(master(gtid_mode="OFF"), *(working(name, **by_place) for name in "abc"), designated=key("a"))
    assert told(made) == [
        "1 check-takeover a",
        "2 move-below b",
        "3 move-below c",
        "4 follow m",
        "5 check-takeover a",
        "6 switch a",
        "7 semi-sync-source-off m",
        "7 forget-source a",
        "8 verify a",
    ]
    assert [step.by_position for step in made.steps] == [
        True,
        False,
        False,
        True,
        True,
        True,
        False,
        False,
        False,
    ]


def test_if_the_new_master_dies_before_its_next_poll_the_last_commits_of_the_old_one_count() -> None:
    """Only the dead server had acknowledged m:6, and it had not passed it on."""
    new = as_promoted(working("a", master_server_id=ord("m")), master())
    below = {"master_key": key("a"), "master_uuid": UUIDS["a"]}
    made = plan_of(new, replica("m", "m:1-6", **below), replica("b", "m:1-5", **below))
    assert made.successor == key("m") and not made.ranking[0].errant
