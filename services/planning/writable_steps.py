"""Creates the steps that make a server writable. Each needs a decision of the write gate that grants it."""

from __future__ import annotations

from typing import Any

from services.cluster_record.write_gate import WriteDecision
from services.model.keys import InstanceKey
from services.planning.plan import Step
from services.planning.step_kinds import StepKind


def writable_step(gate: WriteDecision, what: str, *, is_switch: bool = False, **more: Any) -> Step:
    """Create the step that makes the server writable. A switch first sets the old master read-only."""
    kind = StepKind.SWITCH if is_switch else StepKind.MAKE_WRITABLE
    return _granted_step(gate, kind, what, **more)


def group_primary_step(gate: WriteDecision, what: str, primary: InstanceKey) -> Step:
    return _granted_step(gate, StepKind.SET_GROUP_PRIMARY, what, source=primary)


def _granted_step(gate: WriteDecision, kind: StepKind, what: str, **more: Any) -> Step:
    if not gate.is_granted:
        raise AssertionError(f"the write gate refuses {gate.server}: {gate.refusal}")
    return Step(number=0, stage=0, kind=kind, instance=gate.server, what=what, **more)
