"""Implements the store on a SQLite file shared by several processes. Every access is one short transaction.

- A whole transaction (see ``database``) runs in the driver's thread for the connection, because switching
  threads for each statement costs five times the CPU time.
- A process runs its writes serially on one connection, and queued writes are grouped (``grouped_writes``).
  Writes start with BEGIN IMMEDIATE, so another process's write cannot make them fail halfway.
- Reads use separate, read-only connections. With the write-ahead log, reads and writes do not block each
  other, and a read sees the data that was committed when it began.
- Every call returns within its time limit. SQLite waits at most BUSY_LIMIT_SECONDS for another process, and a
  long-running statement interrupts itself. A call on a hung disk is abandoned, and later calls time out
  behind it. A transaction that exceeds its limit rolls back, unless it was already committing, in which case
  the outcome is unknown (StoreTimeoutError).
- With ``synchronous=FULL``, committed data survives a power failure.
"""

from __future__ import annotations

import asyncio
import math
import sqlite3
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from sqlalchemy import URL, Connection, create_engine, event
from sqlalchemy.exc import DBAPIError, SQLAlchemyError
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, create_async_engine
from sqlalchemy.pool import ConnectionPoolEntry, NullPool

from services.store.database import CALL_LIMIT_SECONDS, DeadlineExceededError, Limit, PooledDatabase
from services.store.errors import (
    StoreError,
    StoreRefusedError,
    StoreTimeoutError,
    StoreUnavailableError,
    from_sqlite,
)
from services.store.grouped_writes import GroupedWrites

BUSY_LIMIT_SECONDS = 2.0
_GRACE_SECONDS = 0.25
"""The time that an interrupted statement has to return before the call is abandoned."""
_READERS = 4
_STEPS_BETWEEN_CHECKS = 10_000  # SQLite virtual machine instructions; a few tenths of a millisecond
_LIMIT_CHECK, _CONNECTION = "limit check", "connection"  # keys in a driver connection's info dict


def sqlite_url(driver: str, path: str, mode: str) -> URL:
    """Return the URL of a SQLite file. Mode "rw" requires an existing file, and "rwc" creates it."""
    return URL.create(driver, database=f"file:{quote(path)}", query={"mode": mode, "uri": "true"})


class SQLiteDatabase(PooledDatabase["_Pool"]):
    def __init__(self, path: str, *, read_only: bool = False) -> None:
        super().__init__(
            path,
            read_only=read_only,
            reader=_Pool(_engine(path, size=_READERS, query_only=True), "BEGIN", _READERS),
            writer=_Writer(_engine(path, size=1, query_only=False), "BEGIN IMMEDIATE", 1),
        )

    async def close(self) -> None:
        await self._wait_for_transactions()
        closing = [asyncio.create_task(pool.close()) for pool in (self._reader, self._writer)]
        await asyncio.wait(closing, timeout=CALL_LIMIT_SECONDS)

    async def _run_bounded[T](self, pool: _Pool, work: Callable[[Connection], T], limit_seconds: float) -> T:
        limit = Limit(time.monotonic() + limit_seconds)
        task = self._start_task(pool.run(work, limit))
        # Never cancel the task: that would lose its connection without shortening the wait.
        try:
            await asyncio.wait({task}, timeout=limit_seconds + _GRACE_SECONDS)
        except asyncio.CancelledError:
            limit.deadline = 0.0  # the caller has stopped waiting
            raise
        try:
            result = task.result()
        except (
            DeadlineExceededError,
            asyncio.InvalidStateError,
        ):  # InvalidStateError: the task is still running
            text = f"the store {self.path} did not respond within {limit_seconds:g} s"
            raise pool.set_error(StoreTimeoutError(text)) from None
        except StoreRefusedError:
            pool.last_error = ""
            raise
        except DBAPIError as error:
            raise pool.set_error(from_sqlite(error.orig or error, self.path)) from error
        except SQLAlchemyError as error:
            raise pool.set_error(StoreUnavailableError(f"the store {self.path} failed: {error}")) from error
        pool.last_error = ""
        return result


@dataclass(slots=True)
class _Job[T]:
    run: Callable[[sqlite3.Connection], T]
    result: T = field(init=False)


