"""Keeps the old master of a takeover from committing until its clients have been routed elsewhere.

On MariaDB before 12.0.1, ``read_only`` does not bind privileged accounts, and they reconnect when they are
killed. So the switch takes a global read lock, in a session that outlasts the takeover and its cluster lock.
Connections that wait for the lock are killed, because they would commit as soon as it is released.

The lock blocks the SQL thread but not the IO thread, so the server can acknowledge the new master's commits.
A failover that needs its relay log releases the lock. So does the end of the leader's term or process.

Hooks often reconfigure the old master's replication. Their statements must not wait for the lock, which waits
for the hooks, because the new master's commits may need this replica.

``deposed_locks`` keeps the same lock on a master that has been deposed.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress

from services.changes.steps.blocked_replicas import waiting_stops
from services.changes.steps.client_sessions import kill_sessions, list_clients
from services.changes.steps.fencing import LOCK_COMMITS
from services.model.advice import Command
from services.model.gtid_text import format_gtids
from services.model.keys import InstanceKey
from services.model.mariadb_gtid import MariadbGtidSet
from services.mysql.clients.exempt_accounts import ExemptAccounts
from services.mysql.clients.processes import (
    Process,
)
from services.mysql.clients.statement_kinds import changes_accounts, changes_replication
from services.mysql.connection import Connection, Login, Row
from services.mysql.errors import MySQLError, StatementError
from services.mysql.session import FencedSession, LeaderLease, LeaseEndedError

STATE_QUERY = (
    "SELECT @@global.gtid_binlog_pos AS place, @@global.gtid_binlog_state AS state, @@global.server_id AS id"
)
_STEP = "commit-lock"
_WATCH_SECONDS = 0.1
_QUIET_SECONDS = 1.0
"""Clients count as routed elsewhere once none has tried to write for this long."""
_ROUTING_SECONDS = 10.0
"""How long clients that keep arriving prolong the lock after the hooks. Proxies need a few checks."""
_LAPSE_SECONDS = 2.0
"""How long the lock outlasts the leader's lease, which a brief stall of the store interrupts."""
_KEPT_LAPSE_SECONDS = 30.0
"""The same for a deposed master, where the lock holds nothing up. The next leader can take over meanwhile."""
_NEED_SECONDS = 0.5
_QUERY_SECONDS = 1.5
_FINAL_KILLS = 20
_LOGGING_IN = frozenset({"unauthenticated user"})


