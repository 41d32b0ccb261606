"""The judge of planned operations notices each kind of violation."""

from dataclasses import replace

import pytest

from tests.trials.evidence import State
from tests.trials.operations import OperationEvidence, Reply, judge_operation
from tests.trials.scenario import Condition, Fault, Replica, Scenario

MASTER, RUNNING = State(writable=True), {"io_running": True, "sql_running": True}
BEFORE = {"m": MASTER, "a": State(source="m", **RUNNING), "b": State(source="m", io_running=True)}
AFTER = {"m": State(source="a", **RUNNING), "a": MASTER, "b": State(source="a", io_running=True)}
REFUSAL = Reply(False, "no")
CLEAN = OperationEvidence(
    scenario=Scenario(
        name="x",
        flavour="mysql",
        durability="async",
        replicas=(Replica("a"), Replica("b", Condition.SQL_STOPPED)),
        fault=Fault.KILL,
        operation=("graceful-master-takeover-auto", "m", "a"),
    ),
    before=BEFORE,
    dry_run=Reply(True, "the SQL thread of <b> is stopped", "a"),
    after_dry_run=BEFORE,
    reply=Reply(True, "done", "a"),
    after=AFTER,
    commits=[(0, "m"), (0.5, "a")],
    watched_until=0.6,
)


def test_a_clean_takeover_passes():
    assert judge_operation(CLEAN).violations == ()


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"watched_until": 1.5}, "writes paused"),
        ({"commits": [(0, "m"), (0.2, "a"), (0.4, "m")]}, "overlapping"),
        ({"missing": {"a": 1}}, "lacks 1 acknowledged"),
        ({"after": AFTER | {"m": MASTER}}, "writable:"),
        ({"after": AFTER | {"b": State(source="a", **RUNNING)}}, "b should have"),
        ({"after": AFTER | {"b": BEFORE["b"]}}, "b should have"),
        ({"reply": REFUSAL}, "the refusal changed"),
        ({"reply": REFUSAL}, "a possible takeover was refused"),
        ({"dry_run": REFUSAL}, "but the operation said"),
        ({"dry_run": Reply(True, "", "a")}, "did not list"),
        ({"after_dry_run": AFTER}, "the dry run changed"),
    ],
)
def test_each_violation_in_a_takeover_is_reported(changes, text):
    assert any(text in violation.text for violation in judge_operation(replace(CLEAN, **changes)).violations)
