"""Sessions on the replicas of a master in doubt, so that a recovery finds them open.

A master that refuses connections, or has reset them, is dead as soon as a replica confirms it, some tens of
milliseconds later: meanwhile the sessions can be opened. They change nothing, and hold the setup's lock on
each server. If no recovery takes them they are closed, and not opened again before the master has answered.

Not if it does not answer at all: then a witness tests it first, in a session of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass

from services.changes.cluster_view import ClusterView
from services.changes.sessions import Sessions
from services.config import Settings, settings_for
from services.host import round_trips
from services.host.tasks import TaskSet
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.session import Mandate
from services.mysql.standby import StandbyConnections
from services.policies.polling import login
from services.policies.recovery import timing

__all__ = ["ReadySessions"]

_KEPT_SECONDS = 2.0


@dataclass(frozen=True, slots=True)
class _Ready:
    sessions: Sessions
    opening: asyncio.Future[None]
    term: int
    keys: frozenset[InstanceKey]


class ReadySessions:
    """Belongs to the leader's event loop."""

    def __init__(self, settings: Callable[[], Settings]) -> None:
        self._settings = settings
        self._ready: dict[str, _Ready] = {}
        self._done: set[InstanceKey] = set()
        self._closing = TaskSet()
        self._standby = StandbyConnections()

    async def stand_by(self, keys: Collection[InstanceKey]) -> None:
        await self._standby.keep(keys, login(self._settings()))

    def consider(self, view: ClusterView, mandate: Mandate) -> None:
        """Open them when the cluster's master begins to be in doubt. Returns at once."""
        master = view.instance(view.cluster.master_key)
        if master is None:
            return
        outcome = master.last_check_outcome
        if not outcome.is_silence or outcome.is_unanswered:
            self._done.discard(master.key)
        elif master.key not in self._done:
            self._done.add(master.key)
            self._drop(view.cluster.id)
            ready = self._opened(view, view.replicas_of(master.key), mandate)
            self._ready[view.cluster.id] = ready
            seconds = _KEPT_SECONDS + round_trips.allowance(round_trips.LOGIN)
            asyncio.get_running_loop().call_later(seconds, self._expire, view.cluster.id, ready)

    def take(
        self, view: ClusterView, replicas: tuple[Instance, ...], mandate: Mandate
    ) -> tuple[Sessions, asyncio.Future[None]]:
        """Sessions on these replicas for a recovery, which closes them; and what to wait for."""
        ready = self._ready.pop(view.cluster.id, None)
        if ready is not None and (ready.term, ready.keys) != (mandate.term, _keys(replicas)):
            self._close(ready)
            ready = None
        ready = ready or self._opened(view, replicas, mandate)
        return ready.sessions, ready.opening

    def _opened(self, view: ClusterView, replicas: tuple[Instance, ...], mandate: Mandate) -> _Ready:
        sessions = Sessions(
            login(self._settings()),
            mandate,
            timing(settings_for(self._settings(), view.cluster.name, view.cluster.alias)),
            standby=self._standby,
        )
        opening = asyncio.ensure_future(sessions.prepare(replicas))
        return _Ready(sessions, opening, mandate.term, _keys(replicas))

    def _expire(self, cluster_id: str, ready: _Ready) -> None:
        if self._ready.get(cluster_id) is ready:
            self._drop(cluster_id)

    def _drop(self, cluster_id: str) -> None:
        ready = self._ready.pop(cluster_id, None)
        if ready is not None:
            self._close(ready)

    def _close(self, ready: _Ready) -> None:
        ready.opening.cancel()
        self._closing.start(ready.sessions.close())

    async def stop(self) -> None:
        self._standby.close()
        for cluster_id in list(self._ready):
            self._drop(cluster_id)
        if self._closing:
            await asyncio.wait(self._closing, timeout=2.0)


def _keys(replicas: tuple[Instance, ...]) -> frozenset[InstanceKey]:
    return frozenset(replica.key for replica in replicas)
