"""The node's inventory between two restarts: it loads the store, polls simulated servers, and builds views.

The inventory, the cluster records and the identities of clusters are the product's. `Monitor` connects them
as the Topology actor does.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any, cast

from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.host.times import add_seconds
from services.model.commit_wait import CommitWait, WaitCause
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster
from services.monitoring.cluster_identities import ClusterIdentities
from services.monitoring.cluster_record_sync import MembershipSync
from services.monitoring.current_registrations import CurrentRegistrations
from services.monitoring.instance_json import instance_from_json, instance_to_json, lasting_facts
from services.monitoring.inventory import Inventory
from services.monitoring.lost_server_downtimes import due_changes
from services.monitoring.reinstalled_servers import untag_reinstalled
from services.planning.cluster_record_updates import stray_members
from services.policies.polling import inventory_policy
from tests.simulation.recoveries import polls
from tests.simulation.walks.site import Host, Site
from tests.simulation.walks.store import Store

__all__ = ["EPOCH", "Monitor", "utc_at"]

EPOCH = "2026-11-23T08:00:00Z"
_UTC: dict[int, str] = {}
_MOMENT = 1e-5


def utc_at(seconds: float) -> str:
    whole = int(seconds)
    return _UTC.get(whole) or _UTC.setdefault(whole, add_seconds(EPOCH, whole))


class Monitor:
    def __init__(
        self, site: Site, store: Store, settings: Settings, rng: random.Random, log: Callable[[str], None]
    ) -> None:
        self.inventory = Inventory(inventory_policy(settings))
        self.identities = ClusterIdentities(
            cast(Any, store), self.inventory, lambda _kind, message, *_: log(message), self._save_polls
        )
        self._memberships = MembershipSync(cast(Any, store.memberships), self.inventory.memberships)
        self._site, self._store, self._rng = site, store, rng
        self._templates = {
            host: with_fields(polls.template(site, host), site.constants(host)) for host in site
        }
        self._clock = 0.0
        self._synchronised: object = None

    def _now(self) -> float:
        """Return a strictly increasing time, so that no two polls have the same timestamp."""
        self._clock = max(self._site.now(), self._clock + _MOMENT)
        return self._clock

    async def load(self) -> None:
        stored = (self._store.instances.get(host.key) or Instance(key=host.key) for host in self._site)
        self.inventory.restore(
            [instance_from_json(instance_to_json(instance)) for instance in stored], self._now()
        )
        self.identities.take_over(await self.identities.read(), report=False)
        self.apply_registrations()
        await self._memberships.read(acts=False)
        self.identities.apply_promotions()
        self.inventory.memberships.update(self._now())
        self.identities.acts = True

    async def save(self) -> None:
        await self._save_polls()
        await self._memberships.write()

    async def _save_polls(self) -> None:
        """Store the instances that have changed since the last call. A new position alone is not stored."""
        for key, instance in self.inventory.instances.items():
            stored = self._store.instances.get(key)
            if instance.seen_at and (stored is None or lasting_facts(stored) != lasting_facts(instance)):
                self._store.instances[key] = instance

    async def follow(self) -> None:
        """Update the cluster records after changes that were made outside orchestray."""
        now, store = self._now(), self._store
        self.inventory.findings(now)
        await self.identities.identify(self.inventory.topology(now))
        topology, registered = self.inventory.topology(now), self.inventory.registered
        await untag_reinstalled(cast(Any, store), topology, registered, self._is_empty)
        await self.identities.record_external_changes(self.inventory.topology(now))
        for lifted in due_changes(store.downtimes.values(), self.inventory.topology(now), utc_at(now)).lifted:
            del store.downtimes[lifted.key]
        await self.synchronise()

    async def _is_empty(self, key: InstanceKey) -> bool:
        return not self._site.by_key[key].executed

    async def follow_promotion(self, old: InstanceKey, new: InstanceKey) -> str:
        self.fresh_view_of(old)
        topology = self.inventory.topology(self._now())
        return await self.identities.follow_promotion(self.instance(old), self.instance(new), topology)

    async def synchronise(self) -> None:
        stored = await self.identities.read()
        if (stored.records, stored.deposed) != self._synchronised:
            self._synchronised = stored.records, stored.deposed
            self.identities.take_over(stored, report=False)
        self.apply_registrations()

    def apply_registrations(self) -> None:
        store = self._store
        CurrentRegistrations(
            downtimes=tuple(store.downtimes.values()),
            maintenances=tuple(store.maintenances.values()),
            durability=store.durability,
            incomplete=frozenset(store.incomplete),
            unclonable=frozenset(store.unclonable),
        ).apply(self.inventory, utc_at(self._site.now()))

    def poll(self) -> None:
        """Poll all servers in any order, and then those that the inventory asks for."""
        due = list(self._site)
        self._rng.shuffle(due)
        for _ in range(3):
            again: set[InstanceKey] = set()
            for host in due:
                now = self._now()
                changes = self.inventory.observe([self._observe(host)], now=now, utc=utc_at(now))
                again |= changes.recheck | changes.poll_now
            due = [self._site.by_key[key] for key in sorted(again)]

    def _observe(self, host: Host) -> Observation:
        site = self._site
        if (outcome := site.connect_outcome(host)) is not CheckOutcome.OK:
            return Observation(key=host.key, outcome=outcome, error=outcome.value)
        waited = int(site.now() - host.unblocked_at)
        wait = CommitWait(WaitCause.ACKNOWLEDGEMENT, len(host.waiting), waited) if host.waiting else None
        instance = with_fields(self._templates[host], site.facts(host))
        return Observation(key=host.key, outcome=outcome, instance=instance, commit_wait=wait)

    def views(self) -> list[ClusterView]:
        now = self._now()
        self.inventory.findings(now)
        return [self._view(cluster, now) for cluster in self.inventory.topology(now).clusters]

    def view_of(self, key: InstanceKey) -> ClusterView:
        now = self._now()
        self.inventory.findings(now)
        cluster = self.inventory.topology(now).cluster_of(key)
        assert cluster is not None
        return self._view(cluster, now)

    def fresh_view_of(self, key: InstanceKey) -> ClusterView:
        self.poll()
        return self.view_of(key)

    def instance(self, key: InstanceKey) -> Instance:
        return self.inventory.topology(self._now()).instances[key]

    def _view(self, cluster: Cluster, now: float) -> ClusterView:
        topology = self.inventory.topology(now)
        return ClusterView(
            cluster=cluster,
            instances=topology.instances_of(cluster),
            strays=stray_members(cluster, topology),
            findings=self.inventory.last_findings.of(cluster.name),
        )
