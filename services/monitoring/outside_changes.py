"""Updates the cluster identities after changes that people or other tools have made."""

from __future__ import annotations

import math

import structlog

from services.cluster_record.external_changes import (
    find_adopting_master,
    has_rejoined,
    is_replaced_by,
    successor_of,
)
from services.cluster_record.outside_promotions import why_cannot_follow_promotion
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology
from services.monitoring.cluster_identities import ClusterIdentities
from services.monitoring.inventory import Inventory
from services.store.clusters import StoredCluster
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter
from services.store.store import Store

_log = structlog.get_logger(__name__)


class OutsideChanges:
    """Decides on the leader which promotions, rejoins and merges of clusters to record."""

    def __init__(self, identities: ClusterIdentities, store: Store, inventory: Inventory) -> None:
        self._identities = identities
        self._store = store
        self._inventory = inventory
        self._imported: set[InstanceKey] = set()  # deposed only once, so `end-deposal` is not undone

    async def record(self, topology: Topology) -> frozenset[InstanceKey]:
        """Record what the polls show, such as a new master or a deposed master that rejoined.

        Return the servers that became deposed or stopped being deposed.
        """
        identities = self._identities
        if not identities.is_leader:
            return frozenset()
        async with identities.changing:  # concurrent calls must not record a change twice
            before, has_new_aliases = identities.deposed, identities.aliases.take_over(topology)
            try:
                await self._record_all(topology)
                await identities.aliases.save(topology)
            except StoreError as error:
                _log.warning("failed to store external cluster changes", reason=str(error))
            if identities.deposed != before or has_new_aliases:
                identities.publish()
            return frozenset(deposed.key for deposed in set(before) ^ set(identities.deposed))

    async def _record_all(self, topology: Topology) -> None:
        await self._record_imported_failovers(topology)
        for cluster_id in [name for name, at in self._identities.recovered_at.items() if at == math.inf]:
            if not await self._is_recovering(cluster_id):
                self._identities.recovered_at[cluster_id] = topology.now
        for cluster_id in list(self._identities.records):
            await self._follow_outside_promotion(cluster_id, topology)
        await self._end_deposals(topology)
        for record in self._identities.superseded_records():
            await self._identities.forget(record, "its master was promoted in another cluster")
        for record in list(self._identities.records.values()):
            if self._has_merged(record, topology):
                await self._identities.forget(record, "its master has become a replica in another cluster")

    async def _record_imported_failovers(self, topology: Topology) -> None:
        """Depose the old masters of imported orchestrator failovers, as long as their downtime lasts."""
        for old in [topology.instances.get(key) for key in self._inventory.registered]:
            if (
                old is None
                or not old.is_lost_in_recovery
                or old.is_replica
                or old.key in self._identities.deposed_keys
            ):
                continue
            recoveries = await self._store.recoveries.page(RecoveryFilter(instance=old.key), now=utc_now())
            cluster = topology.cluster_of(recoveries[0].successor_key) if recoveries else None
            if (
                cluster is None
                or recoveries[0].term
                or cluster.id not in self._identities.records
                or old.key in cluster.instance_keys
            ):
                continue
            master = topology.instances.get(cluster.master_key)
            if master is None or old.key in self._imported or not is_replaced_by(topology, old, master):
                continue
            self._imported.add(old.key)
            own = self._identities.find_by_master(old.key)
            if own is not None:
                await self._identities.forget(
                    self._identities.records[cluster.id], f"its master has replaced {old.key}"
                )
            await self._identities.record_failover(own.id if own else cluster.id, old, master.key)

    async def _follow_outside_promotion(self, cluster_id: str, topology: Topology) -> None:
        record = self._identities.records.get(cluster_id)
        old = topology.instances.get(record.master_key) if record is not None else None
        new = successor_of(old, topology, self._identities.deposed_keys) if old is not None else None
        if record is None or old is None or new is None:
            return
        if new.key in self._identities.deposed_keys:
            await self._reinstate_fenced(record, new, old)
            return
        cluster = topology.cluster_of(old.key) if old.cluster_name != new.cluster_name else None
        if cluster is not None and self._inventory.polls.awaiting_first_poll(cluster, topology, topology.now):
            return  # a replica that is still unpolled may yet turn out to follow the old master
        # orchestray's own promotions keep the channel at first.
        is_ours = new.is_replica and await self._is_recovering(cluster_id)
        if not is_ours and self._may_claim(record, old, new):
            await self._replace_master(record, old, new)

    def _may_claim(self, record: StoredCluster, old: Instance, new: Instance) -> bool:
        """Return whether the new master belongs to this cluster, rather than to another one."""
        own = self._identities.find_by_master(new.key)
        if own is not None and (own.alias or own.promoted_at):  # it heads an established cluster
            return False
        if old.cluster_record.member(new.key) is not None:
            return True
        # A detached replica has a cluster of its own, which must not claim a master that it merely follows.
        entries = (other.member(new.key) for other in self._inventory.cluster_records.records.values())
        is_listed = any(entry is not None and not entry.has_left for entry in entries)
        return old.cluster_name != new.cluster_name or (old.cluster_id == record.id and not is_listed)

    async def _reinstate_fenced(self, record: StoredCluster, former: Instance, master: Instance) -> None:
        """Make a deposed master the master again. If it is writable, the Leader decides before it fences."""
        is_fenced = former.read_only and any(
            (entry.cluster_id, entry.key) == (record.id, former.key) and entry.seen_again_at
            for entry in self._identities.deposed
        )
        # A promotion removes the old channel last, so only a later poll of the successor counts.
        is_current = master.seen_at > self._identities.recovered_at.get(record.id, 0)
        if is_fenced and is_current and not await self._is_recovering(record.id):
            await self._identities.change_master(record, former.key)

    async def _end_deposals(self, topology: Topology) -> None:
        for deposed in self._identities.deposed:
            record = self._identities.records.get(deposed.cluster_id)
            if record is None or not deposed.seen_again_at:  # fence it and report its data loss first
                continue
            if has_rejoined(topology, deposed.key, record.master_key):
                await self._identities.record_rejoin(deposed, record.master_key)
            elif adopter := find_adopting_master(topology, deposed.key, record.id):
                # Otherwise it would be fenced if it were promoted there.
                await self._identities.record_rejoin(deposed, adopter)

    async def _is_recovering(self, cluster_id: str) -> bool:
        running = await self._store.journal.open_recoveries()
        return any(item.recovery.analysis_entry.cluster_id == cluster_id for item in running)

    async def follow_promotion(self, old: Instance, new: Instance, topology: Topology) -> str:
        """Record a promotion confirmed by an operator, or return why it is refused. Raises StoreError."""
        async with self._identities.changing:
            record = self._identities.find_by_master(old.key)
            followed = self._identities.find_by_master(new.key)
            former = (entry.cluster_id for entry in self._identities.deposed if entry.key == old.key)
            if record is None and followed is not None and followed.id in former:
                return ""  # the polls have shown the promotion first
            if why := why_cannot_follow_promotion(old, new, topology):
                return why
            if record is not None and self._identities.is_leader:
                await self._reinstate(new, old, topology)
                await self._replace_master(record, old, new)
                if self._identities.records[record.id].master_key == new.key:
                    return ""
            return f"the cluster of {old.key} has just changed: check its master, then try again"

    async def _reinstate(self, new: Instance, old: Instance, topology: Topology) -> None:
        """Stop fencing ``new`` for a cluster whose master a restore has made a replica below ``old``."""
        for deposed in [entry for entry in self._identities.deposed if entry.key == new.key]:
            record = self._identities.records.get(deposed.cluster_id)
            if record is not None and has_rejoined(topology, record.master_key, old.key):
                await self._identities.change_master(record, new.key)

    async def _replace_master(self, record: StoredCluster, old: Instance, new: Instance) -> None:
        own = self._identities.find_by_master(new.key)
        inherited = [
            deposed
            for deposed in self._identities.deposed
            if own is not None and deposed.cluster_id == own.id
        ]
        if own is not None:
            await self._identities.forget(own, f"its master has replaced {old.key}")
        if old.cluster_name == new.cluster_name and (old.is_replica or new.master_key != old.key):
            await self._identities.change_master(record, new.key)
        else:
            await self._identities.record_failover(record.id, old, new.key)
        await self._identities.inherit_deposed(
            record.id, new.key, [entry for entry in inherited if entry.key != old.key]
        )

    def _has_merged(self, record: StoredCluster, topology: Topology) -> bool:
        """Return whether the record is obsolete because its master is a leaf replica in another cluster.

        Such a record would claim the other cluster if the server were promoted or deposed there. A record
        with an alias or a past promotion is kept, in case the clusters are split again.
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
        if topology.instances[record.master_key].follows_group_primary:
            return True
        is_leaf = not topology.replicas_of(record.master_key)
        return is_leaf and has_rejoined(topology, record.master_key, cluster.master_key)
