"""The write gate, which is the only place that decides whether a server may be made writable.

Every step that makes a server writable is created by `Verdict.step`. Each condition requires positive
evidence from the cluster record, so unforeseen situations are refused.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

from services.model.gtid_text import format_gtids
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.records.cluster_record import ClusterKind, Member, Role, WriteState
from services.model.rejoin_state import is_refused_by_source
from services.planning.holdings import exclude_originated_on
from services.planning.lost_data import (
    describe_data_loss,
    extra_writes_from,
    has_taken_over,
    is_recorded_server,
    parse_gtids_for,
    records_of,
    replicas_with_lost_data,
    role_elsewhere,
    shares_history,
    transactions_on,
)
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

__all__ = ["Condition", "Objection", "Verdict", "WriteReason", "group_switch_gate", "write_gate"]


class WriteReason(Enum):
    RESTARTED = auto()  # a durability policy makes a restarted master writable again
    READ_ONLY_ROOT = auto()  # RecoverNonWriteableMaster
    ROLLBACK = auto()  # an abandoned change had set the master read-only
    REQUEST = auto()  # set-writeable
    STANDBY = auto()  # promote-standby
    FAILOVER = auto()
    TAKEOVER = auto()

    @property
    def is_promotion(self) -> bool:
        return self in (WriteReason.FAILOVER, WriteReason.TAKEOVER)


class Condition(str, Enum):
    ROLE = "role"
    IDENTITY = "identity and data"
    EXCLUSIVITY = "exclusivity"
    NO_GROUP = "no group"


@dataclass(frozen=True, slots=True)
class Objection:
    condition: Condition
    text: str
    fix: str = ""

    def __str__(self) -> str:
        return "; ".join(filter(None, (self.text, self.fix)))


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of `write_gate`. ``is_overridden`` means that an operator has forced the change."""

    server: InstanceKey
    objections: tuple[Objection, ...]
    is_overridden: bool = False

    @property
    def is_granted(self) -> bool:
        return self.is_overridden or not self.objections

    @property
    def refusal(self) -> str:
        """Return the first objection and its fix, or "" if the server may be made writable."""
        return "" if self.is_granted else str(self.objections[0])

    @property
    def warning(self) -> str:
        """Describe the conditions that an operator has overridden, for the reply, dry run and audit log."""
        failed = "; ".join(f"{objection.text} ({objection.condition.value})" for objection in self.objections)
        return failed and f"making {self.server} writable overrides the write gate: {failed}"

    def step(self, what: str, *, is_switch: bool = False, **more: Any) -> Step:
        """Create the step that makes the server writable. A switch first sets the old master read-only."""
        kind = StepKind.SWITCH if is_switch else StepKind.OPEN
        return self._granted_step(kind, what, **more)

    def group_step(self, what: str, primary: InstanceKey) -> Step:
        return self._granted_step(StepKind.SET_GROUP_PRIMARY, what, source=primary)

    def _granted_step(self, kind: StepKind, what: str, **more: Any) -> Step:
        if not self.is_granted:
            raise AssertionError(f"the write gate refuses {self.server}: {self.refusal}")
        return Step(number=0, stage=0, kind=kind, instance=self.server, what=what, **more)


def write_gate(
    claim: WriteReason,
    server: Instance,
    master: Instance,
    servers: Iterable[Instance],
    *,
    override: bool = False,
) -> Verdict:
    """Decide whether ``server``, which is either ``master`` or its chosen successor, may be made writable.

    ``servers`` must include the recorded members that appear in other clusters, and their sources. A
    successor's data is not checked here, because the promotion rules have already done that.
    """
    known = {instance.key: instance for instance in servers}
    objections = [*_check_no_group(claim, server, master)]
    if not claim.is_promotion:
        objections += _check_identity(master, known) or _check_data_below(claim, master, known)
    for record in records_of(master, known.values()):
        objections += _check_exclusivity(claim, server, with_fields(master, {"membership": record}), known)
    if claim is WriteReason.FAILOVER:
        objections += _check_other_clusters(server, master, known)
    objections += _check_predecessor_role(master, known) if claim.is_promotion else _check_role(claim, master)
    return Verdict(server.key, tuple(objections), override)


