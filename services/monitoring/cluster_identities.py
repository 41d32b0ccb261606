"""Cluster identities, which are assigned once, survive master changes, and are removed with the last server.

A cluster's record lists its current master and its deposed masters. The leader updates the records both in
the store and in memory. The other nodes read them from the store.
"""

from __future__ import annotations

import asyncio
import math
import secrets
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, replace
from operator import attrgetter

import structlog

from services.cluster_record.external_changes import (
    may_yet_be_promoted,
)
from services.host.times import add_seconds, utc_now
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry, DeposedMaster, ReportEvent
from services.model.topology.tree import ClusterIdentity, Topology, roots_without_identity
from services.monitoring.cluster_aliases import ClusterAliases
from services.monitoring.empty_clusters import EmptyClusters
from services.monitoring.inventory import Inventory
from services.store.clusters import StoredCluster
from services.store.errors import StoreError
from services.store.store import Store

_RECHECK_SECONDS = 3600.0
_ATTACH_SECONDS = 30.0
_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class StoredClusters:
    """Cluster records read from the store. ``promotions`` is the promotion count when the read began."""

    records: tuple[StoredCluster, ...]
    deposed: tuple[DeposedMaster, ...]
    promotions: int


def deposed_by_others(cluster_id: str, old: Instance) -> DeposedMaster:
    """Describe a master that was replaced manually or by another tool."""
    now = utc_now()
    return DeposedMaster(
        cluster_id=cluster_id, key=old.key, deposed_at=now, until=add_seconds(now, _RECHECK_SECONDS),
        term=0, recovery_uid="", executed_gtid_set=old.executed,
    )  # fmt: skip


