"""The recovery rules of docs/concepts/failover.md, applied to MariaDB's GTID states and positions.

The server IDs are 1 for ``m``, 2 for ``a``, 3 for ``b`` and 4 for ``c``. By default, every server is at
0-1-5.
"""

from __future__ import annotations

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from services.model.channel import Channel
from services.model.instance import Instance, ThreadState
from services.model.lossless import why_not_lossless
from services.model.mariadb_gtid import MariadbGtidSet
from services.planning.candidates import assess
from services.planning.failover.rehearsal import rehearse
from services.planning.plan import FailoverPlan, Refusal, RefusalCode
from services.planning.step_kinds import StepKind
from tests.support.messages import mentions
from tests.unit.planning.builders import (
    DEFAULT_POLICY,
    LOSSLESS,
    decide,
    key,
    only_step,
    plan_of,
    promotable,
    reasons,
    refusal_of,
    steps,
)
from tests.unit.planning.builders import master as mysql_master
from tests.unit.planning.builders import replica as mysql_replica

_NUMBERS = {"m": 1, "a": 2, "b": 3, "c": 4}
_MARIADB: dict[str, Any] = {
    "version": "10.11.18-MariaDB-log",
    "flavor": "MariaDB",
    "server_uuid": "",
    "gtid_mode": "",
    "super_read_only": False,
}


def master(state: str = "0-1-5", **facts: Any) -> Instance:
    return mysql_master("", **{**_MARIADB, "server_id": 1, "gtid_binlog_state": state, **facts})


def replica(name: str, executed: str = "0-1-5", received: str = "", **facts: Any) -> Instance:
    """Build a replica as read after its IO thread was stopped. ``executed`` is its gtid_binlog_state."""
    usual = {
        "server_id": _NUMBERS[name],
        "master_uuid": "No",
        "master_server_id": 1,
        "using_oracle_gtid": False,
        "using_mariadb_gtid": True,
        "gtid_binlog_state": executed,
        "gtid_slave_pos": executed.split(",", maxsplit=1)[0],
        "gtid_io_pos": received or executed.split(",", maxsplit=1)[0],
    }
    return mysql_replica(name, "", "", **{**_MARIADB, **usual, **facts})


# Rule 1: an acknowledged transaction may exist only in a relay log


def test_the_candidate_applies_its_relay_log_first() -> None:
    plan = plan_of(master("0-1-9"), replica("a", "0-1-5", "0-1-9"), replica("b", "0-1-5", "0-1-8"))
    assert plan.successor == key("a")
    assert only_step(plan, StepKind.DRAIN).gtid_set == "0-1-9"
    assert "apply the 4 transactions" in only_step(plan, StepKind.DRAIN).what


def test_failover_is_refused_if_starting_a_replica_would_discard_the_only_copy() -> None:
    stopped = replica(
        "a", "0-1-5", "0-1-9", applier_state=ThreadState.STOPPED, semi_sync_replica_enabled=True
    )
    refused = refusal_of(master("0-1-9", **LOSSLESS), stopped, replica("b"), replica("c"))
    assert "discard" in reasons(refused, "a")
    assert "cannot fetch" in reasons(refused, "b")
    assert promotable(refused) == []


def test_a_stopped_replica_does_not_block_if_another_has_its_unapplied_transactions() -> None:
    stopped = replica("a", "0-1-5", "0-1-9", applier_state=ThreadState.STOPPED)
    plan = plan_of(master("0-1-9"), stopped, replica("b", "0-1-9"))
    assert plan.successor == key("b")
    assert [step.instance for step in steps(plan, StepKind.REPOINT)] == [key("a")]
    assert steps(plan, StepKind.DRAIN) == []


def test_a_stopped_replica_with_a_fully_applied_relay_log_is_promoted() -> None:
    assert plan_of(master(), replica("a", applier_state=ThreadState.STOPPED)).successor == key("a")


# Rule 2: comparing candidates


def test_gtid_states_are_compared_by_domain_and_server() -> None:
    plan = plan_of(master("0-1-9,1-1-4"), replica("a", "0-1-9,1-1-3"), replica("b", "0-1-9,1-1-4"))
    assert plan.successor == key("b")


