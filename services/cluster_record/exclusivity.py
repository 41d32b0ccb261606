"""The write gate's exclusivity condition: no other server takes, or has taken, the cluster's writes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from services.cluster_record.lost_data import (
    extra_writes_from,
    has_taken_over,
    is_recorded_server,
    parse_gtids_for,
    role_elsewhere,
    transactions_on,
)
from services.cluster_record.objections import (
    Condition,
    Objection,
    WriteReason,
    command_for,
    override_command,
)
from services.cluster_record.record import Member, Role, WriteState
from services.model.gtid_text import format_gtids
from services.model.holdings import exclude_originated_on
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.topology.aliases import is_lost_or_rebuilding
from services.model.transactions import TransactionSet

__all__ = ["check_members", "check_other_clusters"]


def check_members(
    reason: WriteReason, server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Iterator[Objection]:
    """Detect a recorded member that accepts, or has accepted, writes in place of the master."""

    def is_passive(member: Member) -> bool:
        return member.key not in known or known[member.key].read_only

    for member in sorted(master.cluster_record.members, key=is_passive):  # a refusal reports only the first
        other = known.get(member.key)
        if other is None or member.has_left or member.key == master.key:
            continue
        if member.key == server.key:  # the successor itself may have been promoted, and then restored
            yield from filter(None, [_check_unseen_promotion(reason, member, other, master, known)])
            continue
        if other.last_check_outcome is CheckOutcome.UNKNOWN and not other.is_last_check_valid:
            if not reason.is_promotion:
                yield Objection(Condition.EXCLUSIVITY, f"{other.key} has not been polled yet")
            continue
        root = _root_of(other, master, known)
        if root is None:
            objection = (
                _check_writes(reason, member, other, master)
                or _check_writable(reason, member, other, master)
                or _check_unseen_promotion(reason, member, other, master, known)
            )
        elif root.key != server.key and is_recorded_server(other, member, master.cluster_record):
            objection = _check_rival_root(reason, member, root, master, known)
        else:
            objection = _check_replaced_rival(reason, member, other, master) if root is other else None
        if objection is not None:
            yield objection


def check_other_clusters(
    server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Iterator[Objection]:
    """Detect a successor that a restore or a stranger has separated from a cluster with a writable master."""
    for other in known.values():
        if other.cluster_name != master.cluster_name and (role := role_elsewhere(server, master, other)):
            what = "former master" if role is Role.MASTER else "replica"
            state = "is the master" if other.read_only else "accepts writes"
            text = f"{server.key} is a {what} of the cluster in which {other.key} {state}"
            command = override_command(WriteReason.FAILOVER, master)
            yield Objection(
                Condition.EXCLUSIVITY, text, f"if it belongs to another cluster now, run {command}"
            )


def _root_of(server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]) -> Instance | None:
    """Return the root of the server's replication tree, or None if the server is in the master's tree."""
    for _ in known:
        if server.master_key == master.key or server.key == master.master_key:
            return None
        source = known.get(server.master_key) or _feeder_of(server, known)
        if source is None:
            break
        server = source
    return server


def _feeder_of(member: Instance, known: Mapping[InstanceKey, Instance]) -> Instance | None:
    """Return the member through which a server's group replicates from a source outside the group."""
    if not member.replication_group_name or member.is_replica:
        return None
    peers = (peer for peer in known.values() if peer.replication_group_name == member.replication_group_name)
    return next((peer for peer in peers if peer.is_replica), None)


def _check_writes(
    reason: WriteReason, member: Member, replica: Instance, master: Instance
) -> Objection | None:
    """Detect a replica that has accepted writes in place of the master, even if it has restarted since."""
    if reason is WriteReason.ROLLBACK or not has_taken_over(replica, member, master):
        return None
    promote = command_for("force-master-takeover", master.key, f"-d {replica.key} --accept-loss")
    return Objection(
        Condition.EXCLUSIVITY,
        f"{replica.key} has written "
        f"{format_gtids(extra_writes_from(replica, replica, master))} since {master.key} was "
        "last writable, and may have been promoted by hand",
        f"if it was, run {promote}; to continue without those writes, run {override_command(reason, master)}",
    )


