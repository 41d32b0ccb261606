"""Fences a server that must no longer accept writes (failover rules 8 and 12).

Setting read_only waits for running statements, and for commits whose semi-sync acknowledgement will never
arrive. Such a commit survives KILL. Only disabling source-side semi-sync releases it, but that would report
success to its client for a transaction that the new master lacks. Hence this order (observed on MySQL 9.7):

1. Issue the SET. While it waits, no new write can start.
2. Kill all client connections. KILL closes the socket before it returns, so clients receive nothing more.
3. Disable semi-sync, but only after all of those connections are gone or marked as killed.

The transactions released in step 3 exist only on this server, and no client saw them succeed.

On MySQL, connections of SYSTEM_USER accounts cannot be killed unless orchestray's account has that privilege.
If such a connection is idle outside a transaction, it has no pending commit and cannot start one, so step 3
proceeds and ``super_read_only`` restricts it afterwards. Otherwise no commit is released, and the error
names the connection and the missing privilege.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from services.model.instance import Instance
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES
from services.mysql.connection import Row
from services.mysql.dialect import dialect_for
from services.mysql.errors import StatementError, advice_for
from services.mysql.session import FencedSession

__all__ = ["accounts_bypassing_read_only", "fence", "is_fenced", "kill_client_sessions", "read_only_warnings"]

_MAX_LISTED = 10

_ATTEMPTS = 3
_POLL_SECONDS = 0.05
_KILLED_SECONDS = 0.1
"""A killed session exits within this time, unless it is waiting for an acknowledgement."""
_UNKNOWN_VARIABLE = 1193
_KILL_DENIED = 1095
_IGNORED_KILL_ERRORS = frozenset({1094, _KILL_DENIED, 3170, 1227})
"""KILL errors to ignore: the session is gone, or belongs to the system or a more privileged account."""
_SESSIONS = "SHOW PROCESSLIST"
"""Avoids information_schema.processlist, which can crash MariaDB (see services/mysql/dialect.py)."""


@dataclass(frozen=True, slots=True)
class _Client:
    """A client connection that has not been killed."""

    id: int
    account: str
    is_idle: bool


async def fence(session: FencedSession, *, step: str) -> None:
    """Set the server read-only and kill its client connections. May raise the same errors as ``act``."""
    for attempt in range(_ATTEMPTS):
        pending_set = asyncio.ensure_future(session.set_read_only(step=step))
        try:
            await asyncio.wait({pending_set}, timeout=_POLL_SECONDS)
            if not pending_set.done():
                await _unblock_read_only(session, pending_set, step)
            await pending_set
            break
        except StatementError as error:  # lock wait timeout (1205)
            if attempt == _ATTEMPTS - 1:
                raise await _detailed_error(session, error, step) from None
        finally:
            pending_set.cancel()
    await kill_client_sessions(session, step=step)


async def _unblock_read_only(session: FencedSession, pending_set: asyncio.Task[None], step: str) -> None:
    """Use a second session to kill the connections and release the commits that block ``pending_set``."""
    second = await session.second_session()
    try:
        while not pending_set.done():
            if await _is_waiting_for_lock(second, session.thread_id):
                killed = await kill_client_sessions(second, step=step)
                await asyncio.wait({pending_set}, timeout=_KILLED_SECONDS)
                if not pending_set.done() and not await _could_report_success(second, killed):
                    await _release_waiting_commits(second, step)
            await asyncio.wait({pending_set}, timeout=_POLL_SECONDS)
    finally:
        await second.close()


async def _is_waiting_for_lock(session: FencedSession, thread_id: int) -> bool:
    return any(
        row["Id"] == thread_id and str(row["State"]).startswith("Waiting for ")
        for row in await session.read(_SESSIONS)
    )


async def _could_report_success(session: FencedSession, killed: Collection[int]) -> bool:
    """Return whether releasing the waiting commits could report success to a client in ``killed``.

    Connections opened after the KILL are ignored, because they cannot start a write.
    """
    left = [client for client in await _clients(session) if client.id in killed]
    if session.dialect.mariadb or any(not client.is_idle for client in left):
        return bool(left)
    return bool(left) and not {client.id for client in left}.isdisjoint(await _ids_in_transaction(session))


async def _ids_in_transaction(session: FencedSession) -> set[int]:
    rows = await session.read("SELECT trx_mysql_thread_id AS id FROM information_schema.innodb_trx")
    return {int(row["id"]) for row in rows}


async def _clients(session: FencedSession) -> list[_Client]:
    (ours,) = await session.read("SELECT CONNECTION_ID() AS id, SUBSTRING_INDEX(USER(), '@', 1) AS user")
    spared = {"system user", "event_scheduler", ours["user"]}
    return [
        _Client(int(row["Id"]), f"{row['User']}@{row['Host']}", row["Command"] == "Sleep")
        for row in await session.read(_SESSIONS)
        if row["User"] not in spared
        and row["Command"] != "Killed"
        and not str(row["Command"]).startswith("Binlog Dump")
    ]


async def _release_waiting_commits(session: FencedSession, step: str) -> None:
    for names in (NEW_NAMES, OLD_NAMES):
        try:
            await session.act(f"SET GLOBAL {names.source_enabled} = 0", step=step)
        except StatementError as error:
            if error.errno != _UNKNOWN_VARIABLE:
                raise


async def kill_client_sessions(
    session: FencedSession, *, step: str, users: Collection[str] | None = None
) -> frozenset[int]:
    """Kill all client connections, or only those of ``users``, and return their IDs."""
    ids = frozenset(
        client.id
        for client in await _clients(session)
        if users is None or client.account.partition("@")[0] in users
    )
    for thread_id in sorted(ids):
        try:
            await session.act(f"KILL {thread_id}", step=step)
        except StatementError as error:
            if error.errno not in _IGNORED_KILL_ERRORS:
                raise
    return ids


async def _detailed_error(session: FencedSession, error: StatementError, step: str) -> StatementError:
    """Retry the KILL, and return the error with a list of the connections that survived it."""
    killed = await kill_client_sessions(session, step=step)
    left = [f"{client.id} ({client.account})" for client in await _clients(session) if client.id in killed]
    if not left:
        return error
    text = f"{error.text}; connections that cannot be killed: {_abridge(left)} ({advice_for(_KILL_DENIED)})"
    return StatementError(error.key, text, error.errno)


def _abridge(names: Sequence[str]) -> str:
    more = len(names) - _MAX_LISTED
    return ", ".join(names[:_MAX_LISTED]) + (f" and {more} more" if more > 0 else "")


def is_fenced(instance: Instance) -> bool:
    """Return whether the server is fully read-only. MariaDB before 12.0.1 has no ``super_read_only``."""
    return instance.read_only and (
        instance.super_read_only or not dialect_for(instance.version).blocks_privileged_writes
    )


async def accounts_bypassing_read_only(session: FencedSession) -> list[Row]:
    """Read the accounts that can write despite ``read_only``. Raise StatementError if access is denied."""
    statement = session.dialect.accounts_ignoring_read_only
    if not statement:
        return []
    # Without this privilege, the next query silently returns only the account's own grants.
    await session.read("SELECT 1 AS one FROM mysql.global_priv LIMIT 1")
    return await session.read(statement)


async def read_only_warnings(session: FencedSession) -> tuple[str, ...]:
    """Return a warning about accounts that bypass ``read_only`` on a server without ``super_read_only``."""
    try:
        rows = await accounts_bypassing_read_only(session)
    except StatementError as error:
        text = "the accounts that bypass read_only are unknown (to list them, grant SELECT ON mysql.*)"
        return (f"{text}: {error.text}",)
    accounts = [str(row["account"]) for row in rows if str(row["account"]).replace("'", "") != row["ours"]]
    if not accounts:
        return ()
    return (f"these accounts can write despite read_only: {_abridge(accounts)}",)