class CommitLock:
    """Watches one old master. The switch runs the statement that takes the lock in ``session``."""

    def __init__(
        self, session: FencedSession, exempt: ExemptAccounts, login: Login, lease: LeaderLease
    ) -> None:
        self.session, self.key = session, session.key
        self.is_held = False
        self.killed_in_switch = 0
        self.exempt, self._login, self.lease = exempt, login, lease
        self.watched_since = time.monotonic()
        self._at_switch: Row | None = None
        self._writers: dict[str, float] = {}  # the time of each user's last attempt
        self._connected: set[str] = set()
        self._watching: asyncio.Task[None] | None = None
        self._keeping: asyncio.Task[None] | None = None

    def watch(self, state: Row, killed: Collection[Process]) -> None:
        """Start killing writers. ``state`` is the row of STATE_QUERY after the server's last commit."""
        self._at_switch, self.killed_in_switch = state, len(killed)
        self._connected |= {client.user for client in killed}
        self._watching = asyncio.ensure_future(self._watch())

    def keep(
        self,
        is_needed: Callable[[], Awaitable[bool]],
        *,
        on_writers: Callable[[], None],
        on_lost: Callable[[], None],
    ) -> None:
        """Kill writers, and hold the lock while it is needed. Each ``on_`` callback runs at most once."""
        if self._watching is None:
            self.watched_since, self._watching = time.monotonic(), asyncio.ensure_future(self._watch())
        self._keeping = asyncio.ensure_future(self._keep(is_needed, on_writers, on_lost))

    @property
    def is_kept(self) -> bool:
        return self._keeping is not None

    async def _keep(
        self,
        is_needed: Callable[[], Awaitable[bool]],
        on_writers: Callable[[], None],
        on_lost: Callable[[], None],
    ) -> None:
        assert self._watching is not None
        is_reported = False
        while not (await asyncio.wait({self._watching}, timeout=_NEED_SECONDS))[0]:
            if self._writers and not is_reported:
                is_reported = True
                on_writers()
            if not await is_needed():
                await self.release()
                return
        on_lost()

    async def _watch(self) -> None:
        leased_at = time.monotonic()
        while not self.session.closed:
            if time.monotonic() - leased_at > (_KEPT_LAPSE_SECONDS if self.is_kept else _LAPSE_SECONDS):
                break
            await asyncio.sleep(_WATCH_SECONDS)
            with suppress(MySQLError, LeaseEndedError):
                await self._kill_writers()
                await self._let_replication_change()
            if self.lease.remaining_seconds() > 0:
                leased_at = time.monotonic()
        self.is_held = False
        self.session.abort()

    async def _kill_writers(self) -> bool:
        """Kill the connections that wait for the lock, and return whether there were any."""
        clients = await list_clients(self.session)
        self._connected |= {client.user for client in clients}
        blocked = (client for client in clients if client.waits_for_read_lock)
        if waiting := [client for client in blocked if not self._is_let_through(client)]:
            self._writers |= dict.fromkeys((client.user for client in waiting), time.monotonic())
            await kill_sessions(self.session, waiting, step=_STEP)
        return bool(waiting)

    def _is_let_through(self, process: Process) -> bool:
        """Return whether it runs a DBA's statement. A deposed master may need a GRANT for its rebuild."""
        return changes_replication(process.statement) or (
            self.is_kept and changes_accounts(process.statement)
        )

    async def _let_replication_change(self) -> None:
        processes = await self.session.processes()
        blocked = [process for process in processes if process.waits_for_read_lock]
        if waiting_stops(processes) and not self.session.several_channels:
            for thread in blocked:
                with suppress(StatementError):  # workers exit with their coordinator
                    if thread.is_applier(mariadb=self.session.dialect.mariadb):  # its transaction rolls back
                        await self.session.act(f"KILL {thread.id}", step=_STEP)
        # gtid_slave_pos is stored in a table. The moment without the lock is safe only if no writer uses it.
        is_needed = any(map(self._is_let_through, blocked))
        if is_needed and self.is_held and not self._has_writers():
            try:
                await self.session.read_all("UNLOCK TABLES", LOCK_COMMITS)
            except StatementError:
                self.session.abort()  # the lock is gone
                raise

    async def finish(self) -> str:
        """Release the lock once clients have left. Return what the server wrote since the switch, or ""."""
        deadline = time.monotonic() + _ROUTING_SECONDS
        with suppress(MySQLError, LeaseEndedError):
            await self._kill_writers()
        while self.is_held and self._has_writers() and time.monotonic() < deadline:
            quiet_at = max(self._writers.values()) + _QUIET_SECONDS
            await asyncio.sleep(min(quiet_at, deadline) - time.monotonic())
        is_still_routed = self._has_writers()
        try:
            await self.unlock()
            if is_still_routed:  # its clients are about to commit
                await asyncio.sleep(_QUIET_SECONDS)
            return await self._describe_writes()
        finally:
            await self.release()

    def _has_writers(self) -> bool:
        return bool(self.writers_within(_QUIET_SECONDS))

    def writers_within(self, seconds: float) -> tuple[str, ...]:
        """Return the users who have tried to write in the last ``seconds``."""
        return tuple(sorted(user for user, at in self._writers.items() if time.monotonic() - at < seconds))

    async def release(self) -> None:
        """Release the lock at once. Later writes are not reported: the server may be the master again."""
        self._at_switch = None
        try:
            await self.unlock()
        finally:
            self.stop_watching()
            await self.session.close()

    def stop_watching(self) -> None:
        for task in (self._watching, self._keeping):
            if task is not None and task is not asyncio.current_task():
                task.cancel()

    async def unlock(self) -> None:
        if not self.is_held:
            return
        with suppress(MySQLError, LeaseEndedError):  # closing the session releases the lock too
            for _ in range(_FINAL_KILLS):
                if not await self._kill_writers():
                    break
            await self.session.read("UNLOCK TABLES")
        self.is_held = False

    async def _describe_writes(self) -> str:
        if (before := self._at_switch) is None:
            return ""
        try:
            now = await self._read_state()
        except MySQLError:
            return ""  # its rejoin compares it with the new master
        logged = MariadbGtidSet.parse(str(now["state"] or ""))
        own = logged - logged.without([int(before["id"])]) - MariadbGtidSet.parse(str(before["state"] or ""))
        if not own or self._at_switch is None:
            return ""
        return (
            f"{self.key} committed transactions after the switch, which the new master "
            f"may lack: {format_gtids(own)}; {self._suspects()}; route the clients to the new master, "
            f"save the writes that you need, and run {Command('rebuild', self.key, '--confirm')}"
        )

    async def _read_state(self) -> Row:
        if not self.session.closed:
            return (await self.session.read(STATE_QUERY, timeout=_QUERY_SECONDS))[0]
        async with await Connection.open(self.key, self._login, timeout=_QUERY_SECONDS) as connection:
            return (await connection.query(STATE_QUERY, timeout=_QUERY_SECONDS))[0][0]

    def _suspects(self) -> str:
        """Name the accounts as precisely as possible. The binary log does not record them."""
        exempt = self.exempt.users
        for users, text in (
            (set(self._writers), "writes were attempted by"),
            (
                self._connected - _LOGGING_IN if exempt is None else self._connected & exempt,
                "connected accounts:",
            ),
        ):
            if users:
                return "; ".join(filter(None, (f"{text} {', '.join(sorted(users))}", self.exempt.warning)))
        return self.exempt.warning or "a local administrator's account can write despite read_only"


