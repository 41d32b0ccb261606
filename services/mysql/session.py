"""A session that changes one server, and in which every changing statement is fenced.

A process can be paused between a check and a statement, and a statement can wait in a hung server. Therefore:

- All changes of a term on a server run in one session that holds two user locks there:
  ``orchestray:<setup>``, and one with the term in its name. A new term first kills the session of the old
  one. A term that finds the lock of a newer one stops. Split stores can issue one term twice, so a further
  lock names the leader, and one that finds its term's lock without that stops too.
- Every changing statement is sent behind a guard, in the same packet. The guard fails unless this session
  still holds the lock and the server's clock has not passed the deadline; then the server skips the rest.
- The statement that makes a server writable also contains the deadline itself, because it may wait for a lock
  after the guard.
- A statement that may wait for long runs in a second session beside the one that holds the locks, so that
  those can be taken over, and the server can be read meanwhile. Its guard checks the lock of the main
  session, and it holds a third lock, by which the session that takes the locks over finds and kills it.
- ``wait_timeout=1`` ends the session of a Leader that is paused; a running one sends pings.
  ``lock_wait_timeout`` stops a statement that waits for a metadata lock; it is shorter than the statement's
  own time-out, so that the error names the cause. The session's time zone is UTC, which has no summer time.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import datetime, timedelta
from typing import Protocol

from services.host import round_trips
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.semi_sync_names import NEW_NAMES
from services.mysql.column_values import flag
from services.mysql.connection import Connection, Login, Row
from services.mysql.dialect import Dialect
from services.mysql.errors import MySQLError, StatementError
from services.mysql.poll import HELLO, PolledServer

__all__ = ["ActingSession", "Mandate", "MandateOverError", "NewerTermError"]

_NEWER_TERMS_CHECKED = 64
_HELD_BY_RIVAL, _HELD_BY_US = -1, -2
_KEEP_ALIVE_SECONDS = 0.3
_CLOCK_SECONDS = 1.0
"""A reading of the server's clock is used for this time, plus `_CLOCK_ROUND_TRIPS`."""
_OPENING_CLOCK_SECONDS = 0.25
"""The same for the statement that makes the server writable."""
_CLOCK_ROUND_TRIPS = 4
_GUARD_FAILED = 1242  # "Subquery returns more than 1 row": how the guard stops a statement
_DENIED_LOCK_SECONDS = 3.0
"""A killed session ends only after two seconds if it was stopping a receiver that hangs in its connect."""
_FENCES = "SET SESSION wait_timeout=1, lock_wait_timeout=1, time_zone='+00:00'"
_STATEMENT_SECONDS = 1.5
_SERVER_TIME = "CAST(SYSDATE(6) AS CHAR) AS server_time"


class MandateOverError(Exception):
    """The right to act has ended, or would end before the statement could: nothing was sent."""


class NewerTermError(MandateOverError):
    """A newer term holds its lock on the server."""


class Mandate(Protocol):
    """The right to act: a term, and how long it still lasts on this host's clock."""

    @property
    def setup(self) -> str: ...

    @property
    def term(self) -> int: ...

    @property
    def holder(self) -> str:
        """A few characters that differ between leaders."""
        ...

    def remaining_seconds(self) -> float:
        """Seconds left; zero or less when it has ended. Computed at each call."""
        ...

    def superseded(self, where: InstanceKey) -> None:
        """A newer term acts on that server, so this one is over, even if the election does not know it
        yet."""
        ...

    def rivalled(self, where: InstanceKey) -> None:
        """Another leader acts on that server with the same term, so this one must pause."""
        ...


def _require(mandate: Mandate, key: InstanceKey) -> float:
    """The seconds that remain. Raises MandateOverError if there are none."""
    remaining = mandate.remaining_seconds()
    if remaining <= 0:
        raise MandateOverError(f"{key}: the leader's lease has ended (term {mandate.term})")
    return remaining


def _refuse_observer(login: Login, key: InstanceKey) -> None:
    """Without the locks, the guard stops every changing statement."""
    if login.observes_only:
        raise MandateOverError(f"{key} is not changed: ObserveOnly is set")


def _lock_of(mandate: Mandate) -> str:
    return f"orchestray:{mandate.setup}"


