"""Fences a server that must no longer accept writes (failover rules 8 and 12).

Setting read_only waits for running statements, and for commits whose semi-sync acknowledgement will never
arrive. Such a commit survives KILL. Only disabling source-side semi-sync releases it, but that would report
success to its client for a transaction that the new master lacks. Hence this order (observed on MySQL 9.7):

1. Issue the SET. While it waits, no new write can start.
2. Kill all client connections. KILL closes the socket before it returns, so clients receive nothing more.
3. Disable semi-sync, but only after all of those connections are gone or marked as killed.

The transactions released in step 3 exist only on this server, and no client saw them succeed. If the SET
times out, clients can write again. So step 3 waits while a killed statement is rolling back, which can take
minutes, and is undone if the SET still does not finish.

On MariaDB, one session waits for a whole group of commits, and later groups queue behind it. A KILL does end
that wait, and the others in the group then report success. Step 2 therefore kills the waiting session last.

On MySQL, connections of SYSTEM_USER accounts cannot be killed unless orchestray's account has that privilege.
If such a connection is idle outside a transaction, it has no pending commit and cannot start one, so step 3
proceeds and ``super_read_only`` restricts it afterwards. Otherwise no commit is released, and the error
names the connection and the missing privilege.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from services.model.commit_wait import WAITING_STATES, WaitCause
from services.model.instance import Instance
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES
from services.mysql.dialect import dialect_for
from services.mysql.errors import ConnectError, StatementError, advice_for
from services.mysql.exempt_accounts import ExemptAccounts, read_exempt_accounts
from services.mysql.open_transactions import read_open_transactions
from services.mysql.poll_queries import SEMI_SYNC_VARIABLES
from services.mysql.session import FencedSession
from services.mysql.statement_kinds import READ_LOCK_STATES, changes_replication, is_foreign_write, is_read

__all__ = [
    "WAITING_COMMITS",
    "Client",
    "exempt_accounts_on",
    "fence",
    "is_fenced",
    "kill_client_sessions",
    "kill_dump_threads",
    "kill_sessions",
    "kill_waiting_writers",
    "list_clients",
    "read_only_warnings",
]

WAITING_COMMITS = r"SHOW GLOBAL STATUS LIKE 'Rpl\_semi\_sync\_%\_wait\_sessions'"
_MAX_LISTED = 10

_ATTEMPTS = 3
_POLL_SECONDS = 0.05
_KILLED_SECONDS = 0.1
"""A killed session exits within this time, unless it is waiting for an acknowledgement."""
_RELEASED_SECONDS = 0.4
_NO_SUCH_THREAD, _KILL_DENIED = 1094, 1095
_IGNORED_KILL_ERRORS = frozenset({_NO_SUCH_THREAD, _KILL_DENIED, 3170, 1227})
"""KILL errors to ignore: the session is gone, or belongs to the system or a more privileged account."""
_COMMITTING: Mapping[WaitCause | None, int] = {WaitCause.SERVER: 1, WaitCause.ACKNOWLEDGEMENT: 2}
"""The order in which MariaDB's committing sessions are killed, after all others."""
_SESSIONS = "SHOW PROCESSLIST"
"""Avoids information_schema.processlist, which can crash MariaDB (see services/mysql/dialect.py)."""


@dataclass(frozen=True, slots=True)
class Client:
    """A client connection that has not been killed."""

    id: int
    user: str
    host: str
    is_idle: bool
    is_writing: bool
    commit_wait: WaitCause | None
    waits_for_read_lock: bool
    """Whether a global read lock holds up its statement, unless that only configures replication."""


