"""Opens sessions on the replicas of a suspect master in advance, so that a failover does not wait for them.

A master that refuses or resets connections is declared dead once a replica confirms it, which takes tens of
milliseconds. The sessions are opened in that time. They change nothing, but hold the setup's lock on each
server. Unused sessions are closed, and are not reopened until the master has been reachable again.

No sessions are opened if connections to the master time out: a witness tests it first, in its own session.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass

from services.changes.cluster_view import ClusterView
from services.changes.sessions import Sessions
from services.config import Settings, settings_for
from services.host import round_trips
from services.host.tasks import TaskSet
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.session import LeaderLease
from services.mysql.watching.standby import StandbyConnections
from services.policies.polling import login
from services.policies.recovery import timing

_EXPIRY_SECONDS = 2.0


@dataclass(frozen=True, slots=True)
class _Prepared:
    sessions: Sessions
    opening: asyncio.Future[None]
    term: int
    keys: frozenset[InstanceKey]
    prepared_at: float


class PreparedSessions:
    """Holds the pre-opened sessions of each cluster. Runs on the leader's event loop."""

    def __init__(self, settings: Callable[[], Settings], standby: StandbyConnections) -> None:
        self._settings = settings
        self._ready: dict[str, _Prepared] = {}
        self._done: set[InstanceKey] = set()
        self._closing = TaskSet()
        self._standby = standby

    def open_if_suspect(self, view: ClusterView, lease: LeaderLease) -> None:
        """Start opening sessions in the background when the cluster's master first becomes suspect."""
        master = view.instance(view.cluster.master_key)
        if master is None:
            return
        outcome = master.last_check_outcome
        if not outcome.is_connection_failure or outcome.is_timeout:
            self._done.discard(master.key)
        elif master.key not in self._done:
            self._done.add(master.key)
            self._drop(view.cluster.id)
            ready = self._prepare(view, view.replicas_of(master.key), lease)
            self._ready[view.cluster.id] = ready
            seconds = _EXPIRY_SECONDS + round_trips.allowance(round_trips.LOGIN)
            asyncio.get_running_loop().call_later(seconds, self._expire, view.cluster.id, ready)

    def take(
        self, view: ClusterView, replicas: tuple[Instance, ...], lease: LeaderLease
    ) -> tuple[Sessions, asyncio.Future[None]]:
        """Return sessions on the replicas, and a future for their opening. The caller must close them."""
        ready = self._ready.pop(view.cluster.id, None)
        if ready is not None and (ready.term, ready.keys) != (lease.term, _keys(replicas)):
            self._close(ready)
            ready = None
        ready = ready or self._prepare(view, replicas, lease)
        for replica in replicas:
            if replica.seen_at > ready.prepared_at:  # it may have been restarting then
                ready.sessions.retry_failed(replica.key)
        return ready.sessions, ready.opening

    def _prepare(self, view: ClusterView, replicas: tuple[Instance, ...], lease: LeaderLease) -> _Prepared:
        sessions = Sessions(
            login(self._settings()),
            lease,
            timing(settings_for(self._settings(), view.cluster.name, view.cluster.alias)),
            standby=self._standby,
        )
        opening = asyncio.ensure_future(sessions.prepare(replicas))
        return _Prepared(sessions, opening, lease.term, _keys(replicas), time.monotonic())

    def _expire(self, cluster_id: str, ready: _Prepared) -> None:
        if self._ready.get(cluster_id) is ready:
            self._drop(cluster_id)

    def _drop(self, cluster_id: str) -> None:
        ready = self._ready.pop(cluster_id, None)
        if ready is not None:
            self._close(ready)

    def _close(self, ready: _Prepared) -> None:
        ready.opening.cancel()
        self._closing.start(ready.sessions.close())

    async def stop(self) -> None:
        for cluster_id in list(self._ready):
            self._drop(cluster_id)
        if self._closing:
            await asyncio.wait(self._closing, timeout=2.0)


def _keys(replicas: tuple[Instance, ...]) -> frozenset[InstanceKey]:
    return frozenset(replica.key for replica in replicas)
