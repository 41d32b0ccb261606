"""The moment of a planned takeover in which no server takes writes, as short as it can be.

1. The old master is closed. That waits for statements that write, and nobody else can write meanwhile, so it
   is given up after ``Timing.close``, and tried once more. Where read-only does not bind every account, the
   sessions of those that it does not bind are ended. Then what it has executed is read.
2. The new one waits until it has executed the same. Replicas that both masters need for acknowledgements
   change sides.
3. It is opened, with semi-synchronous replication as the old one had it.

Clients behind a proxy wait there from before 1 until after 3.

If anything fails before the new one is sent the statement that opens it, the old one is opened again. If that
statement gets no reply, it is not known whether the new one is open: then nothing else is opened, and the
journal is resumed.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Collection

from services.changes.environment import Environment
from services.changes.step_errors import RecoveryInterruptedError, StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.blocking_sessions import blocking_sessions, listed
from services.changes.steps.fencing import end_client_sessions
from services.changes.steps.promotion import apply_semi_sync_source
from services.changes.steps.takeover_checks import position_in, position_of, position_query, wait_for_all
from services.host import round_trips
from services.model.records.notes import Note, NoteCode
from services.mysql.errors import LostError, MySQLError, StatementError
from services.mysql.server_socket import ignore_outcome
from services.mysql.session import ActingSession, MandateOverError
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

__all__ = ["switch"]

_INTERRUPTED = 1317
_ATTEMPTS = 2


@implements(StepKind.SWITCH)
async def switch(step: Step, env: Environment) -> None:
    for _ in range(_ATTEMPTS - 1):
        try:
            await _switch(step, env)
        except _NotClosedError as error:
            await env.journal.note(f"{error}; trying again")
            await asyncio.sleep(env.timing.close)
        else:
            return
    await _switch(step, env)


class _NotClosedError(StepFailedError):
    """The old master could not be closed in time, and is open."""


async def _switch(step: Step, env: Environment) -> None:
    new, old = await env.sessions.on(step.instance), await env.sessions.on(step.source)
    number = str(step.number)
    if step.semi_sync is not None:  # its settings take long to look up; switching it on does not
        wrong = await apply_semi_sync_source(new, step.semi_sync, enabled=False, step=number)
        if wrong:
            raise StepFailedError(step, f"semi-sync could not be configured: {wrong}")
    unbound = await _users_not_bound(old)
    beside = await old.second_session(timeout=env.timing.statement)
    try:
        async with env.clients.held(env.cluster_id, step.source, step.instance, env.journal.note):
            await _hand_over(step, env, (old, beside), new, unbound)
    finally:
        await beside.close()


async def _hand_over(
    step: Step,
    env: Environment,
    on_old: tuple[ActingSession, ActingSession],
    new: ActingSession,
    unbound: Collection[str] | None,
) -> None:
    (old, beside), number = on_old, str(step.number)
    semi_sync = [f"SET GLOBAL {new.semi_sync_names.source_enabled} = 1"] if step.semi_sync is not None else []
    clock = asyncio.ensure_future(new.read_clock())  # beside the closing, where it costs no time
    clock.add_done_callback(ignore_outcome)
    began = time.monotonic()
    try:
        executed = await _close(step, env, old, beside)
        await clock
        if unbound is None or unbound:
            executed = await _end_unbound(step, env, old, unbound)
        await _wait_executed(step, env, new, executed)
        await env.supervisor.during_switch()
    except Exception as error:  # including those of the journal
        await _open_again(step, env, error)
        raise
    try:
        await new.set_writable(*semi_sync, step=number, timeout=env.timing.statement)
    except LostError as error:
        unknown = f"whether {step.instance} is writable is unknown: {error}"
        raise RecoveryInterruptedError(unknown) from None
    except (MySQLError, MandateOverError) as error:
        await _open_again(step, env, error)
        raise
    seconds = round(time.monotonic() - began, 3)
    await env.journal.note(Note.of(NoteCode.PAUSE, f"writes paused for {seconds:.3f} s", seconds=seconds))


async def _close(step: Step, env: Environment, old: ActingSession, beside: ActingSession) -> str:
    """Returns what it has executed then. Given up from ``beside`` if it has to wait for too long."""
    closing = asyncio.ensure_future(
        old.act(
            old.dialect.set_read_only,
            step=str(step.number),
            then=position_query(step, old),
        )
    )
    await asyncio.wait({closing}, timeout=env.timing.close + round_trips.allowance(3, old.key.hostname))
    if not closing.done():
        in_the_way = await blocking_sessions(beside, longer_than=0)
        await beside.act(f"KILL QUERY {old.thread_id}", step=str(step.number))
        try:
            await closing
        except StatementError as error:
            if error.errno != _INTERRUPTED:
                raise
            why = f"{step.source} could not be set read-only within {env.timing.close:g} s"
            named = f": {listed(in_the_way)}" if in_the_way else ""
            raise _NotClosedError(step, f"{why}{named}") from None
    return position_in(await closing)


async def _wait_executed(step: Step, env: Environment, new: ActingSession, executed: str) -> None:
    if not await wait_for_all(step, new, executed, env.timing.switch):
        late = f"it has not caught up with {step.source} after {env.timing.switch:g} s"
        raise StepFailedError(step, late)


_USER = re.compile(r"'(.*)'@'[^']*'")


async def _users_not_bound(session: ActingSession) -> Collection[str] | None:
    """The users that may write on a read-only server; None if that cannot be read."""
    statement = session.dialect.accounts_ignoring_read_only
    if not statement:
        return ()
    try:
        # An account that may not read this gets only its own privileges, without an error.
        await session.read("SELECT 1 AS one FROM mysql.global_priv LIMIT 1")
        rows = await session.read(statement)
    except StatementError:
        return None
    return {found[1] for row in rows if (found := _USER.fullmatch(str(row["account"])))}


async def _end_unbound(
    step: Step, env: Environment, old: ActingSession, users: Collection[str] | None
) -> str:
    """End their sessions; of all, if it is not known whose. Returns what the server has executed then."""
    ended = await end_client_sessions(old, step=str(step.number), users=users)
    deadline = time.monotonic() + env.timing.switch
    while ended:  # one that was committing may still end well
        if time.monotonic() > deadline:
            raise StepFailedError(
                step, f"privileged connections to {step.source} do not end: {sorted(ended)}"
            )
        ended &= {int(row["Id"]) for row in await old.read("SHOW PROCESSLIST")}
    return await position_of(step, old)


async def _open_again(step: Step, env: Environment, error: Exception) -> None:
    """The old master takes writes as before. Raises RecoveryInterruptedError if that is not known."""
    if env.state.before[step.source].read_only:
        return
    for attempt in (1, 2):  # an interruption that came late ends the next statement
        try:
            old = await env.sessions.on(step.source)
            await old.set_writable(step=f"{step.number}-undo", timeout=env.timing.statement)
        except (MySQLError, MandateOverError) as second:
            if attempt == 1 and isinstance(second, (LostError, StatementError)):
                continue
            text = f"{step.source} could not be made writable again ({second}) after: {error}"
            raise RecoveryInterruptedError(text) from None
        return