def _check_writable(
    reason: WriteReason, member: Member, replica: Instance, master: Instance
) -> Objection | None:
    """Detect a replica that was made writable after the master, without having its channel reset."""
    if replica.read_only or not replica.is_last_check_valid or replica.in_group:
        return None
    if reason.is_promotion:
        is_rival = replica.receiver_state is ThreadState.STOPPED and not member.is_writable
    else:
        was_seen = master.cluster_record.writes is not WriteState.NEVER
        is_rival = replica.is_co_master or (was_seen and not member.is_writable)
    if not is_rival or (reason is WriteReason.ROLLBACK and replica.replication_running):
        return None
    promote = command_for("force-master-takeover", master.key, f"-d {replica.key} --accept-loss")
    return Objection(
        Condition.EXCLUSIVITY,
        f"{replica.key} is writable, and may have been promoted by hand",
        f"if it was not, run {command_for('set-read-only', replica.key)}; if it was, run {promote}",
    )


def _check_unseen_promotion(
    reason: WriteReason,
    member: Member,
    replica: Instance,
    master: Instance,
    known: Mapping[InstanceKey, Instance],
) -> Objection | None:
    """Detect a replica whose own replicas show that it has written more than its last poll reported."""
    if reason is WriteReason.TAKEOVER or (replica.is_last_check_valid and not replica.read_only):
        return None
    was_in_service = master.seen_at and not master.read_only  # until it failed, so those writes are errant
    if reason is WriteReason.FAILOVER and (was_in_service or not replica.is_last_check_valid):
        return None
    # A restore from a backup changes the server_uuid.
    recorded = with_fields(replica, {"server_uuid": member.server_uuid})
    for downstream in known.values():
        if downstream.master_key == replica.key and _is_witness(reason, downstream, member, master):
            written = extra_writes_from(replica, downstream, master)
            written |= extra_writes_from(recorded, downstream, master)
            witness = master.cluster_record.member(downstream.key)
            if witness is not None and (reason.is_promotion or not downstream.is_last_check_valid):
                written -= parse_gtids_for(master, witness.old_orphans)
            if extra := written - transactions_on(replica, master):
                state, way = (
                    ("was restored or rebuilt", "")
                    if replica.is_last_check_valid
                    else ("is unreachable", "start it, or, ")
                )
                text = f"{replica.key} {state} and has written {format_gtids(extra)} (on {downstream.key})"
                fix = f"{way}to continue without its writes, run {override_command(reason, master)}"
                return Objection(Condition.EXCLUSIVITY, f"{text}, so it may have been promoted by hand", fix)
    return None


def _is_witness(reason: WriteReason, server: Instance, source: Member, master: Instance) -> bool:
    """Return False for a server whose extra writes from ``source`` may be older than the master's outage."""
    if not reason.is_promotion and server.is_last_check_valid:
        return True
    member = master.cluster_record.member(server.key)
    if member is None or member.was_restored:
        return False
    # What a poll has shown remains true when the witness becomes unreachable.
    return not is_lost_or_rebuilding(server) if reason.is_promotion else source.role is Role.REPLICA


def _check_rival_root(
    reason: WriteReason,
    member: Member,
    root: Instance,
    master: Instance,
    known: Mapping[InstanceKey, Instance],
) -> Objection | None:
    """Detect a root outside the master's tree that accepts, or has accepted, the cluster's writes."""
    is_new = member.role is Role.REPLICA and root.key == member.key
    is_seen = root.is_last_check_valid or (is_new and not member.is_writable and not reason.is_promotion)
    promoted, separate = _if_promoted(root, master), _if_separate(reason, master)
    if not root.read_only and is_seen and not root.replication_running:
        subject = root.key if root.key == member.key else f"{root.key}, the source of {member.key},"
        fixes = (promoted, separate) if member.is_writable else (separate, promoted)
        text = f"{subject} is writable and does not replicate from {master.key}"
        return Objection(Condition.EXCLUSIVITY, text, "; ".join(fixes))
    # A former master heads its own cluster only if it rejoined and was then promoted again.
    leads_again = member.role is Role.MASTER and root.key == member.key == root.cluster_record.master
    left_unseen = member.role is Role.REPLICA and not member.is_detached
    if not (leads_again or left_unseen or member.was_promoted):
        return None
    if objection := _check_detached_writes(reason, member, root, master, known):
        return objection
    # Its own record would make it, or one of its replicas, writable again.
    own = root.cluster_record
    will_return = own.master == root.key and own.writes is WriteState.WRITABLE and len(own.members) > 1
    if left_unseen and will_return and reason is not WriteReason.ROLLBACK:
        text = f"{root.key} was made writable after {master.key} and has replicas of its own"
        return Objection(Condition.EXCLUSIVITY, text, f"{separate}; {promoted}")
    return None


