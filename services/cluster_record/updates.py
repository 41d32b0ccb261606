"""Updates the cluster record from polls, so that a DBA's manual changes are picked up automatically."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from services.cluster_record.lost_data import (
    describe_data_loss,
    in_deleted_domains,
    parse_gtids_for,
    records_of,
    role_elsewhere,
    transactions_on,
    with_sampled_loss,
)
from services.cluster_record.members import (
    SETTLED_SECONDS,
    MasterPoll,
    after_data_loss,
    new_member,
    next_member,
)
from services.cluster_record.required_gtids import inherited_by, required_after_poll
from services.cluster_record.reused_gtids import swap_orphans_on_promotion, update_orphaned_gtids
from services.model.channel import NETWORK_ERRNOS
from services.model.external_channel import ExternalChannel
from services.model.holdings import authored_by
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import (
    SEMI_SYNC_FIELDS,
    Baseline,
    ClusterKind,
    ClusterRecord,
    Member,
    MemberState,
    Role,
    WriteState,
)
from services.model.rejoin_state import is_refused_by_source
from services.model.topology.ancestry import was_never_polled
from services.model.topology.tree import Cluster, Topology

_MAX_WRITERS = 16

Pending = Mapping[InstanceKey, tuple[object, float]]
"""Server states that will change the record if they persist, each with the time it was first seen."""


def update_cluster_record(
    record: ClusterRecord,
    master: Instance,
    topology: Topology,
    pending: Pending,
    former_role: Role = Role.MASTER,
) -> tuple[ClusterRecord, Pending]:
    """Apply the latest polls to the record. ``former_role`` is the master's role in any other record."""
    cluster = topology.cluster_of(master.key)
    if cluster is None or was_never_polled(master):
        return record, {}
    if record.master != master.key:
        old = topology.instances.get(record.master) or Instance(key=record.master)
        record = _with_master(swap_orphans_on_promotion(record, master), master, old, former_role)
    source = record.member(master.master_key) if master.receiver_state is ThreadState.STOPPED else None
    if record.kind is ClusterKind.STANDBY and source is not None and source.role is Role.MASTER:
        return record, {}  # a successor was polled before its channel to the old master was removed
    if cluster.master_key != master.key:  # now a replica, so a channel reset must not make it writable
        demoted = replace(_master_of(record), role=Role.GROUP_MEMBER if master.in_group else Role.REPLICA)
        record = _with_orphans(_with_member(record, demoted), master, topology.instances_of(cluster))
        return replace(record, writes=WriteState.NEVER), {}
    update = _RecordUpdate(record, with_sampled_loss(master), topology, pending)
    return update.record(topology.instances_of(cluster)), update.pending


def mark_restored(record: ClusterRecord, key: InstanceKey) -> ClusterRecord:
    """Mark a member as restored, because it has come back with fewer transactions."""
    member = record.member(key)
    if member is None or member.role is Role.GROUP_MEMBER:
        return record
    return _with_member(record, after_data_loss(member))


def with_commanded_state(record: ClusterRecord, master: Instance) -> ClusterRecord:
    """Record the master's ``read_only`` as an operator's choice. After a restart, polls cannot show that."""
    if master.read_only:
        return (
            replace(record, writes=WriteState.READ_ONLY) if record.writes is WriteState.WRITABLE else record
        )
    if record.kind is not ClusterKind.STANDBY or master.is_replica:
        return record
    return replace(
        record, kind=ClusterKind.ASYNCHRONOUS, writes=WriteState.WRITABLE, started_at=master.started_at
    )


def _master_of(record: ClusterRecord) -> Member:
    member = record.member(record.master)
    assert member is not None, "the master is always a member"
    return member


def _with_member(record: ClusterRecord, member: Member) -> ClusterRecord:
    others = (entry for entry in record.members if entry.key != member.key)
    return replace(record, members=tuple(sorted((*others, member), key=lambda entry: entry.key)))


def _with_orphans(record: ClusterRecord, master: Instance, cluster: Sequence[Instance]) -> ClusterRecord:
    """Record the GTIDs that the source of a restored master will reuse if it is made writable."""
    if _master_of(record).state is not MemberState.UNVERIFIED:
        return record
    for server in cluster:
        if server.key != master.key and (member := record.member(server.key)) is not None:
            member = update_orphaned_gtids(member, server, master, cluster, has_lost=True)
            record = _with_member(record, member)
    return record


