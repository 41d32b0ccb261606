"""The judge of planned operations notices each kind of violation."""

from dataclasses import replace

import pytest

from tests.trials.evidence import State
from tests.trials.operations import Reply, judge_operation
from tests.trials.scenario import Condition, Replica
from tests.unit.trials.takeover_evidence import AFTER, BEFORE, CLEAN, MASTER, REFUSAL, RUNNING


def test_a_clean_takeover_passes():
    assert judge_operation(CLEAN).violations == ()


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"watched_until": 1.5}, "writes paused"),
        ({"commits": [(0, "m"), (0.2, "a"), (0.4, "m")]}, "overlapping"),
        ({"resumed": False}, "does not commit on a"),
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


@pytest.mark.parametrize(
    ("condition", "note", "passes"),
    [
        (Condition.SQL_BROKEN, "the SQL thread of <b> has failed", True),
        (Condition.SQL_BROKEN, "", False),
        (Condition.SQL_STOPPED, "the SQL thread of <b> is stopped", False),
    ],
)
def test_the_dry_run_of_a_restart_that_fails_must_name_the_failed_thread(condition, note, passes):
    replicas = (Replica("a"), Replica("b", condition))
    restart = replace(CLEAN.scenario, replicas=replicas, operation=("restart-replica", "b"))
    evidence = replace(
        CLEAN, scenario=restart, dry_run=Reply(True, note), reply=REFUSAL, after=BEFORE, commits=[(0, "m")]
    )
    assert judge_operation(evidence).passed == passes
