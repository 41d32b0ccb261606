"""Moving a replica without GTID, to a place in the new source's binary log that is known exactly.

Below a sibling: the appliers of both stop after the same transaction of their source, and the replica goes on
where the sibling's own binary log ends. Up to the source of its source: the applier of that one stops, the
replica executes all that is in its binary log, and goes on at the place that that one had reached.

Receivers go on meanwhile, so that a semi-synchronous source is not kept waiting. What is stopped is started
again, whatever happens, and a replica that cannot follow the new source goes back to where it was.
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
from services.changes.steps.source_names import configured_source, source_endpoint, source_of
from services.model.coordinates import BinlogCoordinates
from services.model.keys import InstanceKey
from services.mysql.connection import Row
from services.mysql.errors import MySQLError
from services.mysql.literals import quoted_file
from services.mysql.session import ActingSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import MoveOptions

__all__ = ["connect_again", "move_below", "move_up"]

_TRIES = 5


@implements(StepKind.MOVE_BELOW)
async def move_below(step: Step, env: Environment) -> None:
    async with _both(step, env, step.source) as (replica, sibling):
        if await _was_there(step, env, replica):
            return
        place = await _stop_at_same_place(step, env, replica, sibling)
        await _act(step, env, replica, replica.dialect.stop_receiver)
        # What the replica received beyond that place is discarded: the sibling must have it too.
        received = _read(await _channel(step, replica))
        await _wait(step, env, sibling, lambda channel: _read(channel) >= received, f"receive {received}")
        end = await _log_end(step, sibling)
        await _start(step, env, sibling)
        await _point(step, env, replica, end, back=place)


@implements(StepKind.MOVE_UP)
async def move_up(step: Step, env: Environment) -> None:
    async with _both(step, env, step.options_as(MoveOptions).origin) as (replica, source):
        if await _was_there(step, env, replica):
            return
        await _act(step, env, source, source.dialect.stop_applier)
        end, place = await _log_end(step, source), _executed(await _channel(step, source))
        await _wait(step, env, replica, partial(_has_executed, end), f"execute {end}")
        await _act(step, env, replica, replica.dialect.stop_replica)
        await _start(step, env, source)
        await _point(step, env, replica, place, back=end)


async def connect_again(step: Step, env: Environment, session: ActingSession) -> None:
    """To the present source, at the place up to which everything is executed. The rest is sent again."""
    try:
        await _act(step, env, session, session.dialect.stop_applier)
        await _act(step, env, session, session.dialect.stop_receiver)
        place = _executed(await _channel(step, session))
        source = await env.sessions.on(step.source)
        if place.log_file not in {str(row["Log_name"]) for row in await source.read("SHOW BINARY LOGS")}:
            reason = f"{step.source} has purged {place.log_file}, where it would resume"
            raise StepFailedError(step, reason)
        await _point(step, env, session, place, back=place)
    finally:
        await _start(step, env, session)


@asynccontextmanager
async def _both(
    step: Step, env: Environment, partner: InstanceKey
) -> AsyncIterator[tuple[ActingSession, ActingSession]]:
    """The replica and the other server whose applier is stopped. Both run at the end.

    An earlier term may have left them stopped, so one is started if the other is not reached.
    """
    found = await asyncio.gather(
        env.sessions.on(step.instance), env.sessions.on(partner), return_exceptions=True
    )
    reached = [session for session in found if isinstance(session, ActingSession)]
    try:
        for error in found:
            if isinstance(error, BaseException):
                raise error
        yield reached[0], reached[1]
    finally:
        for session in reached:
            await _start(step, env, session)


async def _was_there(step: Step, env: Environment, replica: ActingSession) -> bool:
    """An earlier term changed its source, and perhaps did not start it."""
    if source_of(await _channel(step, replica), env) != step.source:
        return False
    await _act(step, env, replica, replica.dialect.start_replica)
    await wait_receiving(step, env, replica)
    return True


async def _stop_at_same_place(
    step: Step, env: Environment, replica: ActingSession, sibling: ActingSession
) -> BinlogCoordinates:
    """Of their source's binary log."""
    for _ in range(_TRIES):
        await asyncio.gather(
            _act(step, env, replica, replica.dialect.stop_applier),
            _act(step, env, sibling, sibling.dialect.stop_applier),
        )
        ours, theirs = _executed(await _channel(step, replica)), _executed(await _channel(step, sibling))
        if ours == theirs:
            return ours
        behind, place = (replica, theirs) if ours < theirs else (sibling, ours)
        until = behind.dialect.start_until(quoted_file(place.log_file), place.log_pos)
        await _act(step, env, behind, until)
        await _wait(step, env, behind, partial(_has_executed, place), f"execute {place}")
    raise StepFailedError(step, f"it and {sibling.key} do not stop at the same place of their source")