def _with_master(record: ClusterRecord, master: Instance, old: Instance, former_role: Role) -> ClusterRecord:
    if record.master in master.also_known_as:  # it was only renamed
        return _with_member(replace(record, master=master.key), replace(_master_of(record), key=master.key))
    if not record.members:
        was_replica = master.former_master_key.is_server_address and former_role is Role.MASTER
        role = Role.REPLICA if was_replica else former_role
        kind = ClusterKind.STANDBY if role is Role.MASTER else ClusterKind.ASYNCHRONOUS
    else:
        kind = record.kind
        role = Role.MASTER if kind is ClusterKind.STANDBY else Role.REPLICA
        # A former master is not a rival, even if it was never writable, or its last poll still shows it so.
        former, is_writable = _master_of(record), not old.read_only and old.is_last_check_valid
        former = replace(former, baseline=replace(former.baseline, is_writable=is_writable))
        record = _with_member(
            record, replace(former, role=Role.MASTER) if former.role is Role.REPLICA else former
        )
    # In the store of an earlier release, the durability record shows that the master was once writable.
    writable_run = master.durability.started_at or int(master.durability.is_held)  # 1 matches no run
    was_writable = not record.members and master.durability.is_protected and writable_run
    new = ClusterRecord(
        kind=ClusterKind.ASYNCHRONOUS if was_writable else kind,
        members=record.members,
        master=master.key,
        writes=WriteState.WRITABLE if was_writable else WriteState.NEVER,
        started_at=writable_run if was_writable else master.started_at,
        writers=record.writers,
        external_channels=record.external_channels,
        required_gtids=inherited_by(master, old, record),
    )
    return _with_member(new, _entry_for(master, role))


def _entry_for(master: Instance, role: Role) -> Member:
    return Member(key=master.key, role=role, baseline=Baseline(server_uuid=master.server_uuid))


def _settings_of(channels: Sequence[ExternalChannel]) -> tuple[ExternalChannel, ...]:
    return tuple(replace(channel, error="", skipped=()) for channel in channels)


def _with_writer(writers: tuple[tuple[str, int], ...], master: Instance) -> tuple[tuple[str, int], ...]:
    writer = master.server_uuid, master.server_id
    if writer in writers or not master.server_uuid:
        return writers
    return (*(entry for entry in writers if entry[0] != master.server_uuid), writer)[-_MAX_WRITERS:]


class _RecordUpdate:
    """Computes the next cluster record for a master that is still the root of its replication tree."""

    def __init__(self, record: ClusterRecord, master: Instance, topology: Topology, pending: Pending) -> None:
        self._before, self._master, self._topology, self._was_pending = record, master, topology, pending
        self.pending: dict[InstanceKey, tuple[object, float]] = {}

    def record(self, cluster: Sequence[Instance]) -> ClusterRecord:
        before, master = self._before, self._master
        has_lost = bool(describe_data_loss(master, list(filter(self._is_comparable, cluster)), before))
        inside = {server.key for server in cluster if not was_never_polled(server)}
        members = [self._master_entry()]
        keys = (inside | {member.key for member in before.members}) - {master.key}
        others = [self._topology.instances[key] for key in keys if key in self._topology.instances]
        poll = MasterPoll(
            master=master,
            record=before,
            topology=self._topology,
            has_lost_data=has_lost,
            track=self._track_state,
        )
        for server in others:
            member = before.member(server.key) or new_member(server, poll)
            member = next_member(member, server, poll, is_in_tree=server.key in inside)
            members.append(update_orphaned_gtids(member, server, master, others, has_lost=has_lost))
        record = replace(before, members=tuple(sorted(members, key=lambda entry: entry.key)))
        record = replace(record, required_gtids=required_after_poll(record, master, others))
        if not master.read_only:
            record = replace(self._for_writable_master(record), gtid_set=self._known_gtids(others))
        elif not has_lost:
            record = self._for_read_only_master(record)
        if len(inside) == 1 < len(members):  # the master's findings list former members that could rejoin
            self.pending.setdefault(master.key, ("alone", 0.0))
        return record

    def _is_comparable(self, server: Instance) -> bool:
        """Return False for a replica that may be ahead only because it was polled after the master."""
        master = self._master
        if is_refused_by_source(server) and not self._before.has_different_start_time(master.started_at):
            return self._track_state(server.key, "refused") > 0
        return server.seen_at <= master.seen_at or not server.replication_running

    def _master_entry(self) -> Member:
        master, own = self._master, _master_of(self._before)
        if master.in_group or (master.group_state and master.read_only and self._may_be_in_group()):
            return _entry_for(master, Role.GROUP_MEMBER)
        if master.read_only:
            return replace(own, role=Role.MASTER) if master.external_channels else own
        return _entry_for(master, Role.MASTER)

    def _may_be_in_group(self) -> bool:
        """Return whether the master counts as a member of its stopped group, having never run standalone."""
        return self._before.writes is WriteState.NEVER or _master_of(self._before).role is Role.GROUP_MEMBER

    def _for_writable_master(self, record: ClusterRecord) -> ClusterRecord:
        master = self._master
        is_standby = (
            record.kind is ClusterKind.STANDBY and record.external_channels and master.external_channels
        )
        if is_standby and record.has_different_start_time(master.started_at):
            return record  # it has only started without read_only, which promotes nothing
        return replace(
            record,
            kind=_group_kind(master) if master.in_group else ClusterKind.ASYNCHRONOUS,
            writes=WriteState.WRITABLE,
            started_at=master.started_at
            if record.has_different_start_time(master.started_at)
            else record.started_at,
            semi_sync=tuple(getattr(master, name) for name in SEMI_SYNC_FIELDS),
            server_id=master.server_id,
            external_channels=_settings_of(master.external_channels),
            writers=_with_writer(record.writers, master),
        )

    def _known_gtids(self, members: Sequence[Instance]) -> str:
        """Return the master's GTID set. While it is down, add the later commits that its replicas show."""
        master = self._master
        if not master.last_check_outcome.is_connection_failure:
            return master.executed
        executed = parse_gtids_for(master, master.executed)
        sent = parse_gtids_for(
            master, self._before.gtid_set if self._before.writes is WriteState.WRITABLE else ""
        )
        for replica in members:
            member = self._before.member(replica.key)
            is_intact = member is not None and not member.is_ahead and not member.orphaned_gtids
            if is_intact and replica.master_key == master.key and replica.last_io_errno in NETWORK_ERRNOS:
                sent |= transactions_on(replica, master) - in_deleted_domains(replica, master, self._before)
        later = authored_by(master, sent - executed)
        return (executed | later).single_line() if later else master.executed

    def _for_read_only_master(self, record: ClusterRecord) -> ClusterRecord:
        master, kind, writes = self._master, record.kind, record.writes
        if writes is WriteState.WRITABLE and not record.has_different_start_time(master.started_at):
            writes = WriteState.READ_ONLY
        if _master_of(record).role is Role.GROUP_MEMBER:
            kind = _group_kind(master) if master.group_state else kind
        elif writes is WriteState.READ_ONLY and kind is ClusterKind.ASYNCHRONOUS:
            is_deliberate = master.is_last_check_valid and not master.durability.is_held
            if is_deliberate and self._track_state(master.key, "read-only") >= SETTLED_SECONDS:
                kind = ClusterKind.STANDBY
        if master.external_channels and not record.external_channels and not master.durability.is_held:
            kind = ClusterKind.STANDBY  # it was attached to an external source while it was read-only
            writes = WriteState.READ_ONLY if writes is WriteState.WRITABLE else writes
        external = _settings_of(master.external_channels) or record.external_channels
        if external and kind is ClusterKind.STANDBY and record.has_different_start_time(master.started_at):
            record = replace(record, started_at=master.started_at)
        return replace(record, kind=kind, writes=writes, gtid_set=master.executed, external_channels=external)

    def _track_state(self, key: InstanceKey, state: object) -> float:
        """Track a server's state, and return the seconds from its onset to the master's latest poll."""
        before, since = self._was_pending.get(key, (None, 0.0))
        self.pending[key] = state, since if before == state else self._topology.now
        return self._master.seen_at - self.pending[key][1]