def test_the_successor_catches_up_from_a_replica_that_is_ahead_in_another_domain() -> None:
    plan = plan_of(master("0-1-9,1-1-4"), replica("a", "0-1-9,1-1-3"), replica("b", "0-1-8,1-1-4"))
    cover = only_step(plan, StepKind.FETCH_MISSING)
    assert (plan.successor, cover.source) == (key("a"), key("b"))
    assert cover.gtid_set == "0-1-8,1-1-4"


def test_transactions_with_a_replicas_own_server_id_are_errant() -> None:
    plan = plan_of(master(), replica("a", "0-1-5,0-2-6"), replica("b"))
    assert plan.successor == key("b")
    assert "errant transactions 0-2-6" in reasons(plan, "a")


def test_transactions_from_another_source_are_not_fetched_by_the_successor() -> None:
    """After a restart, the position of an IO thread includes all domains, even those of other sources."""
    several = (Channel(name=""), Channel(name="aside"))
    facts = {"gtid_slave_pos": "0-1-5,7-9-3", "channels": several}
    plan = plan_of(
        master(), replica("a", promotion_rule="must"), replica("b", "0-1-5,7-9-3", "0-1-5,7-9-3", **facts)
    )
    assert plan.successor == key("a")
    assert steps(plan, StepKind.FETCH_MISSING) == []


def test_a_former_masters_transactions_are_not_errant() -> None:
    plan = plan_of(master("0-2-3,0-1-5"), replica("a", "0-1-5,0-2-3"), replica("b", "0-1-5,0-2-3"))
    assert plan.successor == key("a")
    assert "errant" not in reasons(plan, "a")


def test_a_position_in_the_masters_history_implies_all_earlier_transactions() -> None:
    """The replica was restored from a backup, so its binary log starts after the former master's
    transactions.
    """
    restored = replica("a", "0-1-9", promotion_rule="must")
    plan = plan_of(master("0-2-3,0-1-9"), restored, replica("b", "0-1-9,0-2-3"))
    assert plan.successor == key("a")
    assert steps(plan, StepKind.FETCH_MISSING) == []


def test_a_position_implies_no_history_if_the_master_was_never_polled() -> None:
    """The master was never polled, so it is unknown whether ``a`` has 0-4-3, and the planner does not assume
    so.
    """
    restored = replica("a", "0-1-9", promotion_rule="must")
    plan = plan_of(Instance(key=key("m")), restored, replica("b", "0-1-9,0-4-3"))
    assert "errant transactions 0-4-3" in reasons(plan, "b")


def test_failover_is_refused_if_a_replica_with_error_1236_is_ahead_of_the_master() -> None:
    refused = refusal_of(master("0-1-2"), replica("a", "0-1-9", last_io_errno=1236), replica("b", "0-1-2"))
    assert refused.cause.code is RefusalCode.NOT_COMPARABLE
    assert mentions(refused.reason, "a:3306", "1236")


def test_a_replica_with_error_1236_that_is_only_behind_does_not_block_a_failover() -> None:
    plan = plan_of(master("0-1-9"), replica("a", "0-1-3", last_io_errno=1236), replica("b", "0-1-9"))
    assert plan.successor == key("b")
    assert promotable(plan) == ["b"]


def test_an_unapplied_relay_log_without_gtid_blocks_a_failover() -> None:
    from services.model.coordinates import BinlogCoordinates

    facts = {"using_mariadb_gtid": False, "read_coordinates": BinlogCoordinates("binlog.1", 900)}
    behind = replica("a", exec_coordinates=BinlogCoordinates("binlog.1", 500), **facts)
    refused = refusal_of(master(), behind, replica("b"))
    assert refused.cause.code is RefusalCode.NOT_COMPARABLE
    assert mentions(refused.reason, "a:3306", "by GTID", "relay log")
    plan = plan_of(
        master(), replica("a", exec_coordinates=BinlogCoordinates("binlog.1", 900), **facts), replica("b")
    )
    assert plan.successor == key("b")
    assert plan_of(master(), behind, replica("b"), forced=True).successor == key("b")


def test_an_unparsable_gtid_position_blocks_a_failover() -> None:
    assert (
        refusal_of(master(), replica("a", gtid_slave_pos="nonsense"), replica("b")).cause.code
        is RefusalCode.NOT_COMPARABLE
    )


