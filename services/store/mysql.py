"""Implements the store on a MySQL or MariaDB server, which several nodes may share.

These rules apply in addition to those in ``database``:

- Every write first increments a counter in the guard row. On a single server this acts as a lock, so writes
  are serialized. If several servers accept writes (Galera, Group Replication), concurrent writes conflict on
  that row and one is rolled back. Either way, a committed write has seen all earlier writes on any server.
  ``write_own`` and ``apart`` bypass the guard row, and each uses a dedicated session.
- On a high-latency link, time limits grow with the round-trip time, queued writes share a transaction, and
  statements share packets (``mysql_session``).
- A transaction that was rolled back (deadlock, certification failure, lock wait timeout) is retried a limited
  number of times within the call's time limit (``mysql_pool``). It is also retried if its session was
  closed, or was connected to a server that is not an active member of its cluster.
- When a call times out, its socket is shut down, so that a hung server cannot block a thread. There are only
  a few sessions, with one thread each.
- A transaction never continues after a failed statement or uses savepoints: NDB has no partial rollback.
- Every statement is safe to replicate with ``binlog_format=STATEMENT``.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping

from sqlalchemy import Connection

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.store.backend import MySQLBackend
from services.store.database import CALL_LIMIT_SECONDS, DeadlineExceededError, Limit, PooledDatabase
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
from services.store.schema import METADATA

GUARD_TABLE = "orchestray_writes"
"""The table of the guard row. Like the version table, it is created with the schema but is not part of it."""
_GRACE_SECONDS = 0.25
_READERS = 4
_ROUND_TRIPS_PER_CALL = 40
_KEEPALIVE_SECONDS = 0.5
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
_NDB = "ndbcluster"
_ENGINES = "SELECT LOWER(ENGINE) FROM information_schema.ENGINES WHERE SUPPORT IN ('YES', 'DEFAULT')"
_TABLES = "SELECT TABLE_NAME, LOWER(ENGINE) FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE()"


def check_table_engines(connection: Connection) -> str:
    engines = connection.exec_driver_sql(_ENGINES).scalars().all()
    return local_tables_warning(engines, {row[0]: row[1] for row in connection.exec_driver_sql(_TABLES)})


def local_tables_warning(engines: Collection[str], tables: Mapping[str, str]) -> str:
    """Return a warning if an NDB SQL node has non-NDB store tables. ``tables`` maps names to engines."""
    ours = (name for name in tables if name in METADATA.tables or name.startswith("orchestray_"))
    local = sorted(name for name in ours if tables[name] != _NDB)
    if _NDB not in engines or not local:
        return ""
    return (
        f"MySQLOrchestratorTableEngine: the backend is an NDB SQL node, but {len(local)} of the store's "
        f"tables, such as {local[0]}, exist on that node only, so a node that uses another SQL node would "
        "elect a second leader: set this key to NDB, and run ALTER TABLE … ENGINE = NDB for each table"
    )


class MySQLDatabase(PooledDatabase[Pool]):
    """A MySQL or MariaDB store. ``prepare``, if given, checks or creates the schema before first use."""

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
        self._lease_pool = Pool(backend, route, _BEGIN_OWN, 1, WRITER_IDLE_SECONDS)
        self._groups = GroupedWrites(
            lambda work, limit: self._transact(self._writer, work, limit.left_seconds)
        )
        self._prepare = prepare
        self._preparing: asyncio.Task[None] | None = None

    async def write_own[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        """Write without the guard row, so that a process paused in mid-transaction blocks no other."""
        self._refuse_if_read_only()
        return await self._run_bounded(self._own_writer, work, limit_seconds)

    async def apart[T](self, work: Callable[[Connection], T], *, limit_seconds: float, writes: bool) -> T:
        """Run a lease transaction in a dedicated session, without the guard row."""
        return await self._run_bounded(self._lease_pool, work, limit_seconds)

    async def keep_ready(self) -> None:
        if time.monotonic() - self._writer.used_at > _KEEPALIVE_SECONDS:
            await self._ensure_schema(self._writer, CALL_LIMIT_SECONDS)
            await self._transact(self._writer, touch, CALL_LIMIT_SECONDS)

    def watched_among(self, servers: Iterable[Instance]) -> frozenset[InstanceKey]:
        return frozenset() if self._route.server is None else self._route.server.among(servers)

    async def writes(self) -> int | None:
        return await self.read(lambda connection: int(connection.exec_driver_sql(_COUNT_WRITES).scalar_one()))

    async def warning(self) -> str:
        return await self.read(check_table_engines)

    async def close(self) -> None:
        await self._wait_for_transactions()
        for pool in (self._reader, self._writer, self._own_writer, self._lease_pool):
            pool.close()

    async def _run_bounded[T](self, pool: Pool, work: Callable[[Connection], T], limit_seconds: float) -> T:
        await self._ensure_schema(pool, limit_seconds)
        limit_seconds += self._route.allowance(_ROUND_TRIPS_PER_CALL)
        if pool is not self._writer or not self._route.allowance(1):
            return await self._transact(pool, work, limit_seconds)
        try:
            return await asyncio.shield(
                self._start_task(self._groups.run(work, Limit(time.monotonic() + limit_seconds)))
            )
        except DeadlineExceededError:
            raise StoreBusyError(
                f"the store {self.path} has too many queued writes: nothing was written"
            ) from None

    async def _ensure_schema(self, pool: Pool, limit_seconds: float) -> None:
        if self._prepare is None:
            return
        if self._preparing is None or self._preparing.done():
            self._preparing = self._start_task(self._prepare_once(self._prepare))
        preparing = self._preparing
        await asyncio.wait({preparing}, timeout=limit_seconds)
        try:
            if not preparing.done():
                raise StoreUnavailableError(
                    f"the store {self.path} is not responding, or is still being created"
                )
            preparing.result()
        except StoreError as error:
            pool.last_error = str(error)
            raise

    async def _prepare_once(self, prepare: Callable[[], Awaitable[None]]) -> None:
        await prepare()
        self._prepare = None

    async def _transact[T](self, pool: Pool, work: Callable[[Connection], T], limit_seconds: float) -> T:
        call = Call(limit_seconds)
        task = self._start_task(pool.run(work, call))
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
        except (DeadlineExceededError, StoreError, asyncio.InvalidStateError) as error:
            if isinstance(error, StoreError) and not call.given_up:
                pool.last_error = str(error)
                raise
            timeout = StoreTimeoutError(f"the store {self.path} did not respond within {limit_seconds:g} s")
            pool.last_error = str(timeout)
            raise timeout from None
        pool.last_error = ""
        return result
