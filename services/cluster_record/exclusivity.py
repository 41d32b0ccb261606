"""The write gate's exclusivity condition: no other server takes, or has taken, the cluster's writes.

Every member must follow the master or match its baseline. An unreachable member is judged by its last poll,
and by what the other members have received from it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from services.cluster_record.lost_data import (
    has_taken_over,
    is_recorded_server,
    parse_gtids_for,
    role_elsewhere,
    transactions_on,
)
from services.cluster_record.objections import (
    WriteReason,
    override_command,
)
from services.model.advice import Advice, Command, Prose
from services.model.advice_kinds import AdviceKind
from services.model.gtid_text import format_gtids
from services.model.holdings import authored_by, exclude_originated_on
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.records.cluster_record import Member, Role, WriteState
from services.model.transactions import TransactionSet


def check_members(
    reason: WriteReason, server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Iterator[Advice]:
    """Detect a recorded member that accepts, or has accepted, writes in place of the master."""
    members = [
        (member, known[member.key])
        for member in master.cluster_record.members
        if member.key in known and member.key != master.key and not member.has_left
    ]
    for member, other in sorted(members, key=lambda pair: pair[1].read_only):  # a refusal names the first
        if other.last_check_outcome is CheckOutcome.UNKNOWN and not other.is_last_check_valid:
            if not reason.is_promotion:
                yield Advice(f"{other.key} has not been polled yet", kind=AdviceKind.EXCLUSIVITY)
            continue
        root, objection = _root_of(other, master, known), None
        if root is None and other.key != server.key:
            objection = _check_writable_replica(reason, member, other, master)
        elif root is not None and root.key != server.key:
            if not is_recorded_server(other, member, master.cluster_record):
                continue
            objection = _check_writable_root(reason, member, root, master)
        if objection := objection or _check_new_writes(reason, member, server, master, known):
            yield objection


def check_other_clusters(
    server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Iterator[Advice]:
    """Detect a successor that a restore or a stranger has separated from a cluster with a writable master."""
    for other in known.values():
        if other.cluster_name != master.cluster_name and (role := role_elsewhere(server, master, other)):
            what = "former master" if role is Role.MASTER else "replica"
            state = "is the master" if other.read_only else "accepts writes"
            text = f"{server.key} is a {what} of the cluster in which {other.key} {state}"
            command = override_command(WriteReason.FAILOVER, master)
            yield Advice(
                text,
                Prose("if it belongs to another cluster now, run ", command),
                kind=AdviceKind.EXCLUSIVITY,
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


def _check_writable_replica(
    reason: WriteReason, member: Member, replica: Instance, master: Instance
) -> Advice | None:
    """Detect a replica that was made writable after the master, without having its channel reset."""
    if replica.read_only or not replica.is_last_check_valid or replica.in_group:
        return None
    if reason.is_promotion:
        is_rival = replica.receiver_state is ThreadState.STOPPED and not member.baseline.is_writable
    else:
        was_seen = master.cluster_record.writes is not WriteState.NEVER
        is_rival = replica.is_co_master or (was_seen and not member.baseline.is_writable)
    if not is_rival or (reason is WriteReason.ROLLBACK and replica.replication_running):
        return None
    return Advice(
        f"{replica.key} is writable, and may have been promoted by hand",
        Prose(
            "if it was not, run ",
            Command("set-read-only", replica.key),
            "; if it was, run ",
            _take_over(replica, master),
        ),
        kind=AdviceKind.EXCLUSIVITY,
    )


def _check_writable_root(
    reason: WriteReason, member: Member, root: Instance, master: Instance
) -> Advice | None:
    """Detect a root outside the master's tree that is writable, or that its own record will make so again."""
    own = root.cluster_record
    will_return = own.master == root.key and own.writes is WriteState.WRITABLE and len(own.members) > 1
    is_new = (
        member.role is Role.REPLICA and not member.baseline.is_writable and reason is not WriteReason.ROLLBACK
    )
    is_writer = not root.read_only and not root.replication_running
    if is_writer and (root.is_last_check_valid or (is_new and root.key == member.key)):
        subject = root.key if root.key == member.key else f"{root.key}, the source of {member.key},"
        text = f"{subject} is writable and does not replicate from {master.key}"
    elif will_return and is_new and not member.is_detached:
        text = f"{root.key} was made writable after {master.key} and has replicas of its own"
    else:
        return None
    fixes = [_if_separate(reason, master), _if_promoted(root, master)]
    return Advice(
        text,
        "; ".join(reversed(fixes) if member.baseline.is_writable else fixes),
        kind=AdviceKind.EXCLUSIVITY,
    )


