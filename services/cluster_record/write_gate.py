"""The write gate, which is the only place that decides whether a server may be made writable.

Every step that makes a server writable is created from its decision. The gate objects to the dangers that the
cluster record and the last polls show, and grants everything else. A grant is therefore no proof of safety:
without a record, even a failover between two blank servers is granted. The analysis must establish that the
master has failed, and the planner that the successor has its data.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from services.cluster_record.exclusivity import check_members, check_other_clusters
from services.cluster_record.lost_data import (
    describe_data_loss,
    parse_gtids_for,
    records_of,
    replicas_with_lost_data,
    shares_history,
    transactions_on,
)
from services.cluster_record.objections import (
    WriteReason,
)
from services.model.advice import Advice, Command, Prose, joined
from services.model.advice_kinds import AdviceKind
from services.model.gtid_text import format_gtids
from services.model.holdings import exclude_originated_on
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.records.cluster_record import ClusterKind, MemberState, Role, WriteState
from services.model.rejoin_state import is_refused_by_source

__all__ = ["WriteDecision", "WriteReason", "group_switch_gate", "write_gate"]


@dataclass(frozen=True, slots=True)
class WriteDecision:
    """The result of `write_gate`. ``is_overridden`` means that an operator has forced the change."""

    server: InstanceKey
    objections: tuple[Advice, ...]
    is_overridden: bool = False

    @property
    def is_granted(self) -> bool:
        return self.is_overridden or not self.objections

    @property
    def refusal(self) -> str:
        """Return the first objection and its fix, or "" if the server may be made writable."""
        return "" if self.is_granted else joined((self.objections[0].cause, self.objections[0].fix))

    @property
    def warning(self) -> str:
        """Describe the conditions that an operator has overridden, for the reply, dry run and audit log."""
        failed = "; ".join(f"{objection.cause} ({objection.kind.value})" for objection in self.objections)
        return failed and f"making {self.server} writable overrides the write gate: {failed}"


def write_gate(
    reason: WriteReason,
    server: Instance,
    master: Instance,
    servers: Iterable[Instance],
    *,
    override: bool = False,
) -> WriteDecision:
    """Decide whether ``server``, which is either ``master`` or its chosen successor, may be made writable.

    ``servers`` must include the recorded members that appear in other clusters, and their sources. A
    successor's data is not checked here, because the promotion rules have already done that.
    """
    known = {instance.key: instance for instance in servers}
    objections = [*_check_no_group(reason, server, master)]
    if not reason.is_promotion:
        objections += _check_identity(master, known) or _check_data_below(reason, master, known)
    objections += _check_exclusivity(reason, server, master, known)
    objections += (
        _check_predecessor_role(master, known) if reason.is_promotion else _check_role(reason, master)
    )
    return WriteDecision(server.key, tuple(objections), override)


def group_switch_gate(member: Instance, primary: Instance) -> WriteDecision:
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
    return WriteDecision(
        member.key, tuple(Advice(text, fix, kind=AdviceKind.ROLE) for fails, text, fix in checks if fails)
    )


def _check_no_group(reason: WriteReason, server: Instance, master: Instance) -> Iterator[Advice]:
    record = master.cluster_record
    own = record.member(master.key)
    if master.in_group or master.follows_group_primary or (own is not None and own.role is Role.GROUP_MEMBER):
        is_galera = master.is_galera_node or record.kind is ClusterKind.GALERA
        text = f"{master.key} is a member of a {_group_name(is_galera)}, which chooses its own writer"
        move = Command("relocate-replicas", master.key, "-d MEMBER")
        fix = Prose("bring it back into its group, or move its replicas to another member with ", move)
        if reason is WriteReason.FAILOVER:
            force = Command("force-master-failover", master.key, "--accept-loss")
            fix += Prose("; only if all members are permanently lost, run ", force)
        yield Advice(text, fix, kind=AdviceKind.NO_GROUP)
    elif server.in_group:
        yield Advice(
            f"{server.key} is a member of a {_group_name(server.is_galera_node)}", kind=AdviceKind.NO_GROUP
        )


def _group_name(is_galera: bool) -> str:
    return "Galera cluster" if is_galera else "replication group"


def _check_role(reason: WriteReason, master: Instance) -> Iterator[Advice]:
    record, key = master.cluster_record, master.key
    own, fix = record.member(key), Prose("if it should accept writes, run ", Command("set-writeable", key))
    if master.master_key.is_detached:
        yield Advice(f"{key} is detached from its source, and was left read-only", fix, kind=AdviceKind.ROLE)
    elif master.is_replica and not master.is_co_master and reason is not WriteReason.ROLLBACK:
        yield Advice(f"{key} is a replica of {master.master_key}", kind=AdviceKind.ROLE)
    elif master.is_standby and reason not in (WriteReason.STANDBY, WriteReason.ROLLBACK):
        fix = Prose("to end its replication and make it writable, run ", Command("promote-standby", key))
        yield Advice(f"{key} is the master of a standby cluster", fix, kind=AdviceKind.ROLE)
    elif own is None:
        if reason not in (WriteReason.REQUEST, WriteReason.ROLLBACK):
            yield Advice(f"{key} is not the recorded master of a cluster", fix, kind=AdviceKind.ROLE)
    elif own.role is Role.REPLICA and reason is not WriteReason.ROLLBACK:
        text = f"{key} was a replica, and has not been writable since it lost its source"
        yield Advice(text, Prose("point it to a source again, or, ", fix), kind=AdviceKind.ROLE)
    elif (
        reason is WriteReason.RESTARTED
        and record.writes is not WriteState.WRITABLE
        and not master.durability.is_held
    ):
        state = "has never been seen writable" if record.writes is WriteState.NEVER else "was set read-only"
        yield Advice(f"{key} {state}", fix, kind=AdviceKind.ROLE)


def _check_predecessor_role(master: Instance, known: Mapping[InstanceKey, Instance]) -> Iterator[Advice]:
    """Detect a recorded master that replicates from ``master`` only because a restore revived a channel."""
    if master.cluster_record.master == master.key:
        return
    for recorded in known.values():
        if recorded.key != master.key and (loss := describe_data_loss(recorded, ())):
            text = f"the recorded master is {recorded.key}, not {master.key}, and it has lost data: {loss}"
            force = Command("force-master-failover", master.key, "--accept-loss")
            yield Advice(text, Prose(f"start {master.key}, or run ", force), kind=AdviceKind.ROLE)


def _check_identity(master: Instance, known: Mapping[InstanceKey, Instance]) -> list[Advice]:
    key, (ahead, all_ahead) = master.key, replicas_with_lost_data(master.cluster_record)
    fix = Prose(
        "to keep its current data, run ",
        Command("set-writeable", key),
        " and rebuild its replicas; to promote a replica, run ",
        Command("force-master-failover", key, "--accept-loss"),
    )
    if loss := describe_data_loss(master, known.values()):
        newer = [
            peer
            for peer in known.values()
            if transactions_on(peer, master) - parse_gtids_for(master, master.executed)
        ]
        if not any(peer.master_key == key for peer in newer):
            fix = Prose(
                "no replica is ahead; if the restore was intended, run ", Command("set-writeable", key)
            )
        else:  # prefer the replica to a detached server, unless that has already been promoted
            newer = [peer for peer in newer if not peer.read_only]
        fix += _follow_promotion_hint(master, newer)
        return [Advice(f"{key} has lost data: {loss}", fix, kind=AdviceKind.IDENTITY_AND_DATA)]
    if all_ahead:
        fix += _follow_promotion_hint(master, (known[peer.key] for peer in ahead if peer.key in known))
        return [
            Advice(
                f"{key} has lost data that {ahead[0].key} still has", fix, kind=AdviceKind.IDENTITY_AND_DATA
            )
        ]
    if former := _unrelated_predecessors(master, known):
        text = f"{key} has no transaction in common with the former master {former[0].key}, and no replica"
        fix = Prose("if it should accept writes, run ", Command("set-writeable", key))
        return [Advice(text, fix, kind=AdviceKind.IDENTITY_AND_DATA)]
    # Without sync_binlog, a crash can lose commits that only an unreachable replica would reveal.
    if (
        master.sync_binlog == 1
        or master.durability.is_held
        or not master.cluster_record.has_different_start_time(master.started_at)
    ):
        return []
    released = {departure.key for departure in master.departures if departure.is_released}
    return [
        Advice(
            f"{replica} is unreachable, and may have commits that {key} lost in its restart (sync_binlog is "
            "not 1)",
            Prose(f"start or forget {replica}, or run ", Command("set-writeable", key)),
            kind=AdviceKind.IDENTITY_AND_DATA,
        )
        for replica in master.durability.replicas
        if replica in known and not known[replica].is_last_check_valid and replica not in released
    ]


def _unrelated_predecessors(master: Instance, known: Mapping[InstanceKey, Instance]) -> list[Instance]:
    """Return the intact former masters, if the record may describe a stranger at the master's address."""
    record = master.cluster_record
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
        if member.role is Role.MASTER and server.executed and member.state is not MemberState.UNVERIFIED
    ]


