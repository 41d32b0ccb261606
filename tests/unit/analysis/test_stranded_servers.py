"""Each server that cannot rejoin on its own has a finding, with a command that works in its state."""

from __future__ import annotations

import re
from typing import Any

import pytest

from services.model.downtime_kinds import LOST_IN_RECOVERY, DowntimeKind
from services.model.instance import CheckOutcome, Instance
from services.model.records.cluster_record import Baseline, ClusterRecord, Member, Place, Role, WriteState
from services.model.records.durability_record import DurabilityRecord, Protection
from services.model.topology.tree import ClusterIdentity
from tests.unit.analysis.builders import APPLIER_STOPPED, LOST, RECEIVER_STOPPED, findings, key, server
from tests.unit.planning.builders import LOSSLESS

_UUID = "00000001-0000-0000-0000-000000000000"
_IDENTITY = ClusterIdentity(id="one", master_key=key("m"), deposed=frozenset({key("old")}))
_LEFT_BEHIND = {**RECEIVER_STOPPED, "is_downtimed": True, "downtime_reason": LOST_IN_RECOVERY}
_REFUSED = {**RECEIVER_STOPPED, "last_io_errno": 1236}
_REBUILD, _REJOIN, _START = "rebuild -i a:3306 --confirm", "rejoin -i a:3306", "start-replica -i a:3306"


def _executed(numbers: str) -> dict[str, Any]:
    return {"executed_gtid_set": f"{_UUID}:{numbers}"}


def _master(*facts: dict[str, Any], has_left: bool = False) -> Instance:
    baseline = Baseline(server_uuid="a", place=Place.LEFT if has_left else Place.IN_TREE)
    members = Member(key=key("a"), baseline=baseline), Member(key=key("m"), role=Role.MASTER)
    record = ClusterRecord(
        master=key("m"), members=members, writes=WriteState.WRITABLE, gtid_set=f"{_UUID}:1-5"
    )
    return server("m", "", _executed("1-5"), *facts, cluster_record=record)


def _commands(name: str, *servers: Instance) -> list[str]:
    found = findings(*servers, identities=(_IDENTITY,))
    reasons = [
        text for finding in found if finding.analyzed_instance_key == key(name) for text in finding.reasons
    ]
    return re.findall(r"`orchestray -c ([^`]+)`", " ".join(reasons))


@pytest.mark.parametrize(
    ("source", "has", "purged", "command"),
    [
        ("old", "1-3", "", _REJOIN),
        ("old", "1-6", "", _REBUILD),
        ("old", "1-3", f"{_UUID}:1-4", _REBUILD),
        ("m", "1-3", "", _START),
        ("m", "1-6", "", _REBUILD),
    ],
)
def test_a_lost_replica_is_told_to_rejoin_only_if_it_can(
    source: str, has: str, purged: str, command: str
) -> None:
    replica = server("a", source, _LEFT_BEHIND, _executed(has))
    assert _commands("a", _master({"gtid_purged": purged}), server("old", "", LOST), replica) == [command]


def test_a_managed_replica_that_is_stopped_with_a_failed_applier_is_reported() -> None:
    master = _master({"durability": DurabilityRecord(protection=Protection.PROTECTED)})
    healthy, stopped = server("b", "m"), (RECEIVER_STOPPED, APPLIER_STOPPED, {"master_server_id": 1})
    broken = server("a", "m", *stopped, last_sql_error="Duplicate entry")
    assert _commands("a", master, healthy, broken) == [_START]
    assert not _commands("a", master, healthy, server("a", "m", *stopped))


def test_a_replica_with_error_1236_is_advised_to_rebuild() -> None:
    assert _commands("a", _master(), server("a", "m", _REFUSED, _executed("1-6"))) == [_REBUILD]
    assert _commands("a", _master(), server("a", "m", _REFUSED, _executed("1-5"))) == [_START, _REBUILD]


def test_a_replica_that_may_replace_its_master_is_not_advised_to_rebuild() -> None:
    assert not _commands("a", _master({"read_only": True}), server("a", "m", _REFUSED, _executed("1-6")))


def test_the_only_replica_with_a_failed_sql_thread_can_be_rebuilt() -> None:
    broken = server("a", "m", APPLIER_STOPPED, _executed("1-5"), last_sql_error="Duplicate entry")
    assert _commands("m", _master(), broken) == [_START, _REBUILD]


@pytest.mark.parametrize(
    ("has", "first"),
    [("1-5", "relocate-replicas -i a:3306 -d m:3306"), ("1-6", "rebuild -i b:3306 --confirm")],
)
def test_the_advice_handles_a_servers_replicas_before_rebuilding_it(has: str, first: str) -> None:
    servers = _master(), server("a", "m", _REFUSED, _executed("1-6")), server("b", "a", _executed(has))
    assert _commands("a", *servers) == [_REBUILD, first]


@pytest.mark.parametrize("state", [{"read_only": True}, LOST])
def test_the_target_of_a_failed_rebuild_is_a_finding(state: dict[str, Any]) -> None:
    target = server("a", "", state, is_downtimed=True, downtime_kind=DowntimeKind.REBUILD)
    assert _commands("a", _master(), server("b", "m"), target) == ["operations", _REBUILD]


def test_a_detached_replica_of_an_asynchronous_master_is_named_until_it_is_released() -> None:
    detached = server("a", "", _executed("1-3"), read_only=True, server_uuid="a")
    assert _commands("m", _master(), detached) == [_REJOIN, "forget -i a:3306"]
    assert _commands("m", _master({"gtid_purged": f"{_UUID}:1-4"}), detached) == [
        _REBUILD,
        "forget -i a:3306",
    ]
    assert not _commands("m", _master(has_left=True), detached)


def test_a_deposed_master_is_named_while_no_replica_works() -> None:
    stopped = server("a", "m", RECEIVER_STOPPED)
    for has, command in ((_executed("1-3"), "rejoin -i old:3306"), ({}, "rebuild -i old:3306 --confirm")):
        assert _commands("old", _master(), stopped, server("old", "", has, read_only=True)) == [command]


def test_a_successor_that_still_has_its_channel_is_told_to_remove_it() -> None:
    successor = _master(
        RECEIVER_STOPPED, {"master_key": key("old"), "read_only": True, "using_oracle_gtid": True}
    )
    old = {"is_downtimed": True, "downtime_reason": LOST_IN_RECOVERY}
    assert _commands("m", successor, server("old", "", old, read_only=True)) == ["reset-replica -i m:3306"]
    assert not _commands("m", successor, server("old", "", old))


def test_writes_after_the_masters_last_poll_do_not_cause_rebuild_advice() -> None:
    detached = server("a", "", _executed("1-6"), read_only=True, server_uuid="a")
    blocked = {**LOST, "last_check_outcome": CheckOutcome.SILENT}
    assert _commands("m", _master(blocked, LOSSLESS, {"server_uuid": _UUID}), detached) == [
        _REJOIN,
        "forget -i a:3306",
    ]


@pytest.mark.parametrize(
    ("member", "commands"),
    [
        ({}, ["follow-promotion -i m:3306 -d a:3306"]),
        ({"promotion_rule": "must_not"}, []),
        ({"has_replication_filters": True}, []),
        ({"executed_gtid_set": ""}, []),
    ],
)
def test_a_dead_master_without_replicas_names_a_member_that_can_continue(member, commands) -> None:
    detached = server("a", "", _executed("1-3"), member, read_only=True, server_uuid="a")
    assert _commands("m", _master(LOST, LOSSLESS), detached) == commands
