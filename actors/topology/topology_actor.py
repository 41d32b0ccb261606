"""The Topology actor, which holds the live state of every server in memory.

Each node has one, on the Ray head. It merges and analyses the probes' reports, passes problems to the Leader,
and pushes its state to the gateways. No state is lost if it dies: it reloads from the store and adopts the
running probes. It also supervises the Leader, probes and gateways, and replaces any that hang.
"""

from __future__ import annotations

import asyncio
import secrets
import time

from actors.actor_names import TOPOLOGY_LOCK
from actors.events import EventRecord
from actors.gateway.push import Push
from actors.logs import configure_logging
from actors.packed import packed
from actors.probe import Assignment, Place, Sender
from actors.spec import NodeSpec
from actors.supervision import ORPHAN_SECONDS
from actors.tasks import Periodic, retry_until_started
from actors.topology.running_topology import RunningTopology
from services.changes.cluster_view import ClusterView
from services.host.process_lock import ProcessLock
from services.host.tls_files import read_copies
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.proxies import ProxyReport
from services.model.records.replication_logins import LoginTest
from services.model.request_errors import UnavailableError
from services.monitoring.transport.report_exchange import decode_reports
from services.node.cluster_views import view_of
from services.planning.setup.model import ServerSetup
from services.store.errors import StoreError

_REPORT_SECONDS = 0.5  # time for a poll result to reach this actor


