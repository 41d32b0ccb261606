"""Derives the progress of a requested operation from its record and its journal, without any I/O.

Both are in the store, so any node can report progress. While an operation waits for hooks, its plan is not
yet in the journal, so the steps are taken from the request entry.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from services.changes.journal.plans import OPERATION_KIND, decode_steps, encode_steps
from services.model.records.recoveries import JournalEntry, JournalPhase, Recovery
from services.planning.plan import Plan, Step
from services.planning.step_kinds import StepKind
from services.store.journal import OpenRecovery

REQUEST_KIND = "request"
"""The kind of the first journal entry, which holds the requester and the planned steps."""


class StepState(StrEnum):
    WAITING = "waiting"
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class StepProgress:
    step: Step
    state: StepState
    message: str
    """The step's description, the reason for its failure, or a description of its rollback."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationProgress:
    recovery: Recovery
    requested_by: str
    steps: tuple[StepProgress, ...]


def request_entry(recovery: Recovery, plan: Plan, by: str) -> JournalEntry:
    detail = json.dumps({"by": by, "steps": encode_steps(plan.steps)})
    return JournalEntry(
        recovery_uid=recovery.uid,
        term=recovery.term,
        step_no=0,
        kind=REQUEST_KIND,
        phase=JournalPhase.DONE,
        detail=detail,
        at=recovery.recovery_start_timestamp,
    )


def requested_by(journal: Sequence[JournalEntry]) -> str | None:
    """Return the requester's name, or None if the request is not in the journal yet."""
    return next((json.loads(entry.detail)["by"] for entry in journal if entry.kind == REQUEST_KIND), None)


def progress_of(found: OpenRecovery) -> OperationProgress:
    texts = {entry.kind: json.loads(entry.detail) for entry in found.journal if entry.kind in _PLAN_KINDS}
    plan = texts.get(OPERATION_KIND) or texts.get(REQUEST_KIND) or {"steps": []}
    latest = {entry.step_no: entry for entry in found.journal if entry.kind in _STEP_KINDS}
    steps = decode_steps(plan["steps"])
    return OperationProgress(
        recovery=found.recovery,
        requested_by=texts.get(REQUEST_KIND, {}).get("by", ""),
        steps=tuple(_step_progress(step, latest.get(step.number)) for step in steps),
    )


_PLAN_KINDS: Sequence[str] = (OPERATION_KIND, REQUEST_KIND)
_STEP_KINDS = frozenset(kind.value for kind in StepKind)
_STATES = {
    JournalPhase.INTENT: StepState.RUNNING,
    JournalPhase.DONE: StepState.DONE,
    JournalPhase.UNDONE: StepState.DONE,
}


def _step_progress(step: Step, entry: JournalEntry | None) -> StepProgress:
    if entry is None:
        return StepProgress(step, StepState.WAITING, step.what)
    return StepProgress(step, _STATES.get(entry.phase, StepState.FAILED), entry.detail)