def _check_replaced_rival(
    reason: WriteReason, member: Member, server: Instance, master: Instance
) -> Objection | None:
    """Detect a member that was the writable master of another member before it lost its identity."""
    own = server.cluster_record
    left_unseen = member.role is Role.REPLICA and not member.is_detached
    was_master = own.master == server.key and own.writes is WriteState.WRITABLE
    if not left_unseen or not was_master or reason is WriteReason.ROLLBACK:
        return None
    for follower in own.members:
        if follower.key not in (server.key, master.key) and master.cluster_record.member(follower.key):
            text = f"{server.key} was made writable after {master.key}, with {follower.key} as its replica"
            fix = f"to continue without its writes, run {override_command(reason, master)}"
            return Objection(Condition.EXCLUSIVITY, text, fix)
    return None


def _check_detached_writes(
    reason: WriteReason,
    member: Member,
    root: Instance,
    master: Instance,
    known: Mapping[InstanceKey, Instance],
) -> Objection | None:
    """Detect a detached member with writes that neither the master nor any of its replicas has."""
    holder = known[member.key]
    for author, extra in _writes_by_author(member, root, master, known):
        written = extra
        for other in known.values():
            written = written - transactions_on(other, master) if other.master_key == master.key else written
        if not written or author.key == master.key:
            continue
        promoted = _if_promoted(root, master)
        if root.is_replica or (root.is_last_check_valid and written - transactions_on(root, master)):
            promoted = f"to continue with its data, detach it with {command_for('reset-replica', holder.key)}"
        if author is root and _is_former_master(root, master):  # its writes may predate its replacement
            text = f"{holder.key} has {format_gtids(written)} from the former master {root.key}, which"
            text += " may have been promoted again by hand"
            otherwise = f"to continue without those writes, run {override_command(reason, master)}"
            return Objection(Condition.EXCLUSIVITY, text, f"{promoted}; {otherwise}")
        text = f"{holder.key} was detached and has written {format_gtids(written)}, so it"
        if author is not holder:
            text = f"{holder.key} was detached and has {format_gtids(written)} from {author.key}, which"
        text += " may have been promoted by hand"
        return Objection(Condition.EXCLUSIVITY, text, f"{_if_separate(reason, master)}; {promoted}")
    return None


def _writes_by_author(
    member: Member, root: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Iterator[tuple[Instance, TransactionSet]]:
    """Yield each server that may have been promoted, with its writes that the member has."""
    holder, is_new = known[member.key], member.role is Role.REPLICA and root.key == member.key
    # The member may no longer be the root: its former source may have been promoted and then lost its writes.
    sources = (src for src in known.values() if is_new and src.key == root.former_master_key)
    for author in (holder, root, *sources):
        yield author, extra_writes_from(author, holder, master)
    for entry in master.cluster_record.members:  # a member may have been promoted, and then reinstalled
        server = known.get(entry.key)
        if entry.role is Role.REPLICA and server is not None and entry.server_uuid != server.server_uuid:
            recorded = with_fields(server, {"server_uuid": entry.server_uuid})
            written = extra_writes_from(recorded, holder, master)
            yield recorded, written - parse_gtids_for(master, entry.old_errant)
    source = master.cluster_record.member(root.key)
    if (
        source is not None
        and source.was_promoted
        and not is_recorded_server(root, source, master.cluster_record)
    ):
        # A stranger has taken the address of the promoted member, so that member's identity is unknown.
        extra = transactions_on(holder, master) - parse_gtids_for(master, master.executed)
        yield root, exclude_originated_on(extra, master, ())


def _if_promoted(root: Instance, master: Instance) -> str:
    command = command_for("follow-promotion", master.cluster_record.master, f"-d {root.key}")
    return f"if it is the master now, run {command}"


def _if_separate(reason: WriteReason, master: Instance) -> str:
    return f"if it is a separate cluster, run {override_command(reason, master)}"


def _is_former_master(server: Instance, master: Instance) -> bool:
    """Return whether a server was replaced as the master, and has not headed a cluster since."""
    member = master.cluster_record.member(server.key)
    return member is not None and member.role is Role.MASTER and server.cluster_record.master != server.key
