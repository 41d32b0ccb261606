"""Stops and starts SQL threads where a plain STOP would hang, or a plain START would lose the relay log."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time

from services.changes.environment import Environment
from services.changes.journal.recovery_record import remark
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.relay_logs import channel_of, relay_log_positions, start_would_discard
from services.model.advice import Command
from services.model.coordinates import INNODB_BINLOG_SUFFIX
from services.mysql.clients.processes import (
    LOCK_WAIT,
    Process,
)
from services.mysql.connection import Connection, Row
from services.mysql.errors import ConnectError, MySQLError, StatementError
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ApplierOptions

_STOP_SECONDS = 70.0
"""Unless it is killed, MySQL's applier waits 60 s for the rest of a partly received transaction."""
_CHECK_SECONDS = 0.25
_PROBE_SECONDS = 1.0
_BUSY_SECONDS = 5.0
"""The time that a busy applier is given to finish its transaction before it is killed."""
_BLOCKED_SECONDS = 2.0
_ACK_WAIT = re.compile("Waiting for semi-sync ACK")
_URGENT_KINDS = frozenset(
    {
        StepKind.REPOINT,
        StepKind.FORGET_SOURCE,
        StepKind.ABORT_APPLIER,
        StepKind.DRAIN,
        StepKind.DETACH_EXTERNAL,
        StepKind.RESTORE_SOURCE,
    }
)


async def stop_both_threads(step: Step, env: Environment, session: FencedSession) -> None:
    """Run STOP REPLICA. In an urgent step, kill an applier that delays it; its transaction rolls back."""
    await env.sessions.stopped(step.instance)
    is_urgent = step.kind in _URGENT_KINDS
    timeout = _STOP_SECONDS if is_urgent else env.timing.stop
    stopping = asyncio.ensure_future(
        session.act(session.dialect.stop_replica, step=str(step.number), timeout=timeout)
    )
    try:
        await asyncio.wait({stopping}, timeout=_CHECK_SECONDS)
        if is_urgent and not stopping.done():
            with contextlib.suppress(MySQLError):  # if the KILL fails, wait for the STOP
                await _kill_applier(step, session, stopping)
            await _wait_while_responding(step, env, stopping)
        await stopping
    finally:
        stopping.cancel()


async def _wait_while_responding(step: Step, env: Environment, stopping: asyncio.Task[list[Row]]) -> None:
    """Wait for the STOP, but raise ConnectError if the server is lost: the wait blocks all other changes."""
    deadline = time.monotonic() + env.timing.stop
    while not (await asyncio.wait({stopping}, timeout=_PROBE_SECONDS))[0]:
        try:
            await (await Connection.open(step.instance, env.login, timeout=env.timing.statement)).close()
        except ConnectError as error:
            if error.outcome.is_connection_failure:
                if time.monotonic() > deadline and not stopping.done():
                    raise
                continue
        deadline = time.monotonic() + env.timing.stop


async def _kill_applier(step: Step, session: FencedSession, stopping: asyncio.Task[list[Row]]) -> None:
    if session.several_channels:
        return  # the process list does not show which channel a thread belongs to
    second, deadline = await session.second_session(), time.monotonic() + _BUSY_SECONDS
    try:
        while not stopping.done():
            threads = [
                one for one in await second.processes() if one.is_applier(mariadb=session.dialect.mariadb)
            ]
            if all(map(_is_waiting, threads)) or time.monotonic() > deadline:
                for thread in threads:
                    with contextlib.suppress(StatementError):  # workers exit with their coordinator
                        await second.act(f"KILL {thread.id}", step=str(step.number))
                remark("its SQL thread did not stop, and was killed")
                return
            await asyncio.wait({stopping}, timeout=_CHECK_SECONDS)
    finally:
        await second.close()


def _is_waiting(thread: Process) -> bool:
    """Return whether a thread is waiting for a lock, another thread or more events, and is not committing."""
    state = thread.state.lower()
    return "waiting" in state and "handler commit" not in state


