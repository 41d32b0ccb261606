"""Assigns an id to a cluster whose master was already down at the first poll.

A recovery needs the cluster id, which is normally created at the first successful poll of the master. If no
poll has succeeded, this module first checks that the master was not already replaced. An earlier recovery is
recorded in the store; another tool leaves servers outside the cluster that have the master's transactions.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable
from dataclasses import replace

from services.changes.cluster_states import ClusterStates, State, cluster_state_key
from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.host.times import utc_now
from services.model.advice import Advice, Command, Prose
from services.model.advice_kinds import AdviceKind
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry
from services.model.topology.tree import Cluster
from services.store.clusters import StoredCluster
from services.store.errors import StoreError
from services.store.store import Store

_DISCOVERY_POLLS = 2
"""The number of poll intervals that a recovery waits, because a replica is unknown until it is polled."""
_BEING_REGISTERED = Advice("the cluster is being registered", is_news=False, kind=AdviceKind.IDENTITY)


class NoClusterIdError(Exception):
    """The cluster cannot be assigned an id. The message gives the reason."""


class ClusterIds:
    """Creates missing cluster ids on the leader's event loop, and calls ``identified`` after each new id."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        identified: Callable[[InstanceKey, str], None],
        states: ClusterStates,
    ) -> None:
        self._store = store
        self._settings = settings
        self._identified = identified
        self._states = states
        self._since: dict[InstanceKey, float] = {}
        self._tasks: dict[str, asyncio.Task[str]] = {}
        self._failed: dict[InstanceKey, Advice] = {}

    def why_not(self, view: ClusterView) -> Advice | None:
        """Return why a cluster without an id cannot be recovered yet. Start creating the id if it is safe."""
        cluster = view.cluster
        if cluster.id:
            self._failed.pop(cluster.master_key, None)
            self._since.pop(cluster.master_key, None)
            return None
        if view.relatives:
            others = ", ".join(map(str, view.relatives))
            return Advice(
                f"{cluster.master_key} was already down at the first poll, and {others} has its transactions "
                "but does not replicate from it, so it may already have been replaced",
                Prose("if it has not been replaced, run ", Command("recover", cluster.master_key)),
                kind=AdviceKind.RELATIVES,
            )
        since = self._since.setdefault(cluster.master_key, time.monotonic())
        wait_seconds = _DISCOVERY_POLLS * self._settings().InstancePollSeconds
        if time.monotonic() - since < wait_seconds:
            return Advice(
                f"{cluster.master_key} was already down at the first poll; waiting {wait_seconds} s to "
                "discover all its replicas",
                kind=AdviceKind.IDENTITY,
            )
        self._identification_task(cluster)
        return self._failed.get(cluster.master_key, _BEING_REGISTERED)

    async def identify(self, view: ClusterView) -> ClusterView:
        """Return the view with the cluster's id, creating the id if needed. Raises NoClusterIdError."""
        cluster_id = await asyncio.shield(self._identification_task(view.cluster))
        return replace(view, cluster=replace(view.cluster, id=cluster_id))

    def _identification_task(self, cluster: Cluster) -> asyncio.Task[str]:
        """Return the task that finds or creates the cluster id. Concurrent callers share one task."""
        name, master = cluster_state_key(cluster), cluster.master_key
        if self._states.of(name) is State.IDENTIFYING:
            return self._tasks[name]
        hold = self._states.enter(name, State.IDENTIFYING)
        task = self._tasks[name] = asyncio.ensure_future(self._find_or_create_id(cluster))

        def on_done(done: asyncio.Task[str]) -> None:
            hold.end()
            del self._tasks[name]
            error = None if done.cancelled() else done.exception()
            if error is not None:
                self._failed[master] = Advice(str(error) or repr(error), kind=AdviceKind.IDENTITY)

        task.add_done_callback(on_done)
        return task

    async def _find_or_create_id(self, cluster: Cluster) -> str:
        master = cluster.master_key
        members = {master, *cluster.instance_keys}
        try:
            deposed = [old for old in await self._store.clusters.deposed_masters() if old.key in members]
            if deposed:
                gone = f"{deposed[0].key} was replaced at {deposed[0].deposed_at}"
                raise NoClusterIdError(f"{gone}; its remaining replicas will not be recovered")
            known = [stored for stored in await self._store.clusters.load() if stored.master_key in members]
            if known:
                return known[0].id
            record = await self._store.clusters.create(
                StoredCluster(id=secrets.token_hex(16), master_key=master)
            )
            text = f"{master} was already down at the first poll; registered as the master of its replicas"
            await self._store.audit.add(
                AuditEntry(at=utc_now(), type="cluster", instance=master, message=text)
            )
        except StoreError as error:
            raise NoClusterIdError(f"the cluster's id could not be stored: {error}") from None
        self._identified(master, text)
        return record.id

    async def stop(self) -> None:
        tasks = list(self._tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
