"""Keeps the inventory and the store in step: reads at start and regularly, writes what polls bring."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Iterable
from dataclasses import replace

import structlog

from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry, ReportEvent
from services.model.tags import INCOMPLETE_COPY, NEEDS_ACCEPT_LOSS
from services.model.topology.tree import Topology
from services.monitoring.cluster_identities import ClusterIdentities
from services.monitoring.cluster_record_sync import MembershipSync
from services.monitoring.current_registrations import CurrentRegistrations
from services.monitoring.instance_json import instance_from_json
from services.monitoring.instance_writer import InstanceWriter
from services.monitoring.inventory import Inventory
from services.monitoring.lost_server_downtimes import lift_or_renew
from services.monitoring.measuring.samples import Samples
from services.store.errors import StoreError
from services.store.store import Store

__all__ = ["StoreSync"]

_log = structlog.get_logger(__name__)
_WRITES_BEHIND = 20
"""The counts of two servers of one cluster may differ by so many, as one applies what the other wrote."""


class StoreSync:
    """``acts``: only the acting node writes what it observes.

    In raft the store is this node's own, and every node writes there what it observes. Which servers are
    known is agreed on: the acting node proposes those that it discovered, and all follow.
    """

    def __init__(
        self, store: Store, inventory: Inventory, event: ReportEvent, *, in_raft: bool = False
    ) -> None:
        self.recoveries_enabled = True
        self.measured = Samples()
        self.clusters = ClusterIdentities(store, inventory, event)
        self._memberships = MembershipSync(store.memberships, inventory.memberships)
        self._in_raft = in_raft
        self._store = store
        self._inventory = inventory
        self._event = event
        self._writer = InstanceWriter(store.instances, self.measured.flush, in_raft=in_raft)
        store.database.on_transaction = self.measured.query
        self._reading = asyncio.Lock()
        self._proposing = asyncio.Lock()
        self._read_error = ""
        self.is_loaded = False
        self.warning = ""
        """What is unsafe about where the store's tables are."""
        self._synchronised_from = 0.0
        self._registrations = CurrentRegistrations()
        self._in_store: frozenset[InstanceKey] = frozenset()
        self._seeds: frozenset[InstanceKey] = frozenset()  # that are not in the store yet
        self._writes = 0  # of the store, when last read

    @property
    def acts(self) -> bool:
        return self.clusters.acts

    @acts.setter
    def acts(self, acts: bool) -> None:
        self.clusters.acts = acts

    @property
    def last_error(self) -> str:
        return self._read_error or self._writer.last_error

    async def load(self) -> None:
        """Fill the inventory from the store. Raises StoreError."""
        await self.synchronise()

    async def _load(self) -> None:
        self.warning, known = await self._store.database.warning(), []
        for stored in await self._store.instances.load_all():
            try:
                known.append(instance_from_json(stored.facts))
            except (ValueError, TypeError, KeyError):
                known.append(Instance(key=stored.key))
        self._inventory.restore(known, time.monotonic())
        await self._synchronise()
        self.clusters.apply_promotions()
        # A store without records gets them from its instances, before a poll replaces those.
        self._inventory.memberships.update(time.monotonic())
        self.is_loaded = True
        self._writer.start()

    async def close(self) -> None:
        await self._writer.close()
        await self._store.close()

    # which servers are known

    def seed(self, keys: Iterable[InstanceKey]) -> None:
        """Have the acting node watch these servers too, from the next synchronisation on.

        In raft the acting node collects them from the members (`known_only_here`).
        """
        if not self._in_raft:
            self._seeds |= frozenset(keys)

    @property
    def known_only_here(self) -> frozenset[InstanceKey]:
        """In raft: servers that this node knows and that are not agreed on."""
        return frozenset(self._inventory.instances.keys() - self._in_store) if self._in_raft else frozenset()

    async def _store_seeds(self) -> None:
        seeds = self._seeds
        if not seeds:
            return
        try:
            await self._store.instances.add(seeds)
        except StoreError as error:  # reading may succeed nevertheless
            _log.warning("seeds are not in the store yet", reason=str(error))
        else:
            self._seeds -= seeds

    def _follow(self, keys: frozenset[InstanceKey]) -> bool:
        """For a node that does not act: watch the servers that the store has, and only those."""
        found = keys - self._inventory.instances.keys()
        gone = (self._in_store - keys) & self._inventory.instances.keys()
        self._in_store = keys
        self._inventory.restore([Instance(key=key) for key in sorted(found)], time.monotonic())
        if gone:
            self._inventory.forget(gone, time.monotonic())
        return bool(found or gone)

    def _add(self, keys: Iterable[InstanceKey]) -> bool:
        """For the acting node: watch the seeds of other nodes, except those that were just forgotten."""
        now = time.monotonic()
        return bool([key for key in keys if self._inventory.add(key, now)])

    async def forget(self, keys: Collection[InstanceKey]) -> None:
        """Raises StoreError; then they may be found again at the next start."""
        self._seeds -= frozenset(keys)
        for key in keys:
            self._writer.discard(key)
        await self._store.instances.forget(keys)

    async def renamed(self, before: InstanceKey, key: InstanceKey) -> None:
        """A server has another name from now on. Nodes that do not act follow."""
        if not self.acts:
            return
        try:
            await self.clusters.rename_master(before, key)
            await self.forget([before])
            message = f"{before} is now known as {key}"
            await self._store.audit.add(
                AuditEntry(at=utc_now(), type="resolve", instance=key, message=message)
            )
        except StoreError as error:
            _log.warning("a server's name was not stored", instance=str(key), reason=str(error))

    # reading

    async def synchronise(self) -> bool:
        """Read registrations and clusters, and the servers that another node discovered or forgot.

        True if there are any such servers. Raises StoreError.
        """
        asked_at = time.monotonic()
        async with self._reading:  # or what was read first might be taken over last
            began, has_changed = time.monotonic(), True
            if self._synchronised_from > asked_at:
                return False  # a reading that began after this call has served it
            try:
                if self.is_loaded:
                    has_changed = await self._synchronise()
                else:
                    await self._load()
            except StoreError as error:
                self._read_error = str(error)
                raise
            self._synchronised_from = began
            return has_changed

    async def _synchronise(self) -> bool:
        await self._store_seeds()
        store = self._store
        self._notice_another_store(await store.database.writes())
        clusters, registrations, durability, incomplete, unclonable = await asyncio.gather(
            self.clusters.read(),
            CurrentRegistrations.read(store.registrations, utc_now()),
            store.durability.load(),
            store.tags.keys_with(INCOMPLETE_COPY),
            store.tags.keys_with(NEEDS_ACCEPT_LOSS),
        )
        watched = () if self._in_raft else self._inventory.instances.values()
        registrations = replace(
            registrations,
            durability=durability,
            incomplete=incomplete,
            unclonable=unclonable,
            backends=store.database.watched_among(watched),
        )
        if self.acts:
            topology = self._inventory.topology(time.monotonic())
            lasting = await lift_or_renew(
                registrations.downtimes, topology, self._store.registrations, self._event
            )
            registrations = replace(registrations, downtimes=lasting)
        recoveries_enabled = await self._store.registrations.recoveries_enabled(utc_now())
        if self._in_raft or not self.acts:
            has_changed = self._follow(await self._store.instances.keys())
        else:
            has_changed = self._add(await self._store.instances.unobserved())
        self._read_error = ""
        self.recoveries_enabled = recoveries_enabled
        self.clusters.take_over(clusters, report=self.is_loaded)
        self._registrations = registrations
        self.apply_registrations(utc_now())
        await self._memberships.read(acts=self.acts)
        return has_changed

    def _notice_another_store(self, writes: int | None) -> None:
        """One that has fewer writes than before is another: the second of a pair, or an older copy.

        Servers and clusters that it lacks were not removed: the acting node keeps and rewrites them.
        """
        if writes is None or self._in_raft:  # in raft the log brings a store up to date
            return
        if writes < self._writes - _WRITES_BEHIND:
            message = (
                f"the store has {writes} writes, after {self._writes}: what it does not have is written again"
            )
            _log.warning("another store", reason=message)
            self._event("store", message, NO_KEY, "")
            self._in_store = frozenset()
            self._writer.write_all_again()
            self.clusters.write_all_again()
            self._memberships.write_all_again()
        self._writes = writes

    def apply_registrations(self, now: str) -> None:
        """Show what lasts at ``now`` of the registrations that were read last."""
        self._registrations.apply(self._inventory, now)

    # writing

    def save(self, polled: Iterable[Instance], *, moved: Iterable[Instance] = ()) -> None:
        """Have these written, which were just polled. Returns at once.

        Of those that only ``moved`` the store gets the newest positions now and then.
        """
        if not (self.acts or self._in_raft):
            return
        for instance in polled:
            if self._is_stored(instance.key):
                self._writer.put(instance)
        for instance in moved:
            if self._is_stored(instance.key):
                self._writer.renew(instance)

    def _is_stored(self, key: InstanceKey) -> bool:
        is_agreed = not self._in_raft or key in self._in_store
        return is_agreed and key in self._inventory.instances

    async def save_memberships(self) -> None:
        if self.acts:
            await self._memberships.write()

    async def identify(self, topology: Topology) -> None:
        """Store new servers, and give an identity to clusters that have none."""
        if self._in_raft and self.acts:
            async with self._proposing:
                await self._agree_on_known()
        await self.clusters.identify(topology)

    async def _agree_on_known(self) -> None:
        new = self.known_only_here
        if not new:
            return
        try:
            await self._store.instances.add(sorted(new))
        except StoreError as error:
            _log.warning("new servers are not agreed on", reason=str(error))
        else:
            self._in_store |= new
