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
It does so only early in the SET's wait, because after a timeout it is unknown which session leads a group.

On MySQL, connections of SYSTEM_USER accounts cannot be killed unless orchestray's account has that privilege.
If such a connection is idle outside a transaction, it has no pending commit and cannot start one, so step 3
proceeds and ``super_read_only`` restricts it afterwards. Otherwise no commit is released, and the error
names the connection and the missing privilege.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Sequence
from contextlib import aclosing

from services.changes.steps.client_sessions import (
    KILL_DENIED,
    kill_client_sessions,
    kill_sessions,
    list_clients,
)
from services.model.instance import Instance
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES
from services.mysql.clients.exempt_accounts import ExemptAccounts, read_exempt_accounts
from services.mysql.clients.open_transactions import read_open_transactions
from services.mysql.dialect import dialect_for
from services.mysql.errors import ConnectError, StatementError, advice_for
from services.mysql.polling.poll_queries import SEMI_SYNC_VARIABLES
from services.mysql.session import FencedSession

LOCK_COMMITS = "FLUSH TABLES WITH READ LOCK"
_MAX_LISTED = 10

_ATTEMPTS = 3
_POLL_SECONDS = 0.05
_KILLED_SECONDS = 0.1
"""A killed session exits within this time, unless it is waiting for an acknowledgement."""
_RELEASED_SECONDS = 0.4
_SAFE_KILL_SECONDS = 0.6
"""The SET waits for 1 s. The rest of that time is left for the KILLs to reach MariaDB."""


async def fence(session: FencedSession, *, step: str, timeout: float = 1.5) -> None:
    """Set the server read-only and kill its client connections. May raise the same errors as ``act``."""
    async with aclosing(_Unblocker(session, step, timeout)) as unblocker:
        for attempt in range(_ATTEMPTS):
            pending_set = asyncio.ensure_future(session.set_read_only(step=step, timeout=timeout))
            try:
                await unblocker.unblock(pending_set)
                await pending_set
                break
            except StatementError as error:  # lock wait timeout (1205)
                if not pending_set.done():  # the second session has failed; cancelling the SET ends this one
                    raise
                if attempt == _ATTEMPTS - 1:
                    raise await _detailed_error(session, error, unblocker.killed) from None
            finally:
                pending_set.cancel()
    await kill_client_sessions(session, step=step)


async def lock_commits(
    session: FencedSession, helper: FencedSession | None, *, step: str, timeout: float
) -> None:
    """Try once to take a global read lock, which waits for the same sessions as the SET, and ends them alike.

    That is done in ``helper``, or else in a second session. May raise the same errors as ``act``.
    """
    async with aclosing(_Unblocker(session, step, timeout, helper)) as unblocker:

        async def lock() -> None:
            await session.act(LOCK_COMMITS, step=step, timeout=timeout)

        pending_lock = asyncio.ensure_future(lock())
        try:
            await unblocker.unblock(pending_lock)
            await pending_lock
        finally:
            pending_lock.cancel()


class _Unblocker:
    """Kills the connections and releases the commits that block the SET, in a second session."""

    def __init__(
        self, session: FencedSession, step: str, timeout: float, lent: FencedSession | None = None
    ) -> None:
        self._session, self._step, self._timeout = session, step, timeout
        self._second = self._lent = lent
        self.killed: set[int] = set()

    async def unblock(self, pending_set: asyncio.Task[None]) -> None:
        """Return once the SET, which has just been sent, has ended."""
        last_chance = time.monotonic() + _SAFE_KILL_SECONDS
        await asyncio.wait({pending_set}, timeout=_POLL_SECONDS)
        if pending_set.done() or (second := await self._connect(pending_set)) is None:
            return
        killed: frozenset[int] | None = None
        is_released = False  # a second release might still be in effect when the SET times out
        while not pending_set.done():
            if await _is_waiting_for_lock(second, self._session.thread_id):
                if killed is None or not second.dialect.mariadb:
                    clients = await list_clients(second, to_kill=True)
                    if second.dialect.mariadb and time.monotonic() > last_chance:
                        break  # the next attempt needs no login
                    await kill_sessions(second, clients, step=self._step)
                    killed = frozenset(client.id for client in clients)
                    self.killed |= killed
                await asyncio.wait({pending_set}, timeout=_KILLED_SECONDS)
                if not (is_released or pending_set.done() or await _could_report_success(second, killed)):
                    is_released = await _release_waiting_commits(
                        second, pending_set, self._step, self._timeout
                    )
            await asyncio.wait({pending_set}, timeout=_POLL_SECONDS)

    async def _connect(self, pending_set: asyncio.Task[None]) -> FencedSession | None:
        try:
            self._second = self._second or await self._session.second_session()
        except ConnectError:
            if not self._session.uses_admin_port:
                raise
            # Others occupy that port, which admits few connections. Empty the pool for the next attempt.
            await asyncio.wait({pending_set})
            self.killed |= await kill_client_sessions(self._session, step=self._step)
        return self._second

    async def aclose(self) -> None:
        if self._second is not None and self._second is not self._lent:
            await self._second.close()


async def _is_waiting_for_lock(session: FencedSession, thread_id: int) -> bool:
    return any(
        one.id == thread_id and one.state.startswith("Waiting for ") for one in await session.processes()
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
    transactions, _ = await read_open_transactions(session.read_all, needs_all=True)
    return {transaction.session for transaction in transactions}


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


async def _detailed_error(
    session: FencedSession, error: StatementError, killed: Collection[int]
) -> StatementError:
    """Return the error with a list of the connections that have survived a KILL."""
    survivors = (client for client in await list_clients(session) if client.id in killed)
    left = [client.label for client in survivors]
    if not left:
        return error
    text = f"{error.text}; connections that cannot be killed: {_abridge(left)} ({advice_for(KILL_DENIED)})"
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
