"""Planned takeovers: the steps before, during and after the period in which no server accepts writes."""

from __future__ import annotations

from typing import Any

import pytest

from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.merging import as_promoted
from services.planning.operations.takeover import END_TRANSACTIONS, TakeoverPolicy, plan_takeover
from services.planning.plan import Plan, Refusal
from tests.support.messages import mentions
from tests.unit.planning.builders import (
    LOSSLESS,
    SEMI_SYNC_REPLICA,
    UUIDS,
    healthy_replica,
    key,
    master,
    plan_of,
    replica,
)

AUTO_CHOICE = TakeoverPolicy(may_choose=True)


def takeover_plan(
    *servers: Instance, designated: InstanceKey = NO_KEY, policy: TakeoverPolicy = AUTO_CHOICE
) -> Plan:
    plan = plan_takeover(servers[0], servers, policy, designated)
    assert isinstance(plan, Plan), str(plan)
    return plan


def refusal(
    *servers: Instance, designated: InstanceKey = NO_KEY, policy: TakeoverPolicy = AUTO_CHOICE
) -> str:
    plan = plan_takeover(servers[0], servers, policy, designated)
    assert isinstance(plan, Refusal), "it would take over"
    return plan.reason


def step_summaries(plan: Plan) -> list[str]:
    return [f"{step.stage} {step.kind.value} {step.instance.hostname}" for step in plan.steps]


def test_siblings_are_moved_and_the_old_master_is_repointed_before_writes_stop() -> None:
    plan = takeover_plan(master(), healthy_replica("a"), healthy_replica("b"), designated=key("a"))
    assert step_summaries(plan) == [
        "1 check-takeover a",
        "2 move b",
        "2 follow m",
        "3 check-takeover a",
        "4 switch a",
        "5 semi-sync-source-off m",
        "5 forget-source a",
        "6 verify a",
    ]
    assert plan.successor == key("a")


def test_replicas_that_the_master_needs_for_acknowledgements_are_moved_afterwards() -> None:
    waiting = master(**LOSSLESS | {"semi_sync_master_wait_count": 2})
    plan = takeover_plan(
        waiting, *(healthy_replica(name, **SEMI_SYNC_REPLICA) for name in "abc"), designated=key("a")
    )
    assert step_summaries(plan)[1:6] == [
        "2 move c",
        "2 follow m",
        "3 check-takeover a",
        "4 switch a",
        "5 move b",
    ]
    plan = takeover_plan(
        master(**LOSSLESS),
        healthy_replica("a"),
        healthy_replica("b", **SEMI_SYNC_REPLICA),
        designated=key("a"),
    )
    assert step_summaries(plan)[3:5] == ["4 switch a", "5 move b"]


def test_a_replica_that_both_masters_need_is_moved_during_the_switch() -> None:
    waiting = master(**LOSSLESS | {"semi_sync_master_wait_count": 2})
    assert step_summaries(
        takeover_plan(waiting, *(healthy_replica(name, **SEMI_SYNC_REPLICA) for name in "ab"))
    )[3:5] == ["4 switch a", "4 move b"]


def test_without_gtid_only_one_replica_can_be_moved_during_the_switch() -> None:
    servers = [
        healthy_replica(name, using_oracle_gtid=False, gtid_mode="OFF", **SEMI_SYNC_REPLICA) for name in "abc"
    ]
    two, three = (
        master(gtid_mode="OFF", **LOSSLESS | {"semi_sync_master_wait_count": count}) for count in (2, 3)
    )
    assert step_summaries(takeover_plan(two, *servers))[4:6] == ["5 switch a", "5 move-below b"]
    assert mentions(refusal(three, *servers), "wait count", "3", "2")


def test_an_old_master_that_cannot_follow_is_left_out_unless_it_has_to_acknowledge() -> None:
    plan = takeover_plan(master(version="8.4.0"), healthy_replica("a"))
    assert "LowerReplicaVersionAllowed" in dict(plan.left_out)[key("m")]
    assert not any("follow" in step for step in step_summaries(plan))
    reason = refusal(master(version="8.4.0", **LOSSLESS), healthy_replica("a", **SEMI_SYNC_REPLICA))
    assert mentions(reason, "a:3306", "too few") and "LowerReplicaVersionAllowed" in reason


def test_the_successor_is_chosen_by_promotion_rule_data_center_and_version() -> None:
    assert takeover_plan(
        master(), healthy_replica("a"), healthy_replica("b", promotion_rule="prefer")
    ).successor == key("b")
    assert takeover_plan(
        master(), healthy_replica("a", data_center="there"), healthy_replica("b")
    ).successor == key("b")
    assert takeover_plan(
        master(), healthy_replica("a", version="9.9.0"), healthy_replica("b")
    ).successor == key("b"), "a would strand b"


