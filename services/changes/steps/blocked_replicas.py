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
from services.mysql.clients.processes import (
    FULL_PROCESS_LIST,
    OWN_USER,
    PROCESS_LIST,
    Process,
    parse_processes,
)
from services.mysql.session import FencedSession
from services.planning.plan import Step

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


def waiting_stops(processes: Sequence[Process]) -> list[Process]:
    """Return the STOP statements that wait for the SQL thread."""
    return [
        one for one in processes if one.is_stopping_replication and "IO_THREAD" not in one.statement.upper()
    ]


async def has_waiting_stop(session: FencedSession) -> bool:
    """Return whether a STOP keeps waiting for the SQL thread. A recent one is given time to end."""
    deadline = time.monotonic() + _STOP_SECONDS
    # The process list does not show the channel, and other channels are not affected.
    while not session.several_channels and (stops := waiting_stops(await session.processes())):
        if time.monotonic() > deadline or any(stop.seconds > _STOP_SECONDS for stop in stops):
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
    transactions, (rows, (ours,)) = await read_open_transactions(session.read_all, PROCESS_LIST, OWN_USER)
    processes = parse_processes(rows)
    stops, waiting = waiting_stops(processes), _waiting_appliers(session, processes, transactions)
    texts = [f"the STOP REPLICA of {name_holders(stops)} waits for the SQL thread"] if stops else []
    if not waiting:
        return Blockers("".join(texts))
    clients = [one for one in processes if one.is_client and one not in stops]
    listed = await listed_holders(session, [applier.id for applier in waiting])
    state = waiting[0].state if waiting[0].waits_for_lock else "Waiting for a row lock"
    if holders := [client for client in clients if client.id in listed]:
        by, kills = f" by {name_holders(holders)}", " and ".join(_kills(holders))
    else:
        others = [client for client in clients if client.user != ours["user"] and not client.waits_for_lock]
        suspects = _likely_holders(others, transactions, is_global=waiting[0].waits_for_read_lock)
        by = f", probably by {name_holders(suspects, ' or ')}" if suspects else ""
        kills = " or ".join(_kills(suspects)) + (", whichever holds the lock" if suspects[1:] else "")
    return Blockers(", and ".join((*texts, f"the SQL thread is blocked ({state}){by}")), kills)


async def proved_blockers(session: FencedSession, waited: float, *, step: str) -> list[Process]:
    """Return the clients that are proved to block the SQL thread, and to hold no lock of a backup."""
    transactions, (rows, (ours,)) = await read_open_transactions(
        session.read_all, FULL_PROCESS_LIST, OWN_USER, needs_all=True
    )
    processes = parse_processes(rows)
    waiting = _waiting_appliers(session, processes, transactions)
    # The process list does not show the channel. Under a global lock, no other KILL would help.
    if not waiting or session.several_channels or any(applier.waits_for_read_lock for applier in waiting):
        return []
    in_transaction = {transaction.session for transaction in transactions}
    clients = [
        one for one in processes if one.is_client and (one.user != ours["user"] or one.id in in_transaction)
    ]
    holders = await listed_holders(session, [applier.id for applier in waiting])
    backups = await backup_lock_holders(session)
    if backups is None:
        if not session.dialect.mariadb or await may_run_backup(session, step=step):
            return []
        # A parallel worker that is still busy could hold the lock too.
        is_stalled = not any(one.is_applier(mariadb=True) and one.is_applying for one in processes)
        if is_stalled and waiting[0].state == _TABLE_LOCK_STATE:
            holder = await eliminated_holder(session, waiting[0], clients, transactions, waited)
            holders |= {holder} if holder else set()
    holders -= backups or set()
    return [client for client in clients if client.id in holders and not _LOCKING.match(client.statement)]


def _waiting_appliers(
    session: FencedSession, processes: Sequence[Process], transactions: Sequence[OpenTransaction]
) -> list[Process]:
    for_rows = {transaction.session for transaction in transactions if transaction.waits_for_lock}
    appliers = (one for one in processes if one.is_applier(mariadb=session.dialect.mariadb))
    return [applier for applier in appliers if applier.waits_for_lock or applier.id in for_rows]


def _kills(clients: Sequence[Process]) -> list[str]:
    return [f"`KILL {client.id}`" for client in clients[:_MAX_LISTED]]


def _likely_holders(
    clients: Sequence[Process], transactions: Sequence[OpenTransaction], *, is_global: bool
) -> list[Process]:
    """Order the clients by suspicion. A pool has many idle connections of one user, and a backup has one."""
    per_user = Counter(client.user for client in clients)
    ranked = sorted(clients, key=lambda client: (per_user[client.user], -client.seconds))
    if is_global:
        return ranked
    in_transaction = {transaction.session for transaction in transactions}
    active = [client for client in clients if client.id in in_transaction or not client.is_idle]
    return sorted(active, key=lambda client: -client.seconds) or ranked  # LOCK TABLES needs neither


def name_holders(clients: Sequence[Process], separator: str = " and ") -> str:
    names = separator.join(f"session {client.label}" for client in sorted(clients[:_MAX_LISTED]))
    return names + (f"{separator}others" if len(clients) > _MAX_LISTED else "")