class _JobConnection(sqlite3.Connection):
    """Runs a `_Job` that is passed as the parameters of ``execute``.

    aiosqlite calls ``execute`` in the connection's thread, so a whole transaction costs one thread switch
    instead of one per statement.
    """

    def execute(self, sql: str, parameters: Any = (), /) -> sqlite3.Cursor:
        if not isinstance(parameters, _Job):
            return super().execute(sql, parameters)
        parameters.result = parameters.run(self)
        return self.cursor()


@dataclass(frozen=True, slots=True)
class _OpenConnection:
    connection: AsyncConnection
    info: dict[str, Any]
    driver: Any


class _Pool:
    """A pool of read or write connections. Callers are served in order of arrival.

    SQLAlchemy's own pool would use more CPU time per transaction than most transactions need.
    """

    def __init__(self, engine: AsyncEngine, begin: str, width: int) -> None:
        self._engine = engine
        self._semaphore = asyncio.Semaphore(width)
        self._idle: list[_OpenConnection] = []
        self.last_error = ""
        self._runner = _TransactionRunner(begin)

    async def run[T](self, work: Callable[[Connection], T], limit: Limit) -> T:
        async with self._semaphore:
            limit.check()
            return await self.transact(work, limit)

    async def transact[T](self, work: Callable[[Connection], T], limit: Limit) -> T:
        pooled = self._idle.pop() if self._idle else await self._connect()
        try:
            job = _Job(lambda raw: self._runner.transact(pooled.info, raw, work, limit))
            await pooled.driver.execute("", job)
            return job.result
        finally:
            self._idle.append(pooled)

    async def _connect(self) -> _OpenConnection:
        connection = await self._engine.connect()
        pooled = await connection.get_raw_connection()
        return _OpenConnection(connection, pooled.info, pooled.driver_connection)

    async def close(self) -> None:
        while self._idle:
            await self._idle.pop().connection.close()
        await self._engine.dispose()

    def set_error(self, error: StoreError) -> StoreError:
        self.last_error = str(error)
        return error


class _Writer(_Pool):
    def __init__(self, engine: AsyncEngine, begin: str, width: int) -> None:
        super().__init__(engine, begin, width)
        self._writes = GroupedWrites(self.transact)

    async def run[T](self, work: Callable[[Connection], T], limit: Limit) -> T:
        return await self._writes.run(work, limit)


class _LimitCheck:
    """Checks the time limit of the connection's current transaction, from the connection's thread.

    An interrupt from another thread would be lost if it arrived between two statements.
    """

    def __init__(self) -> None:
        self.limit = Limit(math.inf)

    def is_expired(self) -> bool:
        return self.limit.left_seconds < 0


class _TransactionRunner:
    """Runs each transaction in its connection's thread. Statements are compiled once per pool."""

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

    def transact[T](
        self, info: dict[str, Any], raw: sqlite3.Connection, work: Callable[[Connection], T], limit: Limit
    ) -> T:
        """Run ``work`` in one transaction on ``raw``. ``info`` holds the state kept for that connection."""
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
        # Disable the driver's implicit transactions: DDL would end them, and reads would run without one.
        connect_args={"isolation_level": None, "timeout": BUSY_LIMIT_SECONDS, "factory": _JobConnection},
        pool_size=size,
        max_overflow=0,
        pool_timeout=CALL_LIMIT_SECONDS,
        pool_reset_on_return=None,  # _TransactionRunner leaves no transaction open
        hide_parameters=True,
    )

    @event.listens_for(engine.sync_engine, "connect")
    def _prepare(dbapi_connection: Any, record: ConnectionPoolEntry) -> None:
        limit_check = record.info[_LIMIT_CHECK] = _LimitCheck()
        dbapi_connection.run_async(
            lambda driver: driver.set_progress_handler(limit_check.is_expired, _STEPS_BETWEEN_CHECKS)
        )
        cursor = dbapi_connection.cursor()
        for pragma in ("foreign_keys=ON", "synchronous=FULL", f"query_only={'ON' if query_only else 'OFF'}"):
            cursor.execute(f"PRAGMA {pragma}")
        cursor.close()

    return engine
