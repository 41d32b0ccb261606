"""Operations on a single server: their steps, and when they are refused."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.planning.control_subject import ControlPolicy, Subject
from services.planning.operations.control import CONTROLS, plan_control
from services.planning.plan import Plan, Refusal
from services.planning.step_options import DelayOptions, Threads
from tests.support.messages import mentions
from tests.unit.planning.builders import key, master, replica, transactions

RUNNING: dict[str, Any] = {
    "using_oracle_gtid": True,
    "receiver_state": ThreadState.RUNNING,
    "applier_state": ThreadState.RUNNING,
}
MARIADB: dict[str, Any] = {
    **RUNNING, "using_oracle_gtid": False, "using_mariadb_gtid": True, "version": "10.11.6-MariaDB",
    "gtid_mode": "",
}  # fmt: skip


def _log(number: int, position: int = 4) -> BinlogCoordinates:
    return BinlogCoordinates(f"binlog.{number:06}", position)


def tree(**facts: Any) -> list[Instance]:
    """Build master m, which is writing binlog.000005, and its replicas a and b."""
    return [
        master(self_coordinates=_log(5)),
        replica("a", **{**RUNNING, "exec_coordinates": _log(5), **facts}),
        replica("b", **{**RUNNING, "exec_coordinates": _log(3)}),
    ]


def _plan(
    name: str, server: str, servers: list[Instance], argument: str, *, force: bool, deposed: str = ""
) -> Plan | Refusal:
    instance = next(member for member in servers if member.key == key(server))
    policy = ControlPolicy(deposed=frozenset({key(deposed)} if deposed else ()))
    subject = Subject(
        instance=instance, cluster=tuple(servers), argument=argument, force=force, policy=policy
    )
    return plan_control(name, subject)


def planned_steps(
    name: str, server: str, servers: list[Instance] | None = None, argument: str = "", *, force: bool = False
) -> list[str]:
    plan = _plan(name, server, servers or tree(), argument, force=force)
    assert isinstance(plan, Plan), str(plan)
    assert [step.number for step in plan.steps] == list(range(1, len(plan.steps) + 1))
    assert all(step.what for step in plan.steps)
    return [
        f"{step.kind.value} {step.instance.hostname} {step.options.encode()}".strip() for step in plan.steps
    ]


def refusal_reason(name: str, server: str, servers: list[Instance] | None = None, argument: str = "") -> str:
    plan = _plan(name, server, servers or tree(), argument, force=False)
    assert isinstance(plan, Refusal), "it would be done"
    return plan.reason


def test_the_relay_log_is_applied_before_stop_replica_nice_and_reset_replica() -> None:
    assert planned_steps("stop-replica-nice", "a") == ["execute-retrieved a all", "stop-replication a"]
    assert planned_steps("stop-replica-nice", "a", tree(sql_delay_seconds=60)) == ["stop-replication a"]
    assert planned_steps("reset-replica", "a") == ["execute-retrieved a", "forget-source a"]
    assert planned_steps("reset-replica", "m") == ["forget-source m"]


def test_a_mariadb_replica_is_restarted_one_thread_at_a_time() -> None:
    assert planned_steps("restart-replica", "a", tree(**MARIADB)) == [
        "restart-receiver a",
        "restart-applier a",
    ]
    assert planned_steps("restart-replica", "a") == ["stop-replication a", "start-replication a"]


def test_detach_and_reattach_are_refused_if_already_in_that_state() -> None:
    assert planned_steps("detach-replica", "a") == ["detach a"]
    assert planned_steps("detach-replica", "a", tree(**MARIADB)) == ["execute-retrieved a", "detach a"]
    detached = tree(master_key=InstanceKey("//m", 3306))
    assert (
        refusal_reason("detach-replica-master-host", "a", detached)
        == "a:3306: instance already detached: a:3306"
    )
    plan = _plan("reattach-replica", "a", detached, "", force=False)
    assert isinstance(plan, Plan)
    assert [(step.kind.value, step.source) for step in plan.steps] == [("reattach", key("m"))]
    assert "does not seem to be detached" in refusal_reason("reattach-replica", "a")


def test_setting_a_delay_leaves_a_stopped_thread_stopped() -> None:
    plan = _plan("delay-replication", "a", tree(applier_state=ThreadState.STOPPED), "60", force=False)
    assert isinstance(plan, Plan)
    assert [(step.options, step.threads) for step in plan.steps] == [(DelayOptions(60), Threads.RECEIVER)]
    assert "number of seconds" in refusal_reason("delay-replication", "a", argument="-1")


def test_a_running_io_thread_is_restarted_when_semi_sync_changes() -> None:
    assert planned_steps("enable-semi-sync-replica", "a") == ["semi-sync-replica a 1", "restart-receiver a"]
    stopped = tree(receiver_state=ThreadState.STOPPED)
    assert planned_steps("disable-semi-sync-replica", "a", stopped) == ["semi-sync-replica a 0"]


def test_binary_logs_that_a_replica_needs_are_not_purged() -> None:
    assert planned_steps("purge-binary-logs", "m", argument="binlog.000003") == ["purge-logs m binlog.000003"]
    assert mentions(refusal_reason("purge-binary-logs", "m", argument="latest"), "b:3306", "binlog.000003:4")
    assert planned_steps("purge-binary-logs", "m", argument="latest", force=True) == [
        "purge-logs m binlog.000005"
    ]
    assert "no binary log 'binlog.000006'" in refusal_reason(
        "purge-binary-logs", "m", argument="binlog.000006"
    )
    assert 'no binary log "x\'; --"' in refusal_reason("purge-binary-logs", "m", argument="x'; --")


def test_unknown_and_detached_replicas_prevent_purging_binary_logs() -> None:
    servers = tree()
    servers[0] = replace(servers[0], replicas=(key("a"), key("b"), key("x")))
    assert mentions(
        refusal_reason("purge-binary-logs", "m", servers, argument="binlog.000002"), "x:3306", "unknown"
    )
    detached = [*tree(), replica("c", master_key=InstanceKey("//m", 3306), exec_coordinates=_log(1))]
    assert "c:3306 has only applied" in refusal_reason(
        "purge-binary-logs", "m", detached, argument="binlog.000002"
    )


def test_binary_log_names_are_compared_numerically() -> None:
    later = BinlogCoordinates("binlog.1000000", 4)
    servers = [master(self_coordinates=later), replica("a", exec_coordinates=later)]
    argument = "binlog.999999"
    assert planned_steps("purge-binary-logs", "m", servers, argument) == ["purge-logs m binlog.999999"]


def test_set_writeable_is_refused_on_a_deposed_master() -> None:
    plan = _plan("set-writeable", "m", tree(), "", force=False, deposed="m")
    assert isinstance(plan, Refusal)
    assert "/api/end-deposal/m/3306" in plan.reason
    assert planned_steps("set-writeable", "m") == ["open m"]


def test_skip_query_needs_an_sql_thread_that_stopped_on_an_error() -> None:
    assert refusal_reason("skip-query", "a") == "a:3306: SQL thread is running"
    stopped = {"applier_state": ThreadState.STOPPED}
    assert refusal_reason("skip-query", "a", tree(**stopped)) == "a:3306: no SQL error to skip"
    failed = tree(**stopped, last_sql_errno=1062, last_sql_error="Duplicate entry")
    assert planned_steps("skip-query", "a", failed) == ["skip-transaction a", "start-replication a"]


def test_errant_reset_master_needs_a_read_only_replica_without_replicas() -> None:
    name = "gtid-errant-reset-master"
    errant = {"gtid_errant": transactions("a:1-2"), "read_only": True}
    assert f"{name} will not operate on a:3306: it has no errant transactions" in refusal_reason(name, "a")
    assert planned_steps(name, "a", tree(**errant)) == [
        "stop-replication a",
        "forget-errant a",
        "start-replication a",
    ]
    with_replica = [*tree(**errant), replica("c", master_key=key("a"))]
    assert "it has replicas: c:3306" in refusal_reason(name, "a", with_replica)
    assert "it is writable" in refusal_reason(name, "a", tree(**{**errant, "read_only": False}))


def test_empty_transactions_are_injected_on_the_writable_master() -> None:
    name = "gtid-errant-inject-empty"
    servers = tree(gtid_errant=transactions("a:1-2"), read_only=True)
    assert planned_steps(name, "a", servers) == ["inject-empty m"]
    all_read_only = [replace(servers[0], read_only=True), *servers[1:]]
    all_read_only[2] = replace(all_read_only[2], read_only=True)
    assert "no writable master" in refusal_reason(name, "a", all_read_only)
    many = tree(gtid_errant=transactions("a:1-10001"))
    assert "10001 errant transactions" in refusal_reason(name, "a", many)


def test_gtid_is_enabled_only_if_no_transaction_would_be_missing() -> None:
    by_position = {"using_oracle_gtid": False, "read_coordinates": _log(5)}
    assert planned_steps("enable-gtid", "a", tree(**by_position)) == ["use-gtid a"]
    assert "already uses GTID" in refusal_reason("enable-gtid", "a")
    assert mentions(
        refusal_reason("enable-gtid", "a", tree(**by_position, gtid_mode="OFF")), "gtid_mode", "OFF", "a:3306"
    )
    servers = tree(**by_position, executed_gtid_set=transactions("m:3-5"))
    servers[0] = replace(servers[0], gtid_purged=transactions("m:1-2"))
    assert "has purged" in refusal_reason("enable-gtid", "a", servers)
    assert planned_steps("disable-gtid", "a") == ["use-position a"]
    assert "is not using GTID" in refusal_reason("disable-gtid", "a", tree(**by_position))


@pytest.mark.parametrize(
    ("outcome", "words"), [(CheckOutcome.UNRESOLVED, "no such host"), (CheckOutcome.SILENT, "i/o timeout")]
)
@pytest.mark.parametrize("name", CONTROLS)
def test_an_unreachable_server_is_refused_with_the_error_text_that_clients_match(
    name: str, outcome: CheckOutcome, words: str
) -> None:
    servers = tree(is_last_check_valid=False, last_check_outcome=outcome, last_check_error="why")
    assert words in refusal_reason(name, "a", servers, argument="1")