def _query_for_locks(mandate: Mandate) -> str:
    """Takes the locks, in order, as far as they are free. Returns one row: whether a newer term acts there,
    how far it came (``taken``), and the sessions that hold the locks."""
    lock, term = _lock_of(mandate), mandate.term
    own, newer = (
        f"{lock}#{mandate.holder}",
        ", ".join(f"IS_USED_LOCK('{lock}:{term + ahead}')" for ahead in range(1, _NEWER_TERMS_CHECKED + 1)),
    )
    taken = f"IF(GET_LOCK('{lock}:{term}', 0), GET_LOCK('{lock}', 0), {_HELD_BY_RIVAL})"
    return (
        f"SELECT COALESCE({newer}) AS newer, IF(GET_LOCK('{own}', 0), {taken}, {_HELD_BY_US}) AS taken, "
        f"IS_USED_LOCK('{own}') AS ours, IS_USED_LOCK('{lock}') AS holder, "
        f"IS_USED_LOCK('{lock}:beside') AS beside, {_SERVER_TIME}"
    )


class ActingSession:
    """One term's session on one server. ``close`` releases the locks."""

    def __init__(
        self,
        connection: Connection,
        server: PolledServer,
        mandate: Mandate,
        login: Login,
        *,
        lock_holder: int | None = None,
    ) -> None:
        self.key = connection.key
        self.dialect: Dialect = server.dialect
        self.several_sources = self.several_channels = False
        self.semi_sync_names = NEW_NAMES
        """Those of the source plugin that worked last, or are expected to."""
        self._server = server
        self._connection = connection
        self._mandate = mandate
        self._login = login
        self._lock = _lock_of(mandate)
        self._holder = "CONNECTION_ID()" if lock_holder is None else str(lock_holder)
        self._turn = asyncio.Lock()
        self._clock: tuple[float, datetime] | None = None
        self._keeper: asyncio.Task[None] | None = None
        self._used_at = time.monotonic()

    @classmethod
    async def open(
        cls, key: InstanceKey, login: Login, mandate: Mandate, *, timeout: float = 1.0
    ) -> ActingSession:
        """Log in, kill an older term's session if there is one, and take the locks.

        Raises NewerTermError, MandateOverError, or the errors of ``services.mysql.errors``.
        """
        _require(mandate, key)
        return await cls.on(
            await Connection.open(key, login, timeout=timeout), login, mandate, timeout=timeout
        )

    @classmethod
    async def on(
        cls, connection: Connection, login: Login, mandate: Mandate, *, timeout: float
    ) -> ActingSession:
        """As ``open``, on a connection that is logged in. The session owns it from now on."""
        try:
            _require(mandate, connection.key)
            _refuse_observer(login, connection.key)
            sql = f"{_FENCES}; {HELLO}; {_query_for_locks(mandate)}"
            rows = await connection.query(sql, timeout=timeout)
            session = cls(connection, PolledServer.on(connection, rows[1][0]), mandate, login)
            await session._take_locks(rows[2][0], timeout)
        except BaseException:
            connection.abort()
            raise
        session._keeper = asyncio.ensure_future(session._keep_alive())
        return session

    @classmethod
    async def open_for_reading(
        cls, key: InstanceKey, login: Login, mandate: Mandate, *, timeout: float = 1.0
    ) -> ActingSession:
        """Without the locks: it disturbs no running change, and the guard stops every ``act``."""
        connection = await Connection.open(key, login, timeout=timeout)
        try:
            rows = await connection.query(HELLO, timeout=timeout)
            return cls(connection, PolledServer.on(connection, rows[0][0]), mandate, login)
        except BaseException:
            connection.abort()
            raise

    async def second_session(self, *, timeout: float = 1.0) -> ActingSession:
        """A second session, for a statement that may wait. It can change the server while this one holds the
        locks.

        There is only one at a time. Raises as ``open``, and StatementError while another one exists.
        """
        connection = await Connection.open(self.key, self._login, timeout=timeout)
        try:
            lock = f"SELECT GET_LOCK('{self._lock}:beside', 0) AS taken"
            rows = await connection.query(f"{_FENCES}; {HELLO}; {lock}", timeout=timeout)
            server = PolledServer.on(connection, rows[1][0])
        except BaseException:
            connection.abort()
            raise
        if rows[2][0]["taken"] != 1:
            connection.abort()
            raise StatementError(self.key, "an earlier statement of this setup still waits there")
        holder = self._connection.thread_id
        session = ActingSession(connection, server, self._mandate, self._login, lock_holder=holder)
        session._keeper = asyncio.ensure_future(session._keep_alive())
        return session

    def use_channel_of(self, known: Instance) -> None:
        """Make the statements of ``dialect`` name the server's channel, if that is necessary.

        Raises StatementError for a name that cannot be quoted.
        """
        if not known.must_name_channel:
            return
        self.several_sources, self.several_channels = known.has_several_sources, len(known.channels) > 1
        try:
            self.dialect = self._server.dialect.of_channel(known.channel_name)
        except ValueError as error:
            raise StatementError(self.key, str(error)) from None

    async def _take_locks(self, row: Row, timeout: float) -> None:
        """``row`` is the result of ``_query_for_locks``, which is repeated while another session holds the
        locks."""
        deadline, was_rivalled = time.monotonic() + _DENIED_LOCK_SECONDS, False
        while time.monotonic() < deadline:
            if row["newer"] is not None:
                self._mandate.superseded(self.key)
                raise NewerTermError(
                    f"{self.key}: a leader with a newer term than {self._mandate.term} is active there"
                )
            if row["taken"] == 1:
                self._set_clock(row)
                await self._end(row["beside"], timeout)
                return
            if row["taken"] != _HELD_BY_RIVAL:
                await self._end(row["ours" if row["taken"] == _HELD_BY_US else "holder"], timeout)
            elif was_rivalled:  # seen once, it may be a session of ours that is releasing its locks
                self._mandate.rivalled(self.key)
                raise NewerTermError(
                    f"{self.key}: another leader with term {self._mandate.term} is active there"
                )
            was_rivalled = row["taken"] == _HELD_BY_RIVAL
            await asyncio.sleep(0.02)
            row = (await self._connection.query(_query_for_locks(self._mandate), timeout=timeout))[0][0]
        raise StatementError(self.key, f"the session that holds {self._lock!r} does not end")

    async def _end(self, thread_id: int | None, timeout: float) -> None:
        """Kill a session that holds one of our locks, without waiting for its end."""
        if thread_id is None:
            return
        _require(self._mandate, self.key)
        with contextlib.suppress(StatementError):  # it may have ended by itself
            kill = f"{self._comment('lock')} KILL {int(thread_id)}"
            await self._connection.query(kill, timeout=timeout)

    async def read(self, sql: str, *, timeout: float = 1.0) -> list[Row]:
        """Rows of one statement, which must not change anything."""
        return (await self.read_all(sql, timeout=timeout))[0]

    async def read_all(self, *statements: str, timeout: float = 1.0) -> list[list[Row]]:
        """Rows of each statement, in one round trip."""
        async with self._using():
            return await self._connection.query("; ".join(statements), timeout=timeout)

    async def read_texts(self, *statements: str, timeout: float = 1.0) -> list[list[Row]]:
        """As ``read_all``, at less cost for wide rows. Every value is a text or None."""
        async with self._using():
            results = await self._connection.query_texts("; ".join(statements), timeout=timeout)
        return [result.rows for result in results]

    async def read_replica(self, known: Instance, *, timeout: float = 1.0) -> Instance:
        """``known`` with its current replication state. Raises as ``PolledServer.poll_replica``."""
        async with self._using():
            return await self._read_replica(known, (), timeout)

    async def act_and_read(self, statement: str, known: Instance, *, step: str, timeout: float) -> Instance:
        """``act`` and ``read_replica`` in one round trip."""
        async with self._using():
            texts = self._behind_guards([statement], await self._server_deadline(timeout), step)
            with self._reporting_guard(step):
                return await self._read_replica(known, texts, timeout)

    async def _read_replica(self, known: Instance, before: Sequence[str], timeout: float) -> Instance:
        read = await self._server.poll_replica(known, timeout=timeout, before=before)
        # The source's server id is 0 until a receiver has connected.
        if not read.master_server_id or known.last_check_outcome is not CheckOutcome.OK:
            read = await self._server.poll_restarted(read, timeout=timeout)
        return read

    async def act(
        self, *statements: str, step: str, then: str = "", timeout: float = _STATEMENT_SECONDS
    ) -> list[Row]:
        """Run changing statements, each behind the guard, in one round trip of at most ``timeout`` seconds.

        Returns the rows of ``then``, a statement that only reads. Raises MandateOverError if the guard
        stopped one of the statements, StatementError if the server refused one, and LostError if it is not
        known which have run. After one that did not run, none of the later ones did.
        """
        async with self._using():
            deadline = await self._server_deadline(timeout)
            return await self._guarded(statements, deadline, step, timeout, then=then)

    async def set_writable(self, *first: str, step: str, timeout: float = _STATEMENT_SECONDS) -> None:
        """Make the server writable, by a statement that contains the deadline in the server's clock.

        The statements ``first`` precede it in the same round trip; if one fails, the server stays read-only.
        """
        async with self._using():
            deadline = await self._server_deadline(timeout, max_age=_OPENING_CLOCK_SECONDS)
            opening = self.dialect.set_writable_if(f"SYSDATE(6) < '{deadline}'")
            look = f"SELECT {self.dialect.is_read_only} AS read_only"
            rows = await self._guarded([*first, opening], deadline, step, timeout, then=look)
        if flag(rows[0]["read_only"]):
            raise MandateOverError(
                f"{self.key}: the deadline passed before the server could be made writable"
            )

    async def set_read_only(self, *, step: str, timeout: float = _STATEMENT_SECONDS) -> None:
        """Make the server read-only, for privileged accounts too if the flavour can."""
        await self.act(self.dialect.set_read_only, step=step, timeout=timeout)

    async def binary_log_status(self, *, timeout: float = 1.0) -> list[Row]:
        """Read on a new connection if this one is busy: a STOP can take a minute."""
        if not self._turn.locked():
            return await self.read(self.dialect.binary_log_status, timeout=timeout)
        connection = await Connection.open(self.key, self._login, timeout=timeout)
        try:
            return (await connection.query(self.dialect.binary_log_status, timeout=timeout))[0]
        finally:
            await connection.close()

    async def is_read_only(self) -> bool:
        return flag((await self.read(f"SELECT {self.dialect.is_read_only} AS read_only"))[0]["read_only"])

    def _set_clock(self, row: Row) -> None:
        # The time is taken after the reading, so that the deadline on the server's clock is never too late.
        self._clock = time.monotonic(), datetime.fromisoformat(str(row["server_time"]))

    async def read_clock(self, *, timeout: float = _STATEMENT_SECONDS) -> None:
        """Ahead of time, so that ``set_writable`` need not."""
        async with self._using():
            await self._read_clock(timeout)

    async def prepare_opening(self, *, timeout: float) -> None:
        """Do the reading that ``set_writable`` needs. After a LostError here, the server is unchanged."""
        async with self._using():
            await self._server_deadline(timeout, max_age=_OPENING_CLOCK_SECONDS)

    async def _read_clock(self, timeout: float) -> None:
        self._set_clock((await self._connection.query(f"SELECT {_SERVER_TIME}", timeout=timeout))[0][0])

    async def _server_deadline(self, timeout: float, *, max_age: float = _CLOCK_SECONDS) -> str:
        """The end of the mandate on the server's clock."""
        max_age += round_trips.allowance(_CLOCK_ROUND_TRIPS, self.key.hostname)
        if self._clock is None or time.monotonic() - self._clock[0] > max_age:
            await self._read_clock(timeout)
        assert self._clock is not None
        read_at, server_time = self._clock
        now = time.monotonic()  # before the next line, because this process may be paused in between
        remaining = _require(self._mandate, self.key)
        deadline = server_time + timedelta(seconds=now - read_at + remaining)
        return deadline.isoformat(sep=" ", timespec="microseconds")

    async def _guarded(
        self, statements: Sequence[str], deadline: str, step: str, timeout: float, *, then: str = ""
    ) -> list[Row]:
        texts = self._behind_guards(statements, deadline, step)
        with self._reporting_guard(step):
            sql = "; ".join([*texts, then] if then else texts)
            return (await self._connection.query(sql, timeout=timeout))[-1]

    def _behind_guards(self, statements: Sequence[str], deadline: str, step: str) -> list[str]:
        _require(self._mandate, self.key)
        guard = (
            f"{self.dialect.guard} IF(SYSDATE(6) < '{deadline}' AND "
            f"IS_USED_LOCK('{self._lock}') = {self._holder}, 1, (SELECT 1 UNION ALL SELECT 2))"
        )
        return [text for sql in statements for text in (guard, f"{self._comment(step)} {sql}")]

    @contextlib.contextmanager
    def _reporting_guard(self, step: str) -> Iterator[None]:
        try:
            yield
        except StatementError as error:
            if error.errno == _GUARD_FAILED:
                raise MandateOverError(f"{self.key}: the server's guard stopped step {step}") from None
            raise

    def _comment(self, step: str) -> str:
        return f"/* orchestray term={self._mandate.term} step={step} */"

    @contextlib.asynccontextmanager
    async def _using(self) -> AsyncIterator[None]:
        async with self._turn:
            try:
                yield
            finally:
                self._used_at = time.monotonic()

    async def _keep_alive(self) -> None:
        """Pings only an idle session: a statement would have to wait for the ping's round trip."""
        while not self._connection.closed:
            await asyncio.sleep(self._used_at + _KEEP_ALIVE_SECONDS - time.monotonic())
            async with self._turn:
                if time.monotonic() - self._used_at < _KEEP_ALIVE_SECONDS:
                    continue
                try:
                    await self._connection.ping(timeout=1.0)
                except MySQLError:
                    self._connection.abort()
                self._used_at = time.monotonic()

    @property
    def thread_id(self) -> int:
        """The server's number of this session."""
        return self._connection.thread_id

    @property
    def closed(self) -> bool:
        return self._connection.closed

    async def close(self) -> None:
        self._stop_pings()
        await self._connection.close()

    def abort(self) -> None:
        self._stop_pings()
        self._connection.abort()

    def _stop_pings(self) -> None:
        if self._keeper is not None:
            self._keeper.cancel()