class CommitLocks:
    """The locks that this leader holds, by server. Use it only from the leader's event loop."""

    def __init__(self) -> None:
        self._locks: dict[InstanceKey, CommitLock] = {}

    async def open(
        self, key: InstanceKey, exempt: ExemptAccounts, login: Login, lease: LeaderLease, *, timeout: float
    ) -> CommitLock:
        """Connect to the server without locking it yet. Raises the errors of ``FencedSession.open``."""
        await self.release(key)
        session = await FencedSession.open_independent(key, login, lease, timeout=timeout)
        lock = self._locks[key] = CommitLock(session, exempt, login, lease)
        return lock

    def adopt(self, lock: CommitLock) -> None:
        """Register a lock that is held. An earlier one on that server is dropped, as it protects nothing."""
        if (earlier := self._locks.get(lock.key, lock)) is not lock:
            earlier.stop_watching()
            earlier.session.abort()
        self._locks[lock.key] = lock

    def held(self, key: InstanceKey) -> CommitLock | None:
        return self._locks[key] if self.is_held(key) else None

    def is_held(self, key: InstanceKey) -> bool:
        return key in self._locks and self._locks[key].is_held and not self._locks[key].session.closed

    async def finish(self, lock: CommitLock) -> str:
        """Call `CommitLock.finish`, unless the lock has been released."""
        try:
            return await lock.finish() if self._locks.get(lock.key) is lock else ""
        finally:
            if self._locks.get(lock.key) is lock:
                await self.release(lock.key)

    async def release(self, key: InstanceKey) -> None:
        if (lock := self._locks.pop(key, None)) is not None:
            await lock.release()

    async def release_all(self) -> None:
        await asyncio.gather(*map(self.release, list(self._locks)))
