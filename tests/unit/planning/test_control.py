"""Operations on one server: what each does, and what forbids it."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.planning.operations.control import CONTROLS, plan_control
from services.planning.operations.control_subject import ControlPolicy, Subject
from services.planning.plan import Plan, Refusal
from services.planning.step_options import DelayOptions, Threads
from tests.support.messages import mentions
from tests.unit.planning.stories import key, master, replica, transactions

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
    """m writes binlog.000005, and a and b replicate from it."""
    return [
        master(self_coordinates=_log(5)),
        replica("a", **{**RUNNING, "exec_coordinates": _log(5), **facts}),
        replica("b", **{**RUNNING, "exec_coordinates": _log(3)}),
    ]


def _plan(
    name: str, server: str, servers: list[Instance], argument: str, *, force: bool, deposed: str = ""
) -> Plan | Refusal:
    instance = next(one for one in servers if one.key == key(server))
    policy = ControlPolicy(deposed=frozenset({key(deposed)} if deposed else ()))
    subject = Subject(
        instance=instance, cluster=tuple(servers), argument=argument, force=force, policy=policy
    )
    return plan_control(name, subject)


def done(
    name: str, server: str, servers: list[Instance] | None = None, argument: str = "", *, force: bool = False
) -> list[str]:
    plan = _plan(name, server, servers or tree(), argument, force=force)
    assert isinstance(plan, Plan), str(plan)
    assert [step.number for step in plan.steps] == list(range(1, len(plan.steps) + 1))
    assert all(step.what for step in plan.steps)
    return [
        f"{step.kind.value} {step.instance.hostname} {step.options.encode()}".strip() for step in plan.steps
    ]


def refused(name: str, server: str, servers: list[Instance] | None = None, argument: str = "") -> str:
    plan = _plan(name, server, servers or tree(), argument, force=False)
    assert isinstance(plan, Refusal), "it would be done"
    return plan.reason


def test_what_was_received_is_executed_before_replication_stops_nicely_or_is_reset() -> None:
    assert done("stop-replica-nice", "a") == ["execute-retrieved a all", "stop-replication a"]
    assert done("stop-replica-nice", "a", tree(sql_delay_seconds=60)) == ["stop-replication a"]
    assert done("reset-replica", "a") == ["execute-retrieved a", "forget-source a"]
    assert done("reset-replica", "m") == ["forget-source m"]


def test_a_mariadb_replica_is_restarted_one_thread_after_the_other() -> None:
    assert done("restart-replica", "a", tree(**MARIADB)) == ["restart-receiver a", "restart-applier a"]
    assert done("restart-replica", "a") == ["stop-replication a", "start-replication a"]


def test_a_replica_is_detached_once_and_attached_again() -> None:
    assert done("detach-replica", "a") == ["detach a"]
    assert done("detach-replica", "a", tree(**MARIADB)) == ["execute-retrieved a", "detach a"]
    detached = tree(master_key=InstanceKey("//m", 3306))
    assert refused("detach-replica-master-host", "a", detached) == "a:3306: instance already detached: a:3306"
    plan = _plan("reattach-replica", "a", detached, "", force=False)
    assert isinstance(plan, Plan)
    assert [(step.kind.value, step.source) for step in plan.steps] == [("reattach", key("m"))]
    assert "does not seem to be detached" in refused("reattach-replica", "a")


def test_threads_that_are_stopped_stay_so_when_a_channel_is_changed() -> None:
    plan = _plan("delay-replication", "a", tree(applier_state=ThreadState.STOPPED), "60", force=False)
    assert isinstance(plan, Plan)
    assert [(step.options, step.threads) for step in plan.steps] == [(DelayOptions(60), Threads.RECEIVER)]
    assert "number of seconds" in refused("delay-replication", "a", argument="-1")


def test_a_running_receiver_is_restarted_for_semi_sync() -> None:
    assert done("enable-semi-sync-replica", "a") == ["semi-sync-replica a 1", "restart-receiver a"]
    stopped = tree(receiver_state=ThreadState.STOPPED)
    assert done("disable-semi-sync-replica", "a", stopped) == ["semi-sync-replica a 0"]


def test_binary_logs_that_a_replica_needs_stay() -> None:
    assert done("purge-binary-logs", "m", argument="binlog.000003") == ["purge-logs m binlog.000003"]
    assert mentions(refused("purge-binary-logs", "m", argument="latest"), "b:3306", "binlog.000003:4")
    assert done("purge-binary-logs", "m", argument="latest", force=True) == ["purge-logs m binlog.000005"]
    assert "no binary log 'binlog.000006'" in refused("purge-binary-logs", "m", argument="binlog.000006")
    assert 'no binary log "x\'; --"' in refused("purge-binary-logs", "m", argument="x'; --")


def test_a_replica_that_was_never_seen_may_need_all_binary_logs() -> None:
    servers = tree()
    servers[0] = replace(servers[0], replicas=(key("a"), key("b"), key("x")))
    assert mentions(refused("purge-binary-logs", "m", servers, argument="binlog.000002"), "x:3306", "unknown")
    detached = [*tree(), replica("c", master_key=InstanceKey("//m", 3306), exec_coordinates=_log(1))]
    assert "c:3306 has only applied" in refused("purge-binary-logs", "m", detached, argument="binlog.000002")


def test_numbers_of_logs_are_compared_not_their_texts() -> None:
    later = BinlogCoordinates("binlog.1000000", 4)
    servers = [master(self_coordinates=later), replica("a", exec_coordinates=later)]
    argument = "binlog.999999"
    assert done("purge-binary-logs", "m", servers, argument) == ["purge-logs m binlog.999999"]


def test_a_deposed_master_is_not_opened() -> None:
    plan = _plan("set-writeable", "m", tree(), "", force=False, deposed="m")
    assert isinstance(plan, Refusal)
    assert "/api/end-deposal/m/3306" in plan.reason
    assert done("set-writeable", "m") == ["open m"]


def test_only_a_transaction_that_failed_is_skipped() -> None:
    assert refused("skip-query", "a") == "a:3306: SQL thread is running"
    stopped = {"applier_state": ThreadState.STOPPED}
    assert refused("skip-query", "a", tree(**stopped)) == "a:3306: no SQL error to skip"
    failed = tree(**stopped, last_sql_errno=1062, last_sql_error="Duplicate entry")
    assert done("skip-query", "a", failed) == ["skip-transaction a", "start-replication a"]


def test_errant_transactions_are_forgotten_only_where_nobody_needs_the_binary_logs() -> None:
    name = "gtid-errant-reset-master"
    errant = {"gtid_errant": transactions("a:1-2"), "read_only": True}
    assert f"{name} will not operate on a:3306: it has no errant transactions" in refused(name, "a")
    assert done(name, "a", tree(**errant)) == ["stop-replication a", "forget-errant a", "start-replication a"]
    below = [*tree(**errant), replica("c", master_key=key("a"))]
    assert "it has replicas: c:3306" in refused(name, "a", below)
    assert "it is writable" in refused(name, "a", tree(**{**errant, "read_only": False}))


def test_empty_transactions_go_to_the_master_that_takes_writes() -> None:
    name = "gtid-errant-inject-empty"
    servers = tree(gtid_errant=transactions("a:1-2"), read_only=True)
    assert done(name, "a", servers) == ["inject-empty m"]
    closed = [replace(servers[0], read_only=True), *servers[1:]]
    closed[2] = replace(closed[2], read_only=True)
    assert "no writable master" in refused(name, "a", closed)
    many = tree(gtid_errant=transactions("a:1-10001"))
    assert "10001 errant transactions" in refused(name, "a", many)


def test_gtid_is_enabled_only_where_nothing_would_be_missing() -> None:
    by_position = {"using_oracle_gtid": False, "read_coordinates": _log(5)}
    assert done("enable-gtid", "a", tree(**by_position)) == ["use-gtid a"]
    assert "already uses GTID" in refused("enable-gtid", "a")
    assert mentions(
        refused("enable-gtid", "a", tree(**by_position, gtid_mode="OFF")), "gtid_mode", "OFF", "a:3306"
    )
    servers = tree(**by_position, executed_gtid_set=transactions("m:3-5"))
    servers[0] = replace(servers[0], gtid_purged=transactions("m:1-2"))
    assert "has purged" in refused("enable-gtid", "a", servers)
    assert done("disable-gtid", "a") == ["use-position a"]
    assert "is not using GTID" in refused("disable-gtid", "a", tree(**by_position))


@pytest.mark.parametrize(
    ("outcome", "words"), [(CheckOutcome.UNRESOLVED, "no such host"), (CheckOutcome.SILENT, "i/o timeout")]
)
@pytest.mark.parametrize("name", CONTROLS)
def test_a_server_that_does_not_answer_is_refused_in_words_that_clients_compare(
    name: str, outcome: CheckOutcome, words: str
) -> None:
    servers = tree(is_last_check_valid=False, last_check_outcome=outcome, last_check_error="why")
    assert words in refused(name, "a", servers, argument="1")
