"""The progress of an operation is read from its journal, however much of it has been written."""

from __future__ import annotations

import json
from dataclasses import replace

from services.changes.journal.plans import OPERATION_KIND, encode_steps
from services.model.keys import InstanceKey
from services.model.records.recoveries import AnalysisEntry, JournalEntry, JournalPhase, Recovery
from services.operations.progress import StepState, progress_of, request_entry
from services.planning.plan import Plan, Step
from services.planning.step_kinds import StepKind
from services.store.journal import OpenRecovery

DB1, DB2, DB3 = (InstanceKey(f"db{number}", 3306) for number in (1, 2, 3))
STEPS = tuple(
    Step(number=number, stage=number, kind=StepKind.MOVE, instance=key, source=DB1, what=f"move {key}")
    for number, key in enumerate((DB2, DB3), 1)
)
PLAN = Plan(name="relocate-replicas", subject=DB1, steps=STEPS)
RECOVERY = Recovery(
    uid="1:a",
    analysis_entry=AnalysisEntry(
        analyzed_instance_key=DB1, analysis="relocate-replicas", cluster_name="db1:3306"
    ),
    recovery_start_timestamp="2026-12-18T10:00:00Z",
    term=1,
)
REQUEST = request_entry(RECOVERY, PLAN, "somebody")


def entry(step: Step, phase: JournalPhase, detail: str = "") -> JournalEntry:
    return JournalEntry(
        recovery_uid="1:a",
        term=1,
        step_no=step.number,
        kind=step.kind.value,
        instance=step.instance,
        phase=phase,
        detail=detail or step.what,
        at="2026-12-18T10:00:01Z",
    )


def states(*journal: JournalEntry) -> list[tuple[StepState, str]]:
    found = progress_of(OpenRecovery(RECOVERY, journal))
    return [(step.state, step.message) for step in found.steps]


def test_an_operation_with_an_empty_journal_has_no_steps() -> None:
    assert progress_of(OpenRecovery(RECOVERY, ())).steps == ()


def test_a_request_shows_its_requester_and_its_steps() -> None:
    found = progress_of(OpenRecovery(RECOVERY, (REQUEST,)))
    assert found.requested_by == "somebody"
    assert [step.step for step in found.steps] == list(STEPS)
    assert {step.state for step in found.steps} == {StepState.WAITING}


def test_the_state_of_each_step_comes_from_its_last_entry() -> None:
    first, second = STEPS
    begun = entry(first, JournalPhase.INTENT)
    assert states(REQUEST, begun) == [(StepState.RUNNING, "move db2:3306"), (StepState.WAITING, second.what)]
    ended = (entry(first, JournalPhase.DONE), entry(second, JournalPhase.FAILED, "it is gone"))
    assert states(REQUEST, begun, *ended) == [(StepState.DONE, first.what), (StepState.FAILED, "it is gone")]


def test_the_executed_plan_replaces_the_plan_made_before_the_hooks() -> None:
    other = replace(STEPS[0], what="another way")
    detail = json.dumps({"steps": encode_steps([other])})
    executed = replace(REQUEST, kind=OPERATION_KIND, detail=detail)
    assert states(REQUEST, executed) == [(StepState.WAITING, "another way")]
