"""Restarts the IO thread of a witness replica to test its master, and restores the replica afterwards.

The witness uses a short ``replica_net_timeout``, because a failover cannot re-point it while its connection
attempt hangs. The original value stays in the store until it is restored, so that a later term can do so.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from weakref import WeakValueDictionary

import structlog

from services.changes.cluster_states import ClusterStates, State
from services.changes.failed_reconnects import tag_failed_reconnect
from services.changes.failover.witness_receiver import (
    Report,
    WitnessVerdict,
    choose_channel,
    note_attempt,
    reconnect,
    set_net_timeout,
    watch,
)
from services.changes.open_restarts import OpenRestarts
from services.changes.steps.blocked_replicas import describe_blockers, has_waiting_stop
from services.config import Settings
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.recoveries import ReportEvent
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError
from services.mysql.session import FencedSession, LeaderLease, LeaseEndedError
from services.planning.failover.witness import Witness
from services.policies.logins import polling_login
from services.store.errors import StoreError
from services.store.store import Store

_ERRORS = (MySQLError, LeaseEndedError, StoreError)
_SETTLE_SECONDS = 0.2
_OVERLAP_SECONDS = _SETTLE_SECONDS + 0.1
"""A test ends this long before its attempt has surely timed out, so that the failover starts meanwhile."""
_OPEN_SECONDS = 1.0
"""The connect timeout. A witness that went down with the master must not delay the other witnesses."""
_ACKNOWLEDGEMENT_SECONDS = 1.5
"""A MySQL master that had no semi-sync replica takes up to 1 s to read a new replica's acknowledgements."""
_POLL_SECONDS = 0.05
_log = structlog.get_logger(__name__)


