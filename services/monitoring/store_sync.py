"""Synchronizes the inventory with the store: reads it at startup and periodically, and saves poll results."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

import structlog

from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.proxies import KnownProxy, ProxyReport
from services.model.records.recoveries import AuditEntry, ReportEvent
from services.model.tags import (
    EFFECTIVE_TAGS,
    EXPOSED_READERS,
    FAILED_RECONNECT,
)
from services.model.topology.tree import Topology
from services.monitoring.cluster_identities import ClusterIdentities
from services.monitoring.cluster_record_sync import ClusterRecordSync
from services.monitoring.current_registrations import CurrentRegistrations
from services.monitoring.failed_reconnects import untag_reconnected
from services.monitoring.instance_json import instance_from_json
from services.monitoring.instance_writer import InstanceWriter
from services.monitoring.inventory import Inventory
from services.monitoring.lost_server_downtimes import update_lost_downtimes
from services.monitoring.measuring.samples import Samples
from services.monitoring.outside_changes import OutsideChanges
from services.store.attribute_records import DECLINED_REPAIRS, DOWNTIME_KINDS, LOGIN_TESTS, PROXIES
from services.store.errors import StoreError
from services.store.exposures import read_exposures
from services.store.store import Store

_log = structlog.get_logger(__name__)
_PROXY_REPORT_SECONDS = 10.0
"""How long the gateway's report about the proxies holds. It is repeated twice as often."""
_WRITE_LAG_TOLERANCE = 20
"""The tolerated difference between the write counters of two backend servers, due to replication lag."""


