"""The promotion of replicas without log_slave_updates, and the gap in their binary logs."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.binlog_gap import missing_from_gap, without_unlogged_history
from services.model.instance import Instance, ThreadState
from services.model.mariadb_gtid import MariadbGtidSet
from services.planning.failover.rehearsal import rehearse
from services.planning.plan import FailoverPlan
from services.planning.relocation.move_checks import MoveRefusedError
from services.planning.relocation.regrouping import most_advanced_replica
from tests.unit.planning.builders import DEFAULT_POLICY, key, master, plan_of, reasons, refusal_of, replica

UNLOGGED = {"log_replica_updates_enabled": False}


def successor(applied: str, logged: str, *, logs: bool = False) -> Instance:
    """Build a MariaDB master with server ID 1."""
    return Instance(
        key=key("m"),
        version="11.8.2-MariaDB",
        server_id=1,
        gtid_slave_pos=applied,
        gtid_binlog_state=logged,
        log_replica_updates_enabled=logs,
    )


@pytest.mark.parametrize(
    ("source", "held", "missing"),
    [
        (successor("", "0-1-9"), "0-1-3", ""),
        (successor("0-2-20", ""), "0-2-20", ""),
        (successor("0-2-20", ""), "0-2-15", "0-2-16..20"),
        (successor("0-2-20", "0-1-30"), "0-1-10", "0-2-11..20"),  # after a switch back
        (successor("0-2-20", "0-1-30"), "0-1-25", ""),
        (successor("0-2-20", ""), "0-1-25", ""),  # the replica was polled later
        (successor("0-2-20", ""), "0-2-15,0-3-99", "0-2-16..20"),  # an errant GTID proves nothing
        (successor("0-2-20,1-2-5", ""), "0-2-20", "1-2-5"),
        (successor("0-2-20", "0-1-30", logs=True), "0-1-10", "0-2-11..20"),  # enabled after the promotion
        (successor("0-2-20", "0-1-30,0-2-20", logs=True), "0-2-10", ""),
        (successor("0-2-20", "0-1-5", logs=True), "0-1-3", ""),  # a leftover from before RESET MASTER
    ],
)
def test_what_a_replica_lacks_of_the_gap(source: Instance, held: str, missing: str) -> None:
    assert str(missing_from_gap(held, source)) == missing


@pytest.mark.parametrize(
    ("held", "extra"), [("0-3-5,0-2-20", ""), ("0-3-25,0-2-20", "0-3-21..25"), ("0-3-5", "0-3-5")]
)
def test_older_transactions_are_implied_only_on_a_server_that_is_past_the_gap(held: str, extra: str) -> None:
    source, ours = successor("0-2-20", ""), MariadbGtidSet.parse(held)
    assert str(without_unlogged_history(ours - MariadbGtidSet.parse("0-2-20"), ours, source)) == extra


@pytest.mark.parametrize("forced", [False, True])
@pytest.mark.parametrize("executed", ["m:1-5", "m:1-6"])
def test_a_replica_that_can_serve_the_others_ranks_first(executed: str, forced: bool) -> None:
    preferred = replica("a", executed, promotion_rule="prefer", **UNLOGGED)
    assert plan_of(master(), preferred, replica("b", "m:1-5"), forced=forced).successor == key("b")


def test_a_stopped_replica_that_logs_is_still_the_last_resort() -> None:
    stopped = replica("b", "m:1-4", "m:5", applier_state=ThreadState.STOPPED)
    assert plan_of(master(), replica("a", "m:1-5", **UNLOGGED), stopped).successor == key("b")


def test_replicas_that_differ_need_a_forced_command_which_promotes_the_most_advanced() -> None:
    replicas = replica("a", "m:1-5", **UNLOGGED), replica("b", "m:1-6", **UNLOGGED)
    refusal = refusal_of(master(), *replicas)
    assert f"{key('a')} would be left behind" in reasons(refusal, "b")
    assert "force-master-failover" in refusal.way

    plan = plan_of(master(), *replicas, policy=replace(DEFAULT_POLICY, reopens=True))
    assert (plan.successor, list(plan.left_out)) == (key("b"), [key("a")])


def test_an_unreachable_replica_does_not_block_the_failover() -> None:
    plan = plan_of(master(), replica("a", "m:1-5", **UNLOGGED), gone=[replica("b", "m:1-4")])
    assert plan.successor == key("a")


@pytest.mark.parametrize("names", ["a", "ab"])
def test_the_rehearsal_warns_only_if_replicas_can_differ(names: str) -> None:
    replicas = [replica(name, "m:1-5", is_last_check_valid=True, **UNLOGGED) for name in names]
    rehearsal = rehearse("c", master(), replicas, DEFAULT_POLICY)
    assert isinstance(rehearsal.decided, FailoverPlan)
    assert any("must be forced" in caveat for caveat in rehearsal.caveats) == (len(names) > 1)


def test_it_does_not_become_an_intermediate_master() -> None:
    replicas = [replica(name, "m:1-5", **UNLOGGED) for name in "ab"]
    with pytest.raises(MoveRefusedError, match="does not log replicated transactions"):
        most_advanced_replica(master(), replicas, lambda _key: False)
