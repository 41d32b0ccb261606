"""Idempotent actions for operations on a single server."""

from __future__ import annotations

import asyncio
import time

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.blocked_replicas import check_no_waiting_stop
from services.changes.steps.channel_settings import UNREADABLE_CHANNEL
from services.changes.steps.client_sessions import kill_waiting_writers
from services.changes.steps.connection_room import leave_reserved_connection
from services.changes.steps.fencing import fence
from services.changes.steps.reconnects import expecting_reconnect, retry_at_full_source
from services.changes.steps.relay_logs import (
    channel_and_executed,
    channel_of,
    parse_set,
    start_would_discard,
)
from services.changes.steps.retrieved import apply_relay_log, why_relay_log_needed
from services.changes.steps.source_names import source_of
from services.model.advice import Command
from services.model.quoted_statements import without_passwords
from services.mysql.channels.replica_status import NO_STATUS, ReplicaStatus
from services.mysql.errors import StatementError
from services.mysql.literals import quoted_file
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import (
    KillOptions,
    PurgeOptions,
    ReadOnlyOptions,
    SemiSyncOptions,
    Threads,
)

_UNKNOWN_VARIABLE = 1193
_RUNNING_SECONDS = 1.0
_STEADY_SECONDS = 0.2
"""An IO thread fetches the first events, or is rejected by its source, within this time."""
_REJECTION_SECONDS = 0.1
"""A source that rejects a replica after its login does so within this time."""
_FLUSH_SECONDS = 10.0
_SOURCE_SIDE = ("rpl_semi_sync_source_enabled", "rpl_semi_sync_master_enabled")
_REPLICA_SIDE = ("rpl_semi_sync_replica_enabled", "rpl_semi_sync_slave_enabled")


async def _set_semi_sync(session: FencedSession, names: tuple[str, ...], value: int, step: Step) -> None:
    """Set a semi-sync variable whose name depends on the version. A missing variable counts as off."""
    for name in names:
        try:
            await session.act(f"SET GLOBAL {name} = {value}", step=str(step.number))
        except StatementError as error:
            if error.errno != _UNKNOWN_VARIABLE:
                raise
        else:
            return
    if value:
        raise StepFailedError(step, "the semi-sync plugin is not loaded")


@implements(StepKind.SEMI_SYNC_SOURCE_OFF)
async def semi_sync_source_off(step: Step, env: Environment) -> None:
    """Disable source-side semi-sync, which would make a replica's applier wait for acknowledgements."""
    session = await env.sessions.on(step.instance)
    is_exposed = not session.dialect.blocks_privileged_writes and not env.commit_locks.is_held(step.instance)
    if is_exposed and await session.is_read_only():
        # A privileged client's waiting commit would be confirmed, although the master lacks it.
        await kill_waiting_writers(session, step=str(step.number))
    await _set_semi_sync(session, _SOURCE_SIDE, 0, step)


@implements(StepKind.SEMI_SYNC_SOURCE_ON)
async def semi_sync_source_on(step: Step, env: Environment) -> None:
    await _set_semi_sync(await env.sessions.on(step.instance), _SOURCE_SIDE, 1, step)


@implements(StepKind.SEMI_SYNC_REPLICA)
async def semi_sync_replica(step: Step, env: Environment) -> None:
    """Enable or disable replica-side semi-sync. It takes effect when the IO thread reconnects."""
    await set_semi_sync_replica(step, env, enabled=step.options_as(SemiSyncOptions).enabled)


async def set_semi_sync_replica(step: Step, env: Environment, *, enabled: bool) -> None:
    await _set_semi_sync(await env.sessions.on(step.instance), _REPLICA_SIDE, int(enabled), step)


