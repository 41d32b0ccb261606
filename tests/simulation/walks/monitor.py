"""Polls simulated servers for one run of the node, and serves the Leader as the Topology actor does.

The inventory, its synchronization with the store and the reports of findings are the product's.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any

from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.healing.reinstalled_servers import untag_reinstalled
from services.host.times import utc_now
from services.model.commit_wait import CommitWait, WaitCause
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology
from services.monitoring.inventory import Inventory
from services.monitoring.store_sync import StoreSync
from services.node.cluster_views import view_of
from services.node.leader_handover import LeaderHandover
from services.policies.polling import inventory_policy
from services.recovery.reason_events import NotRecovered
from services.store.store import Store
from tests.simulation.recoveries import polls
from tests.simulation.walks.site import Host, Site

_POLL_SECONDS = 0.02


class Monitor:
    """The coordinator's `Observer`. The Leader sets ``receive_findings`` and ``fence_deposed``."""

    receive_findings: Callable[[ClusterView], NotRecovered]
    fence_deposed: Callable[[Instance], Coroutine[Any, Any, None]]

    def __init__(
        self,
        site: Site,
        store: Store,
        settings: Settings,
        rng: random.Random,
        *,
        now: Callable[[], float],
        log: Callable[[str], None],
    ) -> None:
        self.inventory = Inventory(inventory_policy(settings))
        self.store_sync = StoreSync(store, self.inventory, self.event)
        self.handover = LeaderHandover(self._spawn, self.event, self._send_to_leader)
        self._site, self._store, self._rng, self._now, self._log = site, store, rng, now, log
        self._templates = {
            host: with_fields(polls.template(site, host), site.constants(host)) for host in site
        }

    @staticmethod
    def _spawn(work: Awaitable[object]) -> None:
        asyncio.ensure_future(work)  # noqa: RUF006  (the node keeps all its tasks)

    async def _send_to_leader(self, view: ClusterView) -> NotRecovered:
        return self.receive_findings(view)

    @property
    def topology(self) -> Topology:
        return self.inventory.topology(self._now())

    async def load(self) -> None:
        await self.store_sync.load()
        self.inventory.restore([Instance(key=host.key) for host in self._site], self._now())
        self.store_sync.is_leader = True

    async def tick(self) -> None:
        """Poll all servers, and do the periodic work of Topology."""
        self.store_sync.apply_registrations(utc_now())
        self._poll(self._site.by_key)
        await self.store_sync.identify(self.topology)
        await self.store_sync.outside_changes.record(self.topology)
        await untag_reinstalled(self._store, self.topology, self.inventory.registered, self._is_empty)
        await self.store_sync.save_cluster_records()

    async def _is_empty(self, key: InstanceKey) -> bool:
        return not self._site.by_key[key].executed

    async def synchronise(self) -> None:
        await self.store_sync.synchronise()
        self.handover.forget_reported()
        self.handover.report(self.inventory)

    async def follow_promotion(self, old: InstanceKey, new: InstanceKey) -> str:
        await self.fresh_view_of(old, (new,))
        servers = self.topology.instances
        return await self.store_sync.outside_changes.follow_promotion(
            servers[old], servers[new], self.topology
        )

    async def forget(self, key: InstanceKey) -> None:
        self.inventory.forget([key], self._now())
        await self.store_sync.forget([key])

    async def discover(self, key: InstanceKey) -> None:
        self.inventory.add(key, self._now(), explicit=True)
        self._poll([key])
        await self.store_sync.identify(self.topology)

    def views(self) -> list[ClusterView]:
        masters = {cluster.master_key for cluster in self.topology.clusters} & self._site.by_key.keys()
        return [view_of(self.inventory, key) for key in sorted(masters)]

    # Polls

    def _poll(self, keys: Iterable[InstanceKey]) -> None:
        """Poll servers in any order, then those that the inventory asks for, and report the findings."""
        due = sorted(self._site.by_key.keys() & set(keys))
        self._rng.shuffle(due)
        for _ in range(3):
            again: set[InstanceKey] = set()
            for key in due:
                seen = self._observe(self._site.by_key[key])
                changes = self.inventory.observe([seen], now=self._now(), utc=utc_now())
                self.store_sync.save((*changes.polled, *changes.tracked))
                for server in (*changes.polled, *changes.blocked):
                    if server.key in self.store_sync.clusters.deposed_keys:
                        self._spawn(self.fence_deposed(server))
                again |= changes.recheck | changes.poll_now
            due = sorted(again)
        self.handover.report(self.inventory)

    def _observe(self, host: Host) -> Observation:
        site = self._site
        if (outcome := site.connect_outcome(host)) is not CheckOutcome.OK:
            return Observation(key=host.key, outcome=outcome, error=outcome.value)
        waited = int(site.now() - host.unblocked_at)
        wait = CommitWait(WaitCause.ACKNOWLEDGEMENT, len(host.waiting), waited) if host.waiting else None
        instance = with_fields(self._templates[host], site.facts(host))
        return Observation(key=host.key, outcome=outcome, instance=instance, commit_wait=wait)

    # Calls from the Leader

    def event(self, kind: str, message: str, _instance: InstanceKey, _cluster: str) -> None:
        self._log(f"  {kind}: {message}")

    async def fresh_view_of(self, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
        await asyncio.sleep(_POLL_SECONDS)
        self._poll((key, *others, *(replica.key for replica in self.topology.replicas_of(key))))
        return view_of(self.inventory, key, others)

    def poll_again(self, key: InstanceKey) -> None:
        async def poll_and_hand_over() -> None:
            self.receive_findings(await self.fresh_view_of(key))

        self._spawn(poll_and_hand_over())

    def changed(self, keys: tuple[InstanceKey, ...]) -> None:
        async def synchronise_and_poll() -> None:
            await self.store_sync.synchronise()
            await asyncio.sleep(_POLL_SECONDS)
            self._poll(keys)

        self.inventory.changed(keys, self._now())
        self._spawn(synchronise_and_poll())

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        self.store_sync.clusters.promoted(cluster_id, failed, successor)
        self.inventory.master_replaced(failed, successor, self._now())
        self.handover.forget_clusters(str(failed), str(successor))

    def announce_writer(self, change: object) -> None: ...

    def set_write_state(self, key: InstanceKey, is_writable: bool) -> None:
        self.inventory.set_write_state(key, self._now(), is_writable=is_writable)
        self._spawn(self.store_sync.save_cluster_records())

    def identified(self, _master: InstanceKey, _message: str) -> None:
        self._spawn(self.synchronise())
