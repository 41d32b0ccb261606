"""The beginning of a recovery whose master lives: it is closed before anything else."""

from __future__ import annotations

from dataclasses import replace

from services.planning.plan import Plan, Step, StepKind

__all__ = ["closed_first"]


def closed_first(freeze: Plan) -> Plan:
    """``freeze`` behind a step that closes the master. Its replicas still receive then."""
    closing = Step(
        number=1,
        stage=1,
        kind=StepKind.CLOSE_MASTER,
        instance=freeze.failed,
        what="set it read-only, and wait for a replica to catch up",
        undo="make it writable again",
    )
    after = (replace(step, number=step.number + 1, stage=step.stage + 1) for step in freeze.steps)
    return replace(freeze, steps=(closing, *after))
