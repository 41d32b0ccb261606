"""Moves a replica without GTID to an exactly known position in the new source's binary log.

To move under a sibling, both appliers stop after the same transaction, and the replica resumes at the end of
the sibling's binary log. To move up one level, the applier of the current source stops, and the replica
applies the rest of that server's binary log and resumes at that server's executed position.

IO threads keep running meanwhile, so that a semi-sync source is not blocked. Stopped threads are always
restarted, and a replica that cannot replicate from the new source returns to its previous one.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.channel_settings import (
    at_position,
    change_source,
    check_settings,
    read_channel,
    start_statements,
)
from services.changes.steps.pointing import wait_receiving
from services.changes.steps.relay_logs import channel_of
from services.changes.steps.source_names import source_endpoint, source_of
from services.model.coordinates import BinlogCoordinates
from services.model.keys import InstanceKey
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.errors import MySQLError
from services.mysql.literals import quoted_file
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import MoveOptions

_ATTEMPTS = 5


@implements(StepKind.MOVE_BELOW)
async def move_below(step: Step, env: Environment) -> None:
    async with _session_pair(step, env, step.source) as (replica, sibling):
        if await _resume_if_moved(step, env, replica):
            return
        place = await _stop_at_same_position(step, env, replica, sibling)
        await _execute(step, env, replica, replica.dialect.stop_receiver)
        # The replica discards the events after that position, so the sibling must have received them.
        received = (await _status(step, replica)).received
        await _wait_until(
            step, env, sibling, lambda channel: channel.received >= received, f"receive {received}"
        )
        end = await _binlog_end(step, sibling)
        await _try_start(step, env, sibling)
        await _repoint(step, env, replica, end, back=place)


@implements(StepKind.MOVE_UP)
async def move_up(step: Step, env: Environment) -> None:
    async with _session_pair(step, env, step.options_as(MoveOptions).origin) as (replica, source):
        if await _resume_if_moved(step, env, replica):
            return
        await _execute(step, env, source, source.dialect.stop_applier)
        end, place = await _binlog_end(step, source), (await _status(step, source)).applied
        await _wait_until(step, env, replica, partial(_has_executed, end), f"execute {end}")
        await _execute(step, env, replica, replica.dialect.stop_replica)
        await _try_start(step, env, source)
        await _repoint(step, env, replica, place, back=end)


async def reconnect_source(step: Step, env: Environment, session: FencedSession) -> None:
    """Reconnect to the current source at the executed position. The source resends all later events."""
    try:
        await _execute(step, env, session, session.dialect.stop_applier)
        await _execute(step, env, session, session.dialect.stop_receiver)
        place = (await _status(step, session)).applied
        source = await env.sessions.on(step.source)
        if place.log_file not in {str(row["Log_name"]) for row in await source.read("SHOW BINARY LOGS")}:
            reason = f"{step.source} has purged {place.log_file}, which the replica needs to resume"
            raise StepFailedError(step, reason)
        await _repoint(step, env, session, place, back=place)
    finally:
        await _try_start(step, env, session)


@asynccontextmanager
async def _session_pair(
    step: Step, env: Environment, partner: InstanceKey
) -> AsyncIterator[tuple[FencedSession, FencedSession]]:
    """Yield sessions on the replica and on ``partner``, and restart replication on both on exit.

    An earlier leader may have left them stopped, so each is restarted even if the other is unreachable.
    """
    results = await asyncio.gather(
        env.sessions.on(step.instance), env.sessions.on(partner), return_exceptions=True
    )
    reached = [session for session in results if isinstance(session, FencedSession)]
    try:
        for error in results:
            if isinstance(error, BaseException):
                raise error
        yield reached[0], reached[1]
    finally:
        for session in reached:
            await _try_start(step, env, session)


async def _resume_if_moved(step: Step, env: Environment, replica: FencedSession) -> bool:
    """Start the replica and return True if an earlier leader has already changed its source."""
    if source_of(await _status(step, replica), env) != step.source:
        return False
    await _execute(step, env, replica, replica.dialect.start_replica)
    await wait_receiving(step, env, replica)
    return True


async def _stop_at_same_position(
    step: Step, env: Environment, replica: FencedSession, sibling: FencedSession
) -> BinlogCoordinates:
    """Stop both appliers at the same position in their source's binary log, and return that position."""
    for _ in range(_ATTEMPTS):
        await asyncio.gather(
            _execute(step, env, replica, replica.dialect.stop_applier),
            _execute(step, env, sibling, sibling.dialect.stop_applier),
        )
        ours, theirs = ((await _status(step, replica)).applied, (await _status(step, sibling)).applied)
        if ours == theirs:
            return ours
        behind, place = (replica, theirs) if ours < theirs else (sibling, ours)
        until = behind.dialect.start_until(quoted_file(place.log_file), place.log_pos)
        await _execute(step, env, behind, until)
        await _wait_until(step, env, behind, partial(_has_executed, place), f"execute {place}")
    raise StepFailedError(step, f"it could not be stopped at the same source position as {sibling.key}")


