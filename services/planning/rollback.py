"""Plans the rollback of a change by inverting every step that was started, in reverse stage order."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.plan import Step, stages_of
from services.planning.step_kinds import StepKind, Undo
from services.planning.step_options import ApplierOptions, MoveOptions

_OPPOSITE_MOVE = {
    StepKind.MOVE: StepKind.MOVE,
    StepKind.MOVE_BELOW: StepKind.MOVE_UP,
    StepKind.MOVE_UP: StepKind.MOVE_BELOW,
}
_INVERSE = {
    Undo.WRITES: StepKind.RESTORE_WRITES,
    Undo.SEMI_SYNC_SOURCE: StepKind.RESTORE_SEMI_SYNC_SOURCE,
    Undo.SCHEDULER: StepKind.START_SCHEDULER,
    Undo.SOURCE: StepKind.RESTORE_SOURCE,
    Undo.THREADS: StepKind.RESTORE_THREADS,
    Undo.CHANNEL: StepKind.FORGET_SOURCE,
}
_DESCRIPTIONS = {
    StepKind.RESTORE_WRITES: "restore read_only and semi-sync",
    StepKind.RESTORE_SEMI_SYNC_SOURCE: "restore source-side semi-sync",
    StepKind.RESTORE_SEMI_SYNC_REPLICA: "restore replica-side semi-sync",
    StepKind.START_SCHEDULER: "start the event scheduler again",
    StepKind.RESTORE_SOURCE: "restore the source",
    StepKind.RESTORE_THREADS: "restore the replication threads",
    StepKind.FORGET_SOURCE: "remove the new replication channel",
    StepKind.RELEASE_WRITES: "release commits that wait for an acknowledgement",
}
_START_SQL = ApplierOptions(starts_applier=True)
_APPLYING = frozenset({StepKind.DRAIN, StepKind.FETCH_MISSING, StepKind.EXECUTE_RETRIEVED})


def plan_rollback(
    begun: Sequence[Step], before: Mapping[InstanceKey, Instance], unreachable: Collection[InstanceKey] = ()
) -> tuple[Step, ...]:
    """Return the rollback steps, each numbered like the step that it reverts.

    Servers missing from ``before`` were never changed. No replica is moved back to an ``unreachable`` source.
    """
    # A server whose binary logs were reset may have no GTIDs, and must not replicate.
    skipped = {*unreachable, *(step.instance for step in begun if step.kind is StepKind.FORGET_ERRANT)}
    applying = {step.instance for step in begun if step.kind in _APPLYING or step.options == _START_SQL}
    inverses: dict[tuple[StepKind, InstanceKey], Step] = {}
    for number, stage in enumerate(reversed(stages_of(begun))):
        for step in (started for started in stage if started.instance in before):
            for offset, inverse in _inverse_steps(step, before, unreachable):
                is_applying = inverse.kind is StepKind.RESTORE_THREADS and inverse.instance in applying
                inverses[inverse.kind, inverse.instance] = replace(
                    inverse, stage=2 * number + offset, options=_START_SQL if is_applying else inverse.options
                )
    steps = (step for step in inverses.values() if step.instance not in skipped)
    return tuple(sorted(steps, key=lambda step: step.stage))


def _inverse_steps(
    step: Step, before: Mapping[InstanceKey, Instance], unreachable: Collection[InstanceKey]
) -> Iterator[tuple[int, Step]]:
    """Yield the steps that revert a step, each with a stage offset: 1 if it must run last, otherwise 0."""

    def inverse(kind: StepKind, key: InstanceKey = step.instance) -> Step:
        return Step(
            number=step.number, stage=0, kind=kind, instance=key, required=False, what=_DESCRIPTIONS[kind]
        )

    was = before[step.instance]
    if step.kind.undo in _INVERSE:
        yield 0, inverse(_INVERSE[step.kind.undo])
    elif step.kind.undo is Undo.EXTERNAL and step.undo:
        yield 0, replace(step, kind=StepKind.ATTACH_EXTERNAL, required=False, what=step.undo, undo="")
    elif step.kind.undo is Undo.SWITCH:
        yield 0, inverse(StepKind.RESTORE_WRITES, step.source)
        if step.semi_sync is not None:
            yield 0, inverse(StepKind.RESTORE_SEMI_SYNC_SOURCE)
    elif step.kind.undo is Undo.MOVE and was.master_key.is_server_address:
        if was.master_key in (step.source, *unreachable):
            return
        yield 0, _reverse_move(step, was.master_key)
        source = before.get(was.master_key)
        if source is not None and source.semi_sync_master_enabled and was.semi_sync_replica_enabled:
            # A replica does not acknowledge transactions that it has already received from another server.
            yield 1, replace(inverse(StepKind.RELEASE_WRITES, source.key), source=was.key)
    enables = step.undo and (step.semi_sync_replica or step.kind is StepKind.SEMI_SYNC_REPLICA)
    if enables and not was.semi_sync_replica_enabled:
        yield 1, inverse(StepKind.RESTORE_SEMI_SYNC_REPLICA)


def _reverse_move(step: Step, source: InstanceKey) -> Step:
    return replace(
        step,
        kind=_OPPOSITE_MOVE[step.kind],
        source=source,
        source_name="",
        options=MoveOptions(origin=step.source),
        required=False,
        what=f"replicate from {source} again",
    )