def _check_new_writes(
    reason: WriteReason,
    member: Member,
    server: Instance,
    master: Instance,
    known: Mapping[InstanceKey, Instance],
) -> Advice | None:
    """Detect transactions beyond a member's baseline, from a server that may have been promoted."""
    holder, record = known[member.key], master.cluster_record
    new = transactions_on(holder, master) - parse_gtids_for(master, master.executed)
    if new := exclude_originated_on(new, master, ()):
        new = new - parse_gtids_for(master, member.baseline.extra_gtids) - transactions_on(server, master)
    for author in known.values() if new else ():
        entry = record.member(author.key) or Member(key=author.key)
        written = _written_by(author, entry, new)
        if (
            not written
            or entry.role is Role.GROUP_MEMBER
            or author.key == master.key
            or _is_former_master(author, master)
        ):
            continue
        root, has_them = _root_of(author, master, known), not written - transactions_on(author, master)
        # A replica that stayed read-only, or was writable all along, merely has errant transactions. So does
        # one that has lost them, unless a promotion and a restore fit into the time that the node was down.
        is_hidden = author.is_last_check_valid and not master.seen_at
        was_in_service = reason.is_promotion and not master.read_only and not is_hidden
        is_errant = has_them or entry.baseline.is_writable or was_in_service
        is_promoted = reason is not WriteReason.ROLLBACK and has_taken_over(author, entry, master)
        # So does a detached one that is loading a dump, although its baseline cannot keep up with that.
        is_loading = entry.is_detached and author.read_only and has_them
        if (root is not None and not is_loading) or is_promoted or not is_errant:
            return _new_writes_objection(reason, holder, (author, written), root, master)
    return None


def _written_by(author: Instance, member: Member, transactions: TransactionSet) -> TransactionSet:
    """Return the transactions that a server wrote, also under the server_uuid that it had before a restore.

    If the restore has moved it here from a cluster of its own, only that cluster's record has the old uuid.
    """
    written = authored_by(author, transactions)
    for entry in filter(None, (member, author.cluster_record.member(author.key))):
        written |= authored_by(with_fields(author, {"server_uuid": entry.baseline.server_uuid}), transactions)
    return written


def _new_writes_objection(
    reason: WriteReason,
    holder: Instance,
    writes: tuple[Instance, TransactionSet],
    root: Instance | None,
    master: Instance,
) -> Advice:
    author, written = writes
    text = f"{holder.key} has {format_gtids(written)} from {author.key}, which"
    if author.key == holder.key:
        detached = "" if root is None else "was detached and "
        text = f"{holder.key} {detached}has written {format_gtids(written)}, so it"
    successor = root or author
    was_restored = successor.is_last_check_valid and written - transactions_on(successor, master)
    if was_restored or (root is not None and root.is_replica):
        keep = Prose("to continue with its data, detach it with ", Command("reset-replica", holder.key))
    elif root is not None:
        keep = _if_promoted(root, master)
    else:
        keep = Prose("if it was, run ", _take_over(author if author.is_last_check_valid else holder, master))
    discard = Prose("to continue without those writes, run ", override_command(reason, master))
    return Advice(
        f"{text} may have been promoted by hand", Prose(discard, "; ", keep), kind=AdviceKind.EXCLUSIVITY
    )


def _take_over(replica: Instance, master: Instance) -> Command:
    return Command("force-master-takeover", master.key, "--accept-loss", replica.key)


def _if_promoted(root: Instance, master: Instance) -> Prose:
    command = Command("follow-promotion", master.cluster_record.master, other=root.key)
    return Prose("if it is the master now, run ", command)


def _if_separate(reason: WriteReason, master: Instance) -> str:
    return Prose("if it is a separate cluster, run ", override_command(reason, master))


def _is_former_master(server: Instance, master: Instance) -> bool:
    """Return whether a server was replaced as the master, and has not headed a cluster since."""
    member = master.cluster_record.member(server.key)
    return member is not None and member.role is Role.MASTER and server.cluster_record.master != server.key
