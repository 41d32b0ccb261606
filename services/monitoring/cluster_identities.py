"""The identities of clusters: given once, kept when the master changes, and removed with the last server.

A cluster's record names its master and its deposed masters. The acting node changes the records, in the store
and here; the other nodes read them from the store.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, replace
from operator import attrgetter

import structlog

from services.host.times import shifted, utc_now
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry, DeposedMaster, ReportEvent
from services.model.topology.aliases import LOST_IN_RECOVERY, REBUILDING
from services.model.topology.tree import ClusterIdentity, Topology, roots_without_identity
from services.monitoring.cluster_aliases import ClusterAliases
from services.monitoring.empty_clusters import EmptyClusters
from services.monitoring.external_changes import (
    Origin,
    another_master,
    has_rejoined,
    is_reinstated,
    is_replaced_by,
    origin_of,
)
from services.monitoring.inventory import Inventory
from services.planning.manual_promotions import promoted_by_hand, why_not_follow
from services.store.clusters import ClusterRecord
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter
from services.store.store import Store

__all__ = ["ClusterIdentities", "StoredClusters"]

_REDIAL_SECONDS = 3600.0
_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class StoredClusters:
    """One reading of the store. ``promotions``: how many this node knew of when it began."""

    records: tuple[ClusterRecord, ...]
    deposed: tuple[DeposedMaster, ...]
    promotions: int


class ClusterIdentities:
    """``acts``: only the acting node changes records."""

    def __init__(self, store: Store, inventory: Inventory, event: ReportEvent) -> None:
        self.acts = False
        self._store = store
        self._inventory = inventory
        self._event = event
        self._records: dict[str, ClusterRecord] = {}
        self._deposed: tuple[DeposedMaster, ...] = ()
        self._aliases = ClusterAliases(store, event)
        self._empty = EmptyClusters()
        self._promotions = 0
        self._followed: set[InstanceKey] = set()  # once, so that `end-deposal` has an effect
        self._changing = asyncio.Lock()

    @property
    def deposed_keys(self) -> frozenset[InstanceKey]:
        return frozenset(deposed.key for deposed in self._deposed)

    def redialled(self, now: str) -> frozenset[InstanceKey]:
        """Deposed masters that are still dialled at every heartbeat."""
        return frozenset(deposed.key for deposed in self._deposed if deposed.until > now)

    # what the store has

    async def read(self) -> StoredClusters:
        """Raises StoreError."""
        promotions = -1
        while promotions != self._promotions:  # one that came meanwhile may not be in what was read
            promotions = self._promotions
            records = await self._store.clusters.load()
            deposed = await self._store.clusters.deposed_masters()
        if not self.acts:
            await self._aliases.read()
        return StoredClusters(records, deposed, promotions)

    def take_over(self, stored: StoredClusters, *, report: bool) -> None:
        """Use what was read, unless a promotion came since. ``report`` those by other nodes as events."""
        if stored.promotions != self._promotions:
            return
        before, self._deposed = self.deposed_keys, stored.deposed
        known = self._records if self.acts else {}  # the acting node forgets, the others follow
        self._records = {**known, **{record.id: record for record in stored.records}}
        if not self.acts:
            fresh = [one for one in stored.deposed if one.key not in before]
            self._apply_promotions(fresh)
            self._report_promotions(fresh if report else ())
        self._publish()

    def apply_promotions(self) -> None:
        """What the store has of a new master may be older than its promotion."""
        self._apply_promotions(self._deposed)

    def write_all_again(self) -> None:
        """The store has lost what was written."""
        self._records = {}
        self._aliases.write_all_again()

    def _apply_promotions(self, deposed: Iterable[DeposedMaster]) -> None:
        for one in deposed:
            record = self._records.get(one.cluster_id)
            if record is not None:
                self._inventory.promoted(record.master_key, one.key)

    def _report_promotions(self, deposed: Iterable[DeposedMaster]) -> None:
        """Those by another node, whose own log has the details."""
        for one in deposed:
            record = self._records.get(one.cluster_id)
            if record is not None:
                message = f"{record.master_key} was promoted in place of {one.key}"
                self._event("recovery", message, record.master_key, "")

    # what the acting node changes

    async def identify(self, topology: Topology) -> None:
        """Give an identity to each cluster that has none and whose master has been polled."""
        async with self._changing:  # of two reports of one cluster, the second finds it identified
            roots = roots_without_identity(topology) if self.acts else ()
            identified = {record.master_key for record in self._records.values()} if roots else set()
            new = [
                root
                for root in roots
                if root in topology.instances
                and topology.instances[root].seen_at
                and root not in identified
                and topology.instances[root].downtime_reason != REBUILDING
                and origin_of(topology, topology.instances[root]) is not Origin.UNDECIDED
            ]
            if not new:
                return
            for root in new:
                try:
                    await self._identify(topology, topology.instances[root])
                except StoreError as error:
                    _log.warning("a cluster's identity was not stored", cluster=str(root), reason=str(error))
                    return
            self._publish()

    async def _identify(self, topology: Topology, root: Instance) -> None:
        former = topology.cluster_of(root.former_master_key)
        if former is not None and origin_of(topology, root) is Origin.FAILOVER:
            await self._follow_failover(former.id, topology.instances[former.master_key], root.key)
        else:
            record = ClusterRecord(id=secrets.token_hex(16), master_key=root.key)
            self._records[record.id] = await self._store.clusters.create(record)

    async def _follow_failover(self, cluster_id: str, old: Instance, master: InstanceKey) -> None:
        """The identity and the alias go to the successor, and the old master is deposed."""
        record, now = self._records.get(cluster_id), utc_now()
        if record is None or record.master_key not in (old.key, master):
            return
        deposed = DeposedMaster(
            cluster_id=cluster_id, key=old.key, deposed_at=now, until=shifted(now, _REDIAL_SECONDS), term=0,
            recovery_uid="", executed_gtid_set=old.executed,
        )  # fmt: skip
        if not await self._store.clusters.follow_failover(deposed, master=master, expected=record.master_key):
            return  # our own promotion came first
        self._promotions += 1
        self._records[cluster_id] = replace(record, master_key=master, promoted_at=now)
        others = (one for one in self._deposed if (one.cluster_id, one.key) != (cluster_id, master))
        self._deposed = (*others, deposed)
        self._publish()
        await self._end_lost_downtime(master)
        message = f"{master} was promoted by another tool or by hand; the old master {old.key} is deposed"
        await self._store.audit.add(AuditEntry(at=now, type="cluster", instance=master, message=message))
        self._event("cluster", message, master, str(master))

    async def _follow_imported(self, topology: Topology) -> None:
        """An old master counts as replaced for as long as orchestrator's downtime of it lasts."""
        for old in [topology.instances.get(key) for key in self._inventory.registered]:
            if (
                old is None
                or old.downtime_reason != LOST_IN_RECOVERY
                or old.is_replica
                or old.key in self.deposed_keys
            ):
                continue
            recoveries = await self._store.recoveries.page(RecoveryFilter(instance=old.key), now=utc_now())
            cluster = topology.cluster_of(recoveries[0].successor_key) if recoveries else None
            if (
                cluster is None
                or recoveries[0].term
                or cluster.id not in self._records
                or old.key in cluster.instance_keys
            ):
                continue
            master = topology.instances.get(cluster.master_key)
            if master is None or old.key in self._followed or not is_replaced_by(topology, old, master):
                continue
            self._followed.add(old.key)
            own = self._record_of(old.key)
            if own is not None:
                await self._forget(self._records[cluster.id], f"it is the successor of {old.key}")
            await self._follow_failover(own.id if own else cluster.id, old, master.key)

    async def record_external_changes(self, topology: Topology) -> frozenset[InstanceKey]:
        """Store what others changed: a deposed master has rejoined, a cluster has another master.

        Returns the servers whose deposal has begun or ended.
        """
        if not self.acts:
            return frozenset()
        async with self._changing:  # of two at once, the second finds it done
            before, has_new_aliases = self._deposed, self._aliases.take_over(topology)
            try:
                await self._record_external_changes(topology)
                await self._aliases.save(topology)
            except StoreError as error:
                _log.warning("external changes of clusters were not stored", reason=str(error))
            if self._deposed != before or has_new_aliases:
                self._publish()
            return frozenset(one.key for one in set(before) ^ set(self._deposed))

    async def _record_external_changes(self, topology: Topology) -> None:
        await self._follow_imported(topology)
        for cluster_id in list(self._inventory.memberships.unsettled):
            await self._follow_members(cluster_id, topology)
        for one in self._deposed:
            record = self._records.get(one.cluster_id)
            if record is None or not one.seen_again_at:  # first it is fenced, and its loss reported
                continue
            if has_rejoined(topology, one.key, record.master_key):
                await self._end_deposal(one, record.master_key)
            elif is_reinstated(topology, one.key, record.master_key):
                await self._change_master(record, one.key)
        for record in self._superseded():
            await self._forget(record, "its master was promoted in another cluster")
        for record in list(self._records.values()):
            if self._has_merged(record, topology):
                await self._forget(record, "its master has become a replica in another cluster")
        for cluster in topology.clusters:
            record = self._records.get(cluster.id)
            master = another_master(topology, cluster, record.master_key) if record is not None else None
            if record is not None and master is not None and master not in self.deposed_keys:
                await self._change_master(record, master)

    async def _follow_members(self, cluster_id: str, topology: Topology) -> None:
        """Follow a promotion by hand whose successor was taken for a cluster of its own in the meantime."""
        record = self._records.get(cluster_id)
        old = topology.instances.get(record.master_key) if record is not None else None
        successor = promoted_by_hand(old, topology) if old is not None else None
        if record is None or old is None or successor is None or successor in self.deposed_keys:
            return
        own = self._record_of(successor)
        if own is None or not (own.alias or own.promoted_at):  # otherwise it is an established cluster
            await self._replace_master(record, old, topology.instances[successor])

    async def follow_promotion(self, old: Instance, new: Instance, topology: Topology) -> str:
        """Record a promotion that an operator vouches for, or return why not. Raises StoreError."""
        async with self._changing:
            record = self._record_of(old.key)
            if why := why_not_follow(old, new, topology):
                return why
            if record is not None and self.acts:
                await self._replace_master(record, old, new)
                if self._records[record.id].master_key == new.key:
                    return ""
            return f"the cluster of {old.key} has just changed: check its master, then try again"

    def _record_of(self, master: InstanceKey) -> ClusterRecord | None:
        return next((one for one in self._records.values() if one.master_key == master), None)

    async def _replace_master(self, record: ClusterRecord, old: Instance, new: Instance) -> None:
        own = self._record_of(new.key)
        inherited = [one for one in self._deposed if own is not None and one.cluster_id == own.id]
        if own is not None:
            await self._forget(own, f"it is the successor of {old.key}")
        if old.cluster_name == new.cluster_name:
            await self._change_master(record, new.key)
        else:
            await self._follow_failover(record.id, old, new.key)
        for one in (replace(one, cluster_id=record.id) for one in inherited if one.key != old.key):
            if await self._store.clusters.follow_failover(one, master=new.key, expected=new.key):
                self._deposed = (*self._deposed, one)
        self._publish()

    def _superseded(self) -> list[ClusterRecord]:
        """Return the records whose master another cluster has promoted since, as one of its replicas."""
        latest = {
            one.cluster_id: one.deposed_at for one in sorted(self._deposed, key=attrgetter("deposed_at"))
        }
        ordered = sorted(
            self._records.values(), key=lambda one: (latest.get(one.id, one.promoted_at), one.id)
        )
        current = {one.master_key: one for one in ordered}
        return [one for one in ordered if current[one.master_key] is not one]

    def _has_merged(self, record: ClusterRecord, topology: Topology) -> bool:
        """Such a record would claim the other cluster when its server is promoted or deposed there.

        One with an alias or a history stays, for the day on which the clusters are split again.
        """
        cluster = topology.cluster_of(record.master_key)
        if (
            cluster is None
            or cluster.id == record.id
            or cluster.is_fragment
            or record.alias
            or record.promoted_at
        ):
            return False
        is_leaf = not topology.replicas_of(record.master_key)
        return is_leaf and has_rejoined(topology, record.master_key, cluster.master_key)

    async def _end_deposal(self, deposed: DeposedMaster, master: InstanceKey) -> None:
        message = f"{deposed.key} replicates from {master} and is read-only: it is no longer deposed"
        await self._store.clusters.rejoined(deposed.cluster_id, deposed.key)
        self._deposed = tuple(one for one in self._deposed if one != deposed)
        await self._store.audit.add(  # before the event, whose readers may look there
            AuditEntry(at=utc_now(), type="deposed", instance=deposed.key, message=message)
        )
        self._event("deposed", message, deposed.key, "")

    async def _end_lost_downtime(self, master: InstanceKey) -> None:
        """End the downtime of a lost server that has become the master: it would hide a failure."""
        known = self._inventory.instances.get(master)
        if known is not None and known.downtime_reason == LOST_IN_RECOVERY:
            message = f"{master} is the master now: its downtime has ended"
            entry = AuditEntry(at=utc_now(), type="end-downtime", instance=master, message=message)
            await self._store.registrations.end_downtime(master, entry)

    async def _change_master(self, record: ClusterRecord, master: InstanceKey) -> None:
        now = utc_now()
        if not await self._store.clusters.change_master(
            record.id, expected=record.master_key, master=master, at=now
        ):
            return
        self._records[record.id] = replace(record, master_key=master, promoted_at=now)
        self._deposed = tuple(
            one for one in self._deposed if (one.cluster_id, one.key) != (record.id, master)
        )
        self._publish()
        await self._end_lost_downtime(master)
        message = f"{master} is the master in place of {record.master_key}, which was made its replica"
        await self._store.audit.add(AuditEntry(at=now, type="cluster", instance=master, message=message))
        self._event("cluster", message, master, str(master))

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        """The store has it already; it counts here without waiting for the next synchronisation."""
        self._promotions += 1
        record = self._records.get(cluster_id) or ClusterRecord(id=cluster_id, master_key=failed)
        self._records[cluster_id] = replace(record, master_key=successor)
        if failed not in self.deposed_keys:
            deposed = DeposedMaster(
                cluster_id=cluster_id, key=failed, deposed_at=utc_now(), until="", term=0, recovery_uid=""
            )
            self._deposed = (*self._deposed, deposed)
        self._inventory.promoted(successor, failed)
        self._publish()

    async def rename_master(self, before: InstanceKey, key: InstanceKey) -> None:
        """A server has another name from now on. Raises StoreError."""
        now = utc_now()
        try:
            for record in list(self._records.values()):
                if record.master_key == before and await self._store.clusters.change_master(
                    record.id, expected=before, master=key, at=now
                ):
                    self._records[record.id] = replace(record, master_key=key, promoted_at=now)
        finally:
            self._publish()

    async def forget_empty(self, now: float, seconds: float) -> None:
        """Forget the clusters that have had no server for so long, if this node acts. Raises StoreError."""
        if not self.acts:
            self._empty.reset()
            return
        topology = self._inventory.topology(now)
        for record in self._empty.over(self._records.values(), topology, now, seconds):
            await self._forget(record, "none of its servers is known")

    async def end_deposals(self, cluster_id: str) -> None:
        """Stop fencing the old masters of a cluster that an operator has removed. Raises StoreError."""
        for one in [one for one in self._deposed if one.cluster_id == cluster_id]:
            await self._store.clusters.rejoined(cluster_id, one.key)
            self._promotions += 1  # so that an earlier reading of the store does not bring it back
            self._deposed = tuple(other for other in self._deposed if other != one)
        self._publish()

    async def _forget(self, record: ClusterRecord, why: str) -> None:
        await self._store.clusters.forget(record.id)
        await self._aliases.forget(record.id)
        self._promotions += 1  # so that an earlier reading of the store does not bring it back
        self._records.pop(record.id, None)
        self._deposed = tuple(one for one in self._deposed if one.cluster_id != record.id)
        message = f"cluster {record.alias or record.master_key} is forgotten: {why}"
        await self._store.audit.add(AuditEntry(at=utc_now(), type="forget-cluster", message=message))
        self._event("forgotten", message, NO_KEY, "")
        self._publish()

    def _publish(self) -> None:
        """Have the inventory derive its clusters from these identities."""
        deposed: defaultdict[str, set[InstanceKey]] = defaultdict(set)
        for one in self._deposed:
            deposed[one.cluster_id].add(one.key)
        superseded = {record.id for record in self._superseded()}
        self._inventory.set_identities(
            ClusterIdentity(
                id=record.id,
                master_key=record.master_key,
                alias=record.alias,
                current_alias=self._aliases.of(record.id),
                domain=record.domain,
                deposed=frozenset(deposed.get(record.id, ())),
            )
            for record in self._records.values()
            if record.id not in superseded
        )