def test_only_an_auto_takeover_chooses_among_several_replicas() -> None:
    reason = refusal(master(), healthy_replica("a"), healthy_replica("b"), policy=TakeoverPolicy())
    assert reason.startswith("GracefulMasterTakeover: target instance not indicated")
    assert mentions(reason, "a:3306", "b:3306")
    assert takeover_plan(master(), healthy_replica("a"), policy=TakeoverPolicy()).successor == key("a")


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"promotion_rule": "must_not"}, "promotion rule must_not"),
        ({"replication_lag_seconds": 21}, "lags by 21 s"),
        ({"replication_lag_seconds": None}, "reports no replication lag"),
        ({"applier_state": ThreadState.STOPPED, "last_sql_error": "duplicate key"}, "duplicate key"),
        ({"gtid_errant": "x:1"}, "errant transactions"),
        ({"read_only": False}, "make it read-only first"),
        ({"log_bin_enabled": False}, "has no binary log"),
        ({"sql_delay_seconds": 60}, "delayed by 60 s"),
        ({"is_last_check_valid": False, "last_check_error": "refused"}, "is unreachable: refused"),
    ],
)
def test_a_server_that_cannot_take_over_is_refused_with_the_reason(
    facts: dict[str, Any], expected: str
) -> None:
    assert expected in refusal(master(), healthy_replica("a", **facts), designated=key("a"))


def test_a_replica_that_cannot_follow_blocks_the_takeover_unless_downtimed() -> None:
    old = {"version": "8.4.0"}
    reason = refusal(master(), healthy_replica("a"), healthy_replica("b", **old), designated=key("a"))
    assert reason.startswith("b:3306 cannot replicate from a:3306") and "begin-downtime -i b:3306" in reason
    left = takeover_plan(
        master(), healthy_replica("a"), healthy_replica("b", is_downtimed=True, **old), designated=key("a")
    )
    assert not any(step.instance == key("b") for step in left.steps)


def test_the_master_must_be_up_but_may_be_read_only() -> None:
    assert takeover_plan(master(read_only=True), healthy_replica("a")).switch.undo == ""
    assert "use recover" in refusal(master(is_last_check_valid=False), healthy_replica("a"))
    assert "c:3306 must be directly replicating from the master" in refusal(
        master(), healthy_replica("a"), designated=key("c")
    )
    assert "has no replica" in refusal(master())


def test_mariadb_needs_a_query_for_the_account_before_anything_is_moved() -> None:
    servers = master(version="11.8.3-MariaDB"), healthy_replica("a", version="11.8.3-MariaDB")
    without = TakeoverPolicy(may_choose=True, queries_account=False)
    assert '"ReplicationPassword": "PASSWORD"' in refusal(*servers, policy=without)
    assert takeover_plan(*servers).successor == key("a")
    assert takeover_plan(master(), healthy_replica("a"), policy=without).successor == key("a"), (
        "MySQL has a table"
    )


def test_co_masters_stay_a_pair_and_only_the_peer_can_take_over() -> None:
    both = master(master_key=key("a"), using_oracle_gtid=True, receiver_state=ThreadState.RUNNING)
    plan = takeover_plan(both, healthy_replica("a"), healthy_replica("b"), designated=key("a"))
    assert step_summaries(plan) == [
        "1 check-takeover a",
        "2 move b", "3 check-takeover a", "4 switch a", "5 semi-sync-source-off m", "6 verify a",
    ]  # fmt: skip
    assert "replicates from a:3306" in refusal(
        both, healthy_replica("a"), healthy_replica("b"), designated=key("b")
    )


def test_a_forced_takeover_skips_incompatible_replicas_and_kills_blocking_transactions() -> None:
    forced = TakeoverPolicy(may_choose=True, forced=True)
    plan = takeover_plan(
        master(),
        healthy_replica("a"),
        healthy_replica("b", version="8.4.0"),
        designated=key("a"),
        policy=forced,
    )
    assert not any(step.instance == key("b") for step in plan.steps)
    assert plan.notes[0].startswith("b:3306: it stays a replica of m:3306: b:3306 cannot replicate")
    assert [step.options.encode() for step in plan.steps if step.source == master().key] == [
        END_TRANSACTIONS,
        END_TRANSACTIONS,
        "may-stay-unlocked",
    ]


def test_without_gtid_replicas_are_moved_one_at_a_time_before_the_switch() -> None:
    no_gtid = {"using_oracle_gtid": False, "gtid_mode": "OFF"}
    plan = takeover_plan(
        master(gtid_mode="OFF"), *(healthy_replica(name, **no_gtid) for name in "abc"), designated=key("a")
    )
    assert step_summaries(plan) == [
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
    assert [step.by_position for step in plan.steps] == [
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


def test_the_old_masters_last_commits_count_if_the_new_one_dies_before_its_next_poll() -> None:
    """Only the dead server had acknowledged m:6, and it had not yet sent it to its replicas."""
    new = as_promoted(healthy_replica("a", master_server_id=ord("m")), master())
    replicates_from_a = {"master_key": key("a"), "master_uuid": UUIDS["a"]}
    plan = plan_of(
        new, replica("m", "m:1-6", **replicates_from_a), replica("b", "m:1-5", **replicates_from_a)
    )
    assert plan.successor == key("m") and not plan.ranking[0].errant