def group_switch_gate(member: Instance, primary: Instance) -> Verdict:
    """Decide whether a member may become its group's primary. The group ensures data and exclusivity."""
    group = f"the {_group_name(primary.is_galera_node)} of {primary.key}"
    checks = (
        (
            member.replication_group_name != primary.replication_group_name,
            f"it is not a member of {group}",
            "change the writer within the group instead",
        ),
        (
            not primary.replication_group_is_single_primary,
            f"every member of {group} takes writes",
            "move the clients instead",
        ),
        (
            not member.serves_group or not primary.serves_group,
            f"it and {primary.key} must both be ONLINE, in a group that has a quorum",
            "",
        ),
    )
    return Verdict(
        member.key, tuple(Objection(Condition.ROLE, text, fix) for fails, text, fix in checks if fails)
    )


def _command(name: str, key: InstanceKey, more: str = "") -> str:
    return f"`orchestray -c {name} -i {key}{more and ' '}{more}`"


def _check_no_group(claim: WriteReason, server: Instance, master: Instance) -> Iterator[Objection]:
    record = master.membership
    own = record.member(master.key)
    if master.in_group or master.follows_group_primary or (own is not None and own.role is Role.GROUP_MEMBER):
        is_galera = master.is_galera_node or record.kind is ClusterKind.GALERA
        text = f"{master.key} is a member of a {_group_name(is_galera)}, which chooses its own writer"
        move = _command("relocate-replicas", master.key, "-d MEMBER")
        fix = f"bring it back into its group, or move its replicas to another member with {move}"
        if claim is WriteReason.FAILOVER:
            force = _command("force-master-failover", master.key, "--accept-loss")
            fix += f"; only if all members are permanently lost, run {force}"
        yield Objection(Condition.NO_GROUP, text, fix)
    elif server.in_group:
        yield Objection(
            Condition.NO_GROUP, f"{server.key} is a member of a {_group_name(server.is_galera_node)}"
        )


def _group_name(is_galera: bool) -> str:
    return "Galera cluster" if is_galera else "replication group"


def _check_role(claim: WriteReason, master: Instance) -> Iterator[Objection]:
    record, key = master.membership, master.key
    own, fix = record.member(key), f"if it should accept writes, run {_command('set-writeable', key)}"
    if master.master_key.is_detached:
        yield Objection(Condition.ROLE, f"{key} is detached from its source, and was left read-only", fix)
    elif master.is_replica and not master.is_co_master and claim is not WriteReason.ROLLBACK:
        yield Objection(Condition.ROLE, f"{key} is a replica of {master.master_key}")
    elif master.is_standby and claim not in (WriteReason.STANDBY, WriteReason.ROLLBACK):
        fix = f"to end its replication and make it writable, run {_command('promote-standby', key)}"
        yield Objection(Condition.ROLE, f"{key} is the master of a standby cluster", fix)
    elif own is None:
        if claim not in (WriteReason.REQUEST, WriteReason.ROLLBACK):
            yield Objection(Condition.ROLE, f"{key} is not the recorded master of a cluster", fix)
    elif own.role is Role.REPLICA and claim is not WriteReason.ROLLBACK:
        text = f"{key} was a replica, and has not been writable since it lost its source"
        yield Objection(Condition.ROLE, text, f"point it to a source again, or, {fix}")
    elif (
        claim is WriteReason.RESTARTED
        and record.writes is not WriteState.WRITABLE
        and not master.durability.is_held
    ):
        state = "has never been seen writable" if record.writes is WriteState.NEVER else "was set read-only"
        yield Objection(Condition.ROLE, f"{key} {state}", fix)


def _check_predecessor_role(master: Instance, known: Mapping[InstanceKey, Instance]) -> Iterator[Objection]:
    """Detect a recorded master that replicates from ``master`` only because a restore revived a channel."""
    if master.membership.master == master.key:
        return
    for recorded in known.values():
        if recorded.key != master.key and (loss := describe_data_loss(recorded, ())):
            text = f"the recorded master is {recorded.key}, not {master.key}, and it has lost data: {loss}"
            force = _command("force-master-failover", master.key, "--accept-loss")
            yield Objection(Condition.ROLE, text, f"start {master.key}, or run {force}")


