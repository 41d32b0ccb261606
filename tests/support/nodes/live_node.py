"""A node without Ray: watchers, inventory, analysis and coordinator in one event loop, on real servers.

The actors only wire these parts together. Here they are wired by hand, so that a test needs no Ray, can
inspect everything, and can put a proxy between the node and a server.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from services.changes.cluster_view import ClusterView
from services.cluster_record.updates import stray_members
from services.config import Settings, settings_for_demo
from services.healing.self_healing import SelfHealing
from services.host.times import utc_now
from services.model.instance import Instance, Observation
from services.model.keys import InstanceKey
from services.model.records.recoveries import Recovery
from services.monitoring.inventory import Inventory
from services.monitoring.store_sync import StoreSync
from services.mysql.watching.watcher import Watcher, WatchPolicy
from services.operations.service import OperationService
from services.policies.polling import inventory_policy, login, watch_policy
from services.sandbox.topology import MySQLTopology
from services.store.clusters import StoredCluster
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.support.changes.coordinators import build_coordinator
from tests.support.changes.fakes import FakeLease
from tests.support.waiting import wait_until_async

CLUSTER = "cluster-of-the-test"


class LiveNode:
    """A node that runs in the test's event loop.

    ``reaches`` maps a server to the proxy through which the node connects to it. ``master`` is the key by
    which the node and the replicas know the master.
    """

    def __init__(
        self,
        store: Store,
        settings: Settings,
        topology: MySQLTopology,
        reaches: Mapping[InstanceKey, InstanceKey],
        master: InstanceKey,
    ) -> None:
        self.store = store
        self.settings = settings
        self.topology = topology
        self.master = master
        self.lease = FakeLease(term=1, seconds=1000.0)
        self.messages: list[str] = []
        self.promoted_to: list[InstanceKey] = []
        self.inventory = Inventory(inventory_policy(settings))
        self.coordinator = build_coordinator(
            store, settings=lambda: self.settings, lease=lambda: self.lease, observer=self
        )
        self._reaches = reaches
        self._store_sync = StoreSync(store, self.inventory, self.event)
        self._store_sync.is_leader = True
        self._tasks: set[asyncio.Task[None]] = set()
        self.operations = OperationService(self.coordinator)
        self.healing = SelfHealing(self.coordinator, lambda: self.settings, self.operations, self._spawn)
        self.deposed = self.healing.returning
        self._watchers: dict[InstanceKey, Watcher] = {}

    async def start(self) -> None:
        await self.coordinator.synchronise()
        await self.store.clusters.create(StoredCluster(id=CLUSTER, master_key=self.master))
        await self._store_sync.load()
        policy = watch_policy(self.settings)
        for key in self.keys:
            self.inventory.add(key, time.monotonic(), explicit=True)
            self._watchers[key] = self._watcher(key, policy)
            self._watchers[key].start()
        await self._synchronise()
        self._spawn(self._each_second())

    @property
    def keys(self) -> list[InstanceKey]:
        return [self.master, *(server.key for server in self.topology.servers[1:])]

    def _watcher(self, key: InstanceKey, policy: WatchPolicy) -> Watcher:
        endpoint = self._reaches.get(key, key)
        return Watcher(endpoint, login(self.settings), policy, lambda seen: self._report(_renamed(seen, key)))

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*(watcher.stop() for watcher in self._watchers.values()))
        await self.coordinator.stop()
        await self._store_sync.close()

    def _spawn(self, work: object) -> None:
        task: asyncio.Task[None] = asyncio.ensure_future(work)  # type: ignore[arg-type]
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # The work of the Topology actor

    def _report(self, seen: Observation) -> None:
        changes = self.inventory.observe([seen], now=time.monotonic(), utc=utc_now())
        for instance in changes.polled:
            if instance.key in self._store_sync.clusters.deposed_keys:
                self._spawn(self.deposed.answered(instance, self.lease))
        if changes.affects_analysis:
            self.analyze_now()
        self.request_poll(*changes.poll_now)

    def request_poll(self, *keys: InstanceKey, burst: bool = True) -> None:
        for key in keys:
            if key in self._watchers:
                self._watchers[key].check_now(burst=burst)

    async def _each_second(self) -> None:
        while True:
            await asyncio.sleep(1.0)
            self.analyze_now()
            await self._store_sync.save_cluster_records()
            await self.coordinator.resume_open()
            if await self._store_sync.outside_changes.record(self.inventory.topology(time.monotonic())):
                await self._synchronise()

    def analyze_now(self) -> None:
        for view in self.views():
            self.coordinator.start_due_recoveries(view)
            self.healing.start_due_healing(view, self.lease)

    def views(self) -> list[ClusterView]:
        now = time.monotonic()
        findings, topology = self.inventory.analysis(now), self.inventory.topology(now)
        return [
            ClusterView(
                cluster=cluster,
                instances=topology.instances_of(cluster),
                findings=tuple(
                    finding for finding in findings if finding.cluster_details.cluster_name == cluster.name
                ),
                side_replicas=topology.multi_source_replicas_of(cluster.master_key),
                strays=stray_members(cluster, topology),
                unread=self.inventory.polls.awaiting_first_poll(cluster, topology, now),
            )
            for cluster in topology.clusters
        ]

    async def _synchronise(self) -> None:
        await self._store_sync.synchronise()
        to_recheck = self._store_sync.clusters.deposed_to_recheck(utc_now())
        for key, watcher in self._watchers.items():
            watcher.set_fast_reconnect(key in to_recheck)

    # The coordinator's observer interface

    def event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None:
        self.messages.append(f"{kind}: {message}")

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        self.promoted_to.append(successor)
        self._store_sync.clusters.promoted(cluster_id, failed, successor)
        self.inventory.master_replaced(failed, successor, time.monotonic())

    def announce_writer(self, change: object) -> None: ...

    def set_write_state(self, key: InstanceKey, is_writable: bool) -> None:
        self.inventory.set_write_state(key, time.monotonic(), is_writable=is_writable)

    async def require_gtids(self, master: InstanceKey, gtids: str) -> None:
        await self._store_sync.require_gtids(master, gtids)

    def changed(self, keys: tuple[InstanceKey, ...]) -> None:
        self.inventory.changed(keys, time.monotonic())
        self._spawn(self._synchronise())
        self.request_poll(*keys)

    def poll_again(self, key: InstanceKey) -> None:
        self.request_poll(key)
        self.analyze_now()

    async def fresh_view_of(self, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
        began = time.monotonic()
        self.request_poll(*self.keys, burst=False)
        with contextlib.suppress(AssertionError):
            await wait_until_async(
                lambda: all(self.seen(polled).checked_at >= began for polled in self.keys), 2, margin=1
            )
        views = self.views()
        (view,) = (view for view in views if view.instance(key) is not None)
        other_views = [other for other in views if other is not view and any(map(other.instance, others))]
        return replace(
            view, instances=(*view.instances, *(found for other in other_views for found in other.instances))
        )

    def identified(self, master: InstanceKey, message: str) -> None:
        self.messages.append(f"identified: {message}")

    def witnessed(self, master: InstanceKey, failed: bool = True) -> None:
        self.inventory.evidence.witnessed(master, time.monotonic(), failed=failed)
        self.analyze_now()

    # Queries for tests

    def seen(self, key: InstanceKey) -> Instance:
        return self.inventory.topology(time.monotonic()).instances[key]

    def messages_containing(self, part: str) -> list[str]:
        return [line for line in self.messages if part in line]

    def has_polled(self, key: InstanceKey) -> bool:
        """Return whether the server's last poll succeeded, and its replica count matches the inventory."""
        instance = self.seen(key)
        replicas = [other for other in self.keys if self.seen(other).master_key == key]
        return instance.is_last_check_valid and len(instance.replicas) == len(replicas)

    async def recoveries(self) -> tuple[Recovery, ...]:
        return await self.store.recoveries.page(RecoveryFilter(), now=utc_now())

    async def until(self, condition: Callable[[], object], seconds: float = 20) -> None:
        await wait_until_async(condition, seconds, lambda: "\n".join(self.messages))  # type: ignore[arg-type]