async def _repoint(
    step: Step, env: Environment, replica: FencedSession, place: BinlogCoordinates, *, back: BinlogCoordinates
) -> None:
    """Point the replica to ``place`` on the new source. On failure, return it to ``back`` on the old one."""
    previous, known = (await _status(step, replica)).source, await read_channel(replica)
    source = await source_endpoint(step, env)
    await _execute(step, env, replica, replica.dialect.stop_replica)
    await change_source(step, replica, source, at_position(place.log_file, place.log_pos), known=known)
    try:
        await _start_as_planned(step, env, replica)
        if step.starts_receiver:
            await wait_receiving(step, env, replica)
        await check_settings(step, replica, known)
    except StepFailedError, MySQLError:
        await _execute(step, env, replica, replica.dialect.stop_replica)
        if (await _status(step, replica)).applied == place:
            await change_source(
                step, replica, previous, at_position(back.log_file, back.log_pos), known=known
            )
        raise


async def _start_as_planned(step: Step, env: Environment, session: FencedSession) -> None:
    if start := start_statements(session, receiver=step.starts_receiver, applier=step.starts_applier):
        await _execute(step, env, session, *start)


async def _execute(step: Step, env: Environment, session: FencedSession, *statements: str) -> None:
    await session.act(*statements, step=str(step.number), timeout=env.timing.stop)


async def _try_start(step: Step, env: Environment, session: FencedSession) -> None:
    try:
        await _start_as_planned(step, env, session)
    except MySQLError as error:
        await env.journal.note(f"replication could not be restarted on {session.key}: {error}")


async def _status(step: Step, session: FencedSession) -> ReplicaStatus:
    channel = await channel_of(session)
    if channel is None:
        raise StepFailedError(step, f"{session.key} has no replication channel")
    return channel


def _has_executed(place: BinlogCoordinates, channel: ReplicaStatus) -> bool:
    return channel.applied >= place


async def _binlog_end(step: Step, session: FencedSession) -> BinlogCoordinates:
    rows = await session.read(session.dialect.binary_log_status)
    if not rows:
        raise StepFailedError(step, f"{session.key} has no binary log")
    return BinlogCoordinates(str(rows[0]["File"]), int(rows[0]["Position"]))


async def _wait_until(
    step: Step, env: Environment, session: FencedSession, reached: Callable[[ReplicaStatus], bool], what: str
) -> None:
    """Wait until the channel satisfies ``reached``. Fail if its positions stop advancing."""
    backoff, at, since = env.timing.polling(), "", time.monotonic()
    while not reached(channel := await _status(step, session)):
        now = f"{channel.applied} of {channel.received}"
        if now != at:
            at, since = now, time.monotonic()
        if time.monotonic() - since > env.timing.no_progress:
            why = channel.sql_error or channel.io_error or f"it is stuck at {now}"
            raise StepFailedError(step, f"{session.key} did not {what}: {why}")
        await asyncio.sleep(backoff.next())