async def check_applier_not_blocked(
    step: Step, session: FencedSession, *, by_lock: bool = True, by_semi_sync: bool = False
) -> None:
    """Raise StepFailedError if the SQL thread is stuck waiting for a lock, or for a semi-sync replica.

    A blocked thread cannot catch up, and a STOP would hang and take effect long after the operation ended.
    """
    deadline = time.monotonic() + _BLOCKED_SECONDS
    unless = ", unless a takeover holds it until its post hooks have ended" if session.dialect.mariadb else ""
    fixes = {LOCK_WAIT: f"release that lock{unless}"} if by_lock else {}
    if by_semi_sync:
        fixes[_ACK_WAIT] = f"first run {Command('disable-semi-sync-master', session.key)}"
    while fixes and not session.several_channels:
        threads = await session.processes()
        states = [thread.state for thread in threads if thread.is_applier(mariadb=session.dialect.mariadb)]
        if any("commit" in state.lower() for state in states):  # it may be queued behind a client's commit
            states += filter(_ACK_WAIT.match, (thread.state for thread in threads))
        blocked = [f"({state}): {fix}" for wait, fix in fixes.items() for state in filter(wait.match, states)]
        if not blocked:
            return
        if time.monotonic() > deadline:
            raise StepFailedError(step, f"the SQL thread of {session.key} is blocked {blocked[0]}")
        await asyncio.sleep(_CHECK_SECONDS)


@implements(StepKind.ABORT_APPLIER)
async def abort_applier(step: Step, env: Environment) -> None:
    await stop_both_threads(step, env, await env.sessions.on(step.instance))


@implements(StepKind.KEEP_RELAY_LOG)
async def keep_relay_log(step: Step, env: Environment) -> None:
    """Pin the relay log. With ``starts_applier``, interrupt a running SQL thread for that."""
    if not step.options_as(ApplierOptions).starts_applier:
        await pin_relay_log(step, env)
        return
    session = await env.sessions.on(step.instance)
    await env.sessions.stopped(step.instance)
    await stop_both_threads(step, env, session)
    await pin_relay_log(step, env)
    await session.act(session.dialect.start_applier, step=str(step.number))


async def pin_relay_log(step: Step, env: Environment) -> None:
    """Switch a MariaDB channel from GTID to file and position if the next START would drop its relay log."""
    session = await env.sessions.on(step.instance)
    await env.sessions.stopped(step.instance)
    if await start_would_discard(session):
        await _change_keeping_relay_log(step, session, {})


async def start_without_delay(step: Step, env: Environment, session: FencedSession) -> None:
    """Make a stopped or delayed replica apply its relay log immediately. Its IO thread must be stopped."""
    await env.sessions.stopped(step.instance)
    dialect, channel, number = session.dialect, await channel_of(session), str(step.number)
    is_delayed = channel is not None and channel.delay_seconds > 0
    if dialect.mariadb and (is_delayed or await start_would_discard(session)):
        await stop_both_threads(step, env, session)
        await _change_keeping_relay_log(step, session, {"DELAY": "0"})
    elif is_delayed:  # the relay log is kept only while one of the threads runs
        change = dialect.change_options({"DELAY": "0"})
        statements = dialect.start_receiver, dialect.stop_applier, change, dialect.stop_receiver
        await session.act(*statements, step=number, timeout=env.timing.stop)
    await session.act(dialect.start_applier, step=number)


async def _change_keeping_relay_log(step: Step, session: FencedSession, options: dict[str, str]) -> None:
    channel = await channel_of(session)
    if channel is None:
        return
    if channel.received.log_file.endswith(INNODB_BINLOG_SUFFIX):
        raise StepFailedError(
            step, "its relay log cannot be kept: binlog_storage_engine = innodb has no positions"
        )
    positions = relay_log_positions(channel)
    await session.act(session.dialect.change_options(positions | options), step=str(step.number))
