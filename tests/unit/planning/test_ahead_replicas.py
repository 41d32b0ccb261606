"""Who is worth waiting for: replicas that are away and were last seen with more than those that are there."""

from __future__ import annotations

from typing import Any

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance
from services.planning.failover.ahead_replicas import find_ahead_replicas
from tests.unit.planning.stories import LOSSLESS, key, master, replica

AWAY = {"is_last_check_valid": False}


def ahead(*replicas: Any, **of_master: Any) -> dict[str, str]:
    return {one.key.hostname: one.what for one in find_ahead_replicas(master(**of_master), replicas)}


def test_one_that_is_away_and_was_seen_with_more_is_worth_waiting_for() -> None:
    found = ahead(replica("a", "m:1-5"), replica("b", "m:1-9", **AWAY))
    assert found == {"b": "4 transactions"}


def test_what_it_had_only_retrieved_counts_too() -> None:
    assert ahead(replica("a", "m:1-5"), replica("b", "m:1-5", "m:6-7", **AWAY)) == {"b": "2 transactions"}


def test_nobody_is_awaited_who_has_nothing_more_than_the_others_together() -> None:
    there = replica("a", "m:1-5"), replica("c", "m:1-4", "m:5-9")
    assert ahead(*there, replica("b", "m:1-9", **AWAY)) == {}


def test_transactions_of_its_own_are_no_loss() -> None:
    assert ahead(replica("a"), replica("b", "m:1-5 b:1-3", **AWAY)) == {}


def test_a_downtimed_one_is_not_expected_back() -> None:
    assert ahead(replica("a"), replica("b", "m:1-9", **AWAY, is_downtimed=True)) == {}


def test_under_lossless_semi_sync_rule_3_decides() -> None:
    assert ahead(replica("a"), replica("b", "m:1-9", **AWAY), **LOSSLESS) == {}


def test_of_a_master_that_was_never_seen_the_replicas_tell_whose_transactions_they_are() -> None:
    unseen = Instance(key=key("m"))
    found = find_ahead_replicas(unseen, [replica("a", "m:1-5"), replica("b", "m:1-9 b:1", **AWAY)])
    assert [(one.key, one.what) for one in found] == [(key("b"), "4 transactions")]


def test_without_gtid_places_in_the_binary_log_are_compared() -> None:
    def at(name: str, position: int, **more: Any) -> Any:
        place = BinlogCoordinates("binlog.000002", position)
        facts = {"using_oracle_gtid": False, "exec_coordinates": place, "read_coordinates": place}
        return replica(name, "", **facts, **more)

    assert list(ahead(at("a", 400), at("b", 900, **AWAY))) == ["b"]
    assert ahead(at("a", 900), at("b", 400, **AWAY)) == {}
