"""The store on a MySQL or MariaDB server that several nodes may share.

The rules it keeps, beside those of ``database``:

- Every write begins by incrementing a counter in one row, the guard. On one server that is a lock: writes
  follow one another, and each sees all earlier ones. Where several servers accept writes (Galera, Group
  Replication), two writes that did not see each other conflict in that row, and one is rolled back: a write
  that commits has seen all earlier ones, on whatever server. ``write_own`` and ``apart`` do without, each in
  a session of its own.
- If the server is distant, limits grow with the round trip, waiting writes share a transaction, and
  statements share packets (``mysql_pipeline``).
- A transaction that was rolled back (deadlock, failed certification, lock wait time-out) is repeated, a
  bounded number of times and within the limit of the call (``mysql_retries``). So is one whose session had
  ended, or led to a server that is not an active member of its cluster.
- A call that reaches its limit has its session's socket shut down, so that no thread hangs with the
  server. There are as many threads as sessions, a few.
- No transaction goes on after a failed statement, and none has savepoints: NDB has no partial rollback.
- Every statement is one that ``binlog_format=STATEMENT`` replicates safely.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar

from sqlalchemy import Connection

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.store.backend import MySQLBackend
from services.store.database import CALL_LIMIT_SECONDS, Limit, PooledDatabase, TooLateError
from services.store.errors import (
    StoreBusyError,
    StoreError,
    StoreRefusedError,
    StoreTimeoutError,
    StoreUnavailableError,
)
from services.store.grouped_writes import GroupedWrites
from services.store.mysql_pool import Call, Pool, Route, touch
from services.store.mysql_session import READER_IDLE_SECONDS, WRITER_IDLE_SECONDS
from services.store.ndb import warning_in

__all__ = ["GUARD_TABLE", "MySQLDatabase"]

T = TypeVar("T")

GUARD_TABLE = "orchestray_writes"
"""Made with the schema, but no part of it, like the table with the schema's version."""
_GRACE_SECONDS = 0.25
_READERS = 4
_ROUND_TRIPS_PER_CALL = 40
_UNUSED_SECONDS = 0.5
_COUNT_WRITES = (  # renewals of the lease do not increment the guard
    f"SELECT (SELECT COALESCE(SUM(writes), 0) FROM {GUARD_TABLE}) + "  # noqa: S608
    "(SELECT COALESCE(SUM(counter), 0) FROM lease)"
)
_BEGIN_READ = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY"
_BEGIN_OWN = "START TRANSACTION"
_BEGIN_WRITE = (
    f"INSERT INTO {GUARD_TABLE} (id, writes) VALUES (1, 1) "  # noqa: S608
    "ON DUPLICATE KEY UPDATE writes = writes + 1"
)


class MySQLDatabase(PooledDatabase[Pool]):
    """``prepare`` checks or creates the schema, if that has not been done: before the first transaction."""

    def __init__(
        self,
        backend: MySQLBackend,
        *,
        read_only: bool = False,
        prepare: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._route = route = Route()
        readers = max(1, min(_READERS, backend.connections - 1))
        super().__init__(
            backend.name,
            read_only=read_only,
            reader=Pool(backend, route, _BEGIN_READ, readers, READER_IDLE_SECONDS),
            writer=Pool(backend, route, _BEGIN_WRITE, 1, WRITER_IDLE_SECONDS),
        )
        self._own_writer = Pool(backend, route, _BEGIN_OWN, 1, WRITER_IDLE_SECONDS)
        self._of_lease = Pool(backend, route, _BEGIN_OWN, 1, WRITER_IDLE_SECONDS)
        self._groups = GroupedWrites(
            lambda work, limit: self._transact(self._writer, work, limit.left_seconds)
        )
        self._prepare = prepare
        self._preparing: asyncio.Task[None] | None = None

    async def write_own(
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        """Without the guard: a process that is paused in the middle of it delays no other."""
        self._refuse_if_read_only()
        return await self._within(self._own_writer, work, limit_seconds)

    async def apart(self, work: Callable[[Connection], T], *, limit_seconds: float, writes: bool) -> T:
        """Without the guard, in a session of its own."""
        return await self._within(self._of_lease, work, limit_seconds)

    async def keep_ready(self) -> None:
        if time.monotonic() - self._writer.used_at > _UNUSED_SECONDS:
            await self._be_prepared(self._writer, CALL_LIMIT_SECONDS)
            await self._transact(self._writer, touch, CALL_LIMIT_SECONDS)

    def watched_among(self, servers: Iterable[Instance]) -> frozenset[InstanceKey]:
        return frozenset() if self._route.server is None else self._route.server.among(servers)

    async def writes(self) -> int | None:
        return await self.read(lambda connection: int(connection.exec_driver_sql(_COUNT_WRITES).scalar_one()))

    async def warning(self) -> str:
        return await self.read(warning_in)

    async def close(self) -> None:
        await self._await_under_way()
        for pool in (self._reader, self._writer, self._own_writer, self._of_lease):
            pool.close()

    async def _within(self, pool: Pool, work: Callable[[Connection], T], limit_seconds: float) -> T:
        await self._be_prepared(pool, limit_seconds)
        limit_seconds += self._route.allowance(_ROUND_TRIPS_PER_CALL)
        if pool is not self._writer or not self._route.allowance(1):
            return await self._transact(pool, work, limit_seconds)
        try:
            return await asyncio.shield(
                self._begin(self._groups.run(work, Limit(time.monotonic() + limit_seconds)))
            )
        except TooLateError:
            raise StoreBusyError(
                f"the store {self.path} has too many writes waiting: nothing was done"
            ) from None

    async def _be_prepared(self, pool: Pool, limit_seconds: float) -> None:
        if self._prepare is None:
            return
        if self._preparing is None or self._preparing.done():
            self._preparing = self._begin(self._prepared(self._prepare))
        preparing = self._preparing
        await asyncio.wait({preparing}, timeout=limit_seconds)
        try:
            if not preparing.done():
                raise StoreUnavailableError(
                    f"the store {self.path} does not respond, or is still being created"
                )
            preparing.result()
        except StoreError as error:
            pool.last_error = str(error)
            raise

    async def _prepared(self, prepare: Callable[[], Awaitable[None]]) -> None:
        await prepare()
        self._prepare = None

    async def _transact(self, pool: Pool, work: Callable[[Connection], T], limit_seconds: float) -> T:
        call = Call(limit_seconds)
        task = self._begin(pool.run(work, call))
        try:
            await asyncio.wait({task}, timeout=limit_seconds)
            if not task.done():
                call.give_up()
                await asyncio.wait({task}, timeout=_GRACE_SECONDS)
        except asyncio.CancelledError:
            call.give_up()
            raise
        try:
            result = task.result()
        except StoreRefusedError:
            pool.last_error = ""
            raise
        except (TooLateError, StoreError, asyncio.InvalidStateError) as error:
            if isinstance(error, StoreError) and not call.given_up:
                pool.last_error = str(error)
                raise
            late = StoreTimeoutError(f"the store {self.path} did not respond within {limit_seconds:g} s")
            pool.last_error = str(late)
            raise late from None
        pool.last_error = ""
        return result
