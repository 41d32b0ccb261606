"""Runs transactions on a MySQL or MariaDB backend, with retries. Each uses its own thread and session."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import pymysql
from sqlalchemy import Connection, create_engine, event
from sqlalchemy.exc import DBAPIError, SQLAlchemyError
from sqlalchemy.pool import NullPool

from services.store.backend import MySQLBackend
from services.store.backend_server import BackendServer
from services.store.database import Limit
from services.store.errors import StoreAccessError, StoreUnavailableError
from services.store.mysql_errors import (
    CONFLICTS,
    LOCK_WAIT,
    LOST,
    NOT_READY,
    READ_ONLY,
    error_number,
    from_mysql,
)
from services.store.mysql_session import LOCK_WAIT_SECONDS, Session
from services.store.rows import IS_COUNTED

_DISTANT_SECONDS = 0.01
_ROUND_TRIP_SECONDS_MAX = 0.5
_LOCK_WAIT_ROUND_TRIPS = 10
ATTEMPTS = 3
CONFLICT_ATTEMPTS = 10
_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS = 0.02, 0.2
_NOT_READY_SECONDS = 0.1
_MARGIN_SECONDS = 0.5
"""After a lock wait timeout, retry only if another such wait plus this margin fits in the time limit."""
_ROLLED_BACK = CONFLICTS | READ_ONLY | {LOCK_WAIT}
"""Errors which guarantee that nothing was written, even when COMMIT returns them."""


@dataclass(frozen=True, slots=True)
class FailedAttempt:
    """A failed attempt and its error number. ``is_new`` means that its session was newly opened.

    In a multi-primary cluster, one of two conflicting transactions is rolled back at commit. The other
    succeeds, so all succeed after a few attempts. Random delays prevent repeated conflicts.
    """

    number: int
    is_new: bool
    committing: bool
    seconds: float = LOCK_WAIT_SECONDS
    """How long it took. NDB has a lock wait timeout of its own, 1.2 s by default."""

    def ends_session(self, backend: MySQLBackend) -> bool:
        """Return whether the next attempt needs a new session, which a proxy may route to another server."""
        became_read_only = self.number in READ_ONLY and backend.rejects_read_only
        return became_read_only or self.number in LOST | NOT_READY

    def pause_seconds(self, backend: MySQLBackend, attempt: int, left_seconds: float) -> float | None:
        """Return the delay before the next attempt, or None to stop retrying. ``attempt`` starts at 1."""
        if self.committing and self.number not in _ROLLED_BACK:
            return None  # the outcome of the commit is unknown
        if attempt >= (CONFLICT_ATTEMPTS if self.number in CONFLICTS else ATTEMPTS):
            return None
        if self.number in CONFLICTS:
            longest = min(_PAUSE_SECONDS * 2 ** (attempt - 1), _LONGEST_PAUSE_SECONDS)
            return random.uniform(0.0, longest)  # noqa: S311
        if self.number in NOT_READY:
            return _NOT_READY_SECONDS * attempt
        should_retry = (
            (self.number == LOCK_WAIT and left_seconds > self.seconds + _MARGIN_SECONDS)
            or (self.number in READ_ONLY and backend.rejects_read_only)
            or (self.number in LOST and not self.is_new)
        )
        return _PAUSE_SECONDS if should_retry else None


@dataclass(slots=True)
class Route:
    """The server that the latest session connected to, and the shortest round-trip time measured to it."""

    server: BackendServer | None = None
    round_trip_seconds: float = math.inf

    def note(self, session: Session) -> None:
        known = self.round_trip_seconds if session.server == self.server else math.inf
        self.server, self.round_trip_seconds = session.server, min(known, session.round_trip_seconds)

    def allowance(self, round_trips: int) -> float:
        """Return the extra seconds to allow for the round trips, or 0 if the latency is low or unknown."""
        is_distant = _DISTANT_SECONDS <= self.round_trip_seconds < math.inf
        return round_trips * min(self.round_trip_seconds, _ROUND_TRIP_SECONDS_MAX) * is_distant


def touch(connection: Connection) -> None:
    """Keep a session alive. The statement runs outside a transaction, so it takes no lock."""
    connection.exec_driver_sql("DO 0")


class Call:
    """A transaction in progress, with its time limit and its current session."""

    def __init__(self, limit_seconds: float) -> None:
        self.limit = Limit(time.monotonic() + limit_seconds)
        self.given_up = False
        self._session: Session | None = None
        self._lock = threading.Lock()

    def use(self, session: Session | None) -> None:
        """Record the session in use, from the transaction's thread. Raises DeadlineExceededError."""
        with self._lock:
            self._session = session
        if session is not None:
            self.limit.check()

    def give_up(self) -> None:
        """Abort the transaction because the caller has stopped waiting. Call this from the event loop."""
        with self._lock:
            self.given_up, self.limit.deadline = True, 0.0
            if self._session is not None:
                self._session.abort()