async def _point(
    step: Step, env: Environment, replica: ActingSession, place: BinlogCoordinates, *, back: BinlogCoordinates
) -> None:
    """Both threads are stopped. If it cannot read there it is pointed to ``back`` in its present source."""
    previous, known = configured_source(await _channel(step, replica)), await read_channel(replica)
    source = await source_endpoint(step, env)
    await _act(step, env, replica, replica.dialect.stop_replica)
    await change_source(step, replica, source, at_position(place.log_file, place.log_pos), known=known)
    try:
        await _start_as_planned(step, env, replica)
        if step.starts_receiver:
            await wait_receiving(step, env, replica)
        await check_settings(step, replica, known)
    except (StepFailedError, MySQLError):
        await _act(step, env, replica, replica.dialect.stop_replica)
        if _executed(await _channel(step, replica)) == place:
            await change_source(
                step, replica, previous, at_position(back.log_file, back.log_pos), known=known
            )
        raise


async def _start_as_planned(step: Step, env: Environment, session: ActingSession) -> None:
    if start := start_statements(session, receiver=step.starts_receiver, applier=step.starts_applier):
        await _act(step, env, session, *start)


async def _act(step: Step, env: Environment, session: ActingSession, *statements: str) -> None:
    await session.act(*statements, step=str(step.number), timeout=env.timing.stop)


async def _start(step: Step, env: Environment, session: ActingSession) -> None:
    try:
        await _start_as_planned(step, env, session)
    except MySQLError as error:
        await env.journal.note(f"{session.key} could not be started again: {error}")


async def _channel(step: Step, session: ActingSession) -> Row:
    channel = await channel_of(session)
    if channel is None:
        raise StepFailedError(step, f"{session.key} has no replication channel")
    return channel


def _executed(channel: Row) -> BinlogCoordinates:
    return BinlogCoordinates(str(channel["Relay_Source_Log_File"]), int(channel["Exec_Source_Log_Pos"]))


def _has_executed(place: BinlogCoordinates, channel: Row) -> bool:
    return _executed(channel) >= place


def _read(channel: Row) -> BinlogCoordinates:
    return BinlogCoordinates(str(channel["Source_Log_File"]), int(channel["Read_Source_Log_Pos"]))


async def _log_end(step: Step, session: ActingSession) -> BinlogCoordinates:
    rows = await session.read(session.dialect.binary_log_status)
    if not rows:
        raise StepFailedError(step, f"{session.key} has no binary log")
    return BinlogCoordinates(str(rows[0]["File"]), int(rows[0]["Position"]))


async def _wait(
    step: Step, env: Environment, session: ActingSession, reached: Callable[[Row], bool], what: str
) -> None:
    """As long as it moves."""
    backoff, at, since = env.timing.polling(), "", time.monotonic()
    while not reached(channel := await _channel(step, session)):
        now = f"{_executed(channel)} of {_read(channel)}"
        if now != at:
            at, since = now, time.monotonic()
        if time.monotonic() - since > env.timing.no_progress:
            why = channel["Last_SQL_Error"] or channel["Last_IO_Error"] or f"it stands at {now}"
            raise StepFailedError(step, f"{session.key} does not {what}: {why}")
        await asyncio.sleep(backoff.next())