def test_a_replica_without_log_slave_updates_is_not_promoted() -> None:
    non_logging = replica("a", "", "0-1-5", gtid_slave_pos="0-1-5", log_replica_updates_enabled=False)
    plan = plan_of(master(), non_logging, replica("b"))
    assert plan.successor == key("b")
    assert "errant" not in reasons(plan, "a")


# Rules 3 and 11: semi-sync


def test_messages_use_mariadbs_names_for_semi_sync_variables() -> None:
    assert why_not_lossless(master(**LOSSLESS)) == ""
    short = {**LOSSLESS, "semi_sync_master_new_names": False, "semi_sync_master_timeout_ms": 10000}
    complaint = why_not_lossless(master(**short))
    assert mentions(complaint, "rpl_semi_sync_master_timeout", "10000 ms")


def test_a_missing_wait_count_is_treated_as_one() -> None:
    lossless = {**LOSSLESS, "semi_sync_master_wait_count": 0}
    gone = replica("b", semi_sync_replica_enabled=True)
    assert (
        refusal_of(master(**lossless), replica("a"), gone=[gone]).cause.code
        is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES
    )
    semi_sync = only_step(plan_of(master(**lossless), replica("a")), StepKind.SEMI_SYNC_SOURCE).semi_sync
    assert semi_sync is not None
    assert semi_sync.wait_count == 1


# Rule 10: if a rule cannot be proven to hold, nothing is done


def test_the_reported_loss_is_a_lower_bound() -> None:
    refused = refusal_of(master("0-1-9,0-2-4"), replica("a", "0-1-7,0-2-4", promotion_rule="must_not"))
    assert "at least 2 transactions" in refused.loss
    assert "0-1-8..9" in refused.loss


def test_mysql_and_mariadb_servers_cannot_be_compared() -> None:
    assert "cannot be compared" in refusal_of(mysql_master(), replica("a")).reason
    assert "cannot be compared" in refusal_of(master(), replica("a"), mysql_replica("b")).reason


def test_a_rehearsal_promotes_a_replica_whose_sql_thread_is_stopped() -> None:
    running = replica("a", receiver_state=ThreadState.RUNNING, applier_state=ThreadState.STOPPED)
    assert isinstance(rehearse("c", master(), [running], DEFAULT_POLICY).decided, FailoverPlan)


# Property test


_states = st.tuples(st.integers(1, 6), st.integers(0, 4), st.integers(0, 6))


@given(
    st.lists(st.tuples(_states, st.integers(0, 3), st.booleans()), min_size=1, max_size=3), st.integers(1, 6)
)
@settings(max_examples=200, deadline=None)
def test_the_successor_gets_every_transaction_of_every_reachable_replica(
    shapes: list[tuple[tuple[int, int, int], int, bool]], last: int
) -> None:
    reachable = []
    for name, ((number, other, own), received, stopped) in zip("abc", shapes, strict=False):
        state = f"0-1-{number},1-1-{other}" + (f",2-{_NUMBERS[name]}-{own}" if own else "")
        slave_pos = f"0-1-{number},1-1-{other}"
        applier = ThreadState.STOPPED if stopped else ThreadState.RUNNING
        reachable.append(
            replica(
                name,
                state,
                f"0-1-{number + received},1-1-{other}",
                gtid_slave_pos=slave_pos,
                applier_state=applier,
                semi_sync_replica_enabled=True,
            )
        )
    failed = master(f"0-1-{last}", **LOSSLESS)
    decided = decide(failed, *reachable)
    candidates = {candidate.key: candidate for candidate in assess(failed, reachable, DEFAULT_POLICY)}
    if isinstance(decided, Refusal):
        assert any(not candidate.can_apply_relay_log for candidate in candidates.values()), decided
        return
    has = candidates[decided.successor].executed
    for step in decided.steps:
        if step.kind is StepKind.DRAIN:
            assert candidates[step.instance].can_apply_relay_log or not any(
                candidate.can_apply_relay_log for candidate in candidates.values()
            )
        if step.kind in (StepKind.DRAIN, StepKind.FETCH_MISSING) and step.instance == decided.successor:
            has = has | MariadbGtidSet.parse(step.gtid_set)
    assert all(candidate.holds <= has for candidate in candidates.values())
