"""How far a requested operation has come, as its registration and its journal show it. Pure.

Any node can show it, because both are in the store. An operation that waits for hooks has no journalled plan
yet: the entry of its request has the steps that were planned.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from services.changes.journal.plans import OPERATION_KIND, decode_steps, encode_steps
from services.model.records.recoveries import JournalEntry, JournalPhase, Recovery
from services.planning.plan import Plan, Step
from services.planning.step_kinds import StepKind
from services.store.journal import OpenRecovery

__all__ = [
    "REQUEST_KIND",
    "OperationProgress",
    "StepProgress",
    "StepState",
    "progress_of",
    "request_entry",
    "requested_by",
]

REQUEST_KIND = "request"
"""Kind of the first journal entry: the person or program that requested the operation, and its steps."""


class StepState(str, Enum):
    WAITING = "waiting"
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class StepProgress:
    step: Step
    state: StepState
    message: str
    """What it does; if it failed, the reason; if it was undone, what was put back."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationProgress:
    recovery: Recovery
    """Its registration."""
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
    """Return None if the operation has only just been registered."""
    return next((json.loads(entry.detail)["by"] for entry in journal if entry.kind == REQUEST_KIND), None)


def progress_of(found: OpenRecovery) -> OperationProgress:
    texts = {entry.kind: json.loads(entry.detail) for entry in found.journal if entry.kind in _WITH_STEPS}
    plan = texts.get(OPERATION_KIND) or texts.get(REQUEST_KIND) or {"steps": []}
    latest = {entry.step_no: entry for entry in found.journal if entry.kind in _OF_STEPS}
    steps = decode_steps(plan["steps"])
    return OperationProgress(
        recovery=found.recovery,
        requested_by=texts.get(REQUEST_KIND, {}).get("by", ""),
        steps=tuple(_progress(step, latest.get(step.number)) for step in steps),
    )


_WITH_STEPS: Sequence[str] = (OPERATION_KIND, REQUEST_KIND)
_OF_STEPS = frozenset(kind.value for kind in StepKind)
_STATES = {
    JournalPhase.INTENT: StepState.RUNNING,
    JournalPhase.DONE: StepState.DONE,
    JournalPhase.UNDONE: StepState.DONE,
}


def _progress(step: Step, entry: JournalEntry | None) -> StepProgress:
    if entry is None:
        return StepProgress(step, StepState.WAITING, step.what)
    return StepProgress(step, _STATES.get(entry.phase, StepState.FAILED), entry.detail)
