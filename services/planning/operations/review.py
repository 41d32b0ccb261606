"""The final review of every operation and repair plan, for blocked commits and stopped threads."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from services.model.advice import Advice, joined
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.receiver_restarts import is_user_unstored, lacks_stored_login, unstored_login_advice
from services.planning.plan import Plan, Refusal, Step, stages_of
from services.planning.rollback import plan_rollback
from services.planning.semi_sync.blocking_check import first_shortage, shortages_after
from services.planning.step_kinds import MOVING, StepKind
from services.planning.step_options import NO_OPTIONS

_RECONNECTING_KINDS = MOVING | {
    StepKind.START_REPLICATION,
    StepKind.RESTART_RECEIVER,
    StepKind.REATTACH,
    StepKind.SET_ACCOUNT,
    StepKind.USE_GTID,
    StepKind.USE_POSITION,
}
_FORGETTING_KINDS = (_RECONNECTING_KINDS - {StepKind.START_REPLICATION, StepKind.SET_ACCOUNT}) | {
    StepKind.REPOINT,
    StepKind.STOP_REPLICATION,
    StepKind.REFETCH_RELAY_LOG,
}
"""The steps after which an IO thread needs its stored login."""
_FORCE_HINT = "or override with --force (?force=true)"


def review_plan(
    plan: Plan, cluster: Sequence[Instance], deposed: Collection[InstanceKey], *, may_block: bool
) -> Plan | Refusal:
    """Refuse a plan that would block commits, or only warn if the user asked for that (``may_block``)."""
    servers = {server.key: server for server in cluster}
    before, after = shortages_after((), cluster), shortages_after(plan.steps, cluster)
    interrupted = set(_interrupted_masters(plan, servers)) - after.keys()
    # MySQL's ack receiver thread notices a new connection only after its one-second timeout.
    pauses = [
        f"commits on {key} will pause for a second while a required semi-sync replica reconnects"
        for key in sorted(interrupted)
        if not servers[key].is_mariadb
    ]
    if not may_block and pauses:
        return Refusal.because(
            f"{pauses[0]}: run enable-semi-sync-replica on another direct replica, {_FORCE_HINT}"
        )
    # Without may_block, a plan restarts every replica that it stops. That was checked above as a reconnect.
    lasting = [step for step in plan.steps if step.kind is not StepKind.STOP_REPLICATION]
    if not may_block and (
        shortage := first_shortage(lasting, cluster)
        or first_shortage(_with_rollback(plan, lasting, servers), cluster)
    ):
        return Refusal.because(str(shortage))
    shortages = (str(shortage) for key, shortage in after.items() if key not in before)
    warning = "; ".join(filter(None, (plan.warning, *pauses, *shortages)))
    relieved = sorted((before.keys() | interrupted) - after.keys() - set(deposed))
    return replace(
        plan,
        steps=(*plan.steps, *_release_steps(plan, relieved, servers)),
        notes=(*filter(None, [warning]), *plan.notes, *_thread_notes(plan, cluster)),
        warning=warning,
    )


def review_logins(plan: Plan, cluster: Sequence[Instance], *, is_insisted: bool) -> Plan | Refusal:
    """Refuse a plan that would make an IO thread forget its login, or warn if that is asked for or unsure."""
    stopped = {step.instance for step in plan.steps if step.kind in _FORGETTING_KINDS}
    master = next((server for server in cluster if server.login_test is not None), None)
    for server in cluster:
        is_started = server.key in stopped and server.receiver_state is not ThreadState.STOPPED
        if is_started and lacks_stored_login(server, master):
            advice = unstored_login_advice(server)
            text = Advice(
                f"{advice.cause}, so it cannot reconnect once its IO thread has stopped", advice.fix
            )
            if is_user_unstored(server) and not is_insisted:
                return Refusal.because(text)
            plan = replace(plan, notes=(text, *plan.notes), warning=joined((plan.warning, text)))
    return plan


def _reconnects(step: Step, replica: Instance) -> bool:
    return step.kind in _RECONNECTING_KINDS or (step.kind is StepKind.SET_DELAY and replica.is_mariadb)


def _interrupted_masters(plan: Plan, servers: Mapping[InstanceKey, Instance]) -> Iterator[InstanceKey]:
    """Yield the masters that have too few semi-sync replicas while the plan reconnects a replica."""
    for stage in stages_of(plan.steps):
        stops = [
            replace(step, kind=StepKind.STOP_RECEIVER, options=NO_OPTIONS)
            for step in stage
            if step.source in (NO_KEY, servers[step.instance].master_key)
            and step.kind is not StepKind.START_REPLICATION
            and (step.kind is StepKind.STOP_REPLICATION or _reconnects(step, servers[step.instance]))
        ]
        if stops and (shortage := first_shortage(stops, list(servers.values()))):
            yield shortage.master


def _with_rollback(plan: Plan, steps: Sequence[Step], servers: Mapping[InstanceKey, Instance]) -> list[Step]:
    """Return the longest part of the plan that can be rolled back, followed by its rollback steps."""
    switch = plan.switch
    begun = [step for step in steps if switch is None or step.stage < switch.stage]
    if not any(step.required for step in begun):
        return []
    rollback = stages_of(plan_rollback(begun, servers))
    return [
        *begun,
        *(replace(step, stage=-number) for number, stage in enumerate(rollback) for step in stage),
    ]


def _release_steps(
    plan: Plan, masters: Sequence[InstanceKey], servers: Mapping[InstanceKey, Instance]
) -> Iterator[Step]:
    """Yield steps to release waiting commits. A reconnected replica does not acknowledge earlier events."""
    joining = [
        step.instance
        for step in plan.steps
        if step.kind is StepKind.SEMI_SYNC_REPLICA
        or (_reconnects(step, servers[step.instance]) and servers[step.instance].semi_sync_replica_enabled)
    ]
    if not joining or any(step.kind in (StepKind.RELEASE_WRITES, StepKind.SWITCH) for step in plan.steps):
        return
    last = plan.steps[-1]
    for number, master in enumerate(masters, last.number + 1):
        what = "release commits that are waiting for an acknowledgement"
        yield Step(
            number=number,
            stage=last.stage + 1,
            kind=StepKind.RELEASE_WRITES,
            instance=master,
            source=joining[0],
            required=False,
            what=what,
        )


def _thread_notes(plan: Plan, cluster: Sequence[Instance]) -> Iterator[str]:
    moves = {step.instance: step for step in plan.steps if step.kind in MOVING}
    for server in cluster:
        if (move := moves.get(server.key)) is None:
            continue
        for label, starts, state in (
            ("IO", move.starts_receiver, server.receiver_state),
            ("SQL", move.starts_applier, server.applier_state),
        ):
            if state is ThreadState.STOPPED:
                outcome = "will be started" if starts else "stays stopped"
                yield f"the {label} thread of {server.key} is stopped and {outcome}"
