"""Handles MySQL's LOCK INSTANCE FOR BACKUP, under which no SQL thread can be stopped."""

from __future__ import annotations

from contextlib import suppress

from services.changes.step_errors import StepFailedError
from services.changes.steps.channel_settings import ChannelState, change_source
from services.changes.steps.lock_proofs import IS_INSTRUMENTED
from services.model.keys import InstanceKey
from services.mysql.clients.processes import (
    OWN_USER,
    PROCESS_LIST,
    name_sessions,
    parse_processes,
)
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession
from services.planning.plan import Step

LOCKED_FOR_BACKUP = 3857
_SINCE = (8,)
_HOLDERS = (
    "SELECT PROCESSLIST_ID AS Id, PROCESSLIST_USER AS User, PROCESSLIST_HOST AS Host "
    "FROM performance_schema.metadata_locks JOIN performance_schema.threads ON THREAD_ID = OWNER_THREAD_ID "
    "WHERE OBJECT_TYPE = 'BACKUP LOCK' AND LOCK_TYPE = 'SHARED' AND PROCESSLIST_ID IS NOT NULL"
)
_NO_SUCH_CHANNEL = "orchestray_backup_lock_test"


async def check_no_backup_lock(step: Step, session: FencedSession) -> None:
    if session.dialect.mariadb or session.dialect.since < _SINCE:
        return
    holders = await _holders(session)
    if holders or (holders is None and await _refuses_to_stop(session)):
        lock = await describe_backup_lock(session)
        raise StepFailedError(
            step, f"{lock}, so its SQL thread cannot be stopped: wait for the backup to end"
        )


async def describe_backup_lock(session: FencedSession) -> str:
    """Say which session holds the lock. Without performance_schema, any client may be the one."""
    if not (who := await _holders(session)):
        (own,), rows = await session.read_all(OWN_USER, PROCESS_LIST)
        suspects = [one for one in parse_processes(rows) if one.may_hold_lock(own["user"])]
        suspects.sort(key=lambda one: -one.seconds)
        who = f"{'one of ' if suspects[1:] else ''}{name_sessions(suspects)}" if suspects else "a session"
    return f"{who} holds LOCK INSTANCE FOR BACKUP on {session.key}"


async def _holders(session: FencedSession) -> str | None:
    """Return the names of the holders, or None if performance_schema does not show them."""
    with suppress(StatementError):
        is_instrumented, rows = await session.read_all(IS_INSTRUMENTED, _HOLDERS)
        if is_instrumented:
            return name_sessions(parse_processes(rows)) if rows else ""
    return None


async def _refuses_to_stop(session: FencedSession) -> bool:
    """Stop a channel that does not exist, which changes nothing. The server looks for the lock first."""
    try:
        await session.read(session.dialect.with_channel_name(_NO_SUCH_CHANNEL).stop_applier)
    except StatementError as error:
        return error.errno == LOCKED_FOR_BACKUP
    return False


async def disconnect_channel(step: Step, session: FencedSession, known: ChannelState) -> None:
    """Keep a channel that cannot be removed from receiving anything, even after a restart."""
    assert known.status is not None
    source = known.status.source
    await session.act(session.dialect.stop_receiver, step=str(step.number))
    if not source.is_detached:
        await change_source(step, session, InstanceKey(f"//{source.hostname}", source.port), known=known)
