"""Saves the transactions that only one server has to a binary log file on the leader's host."""

from __future__ import annotations

import asyncio
import re
import secrets
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from services.changes.runner import ChangeRunner
from services.changes.steps.replication_account import ReplicationAccount
from services.host.files import replacing
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry
from services.model.transactions import TransactionSet
from services.mysql.binlogs.binlog_dump import DumpError, DumpResult, dump_transactions, prepare_dump
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError, MySQLError
from services.mysql.privileges import SHOW_GRANTS, is_granted
from services.planning.rejoin.delete_evidence import has_restarted_since

_MAX_BYTES = 256 * 2**20
_CONNECT_SECONDS = 5.0
_SAVE_SECONDS = 600.0
_DRY_RUN_SECONDS = 10.0
_MAX_REMEMBERED_FILES = 200


class SaveError(Exception):
    """Raised when transactions cannot be saved. The message gives the reason."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SavedTransactions:
    server: Instance
    """The server whose binary logs the transactions were read from."""
    failover_uid: str
    gtids: TransactionSet
    dumped: DumpResult
    path: Path | None
    """The file that holds the transactions, or None in a dry run."""

    def has(self, wanted: TransactionSet) -> bool:
        return type(self.gtids) is type(wanted) and self.gtids >= wanted


class TransactionSaver:
    """Saves transactions and remembers the files, so that retried rebuilds do not fill the disk."""

    def __init__(self) -> None:
        self._saved: deque[SavedTransactions] = deque(maxlen=_MAX_REMEMBERED_FILES)

    def find(
        self, wanted: TransactionSet, failover_uid: str, server: Instance | None = None
    ) -> SavedTransactions | None:
        """Find a file of this failover that has the wanted transactions, from ``server`` if one is given."""
        for saved in reversed(self._saved):
            is_same = server is None or (
                saved.server.key == server.key and not has_restarted_since(saved.server, server)
            )
            if (
                is_same
                and saved.failover_uid == failover_uid
                and saved.has(wanted)
                and saved.path
                and saved.path.exists()
            ):
                return saved
        return None

    async def read(
        self,
        server: Instance,
        wanted: TransactionSet,
        failover_uid: str,
        login: Login,
        account: ReplicationAccount | None,
    ) -> SavedTransactions:
        """Return a server's own record of transactions, without saving a new file. Raises SaveError.

        A file that was saved from the server is preferred, because the server may have been rebuilt since.
        """
        for saved in reversed(self._saved):
            if (saved.server.key, saved.failover_uid) == (server.key, failover_uid) and saved.has(wanted):
                return saved
        return await self.save(server, wanted, directory=None, login=login, account=account)

    async def save(
        self,
        server: Instance,
        wanted: TransactionSet,
        *,
        directory: Path | None,
        login: Login,
        failover_uid: str = "",
        account: ReplicationAccount | None = None,
    ) -> SavedTransactions:
        """Save transactions to a new file, or only read them if ``directory`` is None. Raises SaveError."""
        path = None
        try:
            if directory is None:
                dumped = await _dump(server, wanted, (login, account), len, _DRY_RUN_SECONDS)
            else:
                name = re.sub(r"[^\w.-]", "_", f"{server.key}-{re.sub('[-:]', '', utc_now())}")
                path = directory / f"{name}-{secrets.token_hex(2)}.binlog"
                dumped = await _dump_to_file(server, wanted, (login, account), path)
        except (MySQLError, DumpError) as error:
            raise SaveError(str(error)) from None
        except OSError as error:
            raise SaveError(f"SavedTransactionsDirectory: {directory}: {error.strerror}") from None
        saved = SavedTransactions(
            server=server, failover_uid=failover_uid, gtids=wanted, dumped=dumped, path=path
        )
        if path is not None:
            self._saved.append(saved)
        return saved


async def report_saved(
    runner: ChangeRunner, saved: SavedTransactions, key: InstanceKey, cluster: str
) -> None:
    if saved.path is not None:
        gtids = saved.gtids.single_line()[:1000]
        message = f"saved the extra transactions of {key} to {saved.path} on {runner.hostname}: {gtids}"
        entry = AuditEntry(at=utc_now(), type="save-transactions", instance=key, message=message)
        await runner.store.audit.add(entry)
        runner.observer.event("operation", message, key, cluster)


_Accounts = tuple[Login, ReplicationAccount | None]


async def _dump_to_file(
    server: Instance, wanted: TransactionSet, accounts: _Accounts, path: Path
) -> DumpResult:
    """Dump transactions to a temporary file, and rename it to ``path`` once it is complete and synced."""
    await asyncio.to_thread(path.parent.mkdir, mode=0o700, parents=True, exist_ok=True)
    with ExitStack() as stack:
        dumped = await _dump(
            server, wanted, accounts, stack.enter_context(replacing(path)).write, _SAVE_SECONDS
        )
        await asyncio.to_thread(stack.pop_all().close)
    return dumped


async def _dump(
    server: Instance,
    wanted: TransactionSet,
    accounts: _Accounts,
    write: Callable[[bytes], object],
    seconds: float,
) -> DumpResult:
    login, account = accounts
    connection = await Connection.open(server.key, login, timeout=_CONNECT_SECONDS)
    try:
        request = await prepare_dump(connection, wanted)
        (grants,) = await connection.query(SHOW_GRANTS, timeout=_CONNECT_SECONDS)
        # On MariaDB, monitoring and failovers do not need this privilege, so the account often lacks it.
        if account is not None and not is_granted("REPLICATION SLAVE", grants):
            await connection.close()
            try:
                login = login.with_account(account.user, account.password)
                connection = await Connection.open(server.key, login, timeout=_CONNECT_SECONDS)
            except ConnectError:
                raise DumpError("GRANT REPLICATION SLAVE ON *.* to orchestray's account") from None
        return await dump_transactions(
            connection, request, wanted, write, max_bytes=_MAX_BYTES, timeout=seconds
        )
    finally:
        connection.abort()