class Witnesses:
    """Runs witness tests on the leader's event loop. Callers of `test` and `resume` must hold the cluster."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        lease: Callable[[], LeaderLease | None],
        event: ReportEvent,
        states: ClusterStates,
        *,
        restarts: OpenRestarts | None = None,
    ) -> None:
        self._store = store
        self._settings = settings
        self._lease = lease
        self._event = event
        self._states = states
        self.restarts = restarts or OpenRestarts(store)
        self._restart_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def test(
        self,
        cluster_id: str,
        master: Instance,
        witness: Witness,
        wait_seconds: float,
        *,
        is_urgent: bool = False,
    ) -> Report:
        key = witness.replica.key
        try:
            async with self._session(key) as session:
                now = await choose_channel(session)
                if not _replicates_from(now, witness.replica, master):
                    text = f"{key} gives no evidence: it now replicates from {now.master_key}"
                    return Report(WitnessVerdict.UNKNOWN, text)
                if now.receiver_state is not ThreadState.RUNNING:
                    return await watch(session, wait_seconds, was_restarted=False)
                if witness.obstacle or not _keeps_relay_log(session, now):
                    why = witness.obstacle or "its SQL thread is stopped"
                    return Report(WitnessVerdict.UNKNOWN, f"{key} gives no evidence: {why}")
                if now.exec_coordinates != now.read_coordinates and await has_waiting_stop(session):
                    text = f"{key} gives no evidence: {await describe_blockers(session)}"
                    return Report(WitnessVerdict.UNKNOWN, text)
                async with self._saved_net_timeout(cluster_id, session) as net_timeout:
                    await reconnect(session, math.ceil(wait_seconds), is_urgent=is_urgent)
                    times_out_at = time.monotonic() + math.ceil(wait_seconds) + _SETTLE_SECONDS
                    report = await watch(session, wait_seconds, was_restarted=True)
                    await set_net_timeout(session, net_timeout)
                if report.found is WitnessVerdict.DEAD and not session.dialect.mariadb:
                    left = note_attempt(key, times_out_at) - _OVERLAP_SECONDS
                    later = await watch(session, left, was_restarted=True)
                    report = later if later.found is WitnessVerdict.ALIVE else report
                if report.is_refused:
                    await tag_failed_reconnect(self._store, key)
                return replace(report, was_restarted=True)
        except _ERRORS as error:
            return Report(WitnessVerdict.UNKNOWN, f"{key} gives no evidence: {error}")

    async def resume(self, cluster_id: str, master: Instance, replica: Instance) -> None:
        """Reconnect a witness to a master that is up, using the witness's original timeout.

        After a failed attempt, the witness would wait a minute by default. With the short timeout, it would
        disconnect whenever the master is idle. Connected witnesses restart one at a time, so that the others
        keep acknowledging. Each first waits until the master has read its acknowledgements: after a restart
        it does not acknowledge a transaction again, so the commit would wait for the next transaction.
        """
        try:
            async with self._session(replica.key) as session, contextlib.AsyncExitStack() as turn:
                now = await choose_channel(session)
                if not now.last_io_errno:
                    await turn.enter_async_context(self._restart_locks.setdefault(cluster_id, asyncio.Lock()))
                    await asyncio.sleep(_SETTLE_SECONDS)
                    await _wait_for_acknowledgement(master, polling_login(self._settings()))
                    now = await choose_channel(session)
                is_started = now.receiver_state is not ThreadState.STOPPED
                if is_started and _replicates_from(now, replica, master) and _keeps_relay_log(session, now):
                    async with self._saved_net_timeout(cluster_id, session) as net_timeout:
                        await reconnect(session, net_timeout)
        except _ERRORS as error:
            _log.warning("could not reconnect a witness", instance=str(replica.key), reason=str(error))

    def _current_lease(self) -> LeaderLease:
        lease = self._lease()
        if lease is None:
            raise LeaseEndedError("this node is not the leader")
        return lease

    @contextlib.asynccontextmanager
    async def _session(self, key: InstanceKey) -> AsyncIterator[FencedSession]:
        settings, lease = self._settings(), self._current_lease()
        session = await FencedSession.open(key, polling_login(settings), lease, timeout=_OPEN_SECONDS)
        try:
            yield session
        finally:
            await session.close()

    def _saved_net_timeout(self, cluster_id: str, session: FencedSession) -> AbstractAsyncContextManager[int]:
        return self.restarts.recorded(cluster_id, session, self._current_lease().term)

    async def restore(self, left: Mapping[str, tuple[InstanceKey, int]]) -> None:
        """Restore the witnesses of interrupted tests, except in clusters where a recovery is running."""
        self.restarts.take_over(left.values())

        async def restore_cluster(cluster_id: str) -> None:
            if not self._states.may_enter(cluster_id, State.RESTORING_WITNESS):
                return
            hold = self._states.enter(cluster_id, State.RESTORING_WITNESS)
            try:
                # A test may have ended since ``left`` was read. Without its record, an interrupted
                # restart of the IO thread would never be repeated.
                stored = await self._store.witnesses.open()
                names = [name for name in stored if name.partition("/")[0] == cluster_id]
                if self._states.hold_of(cluster_id) is hold:
                    await asyncio.gather(*(self._restore(name, *stored[name]) for name in names))
            finally:
                hold.end()

        await asyncio.gather(*map(restore_cluster, {name.partition("/")[0] for name in left}))

    async def _restore(self, name: str, key: InstanceKey, net_timeout: int) -> None:
        try:
            deposed = {master.key for master in await self._store.clusters.deposed_masters()}
            async with self._session(key) as session:
                now = await choose_channel(session)
                # A failover may have promoted it since, or left it behind with a stopped IO thread.
                has_source = now.master_key.is_server_address and now.master_key not in deposed
                restore = reconnect if has_source and _keeps_relay_log(session, now) else set_net_timeout
                await restore(session, net_timeout)
            await self.restarts.forget(name, key)
        except _ERRORS as error:
            _log.warning("could not restore a witness", instance=str(key), reason=str(error))
        else:
            self._event("witness", f"{key} was restored after an interrupted witness test", key, "")


def _replicates_from(now: Instance, known: Instance, master: Instance) -> bool:
    as_configured = InstanceKey(known.source_host, master.key.port)
    return now.master_key in (master.key, as_configured, *master.also_known_as)


def _keeps_relay_log(session: FencedSession, replica: Instance) -> bool:
    return not session.dialect.mariadb or replica.applier_state is ThreadState.RUNNING


async def _wait_for_acknowledgement(master: Instance, credentials: Login) -> None:
    """Wait, for a limited time, until a commit on the master is acknowledged or none is waiting."""
    if not master.semi_sync_master_enabled:
        return
    waiting, done = (
        f"Rpl_semi_sync_{master.semi_sync_source_names.source}_{end}" for end in ("wait_sessions", "yes_tx")
    )
    sql = f"SHOW GLOBAL STATUS WHERE Variable_name IN ('{waiting}', '{done}')"
    deadline, first = time.monotonic() + _ACKNOWLEDGEMENT_SECONDS, None
    with contextlib.suppress(MySQLError), contextlib.ExitStack() as stack:
        connection = await Connection.open(master.key, credentials, timeout=_ACKNOWLEDGEMENT_SECONDS)
        stack.callback(connection.abort)
        while (left := deadline - time.monotonic()) > 0:
            (rows,) = await connection.query(sql, timeout=left)
            counts = {row["Variable_name"]: int(row["Value"]) for row in rows}
            first = first or counts
            if not counts.get(waiting) or counts[done] != first[done]:
                return
            await asyncio.sleep(_POLL_SECONDS)
