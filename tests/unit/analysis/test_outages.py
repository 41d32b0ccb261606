"""A dead master of an imperfect cluster is actionable. Other outages name the command that ends them."""

from __future__ import annotations

from itertools import combinations_with_replacement
from typing import Any

import pytest

from services.analysis import AnalysisPolicy
from services.model.downtime_kinds import DowntimeKind
from services.model.durability_policy import DurabilityPolicy
from services.model.instance import CheckOutcome
from tests.unit.analysis.builders import (
    APPLIER_STOPPED,
    CANNOT_CONNECT,
    LOST,
    RECEIVER_STOPPED,
    finding,
    findings,
    key,
    server,
)

FLAWS: list[dict[str, Any]] = [
    {"sql_delay_seconds": 3600, "replication_lag_seconds": 3600},
    {"replication_lag_seconds": 600},
    {"is_downtimed": True},
    {"has_replication_filters": True},
    {"promotion_rule": "must_not"},
    APPLIER_STOPPED,
    {**APPLIER_STOPPED, "last_sql_errno": 1062},
]


@pytest.mark.parametrize("source", ["", "a"], ids=["master", "co-master"])
@pytest.mark.parametrize("hangs", [False, True])
def test_a_dead_master_is_actionable_whatever_its_replicas_are_like(source: str, hangs: bool) -> None:
    outcome = CheckOutcome.SILENT if hangs else CheckOutcome.REFUSED
    master = server("m", source, LOST, last_check_outcome=outcome, read_only=False)
    receiver = {} if hangs else CANNOT_CONNECT
    for first, second in combinations_with_replacement(FLAWS, 2):
        for other in (second, LOST, RECEIVER_STOPPED):
            replicas = server("a", "m", receiver, first), server("b", "m", receiver, other)
            entry = finding("m", master, *replicas, failed_witnesses={key("m")} if hangs else ())
            assert entry.actionable, (first, other)
            assert not entry.skippable_due_to_downtime
            assert entry.cluster_details.cluster_name == "m:3306", "although a sorts first"


@pytest.mark.parametrize("replica", [{}, RECEIVER_STOPPED, APPLIER_STOPPED])
def test_a_dead_master_without_evidence_names_the_forced_failover(replica: dict[str, Any]) -> None:
    entry = finding(
        "m", server("m", "", LOST, last_check_outcome=CheckOutcome.SILENT), server("a", "m", replica)
    )
    assert "`orchestray -c force-master-failover -i m:3306`" in entry.reasons[-1]


@pytest.mark.parametrize("source", ["", "z"], ids=["master", "co-master"])
def test_a_read_only_master_names_the_command_that_makes_it_writable(source: str) -> None:
    entry = finding("m", server("m", source, read_only=True), server("z", "m"))
    assert "`orchestray -c set-writeable -i m:3306`" in entry.reasons[-1]


@pytest.mark.parametrize("state", [LOST, {"read_only": True}], ids=["restarting", "copying"])
def test_a_server_that_is_being_rebuilt_is_not_a_failed_master(state: dict[str, Any]) -> None:
    policy = AnalysisPolicy(durability=lambda _name, _alias: DurabilityPolicy(name="lossless"))
    rebuilding = {"is_downtimed": True, "downtime_kind": DowntimeKind.REBUILD}
    assert findings(server("a", "", state), policy=policy)
    (entry,) = findings(server("a", "", state, rebuilding), policy=policy)
    assert (entry.analysis.value, entry.text) == ("NoProblem", "LostReplicaStructureWarning")
    assert not entry.actionable
    assert not entry.is_detected
