"""The topology actor: the live topology of the node, in memory.

Holds what is known of every server; one actor per node, on the head. Probes report to it; it merges and
analyses their reports and passes problems to the Leader; gateways serve what it pushes. It promises that
nothing is forgotten when it dies: it reloads from the store and adopts the probes that live. It supervises
Leader, probes and gateways, and replaces those that hang.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from dataclasses import replace

from actors.actor_names import TOPOLOGY_LOCK
from actors.events import EventRecord
from actors.gateway.push import Push
from actors.logs import configure_logging
from actors.probe import Assignment, Place
from actors.spec import NodeSpec
from actors.supervision import ORPHAN_SECONDS
from actors.tasks import Periodic, until_started
from actors.topology.findings import view_of
from actors.topology.running import RunningTopology
from services.changes.cluster_view import ClusterView
from services.host.process_lock import ProcessLock
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.request_errors import UnavailableError, UnknownInstanceError
from services.monitoring.transport.report_exchange import decoded

__all__ = ["TopologyActor"]

_REPORT_SECONDS = 0.5  # from the end of a poll until it is known here


class TopologyActor:
    """See the module. Calls made before it has started raise UnavailableError."""

    def __init__(self, spec: NodeSpec) -> None:
        configure_logging()
        self._spec = spec
        self._run = secrets.token_hex(8)
        self._state = "is starting"
        self._lock = ProcessLock(spec.folder / TOPOLOGY_LOCK)
        self._periodic = Periodic()
        self._started: RunningTopology | None = None
        self._main_task = asyncio.ensure_future(until_started(self._start, self._failed_to_start))

    def __repr__(self) -> str:
        return "Topology"

    # life

    def _failed_to_start(self, why: str) -> None:
        self._state = why

    async def _start(self) -> None:
        await self._lock.acquire(patience=ORPHAN_SECONDS)
        running = await RunningTopology.load(self._spec, self._run, self._periodic)
        # Calls are answered only from here on: an empty topology would look like one without servers.
        self._started, self._state = running, ""
        running.start()

    async def ping(self) -> str:
        return self._state

    async def stop(self) -> None:
        """End the probes, write what waits, and supervise nothing any more."""
        self._main_task.cancel()
        self._periodic.stop()
        if self._started is not None:
            await self._started.stop()

    @property
    def _running(self) -> RunningTopology:
        if self._started is None:
            raise UnavailableError(f"the topology {self._state}")
        return self._started

    # for probes

    async def assignment(self, name: str, place: Place) -> Assignment | None:
        """What a probe that has just (re)started there is to watch; None if it is not wanted (yet)."""
        return self._running.servers.polling.probes.assignment_of(name, place)

    async def report(self, name: str, reports: bytes, number: int) -> tuple[InstanceKey, ...]:
        """Polls of a probe that works with the assignment of this number, ``encoded``. Returns whom it should
        send whole.

        Idempotent: merging the same report twice changes nothing.
        """
        servers = self._running.servers
        servers.polling.probes.reported(name, number)
        changes, lacking = servers.merge(decoded(reports))
        await servers.act_on(changes)
        return lacking

    # for the Leader

    async def leading(self, acts: bool) -> str:
        """Whether this node acts: only then it writes what it observes. Returns which run this is.

        Called each second, which also shows that the Leader works.
        """
        running = self._started
        if running is not None:
            running.leader_signs.seen()
            acts = acts and running.servers.store_sync.is_loaded  # the store may have been down at the start
        if running is not None and running.servers.store_sync.acts != acts:
            running.servers.store_sync.acts = acts
            running.servers.inventory.evidence.clear_disputes()
            running.report_again()
        return self._run

    async def events(self, events: tuple[EventRecord, ...]) -> None:
        """Events of the Leader, for operators."""
        self._running.publish(*events)

    async def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        """The cluster's identity goes with its new master, from now on."""
        running = self._running
        running.servers.store_sync.clusters.promoted(cluster_id, failed, successor)
        running.findings.forget_reported()
        running.gateways.changed()

    async def witnessed(self, master: InstanceKey, failed: bool = True) -> None:
        """No witness could connect to this server, or that is withdrawn: analyse at once."""
        running = self._running
        running.servers.inventory.evidence.witnessed(master, time.monotonic(), failed=failed)
        running.findings.remind(str(master))
        running.analyse()

    async def disputed(self, master: InstanceKey, facts: tuple[str, ...]) -> None:
        """The raft members do not agree that this server is dead; without ``facts`` they do, or need not."""
        running = self._running
        running.servers.inventory.evidence.dispute(master, facts, time.monotonic())
        running.analyse()
        running.gateways.changed()

    async def changed(self, keys: list[InstanceKey]) -> None:
        """These servers were changed: poll them, and dial deposed ones from now on."""
        servers = self._running.servers
        await servers.synchronise()
        await servers.polling.probes.renew(keys)
        await servers.polling.probes.poll(keys, burst=True)

    async def view_of(self, key: InstanceKey) -> ClusterView:
        """The cluster of a server, with all that is wrong in it now. Raises UnknownInstanceError."""
        found = view_of(self._running.servers.inventory, key)
        if found is None:
            raise UnknownInstanceError(f"Cannot read instance: {key}")
        return found

    async def fresh_view_of(self, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
        """As ``view_of``, once the server, its replicas and ``others`` were polled again, or time is up.

        Others that are in another cluster are in the view with all of that.
        """
        running, began = self._running, time.monotonic()
        topology = running.servers.now()
        known = (other for other in others if other in topology.instances)
        near = {key, *known, *(one.key for one in topology.replicas_of(key))}
        await running.servers.polling.probes.poll(near, burst=False)
        heartbeat_seconds = running.settings.InstanceHeartbeatMilliseconds / 1000
        await running.servers.polled(near, since=began, until=began + heartbeat_seconds + _REPORT_SECONDS)
        view = await self.view_of(key)
        for other in others:
            beside = view_of(running.servers.inventory, other) if view.instance(other) is None else None
            if beside is not None:
                view = replace(view, instances=(*view.instances, *beside.instances))
        return view

    async def found_here(self) -> list[InstanceKey]:
        """In raft: servers that only this node knows, for the member that acts."""
        return sorted(self._running.servers.store_sync.known_only_here)

    async def learn(self, keys: list[InstanceKey]) -> None:
        """In raft: servers that other members have found."""
        await self._running.servers.learn(keys)

    # for the Leader and gateways

    async def synchronise(self) -> None:
        """Registrations were changed in the store: read them, and report to the Leader what follows."""
        running = self._running
        await running.servers.synchronise()
        running.report_again()
        running.gateways.changed()

    # for gateways: as the methods of `KnownServers` where there is no docstring

    async def snapshot(self, gateway: str, run: str = "", number: int = 0) -> Push:
        """What this gateway needs, which has the push of this number, if any."""
        running = self._running
        running.servers.inventory.findings(time.monotonic())  # a client may read now what it has changed
        return running.gateways.snapshot(gateway, number if run == self._run else 0)

    async def discover(self, key: InstanceKey, background: bool) -> Instance | None:
        return await self._running.servers.discover(key, background)

    async def refresh(self, key: InstanceKey) -> None:
        await self._running.servers.refresh(key)

    async def locate_errant(self, key: InstanceKey) -> tuple[str, ...]:
        return await self._running.servers.locate_errant(key)

    async def forget(self, keys: list[InstanceKey]) -> None:
        await self._running.servers.forget(keys)

    async def follow_promotion(self, old: InstanceKey, new: InstanceKey) -> None:
        await self._running.servers.follow_promotion(old, new)

    async def forget_cluster(self, name: str) -> None:
        await self._running.servers.forget_cluster(name)

    async def hostname_resolves(self) -> dict[str, tuple[str, int]]:
        return self._running.servers.hostname_resolves()

    async def reset_hostname_resolves(self) -> None:
        """Forget what was learned of host names; what is still used is learned again."""
        running = self._running
        running.servers.inventory.reset_names()
        running.gateways.changed()

    async def reload(self, extra: str) -> tuple[str, ...]:
        """Put a changed configuration in force; the other actors adopt it, or read it when they start.

        Returns the keys that changed and need a restart. Raises RefusedError; then nothing has changed.
        """
        return await self._running.reload(extra)
