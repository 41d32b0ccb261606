"""One SQLite file, used by several processes: every access is one short transaction of bounded time.

The rules it keeps:

- A transaction (see ``database``) runs as a whole in the thread that the driver has for the connection:
  changing threads for each statement took five times the processor time.
- Writes of a process go over one connection, one transaction after another, and those that wait go together
  (``grouped_writes``). They begin with BEGIN IMMEDIATE, so that a transaction that began cannot fail halfway
  because another process wrote in between. Reads have their own connections, which can do nothing else; with
  a write-ahead log they neither wait for writes nor delay them, and see what was committed when they began.
- Every call ends within its limit: SQLite waits at most BUSY_LIMIT_SECONDS for another process; a
  statement that computes for too long stops itself; a call on a disk that hangs is abandoned, and later
  calls time out behind it. A transaction that finds its limit passed rolls back, but one that was
  committing may have done so: the outcome is not known (StoreTimeoutError).
- ``synchronous=FULL``: what was committed survives the loss of power.
"""

from __future__ import annotations

import asyncio
import math
import sqlite3
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar
from urllib.parse import quote

from sqlalchemy import URL, Connection, create_engine, event
from sqlalchemy.exc import DBAPIError, SQLAlchemyError
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, create_async_engine
from sqlalchemy.pool import ConnectionPoolEntry, NullPool

from services.store.database import CALL_LIMIT_SECONDS, Limit, PooledDatabase, TooLateError
from services.store.errors import (
    StoreError,
    StoreRefusedError,
    StoreTimeoutError,
    StoreUnavailableError,
    from_sqlite,
)
from services.store.grouped_writes import GroupedWrites

__all__ = ["BUSY_LIMIT_SECONDS", "SQLiteDatabase", "sqlite_url"]

T = TypeVar("T")

BUSY_LIMIT_SECONDS = 2.0
_GRACE_SECONDS = 0.25
"""Time for a statement that stops itself to return, before its call gives up."""
_READERS = 4
_STEPS_BETWEEN_LOOKS = 10_000  # of SQLite's virtual machine; some tenths of a millisecond
_LIMIT_CHECK, _CONNECTION = "limit check", "connection"  # keys of what belongs to a driver connection


def sqlite_url(driver: str, path: str, mode: str) -> URL:
    """The address of a file; ``mode`` is SQLite's: rw opens only what is there, rwc creates too."""
    return URL.create(driver, database=f"file:{quote(path)}", query={"mode": mode, "uri": "true"})


class SQLiteDatabase(PooledDatabase["_Pool"]):
    """The connections of one process to the store's file, whose schema is ready."""

    def __init__(self, path: str, *, read_only: bool = False) -> None:
        super().__init__(
            path,
            read_only=read_only,
            reader=_Pool(_engine(path, size=_READERS, query_only=True), "BEGIN", _READERS),
            writer=_Writer(_engine(path, size=1, query_only=False), "BEGIN IMMEDIATE", 1),
        )

    async def close(self) -> None:
        await self._await_under_way()
        closing = [asyncio.create_task(pool.close()) for pool in (self._reader, self._writer)]
        await asyncio.wait(closing, timeout=CALL_LIMIT_SECONDS)

    async def _within(self, pool: _Pool, work: Callable[[Connection], T], limit_seconds: float) -> T:
        limit = Limit(time.monotonic() + limit_seconds)
        task = self._begin(pool.run(work, limit))
        # The task is never cancelled: its connection would be lost, and the wait for it not shorter.
        try:
            await asyncio.wait({task}, timeout=limit_seconds + _GRACE_SECONDS)
        except asyncio.CancelledError:
            limit.deadline = 0.0  # its caller does not wait any more
            raise
        try:
            result = task.result()
        except (TooLateError, asyncio.InvalidStateError):  # the latter: it has no result yet
            text = f"the store {self.path} did not respond within {limit_seconds:g} s"
            raise pool.failed(StoreTimeoutError(text)) from None
        except StoreRefusedError:
            pool.last_error = ""
            raise
        except DBAPIError as error:
            raise pool.failed(from_sqlite(error.orig or error, self.path)) from error
        except SQLAlchemyError as error:
            raise pool.failed(StoreUnavailableError(f"the store {self.path} failed: {error}")) from error
        pool.last_error = ""
        return result


@dataclass(slots=True)
class _Job(Generic[T]):
    run: Callable[[sqlite3.Connection], T]
    result: T = field(init=False)


