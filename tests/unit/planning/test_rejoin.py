"""Whether and how a deposed master that is reachable again may become a replica of its successor."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY
from services.model.records.cluster_record import ClusterRecord, Member, MemberState, Role
from services.model.rejoin_state import rejoin_advice
from services.planning.compatibility import ReplicationPolicy
from services.planning.operations.kinds import plan_operation
from services.planning.operations.request import OperationPolicy, OperationRequest
from services.planning.plan import Plan, Refusal
from services.planning.rejoin.rejoin import RejoinRules, plan_rejoin
from services.planning.rejoin.rewind import plan_rewind
from services.planning.relocation.move_checks import Servers
from tests.support.messages import mentions
from tests.unit.planning.builders import LOSSLESS, UUIDS, key, master, replica, shorten_gtids, transactions

_MARIADB: dict[str, Any] = {"version": "10.11.6-MariaDB", "gtid_mode": "", "executed_gtid_set": ""}


def successor(executed: str = "m:1-5 a:1-9", **facts: Any) -> Instance:
    """Build server ``a``, which replaced ``m`` as the master."""
    usual = {"master_key": NO_KEY, "using_oracle_gtid": False, "read_only": False, **LOSSLESS}
    return replica("a", executed, **{**usual, **facts})


def successors_replica(**facts: Any) -> Instance:
    usual = {"receiver_state": ThreadState.RUNNING, "semi_sync_replica_enabled": True}
    return replica("b", "m:1-5 a:1-9", **{"master_key": key("a"), **usual, **facts})


def rejoin_plan(*servers: Instance, queries_account: bool = False, had: str = "") -> Plan | Refusal:
    topology = Servers(servers, ReplicationPolicy())
    return plan_rejoin(
        key("m"), key("a"), topology, RejoinRules(queries_account=queries_account), had=transactions(had)
    )


def steps(*servers: Instance, queries_account: bool = False) -> list[str]:
    plan = rejoin_plan(*servers, queries_account=queries_account)
    assert isinstance(plan, Plan), str(plan)
    assert [(step.number, step.stage) for step in plan.steps] == [
        (n, n) for n in range(1, len(plan.steps) + 1)
    ]
    return [
        f"{step.kind.value} {step.instance.hostname} {step.options.encode()}".strip() for step in plan.steps
    ]


def refusal(*servers: Instance, queries_account: bool = False) -> str:
    plan = rejoin_plan(*servers, queries_account=queries_account)
    assert isinstance(plan, Refusal), "it would rejoin"
    return shorten_gtids(plan.reason)


def test_the_old_master_is_first_set_read_only_and_gets_its_siblings_semi_sync() -> None:
    old = master(read_only=True, **LOSSLESS)
    expected = ["close m all", "semi-sync-source-off m", "rejoin m b:3306"]
    assert steps(old, successor(), successors_replica()) == expected
    plans = [
        rejoin_plan(old, successor(), successors_replica(semi_sync_replica_enabled=on))
        for on in (True, False)
    ]
    assert [plan.steps[-1].semi_sync_replica for plan in plans if isinstance(plan, Plan)] == [
        True,
        False,
    ]


def test_an_old_master_with_errant_transactions_is_refused() -> None:
    reason = refusal(master("m:1-7"), successor(), successors_replica())
    assert mentions(reason, "m:3306", "2 transactions", "a:3306", "m:6-7")
    assert "-c rebuild -i m:3306" in reason and "and only then use gtid-errant-inject-empty" in reason
    assert "-c gtid-errant" not in reason  # run alone, it would leave the servers with different rows


def test_an_old_master_with_a_source_outside_the_cluster_is_advised_to_reset_replica() -> None:
    source = {"master_key": key("x"), "using_oracle_gtid": True, "receiver_state": ThreadState.RUNNING}
    outside, inside = (master(read_only=True, cluster_name=name, **source) for name in ("x", "a"))
    new = successor(cluster_name="a")
    assert "reset-replica -i m" in refusal(outside, new, successors_replica())
    assert "reset-replica" not in refusal(inside, new, successors_replica())


def test_an_old_master_without_gtid_is_refused() -> None:
    assert "does not use GTID" in refusal(master(gtid_mode="OFF"), successor(), successors_replica())


def test_a_rejoin_is_refused_if_the_successor_has_purged_needed_transactions() -> None:
    purged = successor(gtid_purged=transactions("a:1-3"))
    assert "a:3306 has purged GTID entries not found on m:3306: a:1-3" in refusal(
        master(), purged, successors_replica()
    )


def test_the_replication_account_comes_from_another_replica_or_from_a_query() -> None:
    assert "set ReplicationCredentialsQuery" in refusal(master(), successor())
    assert steps(master(), successor(), queries_account=True)[-1] == "rejoin m a:3306"


def test_on_mariadb_gtid_states_are_compared_and_the_account_must_be_queried() -> None:
    def servers(had: str) -> tuple[Instance, ...]:
        new = successor(**_MARIADB, gtid_binlog_state="0-1-5,0-2-9")
        other_replica = successors_replica(**_MARIADB, using_oracle_gtid=False, using_mariadb_gtid=True)
        return master(**_MARIADB, gtid_binlog_state=had), new, other_replica

    assert steps(*servers("0-1-5"), queries_account=True)[-1] == "rejoin m b:3306"
    assert mentions(refusal(*servers("0-1-5")), "MariaDB", "ReplicationCredentialsQuery")
    reason = refusal(*servers("0-1-6"), queries_account=True)
    assert mentions(reason, "m:3306", "1 transaction", "a:3306", "0-1-6")
    assert "inject" not in reason, "MariaDB cannot"


@pytest.mark.parametrize("state", [{"read_only": True}, {"master_key": key("x"), "using_oracle_gtid": True}])
def test_a_rejoin_is_refused_unless_the_successor_is_a_writable_master(state: dict[str, Any]) -> None:
    assert mentions(refusal(master(), successor(**state), successors_replica()), "a:3306", "not a writable")


def test_a_master_that_was_not_deposed_cannot_rejoin() -> None:
    request = OperationRequest(name="rejoin", key=key("m"), other=key("a"))
    found = plan_operation(request, (master(), successor(), successors_replica()), OperationPolicy())
    assert isinstance(found, Refusal)
    assert mentions(found.reason, "m:3306", "not a deposed")


def test_an_old_master_whose_gtid_history_was_reset_is_refused() -> None:
    for executed, lacking in (("m:1-2", "m:3-4"), ("", "m:1-4")):
        found = rejoin_plan(master(executed), successor(), successors_replica(), had="m:1-4")
        assert isinstance(found, Refusal)
        assert mentions(shorten_gtids(found.reason), "previously executed", lacking)
    assert mentions(refusal(master(""), successor(), successors_replica()), "GTID set", "empty")
    assert isinstance(rejoin_plan(master(), successor(), successors_replica(), had="m:1-4"), Plan)


def test_an_old_master_with_a_current_copy_of_the_data_rejoins() -> None:
    record = ClusterRecord(members=(Member(key=key("m"), role=Role.MASTER, state=MemberState.UNVERIFIED),))
    old, new = master("m:1-5 a:1-7", server_uuid=UUIDS["x"]), successor(cluster_record=record)
    assert isinstance(rejoin_plan(old, new, successors_replica(), had="m:1-5"), Plan)
    assert "-c rejoin" in rejoin_advice(old, new)
    assert isinstance(rejoin_plan(master("m:1-3"), new, successors_replica(), had="m:1-5"), Refusal)


@pytest.mark.parametrize(("position", "is_complete"), [("0-2-9", True), ("0-1-3", False)])
def test_the_position_of_a_mariadb_copy_without_binary_logs_implies_its_history(
    position, is_complete
) -> None:
    old = master(**_MARIADB, server_id=1, gtid_slave_pos=position)
    new = successor(**_MARIADB, server_id=2, gtid_binlog_state="0-1-5,0-2-9")
    servers, rules = Servers((old, new), ReplicationPolicy()), RejoinRules(queries_account=True)
    assert isinstance(plan_rejoin(key("m"), key("a"), servers, rules, had="0-1-5"), Plan) is is_complete
    assert ("-c rejoin" in rejoin_advice(old, new)) is is_complete


@pytest.mark.parametrize(("file", "is_refused"), [("binlog-000001.ibb", True), ("binlog.000001", False)])
def test_a_rewind_is_refused_before_a_binary_log_in_innodb_is_read(file: str, is_refused: bool) -> None:
    old = master(**_MARIADB, server_id=1, gtid_binlog_state="0-1-6", read_only=True)
    old = replace(old, self_coordinates=BinlogCoordinates(file, 4), is_last_check_valid=True)
    new = replace(successor(), **_MARIADB, server_id=2, gtid_binlog_state="0-1-5,0-2-9")
    plan = plan_rewind(
        old.key, new.key, Servers((old, new), ReplicationPolicy()), RejoinRules(queries_account=True)
    )
    assert (isinstance(plan, Refusal) and "binlog_storage_engine is innodb" in plan.reason) is is_refused
