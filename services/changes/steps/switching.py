"""Performs the switch of a planned takeover, keeping the write pause as short as possible.

1. Set the old master read-only. This waits for running writes and blocks new ones, so it is cancelled after
   ``Timing.close`` and retried once. If accounts can bypass read_only, kill their connections and take the
   lock of ``services.changes.commit_locks``. Read the executed position.
2. Wait for the new master to reach that position. Move the semi-sync replicas that both masters need.
3. Make the new master writable, with the old master's semi-sync settings.

ProxySQL holds its clients from before step 1 until after step 3. HAProxy closes their connections only after
step 1, so that running commits finish, and a switch that cannot begin disturbs no client.

If anything fails before the statement of step 3 is sent, the old master is made writable again. If that
statement gets no reply, the new master may be writable, so no other server is made writable and the takeover
is resumed from its journal.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from services.changes.commit_locks import STATE_QUERY, CommitLock
from services.changes.environment import Environment
from services.changes.step_errors import RecoveryInterruptedError, StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.blocking_sessions import blocking_sessions, format_blockers
from services.changes.steps.client_sessions import kill_sessions, list_clients
from services.changes.steps.fencing import LOCK_COMMITS, exempt_accounts_on
from services.changes.steps.following import set_start_position
from services.changes.steps.promotion_actions import apply_semi_sync_source, semi_sync_source
from services.changes.steps.takeover_checks import (
    parse_position,
    position_of,
    position_query,
    wait_for_position,
)
from services.host import round_trips
from services.model.keys import NO_KEY
from services.model.records.notes import Note, NoteCode
from services.model.writer_change import WriterChange
from services.mysql.clients.processes import (
    Process,
)
from services.mysql.connection import Row
from services.mysql.errors import LostError, MySQLError, StatementError
from services.mysql.protocol.column_values import flag
from services.mysql.protocol.server_socket import discard_result
from services.mysql.session import FencedSession, LeaseEndedError
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import SwitchOptions

_INTERRUPTED = 1317
_NEEDS_PRIVILEGE = 1227
_ATTEMPTS = 2
_POSITION_ATTEMPTS = 10


@implements(StepKind.SWITCH)
async def switch(step: Step, env: Environment) -> None:
    if step.options_as(SwitchOptions).stays_read_only:
        await _switch_standby(step, env)
        return
    for _ in range(_ATTEMPTS - 1):
        try:
            await _attempt_switch(step, env)
        except _ReadOnlyTimeoutError as error:
            await env.journal.note(f"{error}; trying again")
            await asyncio.sleep(env.timing.close)
        else:
            return
    await _attempt_switch(step, env)


async def _switch_standby(step: Step, env: Environment) -> None:
    new, old = await env.sessions.on(step.instance), await env.sessions.on(step.source)
    if not await old.is_read_only():
        raise StepFailedError(step, f"{step.source} has been made writable in the meantime")
    await _wait_executed(step, env, new, await position_of(step, old))
    await env.supervisor.during_switch()
    if step.semi_sync is not None:
        await semi_sync_source(step, env)


class _ReadOnlyTimeoutError(StepFailedError):
    """The old master could not be set read-only in time, and is still writable."""


async def _attempt_switch(step: Step, env: Environment) -> None:
    new, old = await env.sessions.on(step.instance), await env.sessions.on(step.source)
    number = str(step.number)
    if step.semi_sync is not None:  # applying the settings is slow, but enabling semi-sync later is fast
        wrong = await apply_semi_sync_source(new, step.semi_sync, enabled=False, step=number)
        if wrong:
            raise StepFailedError(step, f"semi-sync could not be configured: {wrong}")
    second = await old.second_session(timeout=env.timing.statement)
    try:
        lock = await _prepare_commit_lock(step, env, old)
        async with (
            _applier_out_of_the_way(step, env, second),
            env.clients.held(env.cluster_id, step.source, step.instance, env.journal.note),
        ):
            await _hand_over(step, env, (old, second), new, lock)
    except BaseException:
        await env.commit_locks.release(step.source)
        raise
    finally:
        await second.close()


async def _prepare_commit_lock(step: Step, env: Environment, old: FencedSession) -> CommitLock | None:
    """Open the session for the lock, unless read_only binds all accounts."""
    if old.dialect.blocks_privileged_writes:
        if step.options_as(SwitchOptions).sets_position and not _needs_exact_position(step, env):
            # Later, read_only would have to be lowered while privileged clients are still trying to write.
            await _set_start_position(step, env, old)
            env.state.positioned.add(old.key)
        return None
    if step.options_as(SwitchOptions).sets_position:
        # The lock forbids this. A position from before the switch suffices: a replica skips its own events.
        await _set_start_position(step, env, old)
    exempt = await exempt_accounts_on(old)
    # The lock closes the unused tables, which is most of its cost. This does so without blocking any client.
    with suppress(StatementError):  # a missing privilege is reported with the lock
        await old.act("FLUSH LOCAL TABLES", step=str(step.number), timeout=env.timing.statement)
    env.state.commit_lock = await env.commit_locks.open(
        old.key, exempt, env.login, env.lease, timeout=env.timing.statement
    )
    return env.state.commit_lock


def _needs_exact_position(step: Step, env: Environment) -> bool:
    """A successor that does not log replicated writes can serve only the position at which it started."""
    return not env.state.before[step.instance].log_replica_updates_enabled


async def _set_start_position(step: Step, env: Environment, old: FencedSession) -> None:
    await set_start_position(replace(step, instance=step.source, source=step.instance), env, old)


@asynccontextmanager
async def _applier_out_of_the_way(step: Step, env: Environment, old: FencedSession) -> AsyncIterator[None]:
    """Pause the SQL thread of a MariaDB co-master if autocommit is off globally.

    That thread then keeps the lock that it took to record its position, which blocks setting read_only.
    """
    is_blocking = False
    if old.dialect.mariadb:
        (row,), running = await old.read_all(
            "SELECT @@global.autocommit AS autocommit", "SHOW GLOBAL STATUS LIKE 'Slave_running'"
        )
        is_blocking = not flag(row["autocommit"]) and any(status["Value"] == "ON" for status in running)
    if not is_blocking:
        yield
        return
    number = str(step.number)
    await env.journal.note(f"pausing the SQL thread of {old.key}, which blocks read_only without autocommit")
    await old.act(old.dialect.stop_applier, step=number, timeout=env.timing.stop)
    try:
        yield
    finally:
        try:
            await old.act(old.dialect.start_applier, step=number, timeout=env.timing.stop)
        except MySQLError as error:  # the outcome of the switch must not depend on it
            await env.journal.note(f"the SQL thread of {old.key} stays stopped: {error}")


async def _hand_over(
    step: Step,
    env: Environment,
    on_old: tuple[FencedSession, FencedSession],
    new: FencedSession,
    lock: CommitLock | None,
) -> None:
    (old, second), number = on_old, str(step.number)
    semi_sync = [f"SET GLOBAL {new.semi_sync_names.source_enabled} = 1"] if step.semi_sync is not None else []
    clock = asyncio.ensure_future(new.read_clock())  # runs concurrently, so it does not extend the pause
    clock.add_done_callback(discard_result)
    began = time.monotonic()
    try:
        statements = old.dialect.set_read_only, position_query(step, old)
        executed = parse_position(await _block_writes(step, env, (old, second), *statements))
        env.announce_writer(WriterChange(env.cluster_id, NO_KEY))
        await clock
        catching_up = asyncio.ensure_future(_wait_executed(step, env, new, executed))
        try:
            last = executed if lock is None else await _lock_out_privileged(step, env, old, lock)
        finally:
            await catching_up
        if last != executed:
            await _wait_executed(step, env, new, last)
        await env.supervisor.during_switch()
    except Exception as error:  # including journal errors
        await _restore_old_master(step, env, error)
        raise
    try:
        await new.set_writable(*semi_sync, step=number, timeout=env.timing.statement)
    except LostError as error:
        unknown = f"it is unknown whether {step.instance} is writable: {error}"
        raise RecoveryInterruptedError(unknown) from None
    except (MySQLError, LeaseEndedError) as error:
        await _restore_old_master(step, env, error)
        raise
    env.announce_writer(WriterChange(env.cluster_id, step.instance))
    seconds = round(time.monotonic() - began, 3)
    await env.journal.note(Note.of(NoteCode.PAUSE, f"writes paused for {seconds:.3f} s", seconds=seconds))


async def _block_writes(
    step: Step, env: Environment, on_old: tuple[FencedSession, FencedSession], statement: str, then: str
) -> list[Row]:
    """Run a statement that waits for running writes. On timeout, cancel it from the second session."""
    old, second = on_old
    pending_set = asyncio.ensure_future(old.act(statement, step=str(step.number), then=then))
    await asyncio.wait({pending_set}, timeout=env.timing.close + round_trips.allowance(3, old.key.hostname))
    if not pending_set.done():
        blockers = await blocking_sessions(second, longer_than=0)
        await second.act(f"KILL QUERY {old.thread_id}", step=str(step.number))
        try:
            await pending_set
        except StatementError as error:
            if error.errno != _INTERRUPTED:
                raise
            why = f"{step.source} could not be set read-only within {env.timing.close:g} s"
            named = f": {format_blockers(blockers)}" if blockers else ""
            raise _ReadOnlyTimeoutError(step, f"{why}{named}") from None
    return await pending_set


async def _wait_executed(step: Step, env: Environment, new: FencedSession, executed: str) -> None:
    if not await wait_for_position(step, new, executed, env.timing.switch):
        late = f"it has not caught up with {step.source} after {env.timing.switch:g} s"
        raise StepFailedError(step, late)


async def _lock_out_privileged(step: Step, env: Environment, old: FencedSession, lock: CommitLock) -> str:
    """Kill the connections that can write despite read_only, and take the lock. Return the last position."""
    must_be_exact = step.options_as(SwitchOptions).sets_position and _needs_exact_position(step, env)
    for _ in range(_POSITION_ATTEMPTS):
        # The lock waits for the commits of killed sessions, so the pause need not cover both in turn.
        killing = asyncio.ensure_future(_kill_privileged(step, old, lock))
        try:
            if must_be_exact:
                before = await _state_after_exit(step, env, old, await killing)
                await _set_start_position(step, env, old)
            state = await _take_lock(step, env, old, lock)
        finally:
            clients = await killing
        state = state or await _state_after_exit(step, env, old, clients)
        if not must_be_exact or state["place"] == before["place"]:
            lock.watch(state, clients)
            return await position_of(step, old) if step.by_position else parse_position([state])
        await lock.unlock()
    raise StepFailedError(step, f"accounts that bypass read_only keep writing to {step.source}")


async def _kill_privileged(step: Step, old: FencedSession, lock: CommitLock) -> Sequence[Process]:
    """Kill the connections of the accounts that bypass read_only, or all if any account may."""
    users, own = lock.exempt.users, lock.session.thread_id
    listed = await list_clients(old, to_kill=True)
    clients = [client for client in listed if client.id != own and (users is None or client.user in users)]
    await kill_sessions(old, clients, step=str(step.number))
    return clients


async def _take_lock(step: Step, env: Environment, old: FencedSession, lock: CommitLock) -> Row | None:
    """Return the row of STATE_QUERY under the lock, or None if our account may not take it."""
    try:
        (state,) = await _block_writes(step, env, (lock.session, old), LOCK_COMMITS, STATE_QUERY)
    except StatementError as error:
        if error.errno != _NEEDS_PRIVILEGE:  # the preflight has refused this where it matters
            raise
        await env.journal.note(f"{step.source} stays unlocked: {error.reason}")
        return None
    lock.is_held = True
    return state


async def _state_after_exit(
    step: Step, env: Environment, old: FencedSession, clients: Sequence[Process]
) -> Row:
    """Read STATE_QUERY once the killed ``clients`` have exited. Until then, they may finish a commit."""
    deadline, killed = time.monotonic() + env.timing.switch, {client.id for client in clients}
    while killed:
        if time.monotonic() > deadline:
            raise StepFailedError(step, f"killed connections to {step.source} did not exit: {sorted(killed)}")
        killed &= {process.id for process in await old.processes()}
    return (await old.read(STATE_QUERY))[0]


async def _restore_old_master(step: Step, env: Environment, error: Exception) -> None:
    """Make the old master writable if it was before. Raise RecoveryInterruptedError if that is uncertain."""
    await env.commit_locks.release(step.source)
    if env.state.before[step.source].read_only:
        return
    for attempt in (1, 2):  # a late KILL QUERY can interrupt the first attempt
        try:
            old = await env.sessions.on(step.source)
            await old.set_writable(step=f"{step.number}-undo", timeout=env.timing.statement)
        except (MySQLError, LeaseEndedError) as second:
            if attempt == 1 and isinstance(second, (LostError, StatementError)):
                continue
            text = f"{step.source} could not be made writable again ({second}) after: {error}"
            raise RecoveryInterruptedError(text) from None
        env.announce_writer(WriterChange(env.cluster_id, step.source))
        return