def _group_kind(server: Instance) -> ClusterKind:
    return ClusterKind.GALERA if server.is_galera_node else ClusterKind.GROUP


def stray_members(cluster: Cluster, topology: Topology) -> tuple[Instance, ...]:
    """Return the recorded members that currently appear in other clusters, together with their sources."""
    strays: dict[InstanceKey, Instance] = {}
    master = topology.instances.get(cluster.master_key)
    records = records_of(master, topology.instances_of(cluster)) if master is not None else ()
    for member in (member for record in records for member in record.members):
        server = None if member.has_left else topology.instances.get(member.key)
        while server is not None and server.cluster_name != cluster.name and server.key not in strays:
            strays[server.key] = server
            server = topology.instances.get(server.master_key)
    if master is not None and not master.is_last_check_valid:
        strays |= {root.key: root for root in _other_masters(cluster, master, topology)}
    return tuple(strays.values())


def _other_masters(cluster: Cluster, master: Instance, topology: Topology) -> Iterator[Instance]:
    """Yield the masters of other clusters to which a server of this cluster still belongs."""
    servers = topology.instances_of(cluster)
    # A restore can bring back a deposed master's old channel, and with it a place in another cluster.
    suspects = [(server, Role.MASTER) for server in servers if server.is_co_master or server.is_downtimed]
    suspects += [(server, Role.REPLICA) for server in servers if _may_be_below_stranger(server, master)]
    for other in topology.clusters if suspects else ():
        root = topology.instances.get(other.master_key)
        if root is None or root is master:
            continue
        if any(role_elsewhere(server, master, root) is role for server, role in suspects):
            yield root


def _may_be_below_stranger(server: Instance, master: Instance) -> bool:
    """Return whether a server has errant transactions, or none in common with its master.

    On MariaDB, transactions are not errant if the master was reinstalled with the server id that wrote them.
    """
    if server.gtid_errant:
        return True
    if not server.executed or was_never_polled(master):
        return False
    return not parse_gtids_for(server, server.executed) & parse_gtids_for(server, master.executed)