class Pool:
    """A pool of read or write sessions, one per thread. Callers are served in order of arrival."""

    def __init__(
        self, backend: MySQLBackend, route: Route, begin: str, width: int, idle_seconds: int
    ) -> None:
        self.last_error = ""
        self.used_at = -math.inf
        self._route = route
        self._backend, self._begin, self._idle_seconds = backend, begin, idle_seconds
        self._semaphore = asyncio.Semaphore(width)
        self._threads = ThreadPoolExecutor(width, thread_name_prefix="store")
        self._local = threading.local()
        self._sessions: set[_PooledSession] = set()  # shared by the threads; each update is atomic
        self._engine = create_engine(
            "mysql+pymysql://",
            creator=lambda: self._local.driver,
            poolclass=NullPool,
            pool_reset_on_return=None,  # every transaction commits or rolls back itself
            hide_parameters=True,
        )
        event.listen(self._engine, "before_cursor_execute", self._mark_deferrable)

    def _mark_deferrable(self, _connection: Any, cursor: Any, statement: str, *more: Any) -> None:
        context = more[1]
        is_change = context.isinsert or context.isupdate or context.isdelete or statement == self._begin
        is_unread = is_change and not context.execution_options.get(IS_COUNTED)
        cursor.connection.may_defer = is_unread and bool(self._route.allowance(1))

    async def run[T](self, work: Callable[[Connection], T], call: Call) -> T:
        async with self._semaphore:
            call.limit.check()
            loop, self.used_at = asyncio.get_running_loop(), time.monotonic()
            return await loop.run_in_executor(self._threads, self._transact, work, call)

    def close(self) -> None:
        """Close idle sessions, and abort the sessions of hung threads."""
        for pooled in tuple(self._sessions):
            pooled.session.abort() if pooled.busy else pooled.close()
        self._threads.shutdown(wait=False)

    def _transact[T](self, work: Callable[[Connection], T], call: Call) -> T:
        for attempt in itertools.count(1):
            pooled, is_new = self._thread_session(call)
            began = time.monotonic()
            try:
                return pooled.transact(self._begin, work, call.limit)
            except DBAPIError as error:
                failed = FailedAttempt(
                    error_number(error.orig),
                    is_new=is_new,
                    committing=pooled.committing,
                    seconds=time.monotonic() - began,
                )
                if failed.ends_session(self._backend) or error.connection_invalidated:
                    self._drop(pooled)
                pause_seconds = failed.pause_seconds(self._backend, attempt, call.limit.left_seconds)
                if pause_seconds is None:
                    raise from_mysql(error.orig, self._backend.name, committing=pooled.committing) from error
            except SQLAlchemyError as error:
                self._drop(pooled)
                raise StoreUnavailableError(f"the store {self._backend.name} failed: {error}") from error
            except BaseException:
                if not pooled.usable:
                    self._drop(pooled)
                raise
            finally:
                call.use(None)
            time.sleep(pause_seconds)
            call.limit.check()
        raise AssertionError("unreachable")

    def _thread_session(self, call: Call) -> tuple[_PooledSession, bool]:
        """Return this thread's connection, and whether it was newly opened."""
        pooled: _PooledSession | None = getattr(self._local, "pooled", None)
        if pooled is not None and not pooled.session.is_stale and pooled.usable:
            call.use(pooled.session)
            return pooled, False
        if pooled is not None:
            self._drop(pooled)
        try:
            session = Session(self._backend, idle_seconds=self._idle_seconds, database=self._backend.database)
            call.use(session)
            session.connect(LOCK_WAIT_SECONDS + int(self._route.allowance(_LOCK_WAIT_ROUND_TRIPS)))
            self._route.note(session)
            self._local.driver = session.driver
            pooled = _PooledSession(session, self._engine.connect())
        except DBAPIError as error:
            raise from_mysql(error.orig, self._backend.name) from error
        except pymysql.err.MySQLError as error:
            raise from_mysql(error, self._backend.name) from error
        except OSError as error:
            raise StoreAccessError(tls_error_message(self._backend, error)) from error
        self._local.pooled = pooled
        self._sessions.add(pooled)
        return pooled, True

    def _drop(self, pooled: _PooledSession) -> None:
        self._sessions.discard(pooled)
        self._local.pooled = None
        pooled.close()


class _PooledSession:
    def __init__(self, session: Session, connection: Connection) -> None:
        self.session = session
        self.busy = self.committing = False
        self._connection = connection

    @property
    def usable(self) -> bool:
        return bool(self.session.driver.open) and not self._connection.invalidated

    def transact[T](self, begin: str, work: Callable[[Connection], T], limit: Limit) -> T:
        self.busy, self.committing = True, False
        try:
            with self._connection.begin():
                if work is touch:
                    return work(self._connection)
                self._connection.exec_driver_sql(begin)
                result = work(self._connection)
                limit.check()
                self._commit()
            return result
        finally:
            self.busy = False
            self.session.used_at = time.monotonic()

    def _commit(self) -> None:
        self.committing = True
        try:
            self._connection.exec_driver_sql("COMMIT")
        except DBAPIError as error:
            is_before_commit = self.session.driver.unfinished > 1 and error_number(error.orig) not in LOST
            self.committing, self.session.driver.unfinished = not is_before_commit, 0
            raise

    def close(self) -> None:
        with contextlib.suppress(SQLAlchemyError):
            self._connection.invalidate()
            self._connection.close()
        self.session.driver.close()


def tls_error_message(backend: MySQLBackend, error: OSError) -> str:
    return (
        f"the TLS files for the store {backend.name} cannot be used ({error.strerror or error}): check "
        "MySQLOrchestratorSSLCAFile, MySQLOrchestratorSSLCertFile and MySQLOrchestratorSSLPrivateKeyFile"
    )
