"""The last pass over the plan of every operation and repair: acknowledgements, and stopped threads."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from services.planning.acknowledgements import first_shortage, shortages_after
from services.planning.operation import OperationPlan, OperationRefusal
from services.planning.plan import MOVING, Step, StepKind, stages_of
from services.planning.rollback import plan_rollback
from services.topology.instance import Instance, ThreadState
from services.topology.keys import InstanceKey

__all__ = ["reviewed"]


def reviewed(
    plan: OperationPlan, cluster: Sequence[Instance], deposed: Collection[InstanceKey], *, may_block: bool
) -> OperationPlan | OperationRefusal:
    """``may_block``: stopping a replica or changing semi-sync is what was asked for, so it only warns."""
    if not may_block and (
        shortage := first_shortage(plan.steps, cluster) or first_shortage(_undone(plan, cluster), cluster)
    ):
        return OperationRefusal(str(shortage))
    before, after = shortages_after((), cluster), shortages_after(plan.steps, cluster)
    warning = "; ".join(str(found) for key, found in after.items() if key not in before)
    relieved = sorted(before.keys() - after.keys() - set(deposed))
    return replace(
        plan,
        steps=(*plan.steps, *_releases(plan, relieved)),
        notes=(*filter(None, [warning]), *plan.notes, *_thread_notes(plan, cluster)),
        warning=warning,
    )


def _undone(plan: OperationPlan, cluster: Sequence[Instance]) -> list[Step]:
    """The longest part of the plan that can be rolled back, followed by its rollback."""
    switch = plan.switch
    begun = [step for step in plan.steps if switch is None or step.stage < switch.stage]
    if not any(step.required for step in begun):
        return []
    rollback = stages_of(plan_rollback(begun, {one.key: one for one in cluster}))
    return [
        *begun,
        *(replace(step, stage=-number) for number, stage in enumerate(rollback) for step in stage),
    ]


def _releases(plan: OperationPlan, masters: Sequence[InstanceKey]) -> Iterator[Step]:
    """A replica does not acknowledge what it received earlier, so waiting commits need a new event."""
    kinds = {step.kind for step in plan.steps}
    if kinds & {StepKind.RELEASE_WRITES, StepKind.SWITCH} or not kinds & {
        *MOVING,
        StepKind.SEMI_SYNC_REPLICA,
    }:
        return
    last = plan.steps[-1]
    for number, master in enumerate(masters, last.number + 1):
        what = "release commits that wait for an acknowledgement"
        yield Step(
            number=number,
            stage=last.stage + 1,
            kind=StepKind.RELEASE_WRITES,
            instance=master,
            required=False,
            what=what,
        )


def _thread_notes(plan: OperationPlan, cluster: Sequence[Instance]) -> Iterator[str]:
    moves = {step.instance: step for step in plan.steps if step.kind in MOVING}
    for one in cluster:
        for label, thread, state in (
            ("IO", "receiver", one.receiver_state),
            ("SQL", "applier", one.applier_state),
        ):
            if one.key in moves and state is ThreadState.STOPPED:
                outcome = "will be started" if moves[one.key].starts(thread) else "stays stopped"
                yield f"the {label} thread of {one.key} is stopped and {outcome}"