def _check_identity(master: Instance, known: Mapping[InstanceKey, Instance]) -> list[Objection]:
    key, (ahead, all_ahead) = master.key, replicas_with_lost_data(master.membership)
    fix = (
        f"to keep its current data, run {_command('set-writeable', key)} and rebuild its replicas; to "
        f"promote a replica, run {_command('force-master-failover', key, '--accept-loss')}"
    )
    if loss := describe_data_loss(master, known.values()):
        newer = [
            peer
            for peer in known.values()
            if transactions_on(peer, master) - parse_gtids_for(master, master.executed)
        ]
        if not any(peer.master_key == key for peer in newer):
            fix = f"no replica is ahead; if the restore was intended, run {_command('set-writeable', key)}"
        else:  # prefer the replica to a detached server, unless that has already been promoted
            newer = [peer for peer in newer if not peer.read_only]
        fix += _follow_promotion_hint(master, newer)
        return [Objection(Condition.IDENTITY, f"{key} has lost data: {loss}", fix)]
    if all_ahead:
        fix += _follow_promotion_hint(master, (known[peer.key] for peer in ahead if peer.key in known))
        return [Objection(Condition.IDENTITY, f"{key} has lost data that {ahead[0].key} still has", fix)]
    if former := _unrelated_predecessors(master, known):
        text = f"{key} has no transaction in common with the former master {former[0].key}, and no replica"
        fix = f"if it should accept writes, run {_command('set-writeable', key)}"
        return [Objection(Condition.IDENTITY, text, fix)]
    # Without sync_binlog, a crash can lose commits that only an unreachable replica would reveal.
    if (
        master.sync_binlog == 1
        or master.durability.is_held
        or not master.membership.has_different_start_time(master.started_at)
    ):
        return []
    released = {departure.key for departure in master.departures if departure.is_released}
    return [
        Objection(
            Condition.IDENTITY,
            f"{replica} is unreachable, and may have commits that {key} lost in its restart (sync_binlog is "
            "not 1)",
            f"start or forget {replica}, or run {_command('set-writeable', key)}",
        )
        for replica in master.durability.replicas
        if replica in known and not known[replica].is_last_check_valid and replica not in released
    ]


def _unrelated_predecessors(master: Instance, known: Mapping[InstanceKey, Instance]) -> list[Instance]:
    """Return the intact former masters, if the record may describe a stranger at the master's address."""
    record = master.membership
    members = [
        (member, known[member.key])
        for member in record.members
        if member.key in known and member.key != master.key
    ]
    if any(shares_history(server, record) or server.replication_running for _, server in members):
        return []
    return [
        server
        for member, server in members
        if member.role is Role.MASTER and server.executed and not member.was_restored
    ]


def _check_data_below(
    claim: WriteReason, root: Instance, known: Mapping[InstanceKey, Instance]
) -> list[Objection]:
    """Detect a root that lacks its replica's data, although the record does not show that it ever had it."""
    if claim is WriteReason.ROLLBACK or root.is_replica or root.membership.writes is not WriteState.NEVER:
        return []
    executed, objections = parse_gtids_for(root, root.executed), []
    below = (peer for peer in known.values() if peer.cluster_name == root.cluster_name and peer.is_replica)
    for replica in sorted(
        below, key=lambda peer: (peer.membership.master != peer.key, peer.replication_depth)
    ):
        held = parse_gtids_for(root, replica.executed)
        if replica.membership.master != replica.key or replica.membership.member(root.key) is None:
            # A new replica can have transactions of its own, from its installation.
            held = exclude_originated_on(held, replica, ())
            if (held & executed and not is_refused_by_source(replica)) or replica.has_several_sources:
                continue
        if lacking := held - executed:
            text = f"{root.key} lacks {format_gtids(lacking)}, which its replica {replica.key} has"
            fix = f"to continue with that data, detach it with {_command('reset-replica', replica.key)}"
            objections.append(Objection(Condition.IDENTITY, text, fix))
    return objections[:1]


def _follow_promotion_hint(master: Instance, servers_ahead: Iterable[Instance]) -> str:
    """Suggest follow-promotion if a detached or deposed member has the data that the master lost."""
    roots = [server for server in servers_ahead if server.is_last_check_valid and not server.is_replica]
    # The record may describe a stranger that was writable at the master's address.
    own = parse_gtids_for(master, master.membership.gtid_set) | parse_gtids_for(master, master.executed)
    related = [root for root in roots if transactions_on(root, master) & own]
    if not related:
        return ""
    root = max(related, key=lambda root: (not root.read_only, transactions_on(root, master).count))
    command = _command("follow-promotion", master.key, f"-d {root.key}")
    return f"; to continue with the data of {root.key} instead, run {command}"


