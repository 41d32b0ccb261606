"""The actions of a rollback. Each restores one aspect of a server from ``ChangeState.before``."""

from __future__ import annotations

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.appliers import stop_both_threads
from services.changes.steps.blocked_replicas import has_waiting_stop
from services.changes.steps.channel_settings import change_source
from services.changes.steps.controls import restart_receiver, semi_sync_source_off, set_semi_sync_replica
from services.changes.steps.promotion_actions import apply_semi_sync_source
from services.changes.steps.relay_logs import start_would_discard
from services.changes.steps.retrieved import why_relay_log_needed
from services.model.instance import ThreadState
from services.model.keys import InstanceKey
from services.model.writer_change import WriterChange
from services.mysql.errors import StatementError
from services.planning.plan import SemiSync, Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ApplierOptions

_NOT_A_REPLICA = frozenset({1200, 3074, 1617})
"""The errors for a server without a source, and for an unknown channel on MySQL and on MariaDB."""


def _label(step: Step) -> str:
    return f"{step.number}-undo"


@implements(StepKind.RESTORE_WRITES)
async def restore_writes(step: Step, env: Environment) -> None:
    """Restore the read-only and semi-sync settings of a master that was fenced but not replaced."""
    session, before = await env.sessions.on(step.instance), env.state.before[step.instance]
    if before.semi_sync_master_enabled:  # fencing or a restart may have disabled it
        await restore_semi_sync_source(step, env)
    await env.commit_locks.release(step.instance)
    if not before.read_only:
        if await session.is_read_only():
            if why := await env.cluster.why_not_reopen(step.instance):
                raise StepFailedError(step, f"it stays read-only: {why}")
            await session.set_writable(step=_label(step))
            env.announce_writer(WriterChange(env.cluster_id, step.instance))
    elif not before.super_read_only and session.dialect.allow_privileged_writes:
        await session.act(session.dialect.allow_privileged_writes, step=_label(step))


@implements(StepKind.RESTORE_SEMI_SYNC_SOURCE)
async def restore_semi_sync_source(step: Step, env: Environment) -> None:
    session, before = await env.sessions.on(step.instance), env.state.before[step.instance]
    if not before.semi_sync_master_wait_point:  # no plugin, or its settings were not journalled
        await semi_sync_source_off(step, env)
        return
    enabled = before.semi_sync_master_enabled
    wrong = await apply_semi_sync_source(session, SemiSync.of(before), enabled=enabled, step=_label(step))
    if wrong and enabled:
        raise StepFailedError(step, f"semi-sync could not be restored: {wrong}")


@implements(StepKind.RESTORE_SEMI_SYNC_REPLICA)
async def restore_semi_sync_replica(step: Step, env: Environment) -> None:
    before = env.state.before[step.instance]
    await set_semi_sync_replica(step, env, enabled=before.semi_sync_replica_enabled)
    if before.receiver_state is ThreadState.RUNNING:
        await restart_receiver(step, env)


@implements(StepKind.RESTORE_SOURCE)
async def restore_source(step: Step, env: Environment) -> None:
    session, before = await env.sessions.on(step.instance), env.state.before[step.instance]
    await stop_both_threads(step, env, session)
    source = InstanceKey(before.source_host or before.master_key.hostname, before.master_key.port)
    await change_source(step, session, source)


@implements(StepKind.RESTORE_THREADS)
async def restore_threads(step: Step, env: Environment) -> None:
    """Restore the replication threads. Stop the SQL thread only if the change may have started it."""
    session, before = await env.sessions.on(step.instance), env.state.before[step.instance]
    dialect, label = session.dialect, _label(step)
    await env.sessions.stopped(before.key)
    if await has_waiting_stop(session):
        return  # a START would wait for it, and then undo it
    starts = before.receiver_state is not ThreadState.STOPPED or before.applier_state is ThreadState.RUNNING
    held = await start_would_discard(session) if starts else ""
    if held and await why_relay_log_needed(env, session):
        raise StepFailedError(step, f"replication stays stopped: START would discard its relay log: {held}")
    try:
        if before.receiver_state is not ThreadState.STOPPED:
            # The START may have to wait for a STOP that an earlier leader issued.
            await session.act(dialect.start_receiver, step=label, timeout=env.timing.stop)
        if before.applier_state is ThreadState.RUNNING:
            await session.act(dialect.start_applier, step=label)
        elif before.applier_state is ThreadState.STOPPED and step.options_as(ApplierOptions).starts_applier:
            await session.act(dialect.stop_applier, step=label)
    except StatementError as error:
        if error.errno not in _NOT_A_REPLICA:  # a server that is not a replica has nothing to start
            raise
