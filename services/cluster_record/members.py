"""The transitions of one member of the cluster record: its state and its baseline."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from services.cluster_record.lost_data import (
    has_taken_over,
    is_second_writer,
    parse_gtids_for,
    transactions_on,
)
from services.model.holdings import authored_by, exclude_originated_on
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.cluster_record import (
    Baseline,
    ClusterRecord,
    Member,
    MemberState,
    Place,
    Role,
    WriteState,
)
from services.model.server_runs import is_same_run
from services.model.topology.tree import Topology
from services.model.transactions import TransactionSet

SETTLED_SECONDS = 60.0
"""The time after which a detached member counts as removed, and a read-only master as a standby."""
_STARTUP_GRACE_SECONDS = 10
"""For this long after startup, a replica can appear to replicate although its source will reject it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MasterPoll:
    """What all members are compared with."""

    master: Instance
    record: ClusterRecord
    """The record before this poll."""
    topology: Topology
    has_lost_data: bool
    track: Callable[[InstanceKey, object], float]
    """Notes a server's condition, and returns the seconds from its onset to the master's latest poll."""

    @property
    def takes_writes(self) -> bool:
        return self.master.is_last_check_valid and not self.master.read_only


def new_member(server: Instance, poll: MasterPoll) -> Member:
    return Member(
        key=server.key,
        state=MemberState.FOLLOWING if server.replication_running else MemberState.UNVERIFIED,
        baseline=Baseline(
            server_uuid=server.server_uuid, is_writable=poll.takes_writes and not server.read_only
        ),
    )


def after_data_loss(member: Member) -> Member:
    """Return the entry of a member that has come back with fewer transactions."""
    return replace(member, state=member.state if member.is_ahead else MemberState.UNVERIFIED, diverged_run=0)


def next_member(member: Member, server: Instance, poll: MasterPoll, *, is_in_tree: bool) -> Member:
    state = _next_state(member, server, poll, is_in_tree=is_in_tree)
    baseline = _next_baseline(member, server, poll, is_in_tree=is_in_tree)
    if not is_in_tree:
        return replace(member, state=state, baseline=baseline)
    diverged_run = member.diverged_run
    if state in (MemberState.AHEAD, MemberState.DIVERGED) and not poll.master.read_only:
        poll.track(member.key, state)
        # A GTID can be reused only by the server that generated it.
        if state is MemberState.DIVERGED and authored_by(poll.master, _extra(server, poll.master)):
            diverged_run = server.started_at
    return replace(
        member,
        state=state,
        baseline=baseline,
        role=_role_in_tree(member, server),
        acknowledging_run=_acknowledging_run(member.acknowledging_run, server),
        diverged_run=diverged_run,
    )


# The state


def _next_state(member: Member, server: Instance, poll: MasterPoll, *, is_in_tree: bool) -> MemberState:
    """Return a member's state after a poll. See docs/development/specification/cluster-record.md."""
    state = member.state
    if is_in_tree and not poll.master.read_only and (poll.has_lost_data or member.is_ahead):
        state = _compare_with_restored_master(member, server, poll)
    if state in (MemberState.AHEAD, MemberState.DIVERGED):
        return state
    is_verified = is_in_tree and server.replication_running and server.uptime_seconds > _STARTUP_GRACE_SECONDS
    if not poll.takes_writes and has_taken_over(server, member, poll.master):
        return MemberState.OWN_WRITES
    return state if state is MemberState.UNVERIFIED and not is_verified else MemberState.FOLLOWING


def _compare_with_restored_master(member: Member, server: Instance, poll: MasterPoll) -> MemberState:
    """Return whether a member has transactions that the master lost before it was made writable."""
    master, extra = poll.master, _extra(server, poll.master)
    if member.state is MemberState.DIVERGED and is_same_run(member.diverged_run, server.started_at):
        return MemberState.DIVERGED
    if _is_receiving(server, poll):  # it may have been polled after the master
        lost = parse_gtids_for(master, poll.record.gtid_set if poll.has_lost_data else member.orphaned_gtids)
        if extra & lost or exclude_originated_on(extra, master, ()):
            return MemberState.AHEAD
        return MemberState.FOLLOWING if member.is_ahead else member.state
    # Without extra GTIDs, the master may still have reused those of the transactions that it lost.
    return MemberState.DIVERGED if master.is_last_check_valid and extra else member.state