def _check_exclusivity(
    claim: WriteReason, server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Iterator[Objection]:
    def is_passive(member: Member) -> bool:
        return member.key not in known or known[member.key].read_only

    for member in sorted(master.membership.members, key=is_passive):  # a refusal reports only the first
        other = known.get(member.key)
        if other is None or member.has_left or member.key in (server.key, master.key):
            continue
        if other.last_check_outcome is CheckOutcome.UNKNOWN and not other.is_last_check_valid:
            if not claim.is_promotion:
                yield Objection(Condition.EXCLUSIVITY, f"{other.key} has not been polled yet")
            continue
        root = _root_of(other, master, known)
        if root is None:
            objection = (
                _check_writes(claim, member, other, master)
                or _check_writable(claim, member, other, master)
                or _check_unseen_promotion(claim, member, other, master, known)
            )
        elif root.key != server.key and is_recorded_server(other, member, master.membership):
            objection = _check_rival_root(claim, member, root, master, known)
        else:
            objection = None
        if objection is not None:
            yield objection


def _check_other_clusters(
    server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Iterator[Objection]:
    """Detect a successor that a restore or a stranger has separated from a cluster with a writable master."""
    for other in known.values():
        if other.cluster_name != master.cluster_name and (role := role_elsewhere(server, master, other)):
            what = "former master" if role is Role.MASTER else "replica"
            text = f"{server.key} is a {what} of the cluster in which {other.key} accepts writes"
            command = _override_command(WriteReason.FAILOVER, master)
            yield Objection(
                Condition.EXCLUSIVITY, text, f"if it belongs to another cluster now, run {command}"
            )


def _root_of(server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]) -> Instance | None:
    """Return the root of the server's replication tree, or None if the server is in the master's tree."""
    for _ in known:
        if server.master_key == master.key or server.key == master.master_key:
            return None
        if server.master_key not in known:
            break
        server = known[server.master_key]
    return server


def _check_writes(
    claim: WriteReason, member: Member, replica: Instance, master: Instance
) -> Objection | None:
    """Detect a replica that has accepted writes in place of the master, even if it has restarted since."""
    if claim is WriteReason.ROLLBACK or not has_taken_over(replica, member, master):
        return None
    promote = _command("force-master-takeover", master.key, f"-d {replica.key} --accept-loss")
    return Objection(
        Condition.EXCLUSIVITY,
        f"{replica.key} has written "
        f"{format_gtids(extra_writes_from(replica, replica, master))} since {master.key} was "
        "last writable, and may have been promoted by hand",
        f"if it was, run {promote}; to continue without those writes, run {_override_command(claim, master)}",
    )


def _override_command(claim: WriteReason, master: Instance) -> str:
    if claim.is_promotion:
        return _command("force-master-failover", master.key, "--accept-loss")
    return _command("set-writeable", master.key)


def _check_writable(
    claim: WriteReason, member: Member, replica: Instance, master: Instance
) -> Objection | None:
    """Detect a replica that was made writable after the master, without having its channel reset."""
    if replica.read_only or not replica.is_last_check_valid or replica.in_group:
        return None
    if claim.is_promotion:
        is_rival = replica.receiver_state is ThreadState.STOPPED and not member.is_writable
    else:
        was_seen = master.membership.writes is not WriteState.NEVER
        is_rival = replica.is_co_master or (was_seen and not member.is_writable)
    if not is_rival or (claim is WriteReason.ROLLBACK and replica.replication_running):
        return None
    promote = _command("force-master-takeover", master.key, f"-d {replica.key} --accept-loss")
    return Objection(
        Condition.EXCLUSIVITY,
        f"{replica.key} is writable, and may have been promoted by hand",
        f"if it was not, run {_command('set-read-only', replica.key)}; if it was, run {promote}",
    )


def _check_unseen_promotion(
    claim: WriteReason,
    member: Member,
    replica: Instance,
    master: Instance,
    known: Mapping[InstanceKey, Instance],
) -> Objection | None:
    """Detect a replica whose own replicas show that it has written more than its last poll reported."""
    if claim.is_promotion or (replica.is_last_check_valid and not replica.read_only):
        return None
    # A restore from a backup changes the server_uuid.
    recorded = with_fields(replica, {"server_uuid": member.server_uuid})
    for downstream in known.values():
        if downstream.master_key == replica.key and downstream.is_last_check_valid:
            written = extra_writes_from(replica, downstream, master)
            written |= extra_writes_from(recorded, downstream, master)
            if extra := written - transactions_on(replica, master):
                state, way = (
                    ("was restored or rebuilt", "")
                    if replica.is_last_check_valid
                    else ("is unreachable", "start it, or, ")
                )
                text = f"{replica.key} {state} and has written {format_gtids(extra)}"
                fix = f"{way}to continue without its writes, run {_command('set-writeable', master.key)}"
                return Objection(Condition.EXCLUSIVITY, f"{text}, so it may have been promoted by hand", fix)
    return None


def _check_rival_root(
    claim: WriteReason,
    member: Member,
    root: Instance,
    master: Instance,
    known: Mapping[InstanceKey, Instance],
) -> Objection | None:
    """Detect a root outside the master's tree that accepts, or has accepted, the cluster's writes."""
    is_new = member.role is Role.REPLICA and root.key == member.key
    is_seen = root.is_last_check_valid or (is_new and not member.is_writable and not claim.is_promotion)
    recorded = master.membership.master
    promoted = f"if it is the master now, run {_command('follow-promotion', recorded, f'-d {root.key}')}"
    separate = f"if it is a separate cluster, run {_override_command(claim, master)}"
    if not root.read_only and is_seen and not root.replication_running:
        subject = root.key if root.key == member.key else f"{root.key}, the source of {member.key},"
        fixes = (promoted, separate) if member.is_writable else (separate, promoted)
        text = f"{subject} is writable and does not replicate from {master.key}"
        return Objection(Condition.EXCLUSIVITY, text, "; ".join(fixes))
    # A former master heads its own cluster only if it rejoined and was then promoted again.
    leads_again = member.role is Role.MASTER and root.key == member.key == root.membership.master
    left_unseen = member.role is Role.REPLICA and not member.is_detached
    if not (leads_again or left_unseen or member.was_promoted):
        return None
    # The member may no longer be the root: its former source may have been promoted and then lost its writes.
    holder = known[member.key]
    sources = (src for src in known.values() if is_new and src.key == root.former_master_key)
    writes = [(author, extra_writes_from(author, holder, master)) for author in (holder, root, *sources)]
    source = master.membership.member(root.key)
    if source is not None and source.was_promoted and not is_recorded_server(root, source, master.membership):
        # A stranger has taken the address of the promoted member, so that member's identity is unknown.
        extra = transactions_on(holder, master) - parse_gtids_for(master, master.executed)
        writes.append((root, exclude_originated_on(extra, master, ())))
    for author, extra in writes:
        written = extra
        for other in known.values():
            written = written - transactions_on(other, master) if other.master_key == master.key else written
        if written and author.key != master.key:
            text = f"{holder.key} was detached and has written {format_gtids(written)}, so it"
            if author is not holder:
                text = f"{holder.key} was detached and has {format_gtids(written)} from {author.key}, which"
            text += " may have been promoted by hand"
            if root.is_replica or (root.is_last_check_valid and written - transactions_on(root, master)):
                promoted = (
                    f"to continue with its data, detach it with {_command('reset-replica', holder.key)}"
                )
            if author is root and _is_former_master(root, master):  # its writes may predate its replacement
                text = f"{holder.key} has {format_gtids(written)} from the former master {root.key}, which"
                text += " may have been promoted again by hand"
                otherwise = f"to continue without those writes, run {_override_command(claim, master)}"
                return Objection(Condition.EXCLUSIVITY, text, f"{promoted}; {otherwise}")
            return Objection(Condition.EXCLUSIVITY, text, f"{separate}; {promoted}")
    # Its own record would make it, or one of its replicas, writable again.
    own = root.membership
    will_return = own.master == root.key and own.writes is WriteState.WRITABLE and len(own.members) > 1
    if left_unseen and will_return and claim is not WriteReason.ROLLBACK:
        text = f"{root.key} was made writable after {master.key} and has replicas of its own"
        return Objection(Condition.EXCLUSIVITY, text, f"{separate}; {promoted}")
    return None


def _is_former_master(server: Instance, master: Instance) -> bool:
    """Return whether a server was replaced as the master, and has not headed a cluster since."""
    member = master.membership.member(server.key)
    return member is not None and member.role is Role.MASTER and server.membership.master != server.key
