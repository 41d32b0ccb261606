"""Defines the transaction guarantees of the store, on SQLite (``sqlite``) and MySQL or MariaDB (``mysql``).

- A transaction is a plain function that takes a connection. It commits when the function returns, and rolls
  back when it raises. No statement runs outside a transaction. On MySQL the function may be called again
  after a conflict, so it must have no side effects except through its connection.
- Writes are serialized across all processes that share the store. A read sees the data that was committed
  when it began. Reads and writes never block each other, except on NDB, where reading a TEXT column locks
  its row.
- Every call returns within its time limit. If a write is interrupted during its commit, the outcome is
  unknown (StoreTimeoutError).
"""

from __future__ import annotations

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterable, Mapping
from typing import Any, Protocol

from sqlalchemy import Connection, Select

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.store.errors import StorePathError, StoreUnavailableError

CALL_LIMIT_SECONDS = 5.0


class Database(ABC):
    """One process's connections to a store whose schema is already in place."""

    def __init__(self, path: str, *, read_only: bool) -> None:
        self.path = path
        """The file path or ``host:port/database``, as shown in error messages."""
        self.read_only = read_only
        self.on_transaction: Callable[[float, float, str], None] | None = None
        """Called after each transaction with its wait time and duration in seconds, and its error message."""

    @property
    @abstractmethod
    def last_error(self) -> str:
        """Return the error of the last write, or else of the last read. Empty if both succeeded."""

    @abstractmethod
    async def read[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        """Run ``work`` on a consistent snapshot. Raises StoreError."""

    @abstractmethod
    async def write[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        """Run ``work`` in one atomic transaction. Raises StoreError, or any exception from ``work``."""

    async def write_own[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        """Write rows that no other process writes. Unlike ``write``, this need not wait for other writes."""
        return await self.write(work, limit_seconds=limit_seconds)

    async def apart[T](self, work: Callable[[Connection], T], *, limit_seconds: float, writes: bool) -> T:
        """Run a transaction that reads or renews the lease, and so must not queue behind other work."""
        return await (self.write if writes else self.read)(work, limit_seconds=limit_seconds)

    async def keep_ready(self) -> None:  # noqa: B027
        """Keep the write connection open. Call this once per second. Raises StoreError."""

    def watched_among(self, servers: Iterable[Instance]) -> frozenset[InstanceKey]:
        """Return the given servers that the store depends on for writes."""
        return frozenset()

    async def writes(self) -> int | None:
        """Return the write count, which never decreases, or None if it is not kept. Raises StoreError."""
        return None

    async def warning(self) -> str:
        """Return a warning if the tables are stored unsafely, or "" otherwise. Raises StoreError."""
        return ""

    @abstractmethod
    async def close(self) -> None:
        """Wait a limited time for running transactions, then close all connections, abandoning hung ones."""


class StorePart:
    """Base class of the parts of a ``Store``. Each part holds the methods for one subject."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def _read_rows[T](
        self, statement: Select[Any], convert: Callable[[Any], T], values: Mapping[str, Any] | None = None
    ) -> tuple[T, ...]:
        return await self._database.read(
            lambda connection: tuple(map(convert, connection.execute(statement, values)))
        )


class _Pool(Protocol):
    last_error: str


class PooledDatabase[L: _Pool](Database):
    """A database with separate connection pools for reads and writes, so that neither blocks the other."""

    def __init__(self, path: str, *, read_only: bool, reader: L, writer: L) -> None:
        super().__init__(path, read_only=read_only)
        self._reader, self._writer = reader, writer
        self._running: set[asyncio.Task[Any]] = set()
        self.is_closed = False

    @property
    def last_error(self) -> str:
        return self._writer.last_error or self._reader.last_error

    async def read[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        return await self._run_with_metrics(self._reader, work, limit_seconds)

    async def write[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        self._refuse_if_read_only()
        return await self._run_with_metrics(self._writer, work, limit_seconds)

    def _refuse_if_read_only(self) -> None:
        if self.read_only:
            raise StorePathError(f"the store {self.path} was opened in read-only mode")

    async def _run_with_metrics[T](self, pool: L, work: Callable[[Connection], T], limit_seconds: float) -> T:
        on_transaction = self.on_transaction
        if on_transaction is None:
            return await self._run_bounded(pool, work, limit_seconds)
        called = begun = time.monotonic()
        error = ""

        def timed(connection: Connection) -> T:
            nonlocal begun
            begun = time.monotonic()
            return work(connection)

        try:
            return await self._run_bounded(pool, timed, limit_seconds)
        except BaseException as failure:
            error = str(failure) or type(failure).__name__
            raise
        finally:
            on_transaction(begun - called, time.monotonic() - begun, error)

    @abstractmethod
    async def _run_bounded[T](self, pool: L, work: Callable[[Connection], T], limit_seconds: float) -> T: ...

    def _start_task[T](self, transaction: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a transaction as a task that runs to completion, even if the caller stops waiting."""
        if self.is_closed:  # new connections would never be closed
            transaction.close()
            raise StoreUnavailableError(f"the store {self.path} is closed")
        task = asyncio.create_task(transaction)
        self._running.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        self._running.discard(task)
        if not task.cancelled():
            task.exception()  # otherwise asyncio logs the exception if the caller has stopped waiting

    async def _wait_for_transactions(self) -> None:
        self.is_closed = True
        if self._running:
            await asyncio.wait(self._running, timeout=CALL_LIMIT_SECONDS)


class DeadlineExceededError(Exception):
    """The transaction exceeded its time limit and is rolled back."""


class Limit:
    """The deadline of one transaction, on the monotonic clock."""

    def __init__(self, deadline: float) -> None:
        self.deadline = deadline

    @property
    def left_seconds(self) -> float:
        return self.deadline - time.monotonic()

    def check(self) -> None:
        if self.left_seconds < 0:
            raise DeadlineExceededError