class ClusterIdentities:
    """Maintains the cluster identities. Records are modified only while ``is_leader`` is set.

    ``save_polls`` is awaited before a manual promotion is recorded. Otherwise a node that crashed right after
    it would know the new master, but not its semi-sync settings or its replicas.
    """

    def __init__(
        self,
        store: Store,
        inventory: Inventory,
        event: ReportEvent,
        save_polls: Callable[[], Awaitable[None]],
    ) -> None:
        self.is_leader = False
        self._store = store
        self._inventory = inventory
        self._event = event
        self._save_polls = save_polls
        self.records: dict[str, StoredCluster] = {}
        self.deposed: tuple[DeposedMaster, ...] = ()
        self._indexed: tuple[object, frozenset[InstanceKey]] = None, frozenset()
        self._assumed: dict[DeposedMaster, float] = {}  # deposals that are not stored, and when they expire
        self._superseded: set[str] = set()  # the ids of the records that `publish` last left out
        self.aliases = ClusterAliases(store, event)
        self._empty = EmptyClusters()
        self.recovered_at: dict[str, float] = {}  # by cluster id; infinite until the recovery has ended
        self._promotions = 0
        self.changing = asyncio.Lock()

    @property
    def deposed_keys(self) -> frozenset[InstanceKey]:
        """Cached, because each check for outside promotions asks once for every cluster."""
        if self._indexed[0] is not self.deposed:
            self._indexed = self.deposed, frozenset(deposed.key for deposed in self.deposed)
        return self._indexed[1]

    def deposed_to_recheck(self, now: str) -> frozenset[InstanceKey]:
        """Return the deposed masters to which a connection is still attempted on every heartbeat."""
        return frozenset(deposed.key for deposed in self.deposed if deposed.until > now)

    # reading from the store

    async def read(self) -> StoredClusters:
        """Read the cluster records and deposed masters from the store. Raises StoreError."""
        promotions = -1
        while promotions != self._promotions:  # retry, because the read may have missed a new promotion
            promotions = self._promotions
            records = await self._store.clusters.load()
            deposed = await self._store.clusters.deposed_masters()
        if not self.is_leader:
            await self.aliases.read()
        return StoredClusters(records, deposed, promotions)

    def take_over(self, stored: StoredClusters, *, report: bool) -> None:
        """Apply the records unless they predate a promotion. If ``report`` is set, announce promotions."""
        if stored.promotions != self._promotions:
            return
        before = _replaced(self.deposed, self.records.values())
        self.deposed = (*stored.deposed, *self._still_assumed(stored))
        known = (
            self.records if self.is_leader else {}
        )  # the leader deletes explicitly; others mirror the store
        self.records = {**known, **{record.id: record for record in stored.records}}
        if not self.is_leader:
            replaced = _replaced(stored.deposed, stored.records) - before
            fresh = [deposed for deposed in stored.deposed if deposed.key in replaced]
            self._apply_promotions(fresh)
            self._report_promotions(fresh if report else ())
        self.publish()

    def _still_assumed(self, stored: StoredClusters) -> tuple[DeposedMaster, ...]:
        """Return the old masters that a takeover has neither attached nor deposed yet.

        Without a source they would become clusters of their own, which a finding advises to make writable.
        """
        settled = {*(entry.key for entry in stored.deposed), *(entry.master_key for entry in stored.records)}
        self._assumed = {
            entry: until
            for entry, until in self._assumed.items()
            if entry in self.deposed and entry.key not in settled and time.monotonic() < until
            if (server := self._inventory.instances.get(entry.key)) is not None and not server.is_replica
        }
        return tuple(self._assumed)

    def apply_promotions(self) -> None:
        """Apply recorded promotions to the inventory, because stored poll results may predate them."""
        self._apply_promotions(self.deposed)

    def mark_all_unsaved(self) -> None:
        """Drop the cached records so that they are written again, because the store has lost data."""
        self.records = {}
        self.aliases.mark_all_unsaved()

    def _apply_promotions(self, deposed: Iterable[DeposedMaster]) -> None:
        for old_master in deposed:
            record = self.records.get(old_master.cluster_id)
            if record is not None:
                self._inventory.promoted(record.master_key, old_master.key)

    def _report_promotions(self, deposed: Iterable[DeposedMaster]) -> None:
        """Emit events for promotions performed by another node, whose log has the details."""
        for old_master in deposed:
            record = self.records.get(old_master.cluster_id)
            if record is not None:
                message = f"{record.master_key} was promoted to replace {old_master.key}"
                self._event("recovery", message, record.master_key, "")

    # updates made by the leader; those that follow other tools are decided by `OutsideChanges`

    async def identify(self, topology: Topology) -> None:
        """Assign an identity to each cluster that has none and whose master has been polled."""
        async with self.changing:  # concurrent reports must not create two identities for one cluster
            roots = roots_without_identity(topology) if self.is_leader else ()
            identified = {record.master_key for record in self.records.values()} if roots else set()
            new = [
                root
                for root in roots
                if root in topology.instances
                and topology.instances[root].seen_at
                and root not in identified
                and not topology.instances[root].is_being_rebuilt
                and not may_yet_be_promoted(topology, topology.instances[root])
            ]
            if not new:
                return
            for root in new:
                try:
                    record = StoredCluster(id=secrets.token_hex(16), master_key=root)
                    self.records[record.id] = await self._store.clusters.create(record)
                except StoreError as error:
                    _log.warning("failed to store a cluster identity", cluster=str(root), reason=str(error))
                    return
            self.publish()

    async def record_failover(self, cluster_id: str, old: Instance, master: InstanceKey) -> None:
        """Move the cluster's identity and alias to the new master, and mark the old master as deposed."""
        record, now = self.records.get(cluster_id), utc_now()
        if record is None or record.master_key not in (old.key, master):
            return
        deposed = deposed_by_others(cluster_id, old)
        await self._save_polls()
        if not await self._store.clusters.follow_failover(deposed, master=master, expected=record.master_key):
            return  # orchestray's own promotion was recorded first
        self._promotions += 1
        self.records[cluster_id] = replace(record, master_key=master, promoted_at=now)
        others = (entry for entry in self.deposed if (entry.cluster_id, entry.key) != (cluster_id, master))
        self.deposed = (*others, deposed)
        self._inventory.ignore_stopped_channel(master, old.key)
        self.publish()
        await self._end_lost_downtime(master)
        message = f"{master} was promoted manually or by another tool; the old master {old.key} is deposed"
        await self._store.audit.add(AuditEntry(at=now, type="cluster", instance=master, message=message))
        self._event("cluster", message, master, str(master))

    def find_by_master(self, master: InstanceKey) -> StoredCluster | None:
        return next((record for record in self.records.values() if record.master_key == master), None)

    async def inherit_deposed(
        self, cluster_id: str, master: InstanceKey, old_masters: Iterable[DeposedMaster]
    ) -> None:
        """Keep fencing the old masters of a cluster that has become part of this one."""
        for deposed in (replace(entry, cluster_id=cluster_id) for entry in old_masters):
            if await self._store.clusters.follow_failover(deposed, master=master, expected=master):
                self.deposed = (*self.deposed, deposed)
        self.publish()

    def superseded_records(self) -> list[StoredCluster]:
        """Return the records whose master joined another cluster as a replica and was promoted there."""
        latest = {
            deposed.cluster_id: deposed.deposed_at
            for deposed in sorted(self.deposed, key=attrgetter("deposed_at"))
        }
        ordered = sorted(
            self.records.values(), key=lambda record: (latest.get(record.id, record.promoted_at), record.id)
        )
        current = {record.master_key: record for record in ordered}
        return [record for record in ordered if current[record.master_key] is not record]

    async def record_rejoin(self, deposed: DeposedMaster, master: InstanceKey) -> None:
        message = f"{deposed.key} replicates from {master} and is read-only: it is no longer deposed"
        await self._store.clusters.rejoined(deposed.cluster_id, deposed.key)
        self._promotions += 1  # keeps a read that is in progress from restoring the entry
        self.deposed = tuple(entry for entry in self.deposed if entry != deposed)
        await self._store.audit.add(  # written first, because the event's consumers may read the audit log
            AuditEntry(at=utc_now(), type="deposed", instance=deposed.key, message=message)
        )
        self._event("deposed", message, deposed.key, "")

    async def _end_lost_downtime(self, master: InstanceKey) -> None:
        """End the lost-in-recovery downtime of a new master, because the downtime would hide a failure."""
        known = self._inventory.instances.get(master)
        if known is not None and known.is_lost_in_recovery:
            message = f"{master} is the master now: its downtime has ended"
            entry = AuditEntry(at=utc_now(), type="end-downtime", instance=master, message=message)
            await self._store.registrations.end_downtime(master, entry)

    async def change_master(self, record: StoredCluster, master: InstanceKey) -> None:
        now = utc_now()
        await self._save_polls()
        if not await self._store.clusters.change_master(
            record.id, expected=record.master_key, master=master, at=now
        ):
            return
        self._promotions += 1
        self.records[record.id] = replace(record, master_key=master, promoted_at=now)
        self.deposed = tuple(
            entry for entry in self.deposed if (entry.cluster_id, entry.key) != (record.id, master)
        )
        self.publish()
        await self._end_lost_downtime(master)
        message = f"{master} is the new master; the old master {record.master_key} is now its replica"
        if (known := self._inventory.instances.get(master)) is not None and known.in_group:
            message = f"{master} is the primary of its group, in place of {record.master_key}"
        await self._store.audit.add(AuditEntry(at=now, type="cluster", instance=master, message=message))
        self._event("cluster", message, master, str(master))

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        """Apply an already stored promotion in memory, without waiting for the next synchronization."""
        self._promotions += 1
        self.recovered_at[cluster_id] = math.inf
        record = self.records.get(cluster_id) or StoredCluster(id=cluster_id, master_key=failed)
        self.records[cluster_id] = replace(record, master_key=successor)
        if failed not in self.deposed_keys:
            deposed = DeposedMaster(
                cluster_id=cluster_id, key=failed, deposed_at=utc_now(), until="", term=0, recovery_uid=""
            )
            self.deposed = (*self.deposed, deposed)
            self._assumed[deposed] = time.monotonic() + _ATTACH_SECONDS
        self._inventory.promoted(successor, failed)
        rivals = (other for other in self._inventory.identities_of(successor) if other.id != cluster_id)
        if self._superseded or any(rivals):
            self.publish()  # the promotion may change which of two records with one master is current
        else:
            own = (entry.key for entry in self.deposed if entry.cluster_id == cluster_id)
            self._inventory.set_identity(self._identity_of(self.records[cluster_id], own))

    async def rename_master(self, before: InstanceKey, key: InstanceKey) -> None:
        """Update the records of a master that has been renamed. Raises StoreError."""
        now = utc_now()
        try:
            for record in list(self.records.values()):
                if record.master_key == before and await self._store.clusters.change_master(
                    record.id, expected=before, master=key, at=now
                ):
                    self.records[record.id] = replace(record, master_key=key, promoted_at=now)
        finally:
            self.publish()

    async def forget_empty(self, now: float, seconds: float) -> None:
        """On the leader, remove the clusters that have had no servers for ``seconds``. Raises StoreError."""
        if not self.is_leader:
            self._empty.reset()
            return
        topology = self._inventory.topology(now)
        for record in self._empty.over(self.records.values(), topology, now, seconds):
            await self.forget(record, "it has no known servers")

    async def clear_deposed_masters(self, cluster_id: str) -> None:
        """Stop fencing the old masters of a cluster that an operator has removed. Raises StoreError."""
        for deposed in [deposed for deposed in self.deposed if deposed.cluster_id == cluster_id]:
            await self._store.clusters.rejoined(cluster_id, deposed.key)
            self._promotions += 1  # keeps a read that is in progress from restoring the entry
            self.deposed = tuple(other for other in self.deposed if other != deposed)
        self.publish()

    async def forget(self, record: StoredCluster, why: str) -> None:
        await self._store.clusters.forget(record.id)
        await self.aliases.forget(record.id)
        self._promotions += 1  # keeps a read that is in progress from restoring the record
        self.records.pop(record.id, None)
        self.deposed = tuple(entry for entry in self.deposed if entry.cluster_id != record.id)
        message = f"cluster {record.alias or record.master_key} was removed: {why}"
        await self._store.audit.add(AuditEntry(at=utc_now(), type="forget-cluster", message=message))
        self._event("forgotten", message, NO_KEY, "")
        self.publish()

    def publish(self) -> None:
        deposed: defaultdict[str, set[InstanceKey]] = defaultdict(set)
        for old_master in self.deposed:
            deposed[old_master.cluster_id].add(old_master.key)
        self._superseded = {record.id for record in self.superseded_records()}
        self._inventory.set_identities(
            self._identity_of(record, deposed.get(record.id, ()))
            for record in self.records.values()
            if record.id not in self._superseded
        )

    def _identity_of(self, record: StoredCluster, deposed: Iterable[InstanceKey]) -> ClusterIdentity:
        return ClusterIdentity(
            id=record.id,
            master_key=record.master_key,
            alias=record.alias,
            current_alias=self.aliases.of(record.id),
            domain=record.domain,
            deposed=frozenset(deposed),
        )


def _replaced(deposed: Iterable[DeposedMaster], records: Iterable[StoredCluster]) -> set[InstanceKey]:
    """Return the deposed masters whose successor is known. A promotion can fall between the two reads."""
    masters = {(record.id, record.master_key) for record in records}
    return {entry.key for entry in deposed if (entry.cluster_id, entry.key) not in masters}