def _check_data_below(
    reason: WriteReason, root: Instance, known: Mapping[InstanceKey, Instance]
) -> list[Advice]:
    """Detect a root that lacks its replica's data, although the record does not show that it ever had it."""
    if (
        reason is WriteReason.ROLLBACK
        or root.is_replica
        or root.cluster_record.writes is not WriteState.NEVER
    ):
        return []
    executed, objections = parse_gtids_for(root, root.executed), []
    below = (peer for peer in known.values() if peer.cluster_name == root.cluster_name and peer.is_replica)
    for replica in sorted(
        below, key=lambda peer: (peer.cluster_record.master != peer.key, peer.replication_depth)
    ):
        held = parse_gtids_for(root, replica.executed)
        if replica.cluster_record.master != replica.key or replica.cluster_record.member(root.key) is None:
            # A new replica can have transactions of its own, from its installation.
            held = exclude_originated_on(held, replica, ())
            if (held & executed and not is_refused_by_source(replica)) or replica.has_several_sources:
                continue
        if lacking := held - executed:
            text = f"{root.key} lacks {format_gtids(lacking)}, which its replica {replica.key} has"
            fix = Prose("to continue with that data, detach it with ", Command("reset-replica", replica.key))
            objections.append(Advice(text, fix, kind=AdviceKind.IDENTITY_AND_DATA))
    return objections[:1]


def _follow_promotion_hint(master: Instance, servers_ahead: Iterable[Instance]) -> str:
    """Suggest follow-promotion if a detached or deposed member has the data that the master lost."""
    roots = [server for server in servers_ahead if server.is_last_check_valid and not server.is_replica]
    # The record may describe a stranger that was writable at the master's address.
    own = parse_gtids_for(master, master.cluster_record.gtid_set) | parse_gtids_for(master, master.executed)
    related = [root for root in roots if transactions_on(root, master) & own]
    if not related:
        return ""
    root = max(related, key=lambda root: (not root.read_only, transactions_on(root, master).count))
    command = Command("follow-promotion", master.key, other=root.key)
    return Prose(f"; to continue with the data of {root.key} instead, run ", command)


def _check_exclusivity(
    reason: WriteReason, server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Iterator[Advice]:
    for record in records_of(master, known.values()):
        yield from check_members(reason, server, with_fields(master, {"cluster_record": record}), known)
    if reason is WriteReason.FAILOVER:
        yield from check_other_clusters(server, master, known)
