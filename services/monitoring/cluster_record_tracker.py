"""Updates the in-memory cluster records incrementally, processing only the clusters that changed."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace

from services.cluster_record.lost_data import (
    has_lost_transactions,
    has_only_dropped_extra,
    may_be_in_errant_reset,
    parse_gtids_for,
    was_reloaded,
)
from services.cluster_record.updates import (
    Pending,
    mark_restored,
    update_cluster_record,
    with_commanded_state,
)
from services.model.cluster import ClusterIdentity
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.records.cluster_record import NO_CLUSTER_RECORD, ClusterRecord, Role
from services.model.topology.deadlines import Deadlines
from services.model.topology.tree import Topology
from services.monitoring.known_instances import KnownInstances

_GTID_SECONDS = 60.0
"""The interval for recording a writable master's GTID set. It is also recorded when writes stop."""
_PENDING_SECONDS = 0.9


class ClusterRecordTracker:
    """Maintains each cluster record and attaches it to the master. ``unsaved`` holds the changed ids."""

    def __init__(
        self, known: KnownInstances, identities: Callable[[], Mapping[str, ClusterIdentity]]
    ) -> None:
        self.records: dict[str, ClusterRecord] = {}
        self.unsaved: dict[str, None] = {}  # ordered by oldest change
        self.backlog: dict[str, bool] = {}
        """The ids of the clusters that await an update, each with whether its GTID set is due."""
        self._known, self._identities = known, identities
        self._pending: dict[str, Pending] = {}
        self._required_at: dict[str, float] = {}
        self._stale: set[str] = set()
        self._polled: set[InstanceKey] = set()
        self._before_reset: dict[InstanceKey, Instance] = {}
        self._gtids_due = Deadlines()
        self._log_number = -1
        self._pending_at = 0.0

    def polled(self, before: Instance, after: Instance) -> None:
        """Mark a server as polled, and compare its last two polls to detect a restore from backup."""
        self._polled.add(after.key)
        if after.key in self._before_reset:
            before = self._before_reset.pop(after.key)
        elif may_be_in_errant_reset(before, after):
            self._before_reset[after.key] = before
            return
        has_lost = has_lost_transactions(before, after)
        if has_lost or (before.gtid_purged != after.gtid_purged and not after.is_replica):
            for cluster_id, record in list(self.records.items()):
                changed = mark_restored(record, after.key)
                if changed is not record and (
                    was_reloaded(before, after, record)
                    or (has_lost and not has_only_dropped_extra(before, after, record))
                ):
                    self._put(cluster_id, changed)
                    self.unsaved[cluster_id] = None

    def set_write_state(self, master: Instance) -> None:
        """Record that an operator's command has given a master its current ``read_only``."""
        for cluster_id, record in list(self.records.items()):
            if record.master == master.key and (changed := with_commanded_state(record, master)) != record:
                self._put(cluster_id, changed)
                self.unsaved[cluster_id] = None
                self._stale.add(cluster_id)

    def require(self, master: InstanceKey, gtids: str, now: float) -> str:
        """Add transactions that a replica acknowledged and will discard. Return the cluster's id, or ""."""
        server = self._known.all.get(master)
        for cluster_id, record in self.records.items():
            if record.master == master and server is not None:
                self._required_at[cluster_id] = now
                self._put(cluster_id, _with_required(record, server, gtids))
                self.unsaved[cluster_id] = None
                self._known.analysis.again(master)
                return cluster_id
        return ""

    def forget(self, keys: Collection[InstanceKey]) -> None:
        """Remove forgotten members at once, so that discovering one again makes it a server of its own."""
        for cluster_id, record in list(self.records.items()):
            members = tuple(
                entry for entry in record.members if entry.key not in keys or entry.key == record.master
            )
            if members != record.members:
                self._put(cluster_id, replace(record, members=members))
                self.unsaved[cluster_id] = None

    def adopt(self, cluster_id: str, record: ClusterRecord) -> None:
        """Load a record that was stored by an earlier run or by another node."""
        self._put(cluster_id, record)
        self.unsaved.pop(cluster_id, None)
        self._stale.add(cluster_id)

    def identities_changed(self, cluster_ids: Iterable[str]) -> None:
        identities = self._identities()
        for cluster_id in cluster_ids:
            if (identity := identities.get(cluster_id)) is not None:
                if self.records.get(cluster_id, NO_CLUSTER_RECORD).master != identity.master_key:
                    self._stale.add(cluster_id)
            elif cluster_id in self.records:
                self._put(cluster_id, NO_CLUSTER_RECORD)
                del self.records[cluster_id]
                self._pending.pop(cluster_id, None)
                self._required_at.pop(cluster_id, None)
                self.unsaved.pop(cluster_id, None)

    def update(self, now: float, admits: Callable[[str], bool] | None = None) -> None:
        """Update the records of the changed clusters. Those that ``admits`` rejects wait for a later call."""
        topology, identities = self._known.topology.at(now), self._identities()
        for cluster_id in self._changed_cluster_ids(topology):
            self.backlog.setdefault(cluster_id, False)
        self.backlog |= dict.fromkeys(_cluster_ids(topology, self._gtids_due.take_due(now)), True)
        for cluster_id in list(filter(admits, self.backlog) if admits else self.backlog):
            identity, is_overdue = identities.get(cluster_id), self.backlog.pop(cluster_id)
            master = topology.instances.get(identity.master_key) if identity is not None else None
            if master is not None:
                self._update(cluster_id, master, topology, is_overdue=is_overdue)

    def _changed_cluster_ids(self, topology: Topology) -> set[str]:
        log = self._known.topology.clusters
        names, self._log_number = log.since(self._log_number), log.number
        if names is None:
            changed = set(self._identities())
        else:
            clusters = [cluster for name in names if (cluster := topology.cluster_by_name(name)) is not None]
            changed = {cluster.id for cluster in clusters}
            # A recorded master that has become a replica is in a cluster with another id.
            for key in (key for cluster in clusters for key in cluster.instance_keys):
                if topology.instances[key].cluster_record is not NO_CLUSTER_RECORD:
                    changed.update(self._known.topology.identities_of(key))
        changed.update(self._stale, _cluster_ids(topology, self._polled))
        self._stale, self._polled = set(), set()
        if topology.now >= self._pending_at:
            self._pending_at = topology.now + _PENDING_SECONDS
            changed.update(self._pending)
        return changed

    def _update(self, cluster_id: str, master: Instance, topology: Topology, *, is_overdue: bool) -> None:
        before = self.records.get(cluster_id, NO_CLUSTER_RECORD)
        if before.master == master.key and not master.seen_at:  # stored poll results may predate the record
            self._put(cluster_id, before)
            return
        role = self._former_role(master.key) if not before.members and master.read_only else Role.MASTER
        record, pending = update_cluster_record(
            before, master, topology, self._pending.pop(cluster_id, {}), role
        )
        if master.seen_at < self._required_at.get(cluster_id, 0.0):  # that poll cannot show them as lost
            record = _with_required(record, master, before.required_gtids)
        if pending:
            self._pending[cluster_id] = pending
            self._known.analysis.again(master.key)  # its findings depend on servers in other clusters
        takes_writes = master.is_last_check_valid and not master.read_only
        without_progress = replace(record, gtid_set=before.gtid_set, required_gtids=before.required_gtids)
        if takes_writes and not is_overdue and without_progress == before:
            # Growth can wait. A set that has shrunk cannot, because the old one would refuse a failover.
            required = parse_gtids_for(master, record.required_gtids)
            has_shrunk = not required >= parse_gtids_for(master, before.required_gtids)
            record = replace(before, required_gtids=record.required_gtids) if has_shrunk else before
        self._gtids_due.set_if_none(master.key, topology.now + _GTID_SECONDS)
        if record != before:
            self.unsaved[cluster_id] = None
        self._put(cluster_id, before if record == before else record)

    def _former_role(self, key: InstanceKey) -> Role:
        members = (record.member(key) for record in self.records.values())
        return next(
            (member.role for member in members if member is not None and member.role is not Role.MASTER),
            Role.MASTER,
        )

    def _put(self, cluster_id: str, record: ClusterRecord) -> None:
        before, self.records[cluster_id] = self.records.get(cluster_id, NO_CLUSTER_RECORD), record
        former = self._known.all.get(before.master)
        if former is not None and before.master != record.master and former.cluster_record is before:
            self._known.put(with_fields(former, {"cluster_record": NO_CLUSTER_RECORD}))
        master = self._known.all.get(record.master)
        if master is not None and master.cluster_record is not record:
            self._known.put(with_fields(master, {"cluster_record": record}))


def _with_required(record: ClusterRecord, master: Instance, gtids: str) -> ClusterRecord:
    required = parse_gtids_for(master, record.required_gtids) | parse_gtids_for(master, gtids)
    return replace(record, required_gtids=required.single_line())


def _cluster_ids(topology: Topology, keys: Iterable[InstanceKey]) -> Iterable[str]:
    return (topology.instances[key].cluster_id for key in keys if key in topology.instances)
