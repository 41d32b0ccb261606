"""A session for changing one server, in which every modifying statement is fenced.

A process can be paused between a check and a statement, and a statement can be delayed inside a hung server.
The following measures prevent a former leader from making changes:

- A term makes all its changes to a server in one session, which holds two user-level locks:
  ``orchestray:<setup>``, and a lock named after the term. A new term first kills the previous term's session.
  A term stops if it finds a newer term's lock. A split store can issue the same term twice, so another lock
  identifies the leader, and a leader also stops if a different leader holds its term's lock.
- A guard precedes every modifying statement in the same packet. The guard fails unless this session still
  holds the lock and the server's clock has not passed the deadline. The server then skips the remaining SQL.
- The statement that makes a server writable checks the deadline again, because it may wait for a lock after
  the guard has passed.
- A statement that may block for a long time runs in a second session, so that the locks can still be taken
  over and the server can still be read. Its guard checks the main session's lock. The second session holds a
  lock of its own, which lets the session that takes over find and kill it.
- A killed session in a full thread pool runs no further statement, but keeps its locks until it gets a
  thread. A session at the admin port then holds a substitute lock, with which it may only widen the pool or
  fence the server. Other changes wait until it has acquired the leader's locks.
- ``wait_timeout=1`` disconnects a paused leader, while a running leader sends pings. ``lock_wait_timeout``
  aborts a statement that waits for a metadata lock. It is shorter than the statement timeout, so that the
  error shows the cause. Like all sessions, it uses UTC, which has no daylight saving time changes.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import datetime, timedelta
from typing import Protocol

from services.host import round_trips
from services.model.addresses import endpoint_matches
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.semi_sync_names import NEW_NAMES
from services.mysql.clients.processes import (
    FULL_PROCESS_LIST,
    PROCESS_LIST,
    Process,
    parse_processes,
)
from services.mysql.clients.statement_kinds import STATEMENT_TAG
from services.mysql.connection import Connection, Login, Row
from services.mysql.dialect import Dialect
from services.mysql.errors import MySQLError, StatementError
from services.mysql.polling.poll import HELLO, PolledServer
from services.mysql.protocol.admin_port import AdminPort
from services.mysql.protocol.column_values import flag
from services.mysql.protocol.session_state import OWN_SQL_MODE

_NEWER_TERMS_CHECKED = 64
_HELD_BY_RIVAL, _HELD_BY_US = -1, -2
_KEEP_ALIVE_SECONDS = 0.3
_CLOCK_SECONDS = 1.0
"""How long a reading of the server's clock stays valid, in addition to `_CLOCK_ROUND_TRIPS` round trips."""
_WRITABLE_CLOCK_SECONDS = 0.25
"""The stricter limit on the reading's age for the statement that makes the server writable."""
_RESPONSE_SECONDS = 0.002
"""A server that fails after its last response may have become writable, which blocks other promotions."""
_CLOCK_ROUND_TRIPS = 4
_GUARD_FAILED = 1242  # the guard fails by provoking "Subquery returns more than 1 row"
_LOCK_WAIT_SECONDS = 3.0
"""A killed session takes two seconds to exit if it was stopping an IO thread that hangs while connecting."""
_FENCES = "SET SESSION wait_timeout=1, lock_wait_timeout=1"
_NO_FENCES = "SET SESSION wait_timeout=28800, lock_wait_timeout=DEFAULT"
_INDEPENDENT_FENCES = "SET SESSION wait_timeout=4, lock_wait_timeout=1"
"""Such a session holds back commits, so a brief pause of the leader must not end it."""
_STATEMENT_SECONDS = 1.5
_SERVER_TIME = "CAST(SYSDATE(6) AS CHAR) AS server_time"


class LeaseEndedError(Exception):
    """The leader's lease has expired, or would expire before the statement runs, so it was not executed."""


class NewerTermError(LeaseEndedError):
    """A leader with a newer term, or another leader with the same term, holds its lock on the server."""


class LocksInUseError(StatementError):
    """An earlier session has not released the leader's locks, although it was killed."""


