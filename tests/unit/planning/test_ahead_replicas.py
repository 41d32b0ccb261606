"""Finding unreachable replicas that were last seen ahead of the reachable ones, and are worth waiting for."""

from __future__ import annotations

from typing import Any

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance
from services.planning.failover.ahead_replicas import find_ahead_replicas
from tests.unit.planning.builders import LOSSLESS, key, master, replica

UNREACHABLE = {"is_last_check_valid": False}


def ahead(*replicas: Any, **master_facts: Any) -> dict[str, str]:
    return {entry.key.hostname: entry.what for entry in find_ahead_replicas(master(**master_facts), replicas)}


def test_an_unreachable_replica_last_seen_ahead_is_worth_waiting_for() -> None:
    found = ahead(replica("a", "m:1-5"), replica("b", "m:1-9", **UNREACHABLE))
    assert found == {"b": "4 transactions"}


def test_retrieved_but_unapplied_transactions_count_as_being_ahead() -> None:
    assert ahead(replica("a", "m:1-5"), replica("b", "m:1-5", "m:6-7", **UNREACHABLE)) == {
        "b": "2 transactions"
    }


def test_a_replica_is_not_awaited_if_the_reachable_ones_have_all_its_transactions() -> None:
    reachable = replica("a", "m:1-5"), replica("c", "m:1-4", "m:5-9")
    assert ahead(*reachable, replica("b", "m:1-9", **UNREACHABLE)) == {}


def test_errant_transactions_do_not_count_as_being_ahead() -> None:
    assert ahead(replica("a"), replica("b", "m:1-5 b:1-3", **UNREACHABLE)) == {}


def test_a_downtimed_replica_is_not_awaited() -> None:
    assert ahead(replica("a"), replica("b", "m:1-9", **UNREACHABLE, is_downtimed=True)) == {}


def test_no_replica_is_reported_as_ahead_under_lossless_semi_sync() -> None:
    assert ahead(replica("a"), replica("b", "m:1-9", **UNREACHABLE), **LOSSLESS) == {}


def test_the_uuid_of_a_never_polled_master_is_taken_from_its_replicas() -> None:
    unseen = Instance(key=key("m"))
    found = find_ahead_replicas(unseen, [replica("a", "m:1-5"), replica("b", "m:1-9 b:1", **UNREACHABLE)])
    assert [(entry.key, entry.what) for entry in found] == [(key("b"), "4 transactions")]


def test_without_gtid_binlog_positions_are_compared() -> None:
    def at(name: str, position: int, **more: Any) -> Any:
        place = BinlogCoordinates("binlog.000002", position)
        facts = {"using_oracle_gtid": False, "exec_coordinates": place, "read_coordinates": place}
        return replica(name, "", **facts, **more)

    assert list(ahead(at("a", 400), at("b", 900, **UNREACHABLE))) == ["b"]
    assert ahead(at("a", 900), at("b", 400, **UNREACHABLE)) == {}


def test_no_time_limit_is_announced_for_a_semi_sync_replica_that_blocks_the_failover():
    failed = master(**LOSSLESS | {"semi_sync_master_timeout_ms": 10000})
    replicas = [replica("a"), replica("b", "m:1-9", semi_sync_replica_enabled=True, **UNREACHABLE)]
    assert find_ahead_replicas(failed, replicas)
    assert not find_ahead_replicas(failed, replicas, may_give_up=False)
