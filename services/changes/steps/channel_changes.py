"""Changes the delay, account or positioning mode of a channel without changing its source.

MySQL can change some settings while one thread is running, which preserves the relay log. Other changes, and
all changes on MariaDB, need both threads stopped and discard the relay log, so it is applied first.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.channel_settings import (
    at_executed_position,
    change_channel,
    change_source,
    start_statements,
)
from services.changes.steps.gap_check import check_past_gap
from services.changes.steps.relay_logs import channel_of
from services.changes.steps.replica_position import set_gtid_slave_pos
from services.changes.steps.replication_account import NO_ACCOUNT
from services.changes.steps.retrieved import apply_relay_log, why_relay_log_needed
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.errors import MySQLError
from services.mysql.literals import quoted_text
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import DelayOptions

_RECEIVER, _APPLIER, _BOTH = "receiver", "applier", "both"


@implements(StepKind.SET_DELAY)
async def set_delay(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    async with _paused(step, env, session, _APPLIER):
        await change_channel(step, session, {"DELAY": str(step.options_as(DelayOptions).seconds)})


@implements(StepKind.SET_ACCOUNT)
async def set_account(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    session.require_privacy()
    account = await env.replication_account(session)
    if account is None:
        raise StepFailedError(step, NO_ACCOUNT.format(source=step.instance))
    async with _paused(step, env, session, _RECEIVER):
        await change_channel(step, session, account.options)


@implements(StepKind.USE_GTID)
async def use_gtid(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    if session.dialect.mariadb and session.several_sources:
        raise StepFailedError(step, "it has several sources, which share one GTID position on MariaDB")
    async with _paused(step, env, session, _BOTH) as channel:
        if channel.uses_gtid:
            return
        if session.dialect.mariadb:
            place = quoted_text(await _gtid_position(step, env, channel))
            await set_gtid_slave_pos(step, session, place)
        await change_channel(step, session, session.dialect.by_gtid)


async def resume_gtid(step: Step, env: Environment) -> None:
    """Undo a brief `use_position` without the source's help: both flavours track GTIDs in either mode."""
    session = await env.sessions.on(step.instance)
    async with _paused(step, env, session, _BOTH) as channel:
        if not channel.uses_gtid:
            await change_channel(step, session, session.dialect.by_gtid)


async def _gtid_position(step: Step, env: Environment, channel: ReplicaStatus) -> str:
    """Ask a MariaDB source for the GTID position that matches the replica's executed file and position."""
    source = await env.sessions.on(step.source)
    file, position = at_executed_position(channel).values()
    (row,) = await source.read(f"SELECT BINLOG_GTID_POS({file}, {position}) AS place")
    if row["place"] is None:
        raise StepFailedError(step, f"{step.source} cannot convert {file}:{position} to a GTID position")
    return str(row["place"])


@implements(StepKind.USE_POSITION)
async def use_position(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    async with _paused(step, env, session, _BOTH) as channel:
        if channel.uses_gtid:
            off = {"USE_GTID": "no"} if session.dialect.mariadb else {"AUTO_POSITION": "0"}
            await change_channel(step, session, off | at_executed_position(channel))


@implements(StepKind.REATTACH)
async def reattach(step: Step, env: Environment) -> None:
    """Restore the source of a detached replica. Do not wait for it to connect: the source may be down."""
    session = await env.sessions.on(step.instance)
    async with _paused(step, env, session, _RECEIVER) as channel:
        if channel.source.hostname.startswith("//"):
            await check_past_gap(step, env, session)
            # Without GTID, changing the host resets the position.
            position = {} if channel.uses_gtid else at_executed_position(channel)
            await change_source(step, session, step.source, position)


@contextlib.asynccontextmanager
async def _paused(
    step: Step, env: Environment, session: FencedSession, stops: str
) -> AsyncIterator[ReplicaStatus]:
    """Stop at least the threads in ``stops``. Start ``step.threads`` on exit, even if the body fails."""
    channel = await channel_of(session)
    if channel is None:
        raise StepFailedError(step, "it is not a replica")
    dialect, number = session.dialect, str(step.number)
    try:
        if not dialect.mariadb and stops == _APPLIER and not channel.is_receiver_stopped:
            await session.act(dialect.stop_applier, step=number, timeout=env.timing.stop)
        elif not dialect.mariadb and stops == _RECEIVER and channel.is_applying:
            await session.act(dialect.stop_receiver, step=number, timeout=env.timing.stop)
        else:
            # A stopped SQL thread is not started if the source can send the relay log again.
            if channel.is_applying or await why_relay_log_needed(env, session):
                await apply_relay_log(step, env)
            await session.act(dialect.stop_replica, step=number, timeout=env.timing.stop)
        yield await channel_of(session) or channel
    except StepFailedError, MySQLError:
        with contextlib.suppress(MySQLError):
            await _restart(step, env, session)
        raise
    await _restart(step, env, session)


async def _restart(step: Step, env: Environment, session: FencedSession) -> None:
    if start := start_statements(
        session, receiver=step.threads.has_receiver, applier=step.threads.has_applier
    ):
        await session.act(*start, step=str(step.number), timeout=env.timing.stop)