class _JobConnection(sqlite3.Connection):
    """Runs a `_Job` that is passed as the parameters of ``execute``.

    aiosqlite calls ``execute`` in the connection's thread. A whole transaction thus costs one switch of
    threads instead of one for each statement.
    """

    def execute(self, sql: str, parameters: Any = (), /) -> sqlite3.Cursor:
        if not isinstance(parameters, _Job):
            return super().execute(sql, parameters)
        parameters.result = parameters.run(self)
        return self.cursor()


@dataclass(frozen=True, slots=True)
class _Open:
    """A connection, what is remembered of it, and the driver's own."""

    connection: AsyncConnection
    info: dict[str, Any]
    driver: Any


class _Pool:
    """Connections for reads or for writes. Callers are served in order.

    The engine's own pool would take more processor time for each transaction than most transactions.
    """

    def __init__(self, engine: AsyncEngine, begin: str, width: int) -> None:
        self._engine = engine
        self._turns = asyncio.Semaphore(width)
        self._idle: list[_Open] = []
        self.last_error = ""
        self._runner = _TransactionRunner(begin)

    async def run(self, work: Callable[[Connection], T], limit: Limit) -> T:
        async with self._turns:
            limit.check()
            return await self.transact(work, limit)

    async def transact(self, work: Callable[[Connection], T], limit: Limit) -> T:
        used = self._idle.pop() if self._idle else await self._connected()
        try:
            job = _Job(lambda raw: self._runner.transact(used.info, raw, work, limit))
            await used.driver.execute("", job)
            return job.result
        finally:
            self._idle.append(used)

    async def _connected(self) -> _Open:
        connection = await self._engine.connect()
        pooled = await connection.get_raw_connection()
        return _Open(connection, pooled.info, pooled.driver_connection)

    async def close(self) -> None:
        while self._idle:
            await self._idle.pop().connection.close()
        await self._engine.dispose()

    def failed(self, error: StoreError) -> StoreError:
        self.last_error = str(error)
        return error


class _Writer(_Pool):
    def __init__(self, engine: AsyncEngine, begin: str, width: int) -> None:
        super().__init__(engine, begin, width)
        self._writes = GroupedWrites(self.transact)

    async def run(self, work: Callable[[Connection], T], limit: Limit) -> T:
        return await self._writes.run(work, limit)


class _LimitCheck:
    """Checks the limit of the transaction that has the connection, in the connection's thread.

    An interruption from outside would be lost if it came between two statements.
    """

    def __init__(self) -> None:
        self.limit = Limit(math.inf)

    def is_over(self) -> bool:
        return self.limit.left_seconds < 0


class _TransactionRunner:
    """Runs transactions in the thread of their connection. Statements are compiled once for all of a pool."""

    def __init__(self, begin: str) -> None:
        self._local = threading.local()
        self._engine = create_engine(
            "sqlite://",
            creator=lambda: self._local.raw,
            poolclass=NullPool,
            pool_reset_on_return=None,
            hide_parameters=True,
        )

        @event.listens_for(self._engine, "begin")
        def _begin(connection: Connection) -> None:
            connection.exec_driver_sql(begin)

    def transact(
        self, info: dict[str, Any], raw: sqlite3.Connection, work: Callable[[Connection], T], limit: Limit
    ) -> T:
        """``info`` is what is remembered of the connection ``raw``."""
        info[_LIMIT_CHECK].limit = limit
        if _CONNECTION not in info:
            self._local.raw = raw
            info[_CONNECTION] = self._engine.connect()
        with info[_CONNECTION].begin() as transaction:
            result = work(transaction.connection)
            limit.check()
        return result


def _engine(path: str, *, size: int, query_only: bool) -> AsyncEngine:
    engine = create_async_engine(
        sqlite_url("sqlite+aiosqlite", path, "rw"),
        # None: the driver begins nothing by itself, or DDL would end a transaction and reads have none
        connect_args={"isolation_level": None, "timeout": BUSY_LIMIT_SECONDS, "factory": _JobConnection},
        pool_size=size,
        max_overflow=0,
        pool_timeout=CALL_LIMIT_SECONDS,
        pool_reset_on_return=None,  # _TransactionRunner leaves nothing open
        hide_parameters=True,
    )

    @event.listens_for(engine.sync_engine, "connect")
    def _prepare(dbapi_connection: Any, record: ConnectionPoolEntry) -> None:
        limit_check = record.info[_LIMIT_CHECK] = _LimitCheck()
        dbapi_connection.run_async(
            lambda driver: driver.set_progress_handler(limit_check.is_over, _STEPS_BETWEEN_LOOKS)
        )
        cursor = dbapi_connection.cursor()
        for pragma in ("foreign_keys=ON", "synchronous=FULL", f"query_only={'ON' if query_only else 'OFF'}"):
            cursor.execute(f"PRAGMA {pragma}")
        cursor.close()

    return engine
