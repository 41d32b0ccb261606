"""Finds the sessions that block a replica's SQL thread, or the statements that stop its threads.

A STOP REPLICA that waits for the SQL thread makes every later STOP and START wait too. Those survive a KILL,
and take effect whenever the first one ends, so they must not be sent.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from services.changes.step_errors import StepFailedError
from services.mysql.connection import Row
from services.mysql.errors import StatementError
from services.mysql.open_transactions import read_open_transactions
from services.mysql.session import FencedSession
from services.mysql.statement_kinds import READ_LOCK_STATES
from services.planning.plan import Step

__all__ = [
    "LOCK_WAIT",
    "check_no_waiting_stop",
    "describe_blockers",
    "has_waiting_stop",
    "is_applier",
    "waiting_stops",
]

LOCK_WAIT = re.compile(r"Waiting for .*\block\b")
_STOP_SECONDS = 1.0
"""A STOP REPLICA that has waited this long is unlikely to end soon."""
_CHECK_SECONDS = 0.1
_MAX_LISTED = 3
_LOCK_HOLDERS = (
    "SELECT DISTINCT holder.PROCESSLIST_ID AS id FROM performance_schema.metadata_locks AS wanted "
    "JOIN performance_schema.metadata_locks AS held ON held.OBJECT_TYPE = wanted.OBJECT_TYPE "
    "AND held.OBJECT_SCHEMA <=> wanted.OBJECT_SCHEMA AND held.OBJECT_NAME <=> wanted.OBJECT_NAME "
    "JOIN performance_schema.threads AS waiter ON waiter.THREAD_ID = wanted.OWNER_THREAD_ID "
    "JOIN performance_schema.threads AS holder ON holder.THREAD_ID = held.OWNER_THREAD_ID "
    "WHERE wanted.LOCK_STATUS = 'PENDING' AND held.LOCK_STATUS = 'GRANTED' AND waiter.PROCESSLIST_ID IN ({})"
)


def is_applier(row: Row, session: FencedSession) -> bool:
    if session.dialect.mariadb:  # one that was started under a global read lock has no command of its own yet
        is_starting = row["User"] == "system user" and row["State"] in READ_LOCK_STATES
        return is_starting or row["Command"] in ("Slave_SQL", "Slave_worker")
    return (
        row["User"] == "system user"
        and row["Command"] in ("Connect", "Query")
        and "wsrep" not in str(row["State"])
    )


def waiting_stops(rows: Sequence[Row]) -> list[Row]:
    """Return the STOP statements that wait for the SQL thread."""
    return [
        row
        for row in rows
        if str(row["State"]).startswith("Killing ") and "IO_THREAD" not in str(row["Info"]).upper()
    ]


async def has_waiting_stop(session: FencedSession) -> bool:
    """Return whether a STOP keeps waiting for the SQL thread. A recent one is given time to end."""
    deadline = time.monotonic() + _STOP_SECONDS
    # The process list does not show the channel, and other channels are not affected.
    while not session.several_channels and (stops := waiting_stops(await session.read("SHOW PROCESSLIST"))):
        if time.monotonic() > deadline or any(int(row["Time"]) > _STOP_SECONDS for row in stops):
            return True
        await asyncio.sleep(_CHECK_SECONDS)
    return False


async def check_no_waiting_stop(step: Step, session: FencedSession) -> None:
    if await has_waiting_stop(session):
        raise StepFailedError(step, f"its IO thread cannot be stopped: {await describe_blockers(session)}")


async def describe_blockers(session: FencedSession) -> str:
    """Name the sessions that hold up replication, or return "". Their statements may hold secrets."""
    rows = await session.read("SHOW PROCESSLIST")
    stops = waiting_stops(rows)
    waiting = [row for row in rows if is_applier(row, session) and LOCK_WAIT.match(str(row["State"]))]
    texts = [f"the STOP REPLICA of {_names(stops)} waits for the SQL thread"] if stops else []
    if waiting:
        holders = await _lock_holders(session, [row for row in rows if row not in stops], waiting)
        texts.append(f"the SQL thread is blocked ({waiting[0]['State']}){holders}")
    return ", and ".join(texts)


async def _lock_holders(session: FencedSession, rows: Sequence[Row], waiting: Sequence[Row]) -> str:
    """Name the holders of the lock. Without performance_schema, name the sessions that may hold it."""
    (ours,) = await session.read("SELECT SUBSTRING_INDEX(USER(), '@', 1) AS user")
    clients = [
        row
        for row in rows
        if row["User"] not in ("system user", "event_scheduler")
        and not str(row["Command"]).startswith("Binlog Dump")
        and not LOCK_WAIT.match(str(row["State"]))
    ]
    with suppress(StatementError):
        held = await session.read(_LOCK_HOLDERS.format(", ".join(str(int(row["Id"])) for row in waiting)))
        if holders := [row for row in clients if row["Id"] in {holder["id"] for holder in held}]:
            return f" by {_names(holders)}"
    others = [row for row in clients if row["User"] != ours["user"]]
    suspects = await _likely_holders(session, others, is_global=waiting[0]["State"] in READ_LOCK_STATES)
    return f", probably by {_names(suspects, ' or ')}" if suspects else ""


async def _likely_holders(session: FencedSession, clients: Sequence[Row], *, is_global: bool) -> list[Row]:
    """Order the clients by suspicion. A pool has many idle connections of one user, and a backup has one."""
    per_user = Counter(row["User"] for row in clients)
    ranked = sorted(clients, key=lambda row: (per_user[row["User"]], -int(row["Time"])))
    if is_global:
        return ranked
    transactions, _ = await read_open_transactions(session.read_all)
    in_transaction = {transaction.session for transaction in transactions}
    active = [row for row in clients if row["Id"] in in_transaction or row["Command"] != "Sleep"]
    return sorted(active, key=lambda row: -int(row["Time"])) or ranked  # LOCK TABLES needs neither


def _names(rows: Sequence[Row], separator: str = " and ") -> str:
    listed = sorted(rows[:_MAX_LISTED], key=lambda row: int(row["Id"]))
    names = separator.join(f"session {row['Id']} ({row['User']}@{row['Host']})" for row in listed)
    return names + (f"{separator}others" if len(rows) > _MAX_LISTED else "")
