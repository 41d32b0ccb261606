"""Detaches a replica as orchestrator does, by prefixing its source's host name with ``//``.

The replica then cannot connect to an old master that comes back. It keeps its position, so removing the
prefix reattaches it. With MySQL auto-positioning, a running applier and the relay log are preserved. In all
other cases the change discards the relay log, so the replica is detached only if that is fully applied.
"""

from __future__ import annotations

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.blocked_replicas import check_no_waiting_stop
from services.changes.steps.channel_settings import at_executed_position, change_source, start_statements
from services.changes.steps.relay_logs import channel_of, executed_on, has_backlog
from services.changes.steps.source_names import source_of
from services.model.keys import InstanceKey
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind


@implements(StepKind.DETACH)
async def detach(step: Step, env: Environment) -> None:
    """Detach the replica from ``step.source``. Do nothing if it has another source or is already detached."""
    session = await env.sessions.on(step.instance)
    channel = await channel_of(session)
    if channel is None or source_of(channel, env) != step.source:
        return
    await check_no_waiting_stop(step, session)
    detached, number = InstanceKey(f"//{channel.source.hostname}", step.source.port), str(step.number)
    applies = channel.is_applying
    if not channel.has_auto_position or not applies:
        await _check_no_backlog(step, session, channel)
    await session.act(session.dialect.stop_receiver, step=number, timeout=env.timing.stop)
    if channel.has_auto_position:
        await change_source(step, session, detached, then=[session.dialect.start_receiver])
        return
    channel = await channel_of(session) or channel
    try:
        await _check_no_backlog(step, session, channel)  # more events may have arrived before the STOP
    except StepFailedError:
        await session.act(session.dialect.start_receiver, step=number)
        raise
    await session.act(session.dialect.stop_replica, step=number, timeout=env.timing.stop)
    # Without GTID, changing the host resets the position.
    position = {} if channel.uses_gtid else at_executed_position(channel)
    start = start_statements(session, receiver=True, applier=applies)
    await change_source(step, session, detached, position, then=start)


async def _check_no_backlog(step: Step, session: FencedSession, channel: ReplicaStatus) -> None:
    if has_backlog(session, channel, await executed_on(session)):
        raise StepFailedError(step, "detaching it would discard its unapplied relay log")
