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
from dataclasses import dataclass

from services.changes.step_errors import StepFailedError
from services.changes.steps.lock_proofs import (
    backup_lock_holders,
    eliminated_holder,
    listed_holders,
    may_run_backup,
)
from services.mysql.clients.open_transactions import OpenTransaction, read_open_transactions
from services.mysql.clients.statement_kinds import READ_LOCK_STATES
from services.mysql.connection import Row
from services.mysql.session import FencedSession
from services.planning.plan import Step

LOCK_WAIT = re.compile(r"Waiting for .*\block\b")
_NOT_APPLYING = re.compile(
    r"$|waiting|\w+ has read all|user lock"  # idle, delayed or blocked
    r"|(re)?connecting|checking \w+ version|registering|requesting|queueing",  # an IO thread
    re.IGNORECASE,
)
_USER = "SELECT SUBSTRING_INDEX(USER(), '@', 1) AS user"
_STOP_SECONDS = 1.0
"""A STOP REPLICA that has waited this long is unlikely to end soon."""
_CHECK_SECONDS = 0.1
_MAX_LISTED = 3
_TABLE_LOCK_STATE = "Waiting for table metadata lock"
_LOCKING = re.compile(r"\s*(FLUSH|BACKUP|LOCK\s+INSTANCE)\s", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Blockers:
    text: str = ""
    """What holds up replication, without the sessions' statements, which may hold secrets."""
    kills: str = ""
    """The statements that release the lock, for a person to run."""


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
    """Name the sessions that hold up replication, or return ""."""
    return (await find_blockers(session)).text


async def find_blockers(session: FencedSession) -> Blockers:
    """Find the holders of the lock. Without performance_schema, find the sessions that may hold it."""
    transactions, (rows, (ours,)) = await read_open_transactions(session.read_all, "SHOW PROCESSLIST", _USER)
    stops, waiting = waiting_stops(rows), _waiting_appliers(session, rows, transactions)
    texts = [f"the STOP REPLICA of {name_holders(stops)} waits for the SQL thread"] if stops else []
    if not waiting:
        return Blockers("".join(texts))
    clients = [row for row in rows if _is_client(row) and row not in stops]
    listed = await listed_holders(session, [int(row["Id"]) for row in waiting])
    state = waiting[0]["State"] if LOCK_WAIT.match(str(waiting[0]["State"])) else "Waiting for a row lock"
    if holders := [row for row in clients if row["Id"] in listed]:
        by, kills = f" by {name_holders(holders)}", " and ".join(_kills(holders))
    else:
        others = [
            row for row in clients if row["User"] != ours["user"] and not LOCK_WAIT.match(str(row["State"]))
        ]
        suspects = _likely_holders(others, transactions, is_global=state in READ_LOCK_STATES)
        by = f", probably by {name_holders(suspects, ' or ')}" if suspects else ""
        kills = " or ".join(_kills(suspects)) + (", whichever holds the lock" if suspects[1:] else "")
    return Blockers(", and ".join((*texts, f"the SQL thread is blocked ({state}){by}")), kills)


async def proved_blockers(session: FencedSession, waited: float, *, step: str) -> list[Row]:
    """Return the clients that are proved to block the SQL thread, and to hold no lock of a backup."""
    transactions, (rows, (ours,)) = await read_open_transactions(
        session.read_all, "SHOW FULL PROCESSLIST", _USER, needs_all=True
    )
    waiting = _waiting_appliers(session, rows, transactions)
    # The process list does not show the channel. Under a global lock, no other KILL would help.
    if not waiting or session.several_channels or any(row["State"] in READ_LOCK_STATES for row in waiting):
        return []
    in_transaction = {transaction.session for transaction in transactions}
    clients = [
        row
        for row in rows
        if _is_client(row) and (row["User"] != ours["user"] or row["Id"] in in_transaction)
    ]
    holders = await listed_holders(session, [int(row["Id"]) for row in waiting])
    backups = await backup_lock_holders(session)
    if backups is None:
        if not session.dialect.mariadb or await may_run_backup(session, step=step):
            return []
        # A parallel worker that is still busy could hold the lock too.
        is_stalled = not any(is_applier(row, session) and is_working(row) for row in rows)
        if is_stalled and waiting[0]["State"] == _TABLE_LOCK_STATE:
            holder = await eliminated_holder(session, waiting[0], clients, transactions, waited)
            holders |= {holder} if holder else set()
    holders -= backups or set()
    return [row for row in clients if row["Id"] in holders and not _LOCKING.match(str(row["Info"]))]


def is_working(thread: Row) -> bool:
    """Return whether a replication thread is applying an event, as far as its state shows."""
    return not _NOT_APPLYING.match(str(thread["State"] or ""))


def _waiting_appliers(
    session: FencedSession, rows: Sequence[Row], transactions: Sequence[OpenTransaction]
) -> list[Row]:
    for_rows = {transaction.session for transaction in transactions if transaction.waits_for_lock}
    appliers = (row for row in rows if is_applier(row, session))
    return [row for row in appliers if LOCK_WAIT.match(str(row["State"])) or row["Id"] in for_rows]


def _is_client(row: Row) -> bool:
    is_internal = row["User"] in ("system user", "event_scheduler", "unauthenticated user")
    return not is_internal and not str(row["Command"]).startswith("Binlog Dump")


def _kills(rows: Sequence[Row]) -> list[str]:
    return [f"`KILL {int(row['Id'])}`" for row in rows[:_MAX_LISTED]]


def _likely_holders(
    clients: Sequence[Row], transactions: Sequence[OpenTransaction], *, is_global: bool
) -> list[Row]:
    """Order the clients by suspicion. A pool has many idle connections of one user, and a backup has one."""
    per_user = Counter(row["User"] for row in clients)
    ranked = sorted(clients, key=lambda row: (per_user[row["User"]], -int(row["Time"])))
    if is_global:
        return ranked
    in_transaction = {transaction.session for transaction in transactions}
    active = [row for row in clients if row["Id"] in in_transaction or row["Command"] != "Sleep"]
    return sorted(active, key=lambda row: -int(row["Time"])) or ranked  # LOCK TABLES needs neither


def name_holders(rows: Sequence[Row], separator: str = " and ") -> str:
    listed = sorted(rows[:_MAX_LISTED], key=lambda row: int(row["Id"]))
    names = separator.join(f"session {row['Id']} ({row['User']}@{row['Host']})" for row in listed)
    return names + (f"{separator}others" if len(rows) > _MAX_LISTED else "")
