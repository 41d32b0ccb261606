"""Replaces a relay log that the SQL thread cannot read, by fetching it from the source again."""

from __future__ import annotations

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.channel_settings import change_source, read_channel
from services.changes.steps.controls import wait_until_steady
from services.changes.steps.relay_logs import channel_and_executed, parse_set
from services.changes.steps.retrieved import why_relay_log_needed
from services.changes.steps.source_names import source_of
from services.model.channel import is_relay_log_error
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import RefetchOptions


@implements(StepKind.REFETCH_RELAY_LOG)
async def refetch_relay_log(step: Step, env: Environment) -> None:
    """Discard the relay log, and restart replication. ``step.source`` must still be the replica's source."""
    session, number = await env.sessions.on(step.instance), str(step.number)
    known = await read_channel(session)
    channel = known.status
    if channel is None or source_of(channel, env) != step.source:
        raise StepFailedError(step, f"it no longer replicates from {step.source}")
    is_unreadable = is_relay_log_error(channel.sql_errno, channel.sql_error)
    if not is_unreadable and step.number not in env.state.decided:
        raise StepFailedError(step, "its SQL thread no longer reports an unreadable relay log")
    # The first check spares the IO thread, which MariaDB cannot restart without discarding the relay log.
    await _check_source_has_all(step, env, session)
    await session.act(session.dialect.stop_replica, step=number, timeout=env.timing.stop)
    await _check_source_has_all(step, env, session)
    stopped, executed = await channel_and_executed(session)
    retrieved = parse_set(session, (stopped or channel).retrieved)
    if step.options_as(RefetchOptions).may_have_acknowledged and retrieved - executed:
        await env.cluster.require_gtids(step.source, str(retrieved))
    await env.decide(step, step.gtid_set)
    await env.journal.note(f"{step.instance}: discarding its relay log ({retrieved - executed or 'empty'})")
    await session.act(session.dialect.reset_replica, step=number, timeout=env.timing.stop)
    cleared = {"DELAY": str(channel.delay_seconds)}  # by the reset
    cleared |= {"USE_GTID": channel.gtid_mode} if session.dialect.mariadb else {}
    start = [session.dialect.start_replica]
    await change_source(step, session, channel.source, cleared, known=known, then=start)
    await wait_until_steady(step, env, session, env.timing.connect_replica)


async def _check_source_has_all(step: Step, env: Environment, session: FencedSession) -> None:
    if why := await why_relay_log_needed(env, session):
        raise StepFailedError(step, f"its relay log is kept, because {why}")
