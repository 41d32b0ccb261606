"""Keeps a deposed MariaDB master under the lock of ``commit_locks``, as read_only does not bind all accounts.

A failover takes the lock when it fences a live master. The leader takes it whenever a poll shows a deposed
master without it. It lasts until the server is no longer deposed, except during the steps that must write
there. A new leader takes its own lock before it ends its predecessor's, so that no write gets in between.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial

from services.changes.commit_locks import CommitLock, CommitLocks
from services.changes.steps.client_sessions import kill_threads
from services.changes.steps.fencing import exempt_accounts_on, lock_commits
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.connection import Login
from services.mysql.errors import ConnectError, MySQLError
from services.mysql.session import FencedSession, LeaderLease, LeaseEndedError
from services.store.errors import StoreError

_STEP = "deposed-lock"
_LOCK_SECONDS = 5.0
_QUIET_SECONDS = 10.0
"""Clients count as gone once none has tried to write for this long. They may pause between attempts."""
_FIRST_LOOK_SECONDS = 1.0
"""How long a new lock waits for writers, unless an application's account may bypass read_only."""
_URGENT_LOOK_SECONDS = 3.0


class DeposedLocks:
    """Takes and keeps the locks in ``locks``. Use it only from the leader's event loop.

    ``deposed`` reads the deposed masters, and may raise StoreError. ``is_changing`` says whether a cluster
    has a running change. ``report`` gets a server's events, and ``poll`` requests a poll of it.
    """

    def __init__(
        self,
        locks: CommitLocks,
        *,
        deposed: Callable[[], Awaitable[frozenset[InstanceKey]]],
        is_changing: Callable[[str], bool],
        report: Callable[[InstanceKey, str], None],
        poll: Callable[[InstanceKey], None],
    ) -> None:
        self._locks, self._deposed, self._is_changing = locks, deposed, is_changing
        self._report, self._poll = report, poll
        self._turns: defaultdict[InstanceKey, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._lifted_until: dict[InstanceKey, float] = {}
        self._failures: dict[InstanceKey, str] = {}

    def is_due(self, polled: Instance, lease: LeaderLease) -> bool:
        """Return whether this term has no lock on the server, and no step has lifted it since the poll."""
        is_lifted = polled.checked_at < self._lifted_until.get(polled.key, -math.inf)
        return not is_lifted and not self._is_held(polled.key, lease)

    def _is_held(self, key: InstanceKey, lease: LeaderLease) -> bool:
        return (lock := self._locks.held(key)) is not None and lock.lease.term == lease.term

    async def hold(self, key: InstanceKey, login: Login, lease: LeaderLease) -> None:
        """Lock a read-only server, if it is deposed. A failure is reported, and not raised."""
        if not self._is_held(key, lease) and await self._is_needed(key, "", default=False):
            async with self.around_fence(key, login, lease):
                pass

    @asynccontextmanager
    async def around_fence(
        self,
        key: InstanceKey,
        login: Login,
        lease: LeaderLease,
        helper: FencedSession | None = None,
        *,
        cluster_id: str = "",
    ) -> AsyncIterator[None]:
        """Lock the server before the block fences it, or else afterwards. A failure is only reported.

        The lock comes first, because a fence disables semi-sync, which may be all that stops privileged
        writes. ``helper`` saves a connection. The lock also lasts while ``cluster_id`` has a running change.
        """
        async with self._turns[key]:
            if self._is_held(key, lease) or self._lifted_until.get(key) == math.inf:
                yield
                return
            lock = None
            try:
                with suppress(MySQLError, LeaseEndedError):
                    lock = await self.take(key, login, lease, helper)
                yield
                try:
                    lock = lock or await self.take(key, login, lease, helper)
                except (MySQLError, LeaseEndedError) as error:
                    self._report_failure(key, error)
            finally:
                if lock is not None:  # until now, ordinary clients have waited for it too
                    self._keep(lock, cluster_id)

    async def take(
        self, key: InstanceKey, login: Login, lease: LeaderLease, helper: FencedSession | None
    ) -> CommitLock | None:
        """Take the lock in a new session, unless read_only binds all. Raises the errors of ``act``."""
        if helper is not None and (helper.dialect.blocks_privileged_writes or helper.uses_admin_port):
            return None
        session = await FencedSession.open_independent(key, login, lease, purpose=f"deposed:{lease.term}")
        try:
            if session.dialect.blocks_privileged_writes:
                await session.close()
                return None
            await lock_commits(session, helper, step=_STEP, timeout=_LOCK_SECONDS)
            await _replace_predecessor(session, lease)
            lock = CommitLock(session, await exempt_accounts_on(session), login, lease)
        except BaseException:
            session.abort()
            raise
        lock.is_held = True
        return lock

    def _keep(self, lock: CommitLock, cluster_id: str) -> None:
        key = lock.key
        self._failures.pop(key, None)
        self._locks.adopt(lock)
        lock.keep(
            partial(self._is_needed, key, cluster_id, default=True),
            on_writers=lambda: self._report(key, _writers_message(lock)),
            on_lost=partial(self._poll, key),
        )

    async def _is_needed(self, key: InstanceKey, cluster_id: str, *, default: bool) -> bool:
        try:  # in this order, because a failover deposes the master before it ends
            return self._is_changing(cluster_id) or key in await self._deposed()
        except StoreError:
            return default

    def _report_failure(self, key: InstanceKey, error: MySQLError | LeaseEndedError) -> None:
        if isinstance(error, ConnectError) and not error.outcome.has_replied:
            return  # its polls report that
        if self._failures.get(key) != (why := str(error)):
            self._failures[key] = why
            self._report(key, f"{key} could not be locked, so privileged accounts can write to it: {why}")

    async def finish_takeover(self, lock: CommitLock) -> str:
        """Call `CommitLocks.finish`, or keep the lock if the takeover has deposed the old master."""
        if self._locks.held(lock.key) is lock and await self._is_needed(lock.key, "", default=False):
            with suppress(MySQLError, LeaseEndedError):
                await _replace_predecessor(lock.session, lock.lease)
            self._keep(lock, "")
            return ""
        return await self._locks.finish(lock)

    async def recent_writers(self, key: InstanceKey, *, is_urgent: bool) -> tuple[str, ...]:
        """Return the users who keep trying to write. For a new lock, first wait for them to show.

        ``is_urgent`` shortens that wait, because the cluster commits nothing without this server.
        """
        if (lock := self._locks.held(key)) is None:
            return ()
        seconds = _FIRST_LOOK_SECONDS
        if lock.exempt.message:
            seconds = _URGENT_LOOK_SECONDS if is_urgent else _QUIET_SECONDS
        await asyncio.sleep(lock.watched_since + seconds - time.monotonic())
        return _exempt_writers(lock)

    @asynccontextmanager
    async def lifted(self, key: InstanceKey) -> AsyncIterator[tuple[str, ...]]:
        """Leave the server unlocked during the block, and yield the users who still tried to write there.

        A takeover's lock stays. If the server is still deposed afterwards, its next poll locks it again.
        """
        lock = None
        try:
            async with self._turns[key]:
                self._lifted_until[key] = math.inf
                if (held := self._locks.held(key)) is not None and held.is_kept:
                    lock = held
                    await self._locks.release(key)
            yield _exempt_writers(lock) if lock is not None else ()
        finally:
            self._lifted_until[key] = time.monotonic()
            if lock is not None:
                self._poll(key)


async def _replace_predecessor(session: FencedSession, lease: LeaderLease) -> None:
    """End the session in which an earlier term holds its lock, and become known to the next term."""
    name = f"orchestray:{lease.setup}:deposed"
    (row,) = await session.read(f"SELECT IS_USED_LOCK('{name}') AS holder")
    if row["holder"] not in (None, session.thread_id):
        await kill_threads(session, [int(row["holder"])], _STEP)
    await session.read(f"SELECT GET_LOCK('{name}', 1)", timeout=_LOCK_SECONDS)


def _exempt_writers(lock: CommitLock) -> tuple[str, ...]:
    """Omit ordinary accounts: their locking reads wait too, but would then fail on read_only."""
    exempt = lock.exempt.users
    return tuple(user for user in lock.writers_within(_QUIET_SECONDS) if exempt is None or user in exempt)


def _writers_message(lock: CommitLock) -> str:
    users = ", ".join(lock.writers_within(math.inf))
    blocked = f"{lock.key} is deposed, and a lock blocks the writes of {users}: route them to the master"
    return "; ".join(filter(None, (blocked, lock.exempt.warning)))
