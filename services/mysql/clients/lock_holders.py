"""Finds the session at the head of the queue for a global read lock."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from services.model.commit_wait import LockHolder
from services.mysql.clients.processes import (
    OWN_USER,
    PROCESS_LIST,
    Process,
    name_sessions,
    parse_processes,
)
from services.mysql.connection import Connection
from services.mysql.errors import StatementError

_HOLDERS = (
    "SELECT PROCESSLIST_ID AS id FROM performance_schema.metadata_locks JOIN performance_schema.threads "
    "ON THREAD_ID = OWNER_THREAD_ID WHERE LOCK_STATUS = 'GRANTED' AND (OBJECT_TYPE IN ('GLOBAL', 'COMMIT') "
    "AND LOCK_TYPE = 'SHARED' OR LOCK_TYPE RLIKE 'FTWRL|BACKUP_WAIT')"
)
_LOCKING = ("FLUSH ", "BACKUP ")


async def find_lock_holder(connection: Connection, *, timeout: float) -> LockHolder | None:
    """Raises MySQLError. Statements are left out of the result, because they may contain secrets."""
    (own,), rows = await connection.query(f"{OWN_USER}; {PROCESS_LIST}", timeout=timeout)
    sessions = [one for one in parse_processes(rows) if one.may_hold_lock(own["user"])]
    sessions.sort(key=lambda one: -one.seconds)
    with suppress(StatementError):
        held = {row["id"] for row in (await connection.query(_HOLDERS, timeout=timeout))[0]}
        if holders := [one for one in sessions if one.id in held and not _is_locking(one)]:
            return _named(holders[:1])
    others = [one for one in sessions if not one.commit_wait and not _is_locking(one)]
    if locking := next(filter(_is_locking, sessions), None):  # it waits for a statement that began earlier
        return _named(
            [one for one in others if not one.is_idle and one.seconds >= locking.seconds] or [locking]
        )
    # The holder has been idle since just before the first write began to wait, unless it runs a backup.
    since = next((one.seconds for one in sessions if one.commit_wait), 0)
    idle = [one for one in reversed(others) if one.seconds >= since]
    suspects = idle + [one for one in others if one.seconds < since]
    return _named(suspects) if suspects else None


def _is_locking(session: Process) -> bool:
    return session.statement.lstrip().upper().startswith(_LOCKING)


def _named(sessions: Sequence[Process]) -> LockHolder:
    return LockHolder(0 if sessions[1:] else sessions[0].id, name_sessions(sessions))