class StoreSync:
    """Loads and saves the inventory. With a shared store, only the leader (``is_leader``) saves poll results.

    With raft, every node saves poll results to its own store. The list of known servers is replicated: the
    leader proposes the servers that it discovers, and all members adopt them.
    """

    def __init__(
        self, store: Store, inventory: Inventory, event: ReportEvent, *, in_raft: bool = False
    ) -> None:
        self.recoveries_enabled = True
        self.measured = Samples()
        self._cluster_records = ClusterRecordSync(store.cluster_records, inventory.cluster_records)
        self._in_raft = in_raft
        self._store = store
        self._inventory = inventory
        self._event = event
        self._writer = InstanceWriter(store.instances, self.measured.flush, in_raft=in_raft)
        self.clusters = ClusterIdentities(store, inventory, event, self._writer.queue.flush)
        self.outside_changes = OutsideChanges(self.clusters, store, inventory)
        store.database.on_transaction = self.measured.query
        self._reading = asyncio.Lock()
        self._proposing = asyncio.Lock()
        self._read_error = ""
        self.is_loaded = False
        self.warning = ""
        """A warning if the store's tables are in an unsafe location."""
        self._synchronised_from = 0.0
        self._registrations = CurrentRegistrations()
        self._proxy_report = 0.0, ProxyReport()
        self._in_store: frozenset[InstanceKey] = frozenset()
        self._seeds: frozenset[InstanceKey] = frozenset()  # seeds that are not in the store yet
        self._writes = 0  # the store's write counter at the last read

    @property
    def is_leader(self) -> bool:
        return self.clusters.is_leader

    @is_leader.setter
    def is_leader(self, is_leader: bool) -> None:
        self.clusters.is_leader = is_leader

    @property
    def last_error(self) -> str:
        return self._read_error or self._writer.queue.last_error

    async def load(self) -> None:
        """Load the inventory from the store. Raises StoreError."""
        await self.synchronise()

    async def _load(self) -> None:
        self.warning, known = await self._store.database.warning(), []
        for stored in await self._store.instances.load_all():
            try:
                known.append(instance_from_json(stored.facts))
            except ValueError, TypeError, KeyError:
                known.append(Instance(key=stored.key))
        self._inventory.restore(known, time.monotonic())
        await self._synchronise()
        self.clusters.apply_promotions()
        # Build missing cluster records from the stored instances, before polls overwrite them.
        self._inventory.cluster_records.update(time.monotonic())
        self.is_loaded = True
        self._writer.queue.start()

    async def close(self) -> None:
        await self.save_cluster_records()
        await self._writer.queue.close()
        await self._store.close()

    # known servers

    def seed(self, keys: Iterable[InstanceKey]) -> None:
        """Queue servers for the leader to monitor, starting with the next synchronization.

        With raft this does nothing: the leader collects them from the members (`unreplicated_servers`).
        """
        if not self._in_raft:
            resolve, retired = self._inventory.names.resolve, self._inventory.retired
            self._seeds |= {key for key in keys if resolve(key) not in retired}

    @property
    def unreplicated_servers(self) -> frozenset[InstanceKey]:
        """Return the servers that this raft member knows but that are not yet in the raft log."""
        return frozenset(self._inventory.instances.keys() - self._in_store) if self._in_raft else frozenset()

    async def _store_seeds(self) -> None:
        seeds = self._seeds
        if not seeds:
            return
        try:
            await self._store.instances.add(seeds)
        except StoreError as error:  # reads may still succeed
            _log.warning("failed to store the seed servers", reason=str(error))
        else:
            self._seeds -= seeds

    def _mirror_stored_servers(self, keys: frozenset[InstanceKey]) -> bool:
        """Add and remove servers to match the store's list, and return whether anything changed."""
        added = keys - self._inventory.instances.keys()
        gone = (self._in_store - keys) & self._inventory.instances.keys()
        self._in_store = keys
        self._inventory.restore([Instance(key=key) for key in sorted(added)], time.monotonic())
        if gone:
            self._inventory.forget(gone, time.monotonic())
        return bool(added or gone)

    def _add_seeds(self, keys: Iterable[InstanceKey]) -> bool:
        """On the leader, add the seeds stored by other nodes, except recently forgotten servers."""
        now = time.monotonic()
        return bool([key for key in keys if self._inventory.add(key, now)])

    async def forget(self, keys: Collection[InstanceKey]) -> None:
        """Delete servers from the store. After a StoreError, they may reappear at the next startup."""
        self._seeds -= frozenset(keys)
        for key in keys:
            self._writer.discard(key)
        await self._store.instances.forget(keys)

    async def renamed(self, before: InstanceKey, key: InstanceKey) -> None:
        """On the leader, store a server's new name. The other nodes read it from the store."""
        if not self.is_leader:
            return
        try:
            await self.clusters.rename_master(before, key)
            await self.forget([before])
            message = f"{before} is now known as {key}"
            await self._store.audit.add(
                AuditEntry(at=utc_now(), type="resolve", instance=key, message=message)
            )
        except StoreError as error:
            _log.warning("failed to store a server's new name", instance=str(key), reason=str(error))

    # reading

    async def synchronise(self) -> bool:
        """Read registrations, clusters, and the servers that other nodes have discovered or forgotten.

        Return whether any server was added or removed. Raises StoreError.
        """
        asked_at = time.monotonic()
        async with self._reading:  # otherwise an older read could overwrite a newer one
            began, has_changed = time.monotonic(), True
            if self._synchronised_from > asked_at:
                return False  # a read that started after this call has already completed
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
        self._detect_replaced_store(await store.database.writes())
        clusters, registrations, durability, tagged, login_tests, declined = await asyncio.gather(
            self.clusters.read(),
            CurrentRegistrations.read(store.registrations, utc_now()),
            store.durability.load(),
            store.tags.values_of(*(tag.name for tag in EFFECTIVE_TAGS)),
            LOGIN_TESTS.read(store),
            DECLINED_REPAIRS.read(store),
        )
        watched = () if self._in_raft else self._inventory.instances.values()
        reasons = {downtime.key: downtime.reason for downtime in registrations.downtimes}
        registrations = replace(
            registrations,
            downtime_kinds=await DOWNTIME_KINDS.read(store, reasons),
            durability=durability,
            tagged=tagged,
            exposures=await read_exposures(store, tagged[EXPOSED_READERS]),
            login_tests=login_tests,
            proxies=await PROXIES.read(store),
            declined=tuple(declined.values()),
            backends=store.database.watched_among(watched),
        )
        if self.is_leader:
            topology = self._inventory.topology(time.monotonic())
            remaining = await update_lost_downtimes(
                registrations.downtimes, topology, self._store.registrations, self._event
            )
            failed = await untag_reconnected(tagged[FAILED_RECONNECT], self._inventory.instances, store.tags)
            registrations = replace(
                registrations, downtimes=remaining, tagged={**tagged, FAILED_RECONNECT: failed}
            )
        recoveries_enabled = await self._store.registrations.recoveries_enabled(utc_now())
        if self._in_raft or not self.is_leader:
            has_changed = self._mirror_stored_servers(await self._store.instances.keys())
        else:
            has_changed = self._add_seeds(await self._store.instances.unobserved())
        self._read_error = ""
        self.recoveries_enabled = recoveries_enabled
        self.clusters.take_over(clusters, report=self.is_loaded)
        self._registrations = registrations
        self.apply_registrations(utc_now())
        await self._cluster_records.read(is_leader=self.is_leader)
        return has_changed

    def _detect_replaced_store(self, writes: int | None) -> None:
        """Detect from a lower write counter that the store is an older copy or the other server of a pair.

        Servers and clusters missing from that store were not deleted, so the leader keeps and rewrites them.
        """
        if writes is None or self._in_raft:  # with raft, the log brings the store up to date
            return
        if writes < self._writes - _WRITE_LAG_TOLERANCE:
            message = (
                f"the store's write counter fell from {self._writes} to {writes}: rewriting missing data"
            )
            _log.warning("the store was replaced", reason=message)
            self._event("store", message, NO_KEY, "")
            self._in_store = frozenset()
            self._writer.mark_all_unsaved()
            self.clusters.mark_all_unsaved()
            self._cluster_records.mark_all_unsaved()
        self._writes = writes

    def apply_registrations(self, now: str) -> None:
        replace(self._registrations, unrouted=self.proxy_report.unrouted).apply(self._inventory, now)

    @property
    def proxies(self) -> Mapping[str, tuple[KnownProxy, ...]]:
        return self._registrations.proxies

    @property
    def proxy_report(self) -> ProxyReport:
        until, report = self._proxy_report
        return report if self.is_leader and time.monotonic() < until else ProxyReport()

    @proxy_report.setter
    def proxy_report(self, report: ProxyReport) -> None:
        self._proxy_report = time.monotonic() + _PROXY_REPORT_SECONDS, report

    # writing

    def save(self, polled: Iterable[Instance], *, moved: Iterable[Instance] = ()) -> None:
        """Queue freshly polled instances for writing, and return immediately.

        Instances in ``moved`` have only new positions, so they are written only periodically.
        """
        if not (self.is_leader or self._in_raft):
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

    async def save_cluster_records(self) -> None:
        if self.is_leader:
            await self._cluster_records.write()

    async def require_gtids(self, master: InstanceKey, gtids: str) -> None:
        await self._cluster_records.require(master, gtids)

    async def identify(self, topology: Topology) -> None:
        """Store new servers, and assign an identity to each cluster that has none."""
        if self._in_raft and self.is_leader:
            async with self._proposing:
                await self._propose_new_servers()
        await self.clusters.identify(topology)

    async def _propose_new_servers(self) -> None:
        new = self.unreplicated_servers
        if not new:
            return
        try:
            await self._store.instances.add(sorted(new))
        except StoreError as error:
            _log.warning("failed to commit new servers to the raft log", reason=str(error))
        else:
            self._in_store |= new