def _renamed(seen: Observation, key: InstanceKey) -> Observation:
    instance = replace(seen.instance, key=key) if seen.instance is not None else None
    return replace(seen, key=key, instance=instance)


@asynccontextmanager
async def live_node(
    topology: MySQLTopology,
    folder: Path,
    reaches: Mapping[InstanceKey, InstanceKey] | None = None,
    *,
    master: InstanceKey | None = None,
    **settings: object,
) -> AsyncIterator[LiveNode]:
    """Run a node that has polled all running servers. A later node in the same folder reuses the store."""
    account = topology.accounts.orchestray
    given = {
        "MySQLTopologyUser": account.user,
        "MySQLTopologyPassword": account.password,
        "RecoverMasterClusterFilters": ["*"],
        "RecoveryPeriodBlockSeconds": 1,
        **settings,
    }
    file = folder / "orchestray.db"
    loaded = settings_for_demo(file, overrides=given).settings
    node = LiveNode(await Store.open(file), loaded, topology, reaches or {}, master or topology.master.key)
    down = {server.key for server in topology.servers if not server.is_running}
    try:
        await node.start()
        await node.until(lambda: all(node.has_polled(key) for key in node.keys if key not in down))
        yield node
    finally:
        with contextlib.suppress(asyncio.CancelledError):
            await node.stop()