async def fence(session: FencedSession, *, step: str, timeout: float = 1.5) -> None:
    """Set the server read-only and kill its client connections. May raise the same errors as ``act``."""
    killed: set[int] = set()
    for attempt in range(_ATTEMPTS):
        pending_set = asyncio.ensure_future(session.set_read_only(step=step, timeout=timeout))
        try:
            await asyncio.wait({pending_set}, timeout=_POLL_SECONDS)
            if not pending_set.done():
                killed |= await _unblock_read_only(session, pending_set, step, timeout)
            await pending_set
            break
        except StatementError as error:  # lock wait timeout (1205)
            if not pending_set.done():  # the second session has failed, and cancelling the SET ends this one
                raise
            if attempt == _ATTEMPTS - 1:
                raise await _detailed_error(session, error, killed) from None
        finally:
            pending_set.cancel()
    await kill_client_sessions(session, step=step)


async def _unblock_read_only(
    session: FencedSession, pending_set: asyncio.Task[None], step: str, timeout: float
) -> frozenset[int]:
    """Kill the connections and release the commits that block ``pending_set``. Return the last IDs killed."""
    try:
        second = await session.second_session()
    except ConnectError:
        if not session.uses_admin_port:
            raise
        # Others occupy that port, which admits few connections. Empty the pool for the next attempt.
        await asyncio.wait({pending_set})
        return await kill_client_sessions(session, step=step)
    killed: frozenset[int] = frozenset()
    is_released = False  # a second release might still be in effect when the SET times out
    try:
        while not pending_set.done():
            if await _is_waiting_for_lock(second, session.thread_id):
                killed = await kill_client_sessions(second, step=step)
                await asyncio.wait({pending_set}, timeout=_KILLED_SECONDS)
                if not (is_released or pending_set.done() or await _could_report_success(second, killed)):
                    is_released = await _release_waiting_commits(second, pending_set, step, timeout)
            await asyncio.wait({pending_set}, timeout=_POLL_SECONDS)
    finally:
        await second.close()
    return killed


async def _is_waiting_for_lock(session: FencedSession, thread_id: int) -> bool:
    return any(
        row["Id"] == thread_id and str(row["State"]).startswith("Waiting for ")
        for row in await session.read(_SESSIONS)
    )


async def _could_report_success(session: FencedSession, killed: Collection[int]) -> bool:
    """Return whether releasing the waiting commits could report success to a client in ``killed``.

    Connections opened after the KILL are ignored, because they cannot start a write.
    """
    left = [client for client in await list_clients(session) if client.id in killed]
    if session.dialect.mariadb or any(not client.is_idle for client in left):
        return bool(left)
    return bool(left) and not {client.id for client in left}.isdisjoint(await _ids_in_transaction(session))


async def _ids_in_transaction(session: FencedSession) -> set[int]:
    transactions, _ = await read_open_transactions(session.read_all)
    return {transaction.session for transaction in transactions}


async def list_clients(session: FencedSession) -> list[Client]:
    """List the connections of other programs. One that shares our user is recognized only while it writes."""
    (ours,), rows = await session.read_all("SELECT SUBSTRING_INDEX(USER(), '@', 1) AS user", _SESSIONS)
    return [
        Client(
            id=int(row["Id"]),
            user=str(row["User"]),
            host=str(row["Host"]),
            is_idle=row["Command"] == "Sleep",
            is_writing=bool(row["Info"]) and not is_read(str(row["Info"])),
            commit_wait=WAITING_STATES.get(str(row["State"]).lower()),
            waits_for_read_lock=row["State"] in READ_LOCK_STATES
            and not changes_replication(str(row["Info"])),
        )
        for row in rows
        if row["User"] not in ("system user", "event_scheduler")
        and (row["User"] != ours["user"] or is_foreign_write(str(row["Info"]), str(row["State"])))
        and row["Command"] != "Killed"
        and not str(row["Command"]).startswith("Binlog Dump")
    ]


