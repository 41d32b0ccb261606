"""Opens and caches the fenced MySQL sessions of one change."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from services.changes.expected_servers import ExpectedServers, OtherServerError
from services.model.channel import HOST_BLOCKED, TOO_MANY_CONNECTIONS
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login, Row
from services.mysql.errors import ConnectError, LostError, MySQLError
from services.mysql.polling.poll import PolledServer
from services.mysql.protocol.admin_port import AdminPort
from services.mysql.session import FencedSession, LeaderLease, LocksInUseError
from services.mysql.watching.standby import StandbyConnections
from services.planning.timing import Timing

_POOL_LOCK_WAIT_SECONDS = 0.3
"""A full pool must be widened before the next witness test cancels the attempt."""
_STANDBY_SECONDS = 0.15
_RESTART_SECONDS = 0.05
"""No server is replaced faster than this."""


class Sessions:
    """Holds one fenced session per server for a change, and opens each on first use."""

    def __init__(
        self,
        login: Login,
        lease: LeaderLease,
        timing: Timing,
        *,
        dry_run: bool = False,
        standby: StandbyConnections | None = None,
        spare: StandbyConnections | None = None,
    ) -> None:
        """The connections of ``standby`` are tried first, and those of ``spare`` after a refusal."""
        self._standby, self._spare = standby, spare or standby
        self._kept: dict[InstanceKey, bool] = {}  # by `use_spare`: whether the spare connection worked
        self._connect = FencedSession.open_for_reading if dry_run else FencedSession.open
        self._login = login
        self._lease = lease
        self._timing = timing
        self._open: dict[InstanceKey, FencedSession] = {}
        self._connect_locks: dict[InstanceKey, asyncio.Lock] = {}
        self._deferred_errors: dict[InstanceKey, ConnectError] = {}
        self._stopping: dict[InstanceKey, asyncio.Task[None]] = {}
        self._known: dict[InstanceKey, Instance] = {}
        self._admin_ports: dict[InstanceKey, AdminPort] = {}
        self.expected = ExpectedServers()
        self._checked: dict[InstanceKey, FencedSession] = {}
        self._checks_identity = True
        self.is_connect_unanswered: Callable[[InstanceKey], bool] = lambda _key: False
        """Returns whether a pending connection attempt has already exceeded the timeout of `reconnect`."""

    def register_instances(self, instances: Iterable[Instance]) -> None:
        """Register servers, so that replication statements name their channels where that is required."""
        self._known.update({instance.key: instance for instance in instances})

    def register_failed_master(self, master: Instance) -> None:
        """Register the server's identity, and the admin port that `reconnect` may use, if it has one."""
        self.expected.add_failed(master)
        if (port := AdminPort.of(master)) is not None:
            self._admin_ports[master.key] = port

    def set_channel_name(self, key: InstanceKey, name: str) -> None:
        """Register the name of a channel that is about to be created, for use in replication statements."""
        self._known[key] = replace(self._known.get(key) or Instance(key=key), channel_name=name)

    def expect_as_read(self, server: Instance) -> None:
        """Expect the server as it has just been read in its current session."""
        self.expected.add([replace(server, last_check_outcome=CheckOutcome.OK)])
        self._checked[server.key] = self._open[server.key]

    def for_fence(self) -> Sessions:
        """Return a view of these sessions that accepts any server, so that no check can prevent a fence."""
        view = copy.copy(self)
        view._checks_identity = False
        return view

    async def check_server(self, key: InstanceKey) -> None:
        """Raise OtherServerError if an unexpected server is at the address. One that is down passes.

        This opens no fenced session, which would kill that of a failover on a donor.
        """
        if key not in self.expected:
            return
        try:
            if self.get_if_ready(key) is not None:
                with suppress(LostError):
                    session = await self.on(key)
                    if session.idle_seconds > _RESTART_SECONDS:  # only its next ping would notice a restart
                        await session.read_clock(timeout=self._timing.statement)
                    return
            server = await PolledServer.connect(key, self._login, timeout=self._timing.reconnect)

            async def read(sql: str) -> list[Row]:
                return (await server.connection.query(sql, timeout=self._timing.statement))[0]

            async with server.connection:
                await self.expected.check(key, server.dialect, read)
        except OtherServerError:
            raise
        except MySQLError:
            return

    async def on(self, key: InstanceKey, *, timeout: float | None = None) -> FencedSession:
        """Return a server's session, connecting if necessary.

        Raises the errors of ``FencedSession.open``, and OtherServerError unless it is the `expected` server.
        """
        async with self._connect_locks.setdefault(key, asyncio.Lock()):
            earlier_error = self._deferred_errors.pop(key, None)
            if earlier_error is not None:
                raise earlier_error
            session = self._open.get(key)
            if session is None or session.closed:
                timeout = timeout or self._timing.statement
                # A timeout proves nothing, because a firewall may have dropped the idle connection.
                session = await self._session_from(self._standby, key, _STANDBY_SECONDS)
                session = session or await self._log_in(key, timeout)
                self._open[key] = session
                if key in self._known:
                    session.semi_sync_names = self._known[key].semi_sync_source_names
            await session.require_leader_locks(timeout=self._timing.statement)
            if self._checks_identity and key in self.expected and self._checked.get(key) is not session:
                await self.expected.check(
                    key, session.dialect, partial(session.read, timeout=self._timing.statement)
                )
                self._checked[key] = session
            if key in self._known:
                session.select_channel(self._known[key])
            return session

    async def _session_from(
        self, pool: StandbyConnections | None, key: InstanceKey, timeout: float
    ) -> FencedSession | None:
        connection = pool.take(key, self._login) if pool is not None else None
        if connection is None:
            return None
        try:
            return await FencedSession.on(connection, self._login, self._lease, timeout=timeout)
        except LostError, ConnectError:
            return None

    async def _log_in(self, key: InstanceKey, timeout: float) -> FencedSession:
        try:
            return await self._connect(key, self._login, self._lease, timeout=timeout)
        except ConnectError as error:
            connection = await self._other_way_in(key, error)
        return await FencedSession.on(connection, self._login, self._lease, timeout=timeout)

    async def _other_way_in(self, key: InstanceKey, refusal: ConnectError) -> Connection:
        """Return a connection to a server that is full or blocks this host. Otherwise raise ``refusal``."""
        if self._spare is not None and refusal.errno in (TOO_MANY_CONNECTIONS, HOST_BLOCKED):
            if (connection := self._spare.take(key, self._login)) is not None:
                return connection
            if key in self._known and (port := AdminPort.of(self._known[key])) is not None:
                self._kept.pop(key, None)
                with suppress(ConnectError):
                    return await port.connect(self._login)
        raise refusal

    async def independent(self, key: InstanceKey, *, purpose: str) -> FencedSession:
        """Open a session that disturbs no change. The caller must close it."""
        timeout = self._timing.statement
        try:
            connection = await Connection.open(key, self._login, timeout=timeout)
        except ConnectError as error:
            connection = await self._other_way_in(key, error)
        return await FencedSession.independent_on(connection, self._login, self._lease, timeout, purpose)

    async def use_spare(self, key: InstanceKey) -> None:
        """Prefer the spare connection to a server that is filling up. `close` keeps it as the spare."""
        if self._spare is None or not self._spare.is_wanted(key):
            return
        try:
            session = await self._session_from(self._spare, key, self._timing.statement)
        except LocksInUseError:  # the admin port may still help
            session = None
        self._kept[key] = session is not None
        if session is not None:
            self._open[key] = session

    def is_new_spare(self, key: InstanceKey) -> bool:
        """Return whether the session has a new connection, which is to be kept."""
        return self._kept.get(key) is False

    async def on_busy_server(self, server: Instance) -> FencedSession:
        """Return a session for widening a thread pool that may be full, if necessary at the admin port."""
        self.retry_failed(server.key)
        if self.get_if_ready(server.key) is None and (port := AdminPort.of(server)) is not None:
            with suppress(ConnectError):
                session = self._open[server.key] = await FencedSession.on(
                    await port.connect(self._login),
                    self._login,
                    self._lease,
                    timeout=self._timing.statement,
                    lock_wait=_POOL_LOCK_WAIT_SECONDS,
                    is_admin_port=True,
                )
                self._kept.pop(server.key, None)  # that port admits few connections
                return session
        return await self.on(server.key)

    def get_if_ready(self, key: InstanceKey) -> FencedSession | None:
        """Return a server's session if it is open and no STOP is pending on it, otherwise None."""
        session = self._open.get(key)
        return None if session is None or session.closed or key in self._stopping else session

    def has_reached(self, key: InstanceKey) -> bool:
        return key in self._open

    async def prepare(self, instances: Iterable[Instance]) -> None:
        """Connect to all the servers concurrently. A connection error is deferred until the session is used.

        That first use does not wait again for a server that failed to respond here. A server whose host was
        already unreachable gets the short timeout, because it would delay a failover.
        """
        keys = {
            server.key: self._timing.reconnect
            if server.last_check_outcome is CheckOutcome.UNREACHABLE
            else None
            for server in instances
        }
        opening = (self.for_fence().on(key, timeout=timeout) for key, timeout in keys.items())
        results = await asyncio.gather(*opening, return_exceptions=True)
        for key, error in zip(keys, results, strict=True):
            if isinstance(error, ConnectError) and error.outcome.is_connection_failure:
                self._deferred_errors[key] = error

    def retry_failed(self, key: InstanceKey) -> None:
        """Drop the error that `prepare` has deferred for a server, so that its first use connects again."""
        self._deferred_errors.pop(key, None)

    async def reconnect(self, key: InstanceKey, *, or_admin_port: bool = False) -> FencedSession:
        """Open a new session, with the short timeout, on a server that may be dead.

        At the admin port, it is only fit for a fence, because it may lack the leader's locks.
        """
        previous = self._open.pop(key, None)
        if previous is not None:
            await previous.close()
        if self.is_connect_unanswered(key):
            raise ConnectError(key, CheckOutcome.SILENT, "no response to an earlier connection attempt")
        login, lease, timeout = self._login, self._lease, self._timing.reconnect
        if or_admin_port and (port := self._admin_ports.get(key)) is not None:
            session = await FencedSession.open_at_either_port(port, login, lease, timeout=timeout)
        else:
            session = await self._connect(key, login, lease, timeout=timeout)
        self._open[key] = session
        return session

    def stop_receiver_in_background(
        self, session: FencedSession, *, step: str, timeout: float
    ) -> asyncio.Task[None]:
        """Stop the IO thread in the background, in a second session. Use ``stopped`` to wait for it."""

        async def stop() -> None:
            second = await session.second_session(timeout=self._timing.statement)
            try:
                await second.act(session.dialect.stop_receiver, step=step, timeout=timeout)
            finally:
                await second.close()

        task = asyncio.ensure_future(stop())
        task.add_done_callback(lambda done: done.cancelled() or done.exception())  # marks errors retrieved
        self._stopping[session.key] = task
        return task

    async def stopped(self, key: InstanceKey) -> None:
        """Wait until a pending STOP on the server has returned or timed out."""
        task = self._stopping.pop(key, None)
        if task is not None:
            await asyncio.wait({task})

    async def close(self) -> None:
        for task in self._stopping.values():
            task.cancel()
        sessions = list(self._open.values())
        self._open.clear()
        try:
            await asyncio.gather(*map(self._end, sessions), return_exceptions=True)
        finally:  # a cancellation can skip some close() calls, and those sessions would keep their locks
            for session in sessions:
                session.abort()

    async def _end(self, session: FencedSession) -> None:
        if self._spare is None or session.key not in self._kept:
            await session.close()
        else:
            await self._spare.put_back(await session.release(), is_new=not self._kept[session.key])