def _extra(server: Instance, master: Instance) -> TransactionSet:
    """Return the transactions that the master lacks. On MySQL, the server's errant ones are left out."""
    extra = transactions_on(server, master) - parse_gtids_for(master, master.executed)
    return extra if server.is_mariadb else exclude_originated_on(extra, server, ())


def _is_receiving(server: Instance, poll: MasterPoll) -> bool:
    """Return whether the master's new transactions reach the server, through all sources in between."""
    chain: dict[InstanceKey, Instance] = {}
    while server.key not in chain and server.key != poll.master.key:
        chain[server.key] = server
        server = poll.topology.instances.get(server.master_key, poll.master)
    return all(link.is_last_check_valid and link.replication_running for link in chain.values())


# The baseline


def _next_baseline(member: Member, server: Instance, poll: MasterPoll, *, is_in_tree: bool) -> Baseline:
    """Accept a member's change into its baseline, once a later poll shows the master still writable."""
    old, master = member.baseline, poll.master
    shown = Place.IN_TREE if is_in_tree or old.place is Place.UNKNOWN else old.place
    place: Place = Place.UNKNOWN if _was_missed(old, server, poll) else shown
    # Until the master is writable again, the write gate needs the uuid under which a member has written.
    is_interrupted = poll.record.writes is WriteState.WRITABLE and not poll.takes_writes
    has_identity = is_in_tree and server.replication_running and not is_interrupted
    baseline = Baseline(
        server_uuid=server.server_uuid if has_identity else old.server_uuid,
        place=place,
        is_writable=old.is_writable and not server.read_only,
        extra_gtids=old.extra_gtids,
    )
    if place is Place.LEFT:
        return baseline
    has_changed = not is_in_tree or baseline.is_writable == server.read_only
    seconds = (
        poll.track(member.key, (is_in_tree, server.read_only, poll.takes_writes)) if has_changed else 1.0
    )
    is_suspect = not server.is_last_check_valid or is_second_writer(
        server, replace(member, baseline=baseline), master
    )
    if not poll.takes_writes or seconds <= 0 or (place is Place.UNKNOWN and is_suspect):
        return baseline
    if has_changed:
        has_left = seconds >= SETTLED_SECONDS and not _is_migration_to(server, poll)
        place = Place.IN_TREE if is_in_tree else Place.LEFT if has_left else Place.DETACHED
    return replace(
        baseline, place=place, is_writable=not server.read_only, extra_gtids=_errant(server, master)
    )


def _errant(server: Instance, master: Instance) -> str:
    """Return the server's transactions that the master neither has nor wrote."""
    is_plain = server.master_key == master.key and not (server.is_mariadb or server.gtid_errant)
    if is_plain:
        return ""
    extra = transactions_on(server, master) - parse_gtids_for(master, master.executed)
    return exclude_originated_on(extra, master, ()).single_line()


def _was_missed(baseline: Baseline, server: Instance, poll: MasterPoll) -> bool:
    """Return whether the restarted master became writable without this member, which may be a writer too."""
    record, master = poll.record, poll.master
    has_restarted = record.writes is not WriteState.NEVER and record.has_different_start_time(
        master.started_at
    )
    is_reopened = has_restarted and not master.read_only and baseline.place is Place.IN_TREE
    if not server.is_last_check_valid:
        return baseline.place is Place.UNKNOWN or is_reopened
    # A node may have reopened the master in this member's absence, and stopped before it recorded that.
    is_unrecorded = is_reopened and is_same_run(master.durability.started_at, master.started_at)
    is_suspect = baseline.place is Place.UNKNOWN or (is_unrecorded and not baseline.is_writable)
    return is_suspect and not server.read_only and not server.replication_running


def _is_migration_to(server: Instance, poll: MasterPoll) -> bool:
    """Detect a migration to this server: the master has no replicas, and no writes since the split."""
    master = poll.master
    if not master.executed or poll.topology.replicas_of(master.key):
        return False
    return not parse_gtids_for(master, master.executed) - transactions_on(server, master)


# Role and semi-sync


def _role_in_tree(member: Member, server: Instance) -> Role:
    if server.in_group or server.follows_group_primary:
        return Role.GROUP_MEMBER
    # A dead co-master is in its successor's tree only because of its last poll.
    return Role.MASTER if member.role is Role.MASTER and not server.is_last_check_valid else Role.REPLICA


def _acknowledging_run(run: int, server: Instance) -> int:
    if is_same_run(run, server.started_at):
        return run if server.semi_sync_replica_enabled else 0
    return server.started_at if server.semi_sync_replica_enabled else run