async def _release_waiting_commits(
    session: FencedSession, pending_set: asyncio.Task[None], step: str, timeout: float
) -> bool:
    """Disable source-side semi-sync, for good only if ``pending_set`` succeeds. Return whether it did so."""
    transactions, (variables,) = await read_open_transactions(session.read_all, SEMI_SYNC_VARIABLES)
    enabled = {str(row["Variable_name"]) for row in variables if row["Value"] == "ON"}
    names = enabled & {NEW_NAMES.source_enabled, OLD_NAMES.source_enabled}
    if any(transaction.undoes_statement for transaction in transactions) or not names or pending_set.done():
        return False
    await session.act(*(f"SET GLOBAL {name} = 0" for name in names), step=step, timeout=timeout)
    await asyncio.wait({pending_set}, timeout=_RELEASED_SECONDS)
    if not pending_set.done() or pending_set.exception() is not None:
        await session.act(*(f"SET GLOBAL {name} = 1" for name in names), step=step, timeout=timeout)
    return True


async def kill_client_sessions(session: FencedSession, *, step: str) -> frozenset[int]:
    """Kill all client connections, and return their IDs."""
    clients = await list_clients(session)
    await kill_sessions(session, clients, step=step)
    return frozenset(client.id for client in clients)


async def kill_dump_threads(session: FencedSession, *, step: str) -> list[str]:
    """Disconnect the readers of the binary log, and return their accounts."""
    rows = [row for row in await session.read(_SESSIONS) if str(row["Command"]).startswith("Binlog Dump")]
    await _kill(session, (int(row["Id"]) for row in rows), step)
    return [f"{row['User']}@{row['Host']}" for row in rows]


async def kill_sessions(session: FencedSession, clients: Iterable[Client], *, step: str) -> None:
    """Kill idle connections last: their locks keep the waiting statements from committing meanwhile."""
    ordered = sorted(clients, key=lambda client: (client.is_idle, client.id))
    if session.dialect.mariadb and any(client.commit_wait in _COMMITTING for client in ordered):
        await _kill_commit_groups(session, ordered, step)
    else:
        await _kill(session, (client.id for client in ordered), step)


async def _kill_commit_groups(mariadb: FencedSession, clients: Sequence[Client], step: str) -> None:
    """Kill the session that waits for a replica last, and only if no KILL was denied.

    One statement does it all, because once the SET has timed out, a new commit could join a killed group.
    """
    ordered = sorted(clients, key=lambda client: _COMMITTING.get(client.commit_wait, 0))
    kills = "".join(f"KILL {client.id}; " for client in ordered)
    await mariadb.act(
        f"BEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR {_NO_SUCH_THREAD} BEGIN END; "
        f"DECLARE EXIT HANDLER FOR {_KILL_DENIED} BEGIN END; {kills}END",
        step=step,
    )


async def _kill(session: FencedSession, thread_ids: Iterable[int], step: str) -> None:
    for thread_id in thread_ids:
        try:
            await session.act(f"KILL {thread_id}", step=step)
        except StatementError as error:
            if error.errno not in _IGNORED_KILL_ERRORS:
                raise


async def kill_waiting_writers(session: FencedSession, *, step: str) -> None:
    """Kill the connections that run a write while a commit waits for a semi-sync replica."""
    if any(int(row["Value"]) for row in await session.read(WAITING_COMMITS)):
        writers = [client for client in await list_clients(session) if client.is_writing]
        await kill_sessions(session, writers, step=step)


async def _detailed_error(
    session: FencedSession, error: StatementError, killed: Collection[int]
) -> StatementError:
    """Return the error with a list of the connections that have survived a KILL."""
    survivors = (client for client in await list_clients(session) if client.id in killed)
    left = [f"{client.id} ({client.user}@{client.host})" for client in survivors]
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


async def exempt_accounts_on(session: FencedSession) -> ExemptAccounts:
    return await read_exempt_accounts(session.dialect, session.read_all)


async def read_only_warnings(session: FencedSession) -> tuple[str, ...]:
    """Return a warning about accounts that bypass ``read_only`` on a server without ``super_read_only``."""
    return tuple(filter(None, [(await exempt_accounts_on(session)).warning]))
