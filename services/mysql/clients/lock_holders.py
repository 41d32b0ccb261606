"""Finds the session at the head of the queue for a global read lock."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from services.model.commit_wait import WAITING_STATES, LockHolder
from services.model.plurals import name_list
from services.mysql.connection import Connection, Row
from services.mysql.errors import StatementError

_HOLDERS = (
    "SELECT PROCESSLIST_ID AS id FROM performance_schema.metadata_locks JOIN performance_schema.threads "
    "ON THREAD_ID = OWNER_THREAD_ID WHERE LOCK_STATUS = 'GRANTED' AND (OBJECT_TYPE IN ('GLOBAL', 'COMMIT') "
    "AND LOCK_TYPE = 'SHARED' OR LOCK_TYPE RLIKE 'FTWRL|BACKUP_WAIT')"
)
_LOCKING = ("FLUSH ", "BACKUP ")


async def find_lock_holder(connection: Connection, *, timeout: float) -> LockHolder | None:
    """Raises MySQLError. Statements are left out of the result, because they may contain secrets."""
    (own,), rows = await connection.query(
        "SELECT SUBSTRING_INDEX(USER(), '@', 1) AS user; SHOW PROCESSLIST", timeout=timeout
    )
    clients = (row for row in rows if row["Command"] in ("Query", "Execute", "Sleep"))
    sessions = sorted(
        (row for row in clients if row["User"] not in (own["user"], "system user")),
        key=_seconds,
        reverse=True,
    )
    waiting = [row for row in sessions if str(row["State"]).lower() in WAITING_STATES]
    with suppress(StatementError):
        held = {row["id"] for row in (await connection.query(_HOLDERS, timeout=timeout))[0]}
        if holders := [row for row in sessions if row["Id"] in held and not _is_locking(row)]:
            return _named(holders[:1])
    others = [
        row for row in sessions if str(row["State"]).lower() not in WAITING_STATES and not _is_locking(row)
    ]
    if locking := next(filter(_is_locking, sessions), None):  # it waits for a statement that began earlier
        running = [row for row in others if row["Command"] != "Sleep" and _seconds(row) >= _seconds(locking)]
        return _named(running or [locking])
    # The holder has been idle since just before the first write began to wait, unless it runs a backup.
    since = _seconds(waiting[0]) if waiting else 0
    idle = [row for row in reversed(others) if _seconds(row) >= since]
    suspects = idle + [row for row in others if _seconds(row) < since]
    return _named(suspects) if suspects else None


def _is_locking(row: Row) -> bool:
    return str(row["Info"]).lstrip().upper().startswith(_LOCKING)


def _seconds(row: Row) -> int:
    return int(row["Time"] or 0)


def _named(rows: Sequence[Row]) -> LockHolder:
    return LockHolder(0 if rows[1:] else int(rows[0]["Id"]), name_sessions(rows))


def name_sessions(rows: Sequence[Row]) -> str:
    """Name one or more rows of the process list."""
    names = name_list([f"{row['Id']} ({row['User']}@{row['Host']})" for row in rows])
    return f"the sessions {names}" if rows[1:] else f"session {names}"
