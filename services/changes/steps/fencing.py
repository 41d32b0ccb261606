"""Closing a server that must not take writes any more (rules 8 and 12).

Read-only comes first. Where that has to wait, the sessions in its way are ended: it waits for statements
that run, and for commits that wait for a semi-sync acknowledgement which will never come. Such a commit
survives the KILL of its session; only switching the source side of semi-sync off frees it, and that would
report "OK" to every client that waits, for a transaction that the new master does not have. So the order is
(seen on MySQL 9.7):

1. the SET is under way and waits: no statement that writes can begin any more;
2. every client session that there is then is killed: its socket is closed before KILL returns, so that
   its client receives nothing any more;
3. only when all of those are gone or killed, semi-sync is switched off.

The transactions of 3 are on this server only, and no client received an "OK" for them.

Some sessions cannot be killed: on MySQL those of accounts with SYSTEM_USER, if orchestray's account lacks it.
One that idles outside a transaction has no commit under way and cannot start one, so step 3 may go ahead, and
``super_read_only`` applies to it afterwards. Otherwise no commit is released, and the error names the session
and the missing privilege.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from services.model.instance import Instance
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES
from services.mysql.dialect import dialect_for
from services.mysql.errors import StatementError, advice_for
from services.mysql.session import ActingSession

__all__ = ["accounts_not_bound", "end_client_sessions", "fence", "is_fenced"]

_NAMED_AT_MOST = 10

_ATTEMPTS = 3
_AT_ONCE_SECONDS = 0.05
_KILLED_SECONDS = 0.1
"""A killed session that does not wait for an acknowledgement is gone by then."""
_UNKNOWN_VARIABLE = 1193
_NOT_OURS = 1095
_NOT_KILLED = frozenset({1094, _NOT_OURS, 3170, 1227})
"""KILL failed: the session has ended, belongs to the system, or to an account with more privileges."""
_SESSIONS = "SHOW PROCESSLIST"
"""Not the table of the same: that can crash MariaDB, see the dialect."""


@dataclass(frozen=True, slots=True)
class _Client:
    """A session that has not been killed."""

    id: int
    account: str
    is_idle: bool


async def fence(session: ActingSession, *, step: str) -> None:
    """Read-only, and its client sessions ended. Raises as acting does."""
    for attempt in range(_ATTEMPTS):
        closing = asyncio.ensure_future(session.set_read_only(step=step))
        try:
            await asyncio.wait({closing}, timeout=_AT_ONCE_SECONDS)
            if not closing.done():
                await _make_way(session, closing, step)
            await closing
            break
        except StatementError as error:  # it waited for too long (1205)
            if attempt == _ATTEMPTS - 1:
                raise await _explained(session, error, step) from None
        finally:
            closing.cancel()
    await end_client_sessions(session, step=step)


async def _make_way(session: ActingSession, closing: asyncio.Task[None], step: str) -> None:
    """While ``closing`` waits in ``session``, end what it waits for, from a session beside it."""
    beside = await session.second_session()
    try:
        while not closing.done():
            if await _waits(beside, session.thread_id):
                ended = await end_client_sessions(beside, step=step)
                await asyncio.wait({closing}, timeout=_KILLED_SECONDS)
                if not closing.done() and not await _could_report_success(beside, ended):
                    await _free_waiting_commits(beside, step)
            await asyncio.wait({closing}, timeout=_AT_ONCE_SECONDS)
    finally:
        await beside.close()


async def _waits(session: ActingSession, thread_id: int) -> bool:
    """Whether that session waits for a lock."""
    return any(
        row["Id"] == thread_id and str(row["State"]).startswith("Waiting for ")
        for row in await session.read(_SESSIONS)
    )


async def _could_report_success(session: ActingSession, ended: Collection[int]) -> bool:
    """Whether releasing the waiting commits could report success to a client of the sessions ``ended``.

    Sessions opened since then do not count: they cannot start a statement that writes.
    """
    left = [client for client in await _clients(session) if client.id in ended]
    if session.dialect.mariadb or any(not client.is_idle for client in left):
        return bool(left)
    return bool(left) and not {client.id for client in left}.isdisjoint(await _in_transaction(session))


async def _in_transaction(session: ActingSession) -> set[int]:
    rows = await session.read("SELECT trx_mysql_thread_id AS id FROM information_schema.innodb_trx")
    return {int(row["id"]) for row in rows}


async def _clients(session: ActingSession) -> list[_Client]:
    (ours,) = await session.read("SELECT CONNECTION_ID() AS id, SUBSTRING_INDEX(USER(), '@', 1) AS user")
    spared = {"system user", "event_scheduler", ours["user"]}
    return [
        _Client(int(row["Id"]), f"{row['User']}@{row['Host']}", row["Command"] == "Sleep")
        for row in await session.read(_SESSIONS)
        if row["User"] not in spared
        and row["Command"] != "Killed"
        and not str(row["Command"]).startswith("Binlog Dump")
    ]


async def _free_waiting_commits(session: ActingSession, step: str) -> None:
    for names in (NEW_NAMES, OLD_NAMES):
        try:
            await session.act(f"SET GLOBAL {names.source_enabled} = 0", step=step)
        except StatementError as error:
            if error.errno != _UNKNOWN_VARIABLE:
                raise


async def end_client_sessions(
    session: ActingSession, *, step: str, users: Collection[str] | None = None
) -> frozenset[int]:
    """Kill every client session that there is, or those of ``users``. Returns their numbers."""
    ids = frozenset(
        client.id
        for client in await _clients(session)
        if users is None or client.account.partition("@")[0] in users
    )
    for thread_id in sorted(ids):
        try:
            await session.act(f"KILL {thread_id}", step=step)
        except StatementError as error:
            if error.errno not in _NOT_KILLED:
                raise
    return ids


async def _explained(session: ActingSession, error: StatementError, step: str) -> StatementError:
    """The error with the sessions that could not be killed."""
    ended = await end_client_sessions(session, step=step)
    left = [f"{one.id} ({one.account})" for one in await _clients(session) if one.id in ended]
    if not left:
        return error
    text = f"{error.text}; connections that cannot be killed: {_listed(left)} ({advice_for(_NOT_OURS)})"
    return StatementError(error.key, text, error.errno)


def _listed(names: Sequence[str]) -> str:
    more = len(names) - _NAMED_AT_MOST
    return ", ".join(names[:_NAMED_AT_MOST]) + (f" and {more} more" if more > 0 else "")


def is_fenced(instance: Instance) -> bool:
    """As far as such a server can be: MariaDB before 12.0.1 has nothing like ``super_read_only``."""
    return instance.read_only and (
        instance.super_read_only or not dialect_for(instance.version).stops_privileged
    )


async def accounts_not_bound(session: ActingSession) -> tuple[str, ...]:
    """A finding, where there is no ``super_read_only``: the accounts that ``read_only`` does not bind."""
    statement = session.dialect.accounts_ignoring_read_only
    if not statement:
        return ()
    try:
        # An account that may not read this gets only its own privileges, without an error.
        await session.read("SELECT 1 AS one FROM mysql.global_priv LIMIT 1")
        rows = await session.read(statement)
    except StatementError as error:
        text = "the accounts that bypass read_only are unknown: grant SELECT ON mysql.*"
        return (f"{text}: {error.text}",)
    accounts = [str(row["account"]) for row in rows if str(row["account"]).replace("'", "") != row["ours"]]
    if not accounts:
        return ()
    return (f"read_only does not keep these accounts from writing: {_listed(accounts)}",)