class LeaderLease(Protocol):
    """A leader's authority to change servers: its term, and the time left on its lease by the local clock."""

    @property
    def setup(self) -> str: ...

    @property
    def term(self) -> int: ...

    @property
    def holder(self) -> str:
        """Return a short string that distinguishes this leader from others."""
        ...

    def remaining_seconds(self) -> float:
        """Return the seconds left on the lease at the time of the call; zero or less once it has expired."""
        ...

    def superseded(self, where: InstanceKey) -> None:
        """End this term because a newer one is active on the server, even before the election shows it."""
        ...

    def rivalled(self, where: InstanceKey) -> None:
        """Pause this leader because another leader with the same term is active on the server."""
        ...


def _require_lease(lease: LeaderLease, key: InstanceKey) -> float:
    """Return the seconds left on the lease. Raises LeaseEndedError if it has expired."""
    remaining = lease.remaining_seconds()
    if remaining <= 0:
        raise LeaseEndedError(f"{key}: the leader's lease has ended (term {lease.term})")
    return remaining


def _check_may_change(login: Login, key: InstanceKey) -> None:
    """Keep a login that may not change the server from acquiring the locks, which every change needs."""
    if login.observes_only:
        raise LeaseEndedError(f"cannot change {key}: ObserveOnly is set")
    if endpoint_matches(login.external_sources, key):
        raise StatementError(key, "it matches ExternalSourceFilters, so it is never changed")


def _lock_name(lease: LeaderLease) -> str:
    return f"orchestray:{lease.setup}"


def _lock_query(lease: LeaderLease) -> str:
    """Build the query that acquires the locks in order, stopping at the first one that is in use.

    Its single row shows whether a newer term is active, how far it got (``taken``), and the lock holders.
    """
    lock, term = _lock_name(lease), lease.term
    own = f"{lock}#{lease.holder}"
    newer = ", ".join(f"IS_USED_LOCK('{lock}:{term + n}')" for n in range(1, _NEWER_TERMS_CHECKED + 1))
    taken = f"IF(GET_LOCK('{lock}:{term}', 0), GET_LOCK('{lock}', 0), {_HELD_BY_RIVAL})"
    return (
        f"SELECT COALESCE({newer}) AS newer, IF(GET_LOCK('{own}', 0), {taken}, {_HELD_BY_US}) AS taken, "
        f"IS_USED_LOCK('{own}') AS ours, IS_USED_LOCK('{lock}') AS holder, "
        f"IS_USED_LOCK('{lock}:beside') AS beside, {_SERVER_TIME}"
    )


async def _with_lock(connection: Connection, name: str, fences: str, timeout: float) -> PolledServer:
    try:
        rows = await connection.query(
            f"{fences}; {HELLO}; SELECT GET_LOCK('{name}', 0) AS taken", timeout=timeout
        )
        server = PolledServer(connection, rows[1][0])
    except BaseException:
        connection.abort()
        raise
    if rows[2][0]["taken"] != 1:
        connection.abort()
        raise StatementError(
            connection.key, "an earlier orchestray statement is still waiting on this server"
        )
    return server