@implements(StepKind.START_REPLICATION)
async def start_replication(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    await env.sessions.stopped(step.instance)
    if await start_would_discard(session):  # only on MariaDB
        lost = await why_relay_log_needed(env, session)
        if lost:
            raise StepFailedError(step, f"starting replication would discard its relay log, and {lost}")
    try:
        await session.act(session.dialect.start_replica, step=str(step.number), timeout=env.timing.stop)
    except StatementError as error:
        if error.errno not in UNREADABLE_CHANNEL or (channel := await channel_of(session)) is None:
            raise
        command = Command("relocate", step.instance, other=source_of(channel, env)).line
        raise StepFailedError(
            step, f"{error}; if its relay log is missing, reset the channel with `{command}`, then start it"
        ) from None
    if step.threads is Threads.APPLIER:  # a failover may be waiting for this operation to end
        await _wait_running(step, env, session, Threads.APPLIER)
    else:
        await wait_until_steady(step, env, session)


async def wait_until_steady(
    step: Step, env: Environment, session: FencedSession, connect_seconds: float = _RUNNING_SECONDS
) -> None:
    """Wait until both threads run, and fail if one stops again at once, as at a transaction that failed."""
    await _wait_running(step, env, session, Threads.BOTH, seconds=connect_seconds)
    began, backoff = time.monotonic(), env.timing.polling()
    while (waited := time.monotonic() - began) < _RUNNING_SECONDS:
        await asyncio.sleep(backoff.next())
        channel, executed = await channel_and_executed(session)
        if channel is None or channel.is_receiver_stopped or not channel.is_applying:
            raise _not_running(step, channel or NO_STATUS)
        has_work = parse_set(session, channel.retrieved) - executed or (
            not channel.uses_gtid and channel.is_applier_behind
        )
        if waited > _STEADY_SECONDS and (not has_work or channel.delay_seconds):
            return


async def _wait_running(
    step: Step,
    env: Environment,
    session: FencedSession,
    threads: Threads,
    *,
    seconds: float = _RUNNING_SECONDS,
) -> None:
    deadline, backoff = time.monotonic() + seconds, env.timing.polling()
    while not _are_running(channel := await channel_of(session), threads):
        if time.monotonic() > deadline:
            raise _not_running(step, channel or NO_STATUS)
        await retry_at_full_source(step, env, session, channel)
        await asyncio.sleep(backoff.next())


def _not_running(step: Step, channel: ReplicaStatus) -> StepFailedError:
    why = without_passwords(channel.io_error) or channel.sql_error or "it has not connected yet"
    applies = " (its SQL thread runs)" if channel.is_applying else ""
    return StepFailedError(step, f"Replication not running: {why}{applies}")


def _are_running(channel: ReplicaStatus | None, threads: Threads) -> bool:
    if channel is None or (threads.has_receiver and not channel.is_receiving):
        return False
    return channel.is_applying or not threads.has_applier


@implements(StepKind.STOP_REPLICATION)
async def stop_replication(step: Step, env: Environment) -> None:
    """Stop replication. On MariaDB, first apply what only the relay log holds, as START would discard it."""
    session = await env.sessions.on(step.instance)
    if session.dialect.mariadb and await why_relay_log_needed(env, session):
        await apply_relay_log(step, env)
    await session.act(session.dialect.stop_replica, step=str(step.number), timeout=env.timing.stop)


@implements(StepKind.RESTART_RECEIVER)
async def restart_receiver(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    channel, dialect = await channel_of(session), session.dialect
    if channel is None:
        return
    await check_no_waiting_stop(step, session)
    if dialect.mariadb and channel.uses_gtid and not channel.is_applying:
        lost = await why_relay_log_needed(env, session)
        if lost:
            raise StepFailedError(step, f"restarting its IO thread would discard its relay log, and {lost}")
    await session.act(dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
    await session.act(dialect.start_receiver, step=str(step.number), timeout=env.timing.stop)
    async with expecting_reconnect(step, env):
        await _wait_running(step, env, session, Threads.RECEIVER)
        await asyncio.sleep(_REJECTION_SECONDS)
        await _wait_running(step, env, session, Threads.RECEIVER)


@implements(StepKind.RESTART_APPLIER)
async def restart_applier(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    await session.act(session.dialect.stop_applier, step=str(step.number), timeout=env.timing.stop)
    await session.act(session.dialect.start_applier, step=str(step.number), timeout=env.timing.stop)
    await _wait_running(step, env, session, Threads.APPLIER)


@implements(StepKind.SET_READ_ONLY)
async def make_read_only(step: Step, env: Environment) -> None:
    session, options = await env.sessions.on(step.instance), step.options_as(ReadOnlyOptions)
    if options.fences:
        if env.is_managed:  # a fence needs a second session
            await leave_reserved_connection(step, env, session)
        await fence(session, step=str(step.number))
    elif options.all_accounts or session.dialect.read_only_levels:
        await session.set_read_only(step=str(step.number))
    else:
        await session.act("SET GLOBAL read_only = 1", step=str(step.number))


@implements(StepKind.FLUSH_LOGS)
async def flush_logs(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    await session.act("FLUSH LOCAL BINARY LOGS", step=str(step.number), timeout=_FLUSH_SECONDS)


@implements(StepKind.PURGE_LOGS)
async def purge_logs(step: Step, env: Environment) -> None:
    """Purge binary logs. Fail if the server keeps a file that is in use, and therefore all later files."""
    session = await env.sessions.on(step.instance)
    first_kept = step.options_as(PurgeOptions).first_kept
    purge = f"PURGE BINARY LOGS TO {quoted_file(first_kept)}"
    rows = await session.act(purge, step=str(step.number), then="SHOW BINARY LOGS", timeout=_FLUSH_SECONDS)
    first = str(rows[0]["Log_name"]) if rows else ""
    if first != first_kept:
        raise StepFailedError(step, f"{first} and later files were not purged: a client is still reading it")


@implements(StepKind.KILL_QUERY)
async def kill_query(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    await session.act(f"KILL QUERY {step.options_as(KillOptions).connection_id}", step=str(step.number))