class TopologyActor:
    """The Topology actor. Calls made before it has started raise UnavailableError."""

    def __init__(self, spec: NodeSpec) -> None:
        configure_logging()
        self._spec = spec
        self._run = secrets.token_hex(8)
        self._state = "is starting"
        self._lock = ProcessLock(spec.folder / TOPOLOGY_LOCK)
        self._periodic = Periodic()
        self._started: RunningTopology | None = None
        self._main_task = asyncio.ensure_future(retry_until_started(self._start, self._failed_to_start))

    def __repr__(self) -> str:
        return "Topology"

    # lifecycle

    def _failed_to_start(self, why: str) -> None:
        self._state = why

    async def _start(self) -> None:
        await self._lock.acquire(patience=ORPHAN_SECONDS)
        running = await RunningTopology.load(self._spec, self._run, self._periodic)
        # Serve calls only after loading. Otherwise callers would conclude that there are no servers.
        self._started, self._state = running, ""
        running.start()

    async def ping(self) -> str:
        return self._state

    async def stop(self) -> None:
        """Stop supervising, kill the probes and flush pending writes."""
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
        """Return the assignment for a newly started probe, or None if the probe is not currently needed."""
        return self._running.servers.polling.probes.assignment_of(name, place)

    async def report(self, reports: bytes, sender: Sender) -> tuple[InstanceKey, ...]:
        """Merge a probe's encoded reports, and return the servers for which it must send a full report.

        The call is idempotent.
        """
        return await self._running.reports.receive(decode_reports(reports), sender)

    # for the Leader

    async def leading(self, is_leader: bool) -> str:
        """Record whether this node is the leader, and return this actor's run id.

        Only the leader stores its observations. The call is made every second and doubles as a heartbeat.
        """
        running = self._started
        if running is not None:
            running.leader_signs.seen()
            # The store may have been down at the start.
            is_leader = is_leader and running.servers.store_sync.is_loaded
        if running is not None and running.servers.store_sync.is_leader != is_leader:
            running.servers.store_sync.is_leader = is_leader
            running.servers.inventory.evidence.clear_disputes()
            running.report_again()
        return self._run

    async def events(self, events: tuple[EventRecord, ...]) -> None:
        self._running.publish(*events)

    async def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        """Record a promotion, so that the cluster's identity follows the new master."""
        running = self._running
        running.servers.store_sync.clusters.promoted(cluster_id, failed, successor)
        running.servers.inventory.master_replaced(failed, successor, time.monotonic())
        running.servers.prioritise([failed, successor])
        running.handover.forget_clusters(str(failed), str(successor))
        running.gateways.changed()

    async def set_write_state(self, key: InstanceKey, is_writable: bool) -> None:
        """Record that an operator's command has made a server writable or read-only."""
        running = self._running
        running.servers.inventory.set_write_state(key, time.monotonic(), is_writable=is_writable)
        running.gateways.changed()
        await running.servers.store_sync.save_cluster_records()

    async def require_gtids(self, master: InstanceKey, gtids: str) -> None:
        """Store that any successor of the master needs these transactions."""
        try:
            await self._running.servers.store_sync.require_gtids(master, gtids)
        except StoreError as error:
            raise UnavailableError(str(error)) from None

    async def witnessed(self, master: InstanceKey, failed: bool = True) -> None:
        """Record or withdraw the evidence that no witness could connect to a master, and analyse again."""
        running = self._running
        running.servers.inventory.evidence.witnessed(master, time.monotonic(), failed=failed)
        running.handover.remind(str(master))
        running.analyse([master])

    async def disputed(self, master: InstanceKey, facts: tuple[str, ...]) -> None:
        """Record that the raft members disagree on whether a master is dead. Empty ``facts`` clear this."""
        running = self._running
        running.servers.inventory.evidence.dispute(master, facts, time.monotonic())
        running.analyse([master])
        running.gateways.changed()

    async def changed(self, keys: list[InstanceKey]) -> None:
        """Poll servers that were just changed, and start checking deposed masters at every heartbeat."""
        servers = self._running.servers
        servers.inventory.changed(keys, time.monotonic())
        servers.prioritise(keys)
        await servers.synchronise()
        await servers.polling.probes.renew(keys)
        await servers.polling.probes.poll(keys, burst=True)

    async def view_of(self, key: InstanceKey) -> ClusterView:
        """Return a server's cluster with its current findings. Raises UnknownInstanceError."""
        return view_of(self._running.servers.inventory, key)

    async def fresh_view_of(self, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
        """Poll the server, its replicas and ``others``, wait a limited time, and return their `view_of`."""
        running, began = self._running, time.monotonic()
        topology = running.servers.now()
        known = (other for other in others if other in topology.instances)
        keys = {key, *known, *(replica.key for replica in topology.replicas_of(key))}
        await running.servers.polling.probes.poll(keys, burst=False)
        heartbeat_seconds = running.settings.InstanceHeartbeatMilliseconds / 1000
        await running.servers.polled(keys, since=began, until=began + heartbeat_seconds + _REPORT_SECONDS)
        return view_of(running.servers.inventory, key, others)

    async def found_here(self) -> list[InstanceKey]:
        """Return the servers that only this node knows, for the raft leader to collect."""
        return sorted(self._running.servers.store_sync.unreplicated_servers)

    async def learn(self, keys: list[InstanceKey]) -> None:
        """Add servers that other raft members have discovered."""
        await self._running.servers.learn(keys)

    # for the Leader and gateways

    async def synchronise(self) -> None:
        """Reread the registrations from the store, and report the resulting findings to the Leader."""
        running = self._running
        await running.servers.synchronise()
        running.report_unresolved()
        running.gateways.changed()

    # for gateways; see `KnownServers` for the methods without a docstring

    async def snapshot(self, gateway: str, run: str = "", number: int = 0) -> Push:
        """Return the push that updates a gateway from push ``number`` of ``run``, or else a full snapshot."""
        running = self._running
        running.servers.inventory.findings(time.monotonic(), ())  # a client may be reading its own change
        return packed(running.gateways.snapshot(gateway, number if run == self._run else 0))

    async def listener_files(self) -> dict[str, bytes]:
        """Return the TLS files of the HTTP API, for a gateway on a worker."""
        settings = self._running.settings
        return read_copies((settings.SSLCertFile, settings.SSLPrivateKeyFile, settings.SSLCAFile))

    async def discover(self, key: InstanceKey, background: bool) -> Instance | None:
        return await self._running.servers.discover(key, background)

    async def refresh(self, key: InstanceKey) -> None:
        await self._running.servers.refresh(key)

    async def locate_errant(self, key: InstanceKey) -> tuple[str, ...]:
        return await self._running.servers.locate_errant(key)

    async def count_clients(self, key: InstanceKey, with_idle: bool) -> int:
        return await self._running.servers.count_clients(key, with_idle)

    async def read_setup(self, key: InstanceKey) -> ServerSetup | None:
        return await self._running.servers.read_setup(key)

    async def test_replication_login(self, key: InstanceKey) -> LoginTest:
        """Test the logins of a server's cluster now, and apply the result."""
        result = await self._running.readiness.test_now(key)
        await self._running.servers.synchronise()
        return result

    async def report_proxies(self, report: ProxyReport) -> None:
        """Take the gateway's account of the proxies' writer checks."""
        self._running.servers.store_sync.proxy_report = report

    async def forget(self, keys: list[InstanceKey]) -> None:
        await self._running.servers.forget(keys)

    async def follow_promotion(self, old: InstanceKey, new: InstanceKey) -> None:
        await self._running.servers.follow_promotion(old, new)

    async def forget_cluster(self, name: str) -> None:
        await self._running.servers.forget_cluster(name)

    async def hostname_resolves(self) -> dict[str, tuple[str, int]]:
        return self._running.servers.hostname_resolves()

    async def reset_hostname_resolves(self) -> None:
        """Clear the host name cache. Names that are still in use are resolved again."""
        running = self._running
        running.servers.inventory.reset_names()
        running.gateways.changed()

    async def reload(self, extra: str) -> tuple[str, ...]:
        """Reload the configuration. The other actors adopt it, or read it when they start.

        Returns the changed keys that require a restart. Raises RefusedError, in which case nothing changes.
        """
        return await self._running.reload(extra)