class FencedSession:
    """The fenced session of one leadership term on one server. ``close`` releases its locks."""

    def __init__(
        self, server: PolledServer, lease: LeaderLease, login: Login, *, lock_holder: int | None = None
    ) -> None:
        self.key = server.connection.key
        self.dialect: Dialect = server.dialect
        self.several_sources = self.several_channels = False
        self.semi_sync_names = NEW_NAMES
        """The semi-sync source plugin's variable names that last worked, or are expected to work."""
        self.uses_admin_port = False
        """Whether the session was opened at the admin port, because the ordinary port did not respond."""
        self._admin_port: AdminPort | None = None
        self._server = server
        self._connection = server.connection
        self._lease = lease
        self._login = login
        self._lock = _lock_name(lease)
        self._holder = "CONNECTION_ID()" if lock_holder is None else str(lock_holder)
        self._mutex = asyncio.Lock()
        self._clock: tuple[float, datetime] | None = None
        self._ping_task: asyncio.Task[None] | None = None
        self._used_at = time.monotonic()
        self._is_released = self._is_substitute = False

    @classmethod
    async def open(
        cls, key: InstanceKey, login: Login, lease: LeaderLease, *, timeout: float = 1.0
    ) -> FencedSession:
        """Log in, kill any session of an older term, and acquire the locks.

        Raises NewerTermError, LeaseEndedError, or the errors of ``services.mysql.errors``.
        """
        _require_lease(lease, key)
        return await cls.on(await Connection.open(key, login, timeout=timeout), login, lease, timeout=timeout)

    @classmethod
    async def open_at_either_port(
        cls, port: AdminPort, login: Login, lease: LeaderLease, *, timeout: float
    ) -> FencedSession:
        """Open a session like ``open``, but at the admin port if only that port responds."""
        _require_lease(lease, port.server.key)
        connection, is_admin = await port.connect_to_either(login, timeout=timeout, prefers_ordinary=True)
        session = await cls.on(connection, login, lease, timeout=timeout, is_admin_port=is_admin)
        session._admin_port, session.uses_admin_port = port, is_admin
        return session

    @classmethod
    async def on(
        cls,
        connection: Connection,
        login: Login,
        lease: LeaderLease,
        *,
        timeout: float,
        lock_wait: float = _LOCK_WAIT_SECONDS,
        is_admin_port: bool = False,
    ) -> FencedSession:
        """Start a session like ``open``, but on an authenticated connection, which the session then owns.

        At the admin port, it may hold only the substitute lock. See ``require_leader_locks``.
        """
        try:
            _require_lease(lease, connection.key)
            _check_may_change(login, connection.key)
            sql = f"{_FENCES}; {HELLO}; {_lock_query(lease)}"
            rows = await connection.query(sql, timeout=timeout)
            session = cls(PolledServer(connection, rows[1][0]), lease, login)
            try:
                await session._acquire_locks(rows[2][0], timeout, lock_wait)
            except LocksInUseError:
                if not (is_admin_port and await session._acquire_substitute_lock(timeout)):
                    raise
        except BaseException:
            connection.abort()
            raise
        session._ping_task = asyncio.ensure_future(session._keep_alive())
        return session

    @classmethod
    async def open_for_reading(
        cls, key: InstanceKey, login: Login, lease: LeaderLease, *, timeout: float = 1.0
    ) -> FencedSession:
        """Open a session without locks. It disturbs no running change, and its guard blocks all writes."""
        return cls(await PolledServer.connect(key, login, timeout=timeout), lease, login)

    @classmethod
    async def open_independent(
        cls,
        key: InstanceKey,
        login: Login,
        lease: LeaderLease,
        *,
        timeout: float = 1.0,
        purpose: str = "independent",
    ) -> FencedSession:
        """Open a session that later changes do not kill. Its guard checks the lease and a lock of its own.

        Raises the same errors as ``open``, and StatementError if the server already has one for this purpose.
        """
        _require_lease(lease, key)
        _check_may_change(login, key)
        connection = await Connection.open(key, login, timeout=timeout)
        return await cls.independent_on(connection, login, lease, timeout, purpose)

    @classmethod
    async def independent_on(
        cls, connection: Connection, login: Login, lease: LeaderLease, timeout: float, purpose: str
    ) -> FencedSession:
        """Start a session like ``open_independent``, but on a connection, which the session then owns."""
        try:
            _check_may_change(login, connection.key)
        except BaseException:
            connection.abort()
            raise
        name = f"{_lock_name(lease)}:{purpose}"
        server = await _with_lock(connection, name, _INDEPENDENT_FENCES, timeout)
        session = cls(server, lease, login)
        session._lock, session._ping_task = name, asyncio.ensure_future(session._keep_alive())
        return session

    async def second_session(self, *, timeout: float = 1.0) -> FencedSession:
        """Open a second session for a statement that may block. It works while this session holds the locks.

        Raises the same errors as ``open``, and StatementError if a second session already exists.
        """
        if (port := self._admin_port) is None:
            connection = await Connection.open(self.key, self._login, timeout=timeout)
        else:  # a pool can be full in some of its groups, and the admin port admits few connections
            connection, _ = await port.connect_to_either(self._login, timeout=timeout, prefers_ordinary=False)
        server = await _with_lock(connection, f"{self._lock}:beside", _FENCES, timeout)
        holder = self._connection.thread_id
        session = FencedSession(server, self._lease, self._login, lock_holder=holder)
        session._lock, session._ping_task = self._lock, asyncio.ensure_future(session._keep_alive())
        return session

    def require_privacy(self) -> None:
        """Call this before a password is sent or read. Raises StatementError."""
        self._connection.require_privacy()

    def select_channel(self, known: Instance) -> None:
        """Make the statements of ``dialect`` specify the server's channel name, if the server needs it.

        Raises StatementError for a name that cannot be quoted.
        """
        if not known.needs_channel_name:
            return
        self.several_sources, self.several_channels = known.has_several_sources, len(known.channels) > 1
        try:
            self.dialect = self._server.dialect.with_channel_name(known.channel_name)
        except ValueError as error:
            raise StatementError(self.key, str(error)) from None

    @contextlib.contextmanager
    def on_channel(self, name: str) -> Iterator[None]:
        """Make the statements of ``dialect`` refer to another channel for a while. Raises StatementError."""
        before = self.dialect
        try:
            self.dialect = before.with_channel_name(name)
        except ValueError as error:
            raise StatementError(self.key, str(error)) from None
        try:
            yield
        finally:
            self.dialect = before

    async def _acquire_locks(self, row: Row, timeout: float, lock_wait: float) -> None:
        """Acquire the locks, retrying while they are in use. ``row`` is the result of the first attempt."""
        deadline, was_rivalled = time.monotonic() + lock_wait, False
        while True:
            if row["newer"] is not None:
                self._lease.superseded(self.key)
                raise NewerTermError(
                    f"{self.key}: a leader with a newer term than {self._lease.term} is active on it"
                )
            if row["taken"] == 1:
                self._set_clock(row)
                await self._kill_session(row["beside"], timeout)
                return
            if row["taken"] != _HELD_BY_RIVAL:
                await self._kill_session(row["ours" if row["taken"] == _HELD_BY_US else "holder"], timeout)
                if time.monotonic() > deadline:  # never while another leader may hold them
                    name = _lock_name(self._lease)
                    raise LocksInUseError(
                        self.key, f"timed out waiting for another session to release {name!r}"
                    )
            elif was_rivalled:  # the first time, it may be this leader's own session releasing its locks
                self._lease.rivalled(self.key)
                raise NewerTermError(
                    f"{self.key}: another leader with term {self._lease.term} is active on it"
                )
            was_rivalled = row["taken"] == _HELD_BY_RIVAL
            await asyncio.sleep(0.02)
            row = (await self._connection.query(_lock_query(self._lease), timeout=timeout))[0][0]

    async def _acquire_substitute_lock(self, timeout: float) -> bool:
        self._lock = f"{_lock_name(self._lease)}:pool"
        rows = await self._connection.query(f"SELECT GET_LOCK('{self._lock}', 0) AS taken", timeout=timeout)
        self._is_substitute = bool(rows[0][0]["taken"] == 1)
        return self._is_substitute

    async def require_leader_locks(self, *, timeout: float) -> None:
        """Acquire the leader's locks if the session holds the substitute. Raises the errors of ``open``."""
        if self._is_substitute:
            async with self._exclusive_use():
                rows = await self._connection.query(_lock_query(self._lease), timeout=timeout)
                await self._acquire_locks(rows[0][0], timeout, _LOCK_WAIT_SECONDS)
                self._lock, self._is_substitute = _lock_name(self._lease), False

    async def _kill_session(self, thread_id: int | None, timeout: float) -> None:
        """Kill a session that holds one of the locks, without waiting for it to exit."""
        if thread_id is None:
            return
        _require_lease(self._lease, self.key)
        with contextlib.suppress(StatementError):  # the session may already have exited
            kill = f"{self._comment('lock')} KILL {int(thread_id)}"
            await self._connection.query(kill, timeout=timeout)

    async def read(self, sql: str, *, timeout: float = 1.0) -> list[Row]:
        return (await self.read_all(sql, timeout=timeout))[0]

    async def read_all(self, *statements: str, timeout: float = 1.0) -> list[list[Row]]:
        """Run read-only statements in one round trip, and return the rows of each."""
        async with self._exclusive_use():
            return await self._connection.query("; ".join(statements), timeout=timeout)

    async def processes(self, *, full: bool = False) -> list[Process]:
        return parse_processes(await self.read(FULL_PROCESS_LIST if full else PROCESS_LIST))

    async def read_user_query(self, sql: str, *, timeout: float = 1.0) -> list[Row]:
        """Run a configured query under the server's default ``sql_mode``, for which it was written."""
        restore = f"SET SESSION {OWN_SQL_MODE}"
        # The line break ends a trailing comment.
        batch = f"SET SESSION sql_mode = DEFAULT; {sql.rstrip().rstrip(';')}\n; {restore}"
        async with self._exclusive_use():
            try:
                return (await self._connection.query(batch, timeout=timeout))[1]
            except StatementError:
                await self._connection.query(restore, timeout=timeout)
                raise

    async def read_as_strings(self, *statements: str, timeout: float = 1.0) -> list[list[Row]]:
        """Run statements like ``read_all``, but faster for wide rows. Every value is a string or None."""
        async with self._exclusive_use():
            results = await self._connection.query_texts("; ".join(statements), timeout=timeout)
        return [result.rows for result in results]

    async def read_replica(self, known: Instance, *, timeout: float = 1.0) -> Instance:
        """Refresh the replication state of ``known``. Raises the errors of ``PolledServer.poll_replica``."""
        async with self._exclusive_use():
            return await self._read_replica(known, (), timeout)

    async def act_and_read(self, statement: str, known: Instance, *, step: str, timeout: float) -> Instance:
        """Run a guarded statement and refresh the replication state of ``known`` in the same round trip."""
        async with self._exclusive_use():
            texts = self._with_guards([statement], await self._server_deadline(timeout), step)
            with self._translate_guard_error(step):
                return await self._read_replica(known, texts, timeout)

    async def _read_replica(self, known: Instance, before: Sequence[str], timeout: float) -> Instance:
        read = await self._server.poll_replica(known, timeout=timeout, before=before)
        # The source's server ID is 0 until the IO thread has connected.
        if not read.master_server_id or known.last_check_outcome is not CheckOutcome.OK:
            read = await self._server.poll_after_restart(read, timeout=timeout)
        return read

    async def act(
        self, *statements: str, step: str, then: str = "", timeout: float = _STATEMENT_SECONDS
    ) -> list[Row]:
        """Run modifying statements, each preceded by the guard, in one round trip within ``timeout`` seconds.

        Returns the rows of ``then``, a read-only statement. Raises LeaseEndedError if the guard blocked a
        statement, StatementError if the server rejected one, and LostError if it is unknown which ones ran.
        Execution stops at the first statement that is blocked or rejected.
        """
        async with self._exclusive_use():
            deadline = await self._server_deadline(timeout)
            return await self._guarded(statements, deadline, step, timeout, then=then)

    async def set_writable(self, *first: str, step: str, timeout: float = _STATEMENT_SECONDS) -> None:
        """Make the server writable with a statement that checks the lease deadline on the server's clock.

        The ``first`` statements precede it in the same round trip. If one fails, the server stays read-only.
        """
        async with self._exclusive_use():
            deadline = await self._server_deadline(timeout, max_age=_WRITABLE_CLOCK_SECONDS)
            statement = self.dialect.set_writable_if(f"SYSDATE(6) < '{deadline}'")
            verify = f"SELECT {self.dialect.is_read_only} AS read_only"
            rows = await self._guarded([*first, statement], deadline, step, timeout, then=verify)
        if flag(rows[0]["read_only"]):
            raise LeaseEndedError(f"{self.key}: the deadline passed before the server could be made writable")

    async def set_read_only(self, *, step: str, timeout: float = _STATEMENT_SECONDS) -> None:
        """Set the server read-only, for privileged accounts too if the flavour supports it."""
        await self.act(self.dialect.set_read_only, step=step, timeout=timeout)

    async def binary_log_status(self, *, timeout: float = 1.0) -> list[Row]:
        """Read the binary log status, on a new connection if this one is busy: a STOP can take a minute."""
        if not self._mutex.locked():
            return await self.read(self.dialect.binary_log_status, timeout=timeout)
        async with await Connection.open(self.key, self._login, timeout=timeout) as connection:
            return (await connection.query(self.dialect.binary_log_status, timeout=timeout))[0]

    async def is_read_only(self) -> bool:
        return flag((await self.read(f"SELECT {self.dialect.is_read_only} AS read_only"))[0]["read_only"])

    def _set_clock(self, row: Row) -> None:
        # Take the local time after the server's, so that the computed deadline is never too late.
        self._clock = time.monotonic(), datetime.fromisoformat(str(row["server_time"]))

    async def read_clock(self, *, timeout: float = _STATEMENT_SECONDS) -> None:
        """Read the server's clock in advance, to save ``set_writable`` a round trip."""
        async with self._exclusive_use():
            await self._read_clock(timeout)

    async def prepare_set_writable(self, *, timeout: float) -> None:
        """Check that the server still responds, by reading its clock. A LostError here changes nothing."""
        async with self._exclusive_use():
            await self._server_deadline(timeout, max_age=_RESPONSE_SECONDS)

    async def _read_clock(self, timeout: float) -> None:
        self._set_clock((await self._connection.query(f"SELECT {_SERVER_TIME}", timeout=timeout))[0][0])

    async def _server_deadline(self, timeout: float, *, max_age: float = _CLOCK_SECONDS) -> str:
        """Return the time at which the lease expires, according to the server's clock."""
        max_age += round_trips.allowance(_CLOCK_ROUND_TRIPS, self.key.hostname)
        if self._clock is None or time.monotonic() - self._clock[0] > max_age:
            await self._read_clock(timeout)
        assert self._clock is not None
        read_at, server_time = self._clock
        now = time.monotonic()  # must precede the next line, because the process may be paused in between
        remaining = _require_lease(self._lease, self.key)
        deadline = server_time + timedelta(seconds=now - read_at + remaining)
        return deadline.isoformat(sep=" ", timespec="microseconds")

    async def _guarded(
        self, statements: Sequence[str], deadline: str, step: str, timeout: float, *, then: str = ""
    ) -> list[Row]:
        texts = self._with_guards(statements, deadline, step)
        with self._translate_guard_error(step):
            sql = "; ".join([*texts, then] if then else texts)
            return (await self._connection.query(sql, timeout=timeout))[-1]

    def _with_guards(self, statements: Sequence[str], deadline: str, step: str) -> list[str]:
        _require_lease(self._lease, self.key)
        guard = (
            f"{self.dialect.guard} IF(SYSDATE(6) < '{deadline}' AND "
            f"IS_USED_LOCK('{self._lock}') = {self._holder}, 1, (SELECT 1 UNION ALL SELECT 2))"
        )
        return [text for sql in statements for text in (guard, f"{self._comment(step)} {sql}")]

    @contextlib.contextmanager
    def _translate_guard_error(self, step: str) -> Iterator[None]:
        try:
            yield
        except StatementError as error:
            if error.errno == _GUARD_FAILED:
                raise LeaseEndedError(f"{self.key}: the leadership guard stopped step {step}") from None
            raise

    def _comment(self, step: str) -> str:
        return f"{STATEMENT_TAG}{self._lease.term} step={step} */"

    @contextlib.asynccontextmanager
    async def _exclusive_use(self) -> AsyncIterator[None]:
        async with self._mutex:
            try:
                yield
            finally:
                self._used_at = time.monotonic()

    async def _keep_alive(self) -> None:
        """Ping the server only while the session is idle, because a ping would delay the next statement."""
        while not self._connection.closed:
            await asyncio.sleep(self._used_at + _KEEP_ALIVE_SECONDS - time.monotonic())
            async with self._mutex:
                if time.monotonic() - self._used_at < _KEEP_ALIVE_SECONDS:
                    continue
                try:
                    await self._connection.ping(timeout=1.0)
                except MySQLError:
                    self._connection.abort()
                self._used_at = time.monotonic()

    @property
    def thread_id(self) -> int:
        """Return the server's connection ID for this session."""
        return self._connection.thread_id

    @property
    def idle_seconds(self) -> float:
        return 0.0 if self._mutex.locked() else time.monotonic() - self._used_at

    @property
    def closed(self) -> bool:
        return self._connection.closed

    async def close(self) -> None:
        self._stop_pings()
        await self._connection.close()

    async def release(self) -> Connection:
        """End the session, and hand its connection back without locks. Raises the errors of ``read``."""
        lock, lease = self._lock, self._lease
        releases = (
            f"RELEASE_LOCK('{name}')" for name in (lock, f"{lock}:{lease.term}", f"{lock}#{lease.holder}")
        )
        async with self._mutex:
            self._stop_pings()
            await self._connection.query(
                f"DO {', '.join(releases)}; {_NO_FENCES}", timeout=_STATEMENT_SECONDS
            )
        self._is_released = True
        return self._connection

    def abort(self) -> None:
        self._stop_pings()
        if not self._is_released:
            self._connection.abort()

    def _stop_pings(self) -> None:
        if self._ping_task is not None:
            self._ping_task.cancel()
