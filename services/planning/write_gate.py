"""The write gate: the one decision whether a server may be made writable.

Every step that makes a server writable comes from `Verdict.step`. The conditions need positive evidence
from the cluster record, so a situation that nobody has foreseen is refused.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.cluster_record import ClusterKind, Member, Role, Writes
from services.planning.lost_data import (
    has_taken_over,
    held_by,
    is_recorded_server,
    left_ahead,
    lost_data,
    parsed_for,
    shares_history,
    shown,
    written_by,
)
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

__all__ = ["Claim", "Condition", "Objection", "Verdict", "write_gate"]


class Claim(Enum):
    """Why a server is to be made writable."""

    RESTARTED = auto()  # a durability policy reopens the master
    READ_ONLY_ROOT = auto()  # RecoverNonWriteableMaster
    ROLLBACK = auto()  # an abandoned change had set the master read-only
    REQUEST = auto()  # set-writeable
    FAILOVER = auto()
    TAKEOVER = auto()

    @property
    def is_succession(self) -> bool:
        return self in (Claim.FAILOVER, Claim.TAKEOVER)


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
    """The result of `write_gate`. ``is_overridden`` means that an operator has ordered the change anyway."""

    server: InstanceKey
    objections: tuple[Objection, ...]
    is_overridden: bool = False

    @property
    def is_granted(self) -> bool:
        return self.is_overridden or not self.objections

    @property
    def refusal(self) -> str:
        """The first objection with its fix, or "" if the server may be made writable."""
        return "" if self.is_granted else str(self.objections[0])

    @property
    def warning(self) -> str:
        """The conditions that an operator overrides, for the reply, the dry run and the audit."""
        failed = "; ".join(f"{one.text} ({one.condition.value})" for one in self.objections)
        return failed and f"making {self.server} writable overrides the write gate: {failed}"

    def step(self, what: str, *, is_switch: bool = False, **more: Any) -> Step:
        """Create the step that makes the server writable. A switch first sets the old master read-only."""
        if not self.is_granted:
            raise AssertionError(f"the write gate refuses {self.server}: {self.refusal}")
        kind = StepKind.SWITCH if is_switch else StepKind.OPEN
        return Step(number=0, stage=0, kind=kind, instance=self.server, what=what, **more)


def write_gate(
    claim: Claim, server: Instance, master: Instance, servers: Iterable[Instance], *, override: bool = False
) -> Verdict:
    """Decide whether ``server`` may be made writable. It is ``master``, or its chosen successor.

    ``servers`` must include the recorded members that appear in other clusters, and their sources. A
    successor's data is judged by the rules that chose it.
    """
    known = {one.key: one for one in servers}
    objections = [*_no_group(claim, server, master)]
    if not claim.is_succession:
        objections += _identity(master, known)
    objections += _exclusivity(claim, server, master, known)
    objections += _role_of_predecessor(master, known) if claim.is_succession else _role(claim, master)
    return Verdict(server.key, tuple(objections), override)


def _command(name: str, key: InstanceKey, more: str = "") -> str:
    return f"`orchestray -c {name} -i {key}{more and ' '}{more}`"


def _no_group(claim: Claim, server: Instance, master: Instance) -> Iterator[Objection]:
    record = master.membership
    own = record.member(master.key)
    if master.in_group or (own is not None and own.role is Role.GROUP_MEMBER):
        is_galera = master.is_galera_node or record.kind is ClusterKind.GALERA
        text = f"{master.key} is a member of a {_group_name(is_galera)}, which decides where writes go"
        move = _command("relocate-replicas", master.key, "-d MEMBER")
        fix = f"bring it back into its group, or move its replicas to another member with {move}"
        if claim is Claim.FAILOVER:
            force = _command("force-master-failover", master.key, "--accept-loss")
            fix += f"; only if all members are gone for good, run {force}"
        yield Objection(Condition.NO_GROUP, text, fix)
    elif server.in_group:
        yield Objection(
            Condition.NO_GROUP, f"{server.key} is a member of a {_group_name(server.is_galera_node)}"
        )


def _group_name(is_galera: bool) -> str:
    return "Galera cluster" if is_galera else "replication group"


def _role(claim: Claim, master: Instance) -> Iterator[Objection]:
    record, key = master.membership, master.key
    own, fix = record.member(key), f"if it is to take writes, run {_command('set-writeable', key)}"
    if master.master_key.is_detached:
        yield Objection(Condition.ROLE, f"{key} is detached from its source, and was left read-only", fix)
    elif master.is_replica and not master.is_co_master and claim is not Claim.ROLLBACK:
        yield Objection(Condition.ROLE, f"{key} is a replica of {master.master_key}")
    elif own is None:
        if claim not in (Claim.REQUEST, Claim.ROLLBACK):
            yield Objection(Condition.ROLE, f"{key} is not the recorded master of a cluster", fix)
    elif own.role is Role.REPLICA and claim is not Claim.ROLLBACK:
        text = f"{key} was a replica, and has not been writable since it lost its source"
        yield Objection(Condition.ROLE, text, f"give it a source again, or, {fix}")
    elif claim is Claim.RESTARTED and record.writes is not Writes.WRITABLE and not master.durability.is_held:
        state = "has never been seen writable" if record.writes is Writes.NEVER else "was set read-only"
        yield Objection(Condition.ROLE, f"{key} {state}", fix)


def _role_of_predecessor(master: Instance, known: Mapping[InstanceKey, Instance]) -> Iterator[Objection]:
    """Find a recorded master that is below ``master`` only because a restore brought back an old channel."""
    if master.membership.master == master.key:
        return
    for recorded in known.values():
        if recorded.key != master.key and (loss := lost_data(recorded, ())):
            text = f"the recorded master is {recorded.key}, not {master.key}, and it has lost data: {loss}"
            force = _command("force-master-failover", master.key, "--accept-loss")
            yield Objection(Condition.ROLE, text, f"start {master.key}, or run {force}")


def _identity(master: Instance, known: Mapping[InstanceKey, Instance]) -> list[Objection]:
    key, (ahead, are_all) = master.key, left_ahead(master.membership)
    fix = (
        f"to keep its present data, run {_command('set-writeable', key)} and rebuild its replicas; to "
        f"promote a replica, run {_command('force-master-failover', key, '--accept-loss')}"
    )
    if loss := lost_data(master, known.values()):
        fuller = [one for one in known.values() if held_by(one, master) - parsed_for(master, master.executed)]
        if not any(one.master_key == key for one in fuller):
            fix = f"no replica has more; if it was restored on purpose, run {_command('set-writeable', key)}"
            fix += _other_root(master, fuller)
        return [Objection(Condition.IDENTITY, f"{key} has lost data: {loss}", fix)]
    if are_all:
        return [Objection(Condition.IDENTITY, f"{key} has lost data that {ahead[0].key} still has", fix)]
    # Without sync_binlog, a crash can lose commits that only an unreachable replica would reveal.
    if (
        master.sync_binlog == 1
        or master.durability.is_held
        or not master.membership.is_other_run(master.started_at)
    ):
        return []
    released = {one.key for one in master.departures if one.is_released}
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


def _other_root(master: Instance, fuller: Iterable[Instance]) -> str:
    """Return a clause about a detached or deposed member that has data which the master has lost."""
    roots = [one for one in fuller if one.is_last_check_valid and not one.is_replica]
    root = next((one for one in roots if shares_history(one, master.membership)), None)
    if root is None:
        return ""
    command = _command("follow-promotion", master.key, f"-d {root.key}")
    return f"; to continue with the data of {root.key} instead, run {command}"


def _exclusivity(
    claim: Claim, server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Iterator[Objection]:
    def is_passive(member: Member) -> bool:
        return member.key not in known or known[member.key].read_only

    for member in sorted(master.membership.members, key=is_passive):  # a refusal names the first one
        other = known.get(member.key)
        if other is None or member.has_left or member.key in (server.key, master.key):
            continue
        if other.last_check_outcome is CheckOutcome.UNKNOWN and not other.is_last_check_valid:
            if not claim.is_succession:
                yield Objection(Condition.EXCLUSIVITY, f"{other.key} has not been polled yet")
            continue
        top = _top_of(other, master, known)
        if top is None:
            found = (
                _took_writes(claim, member, other, master)
                or _promoted_in_place(claim, member, other, master)
                or _promoted_unseen(claim, other, master, known)
            )
        elif top.key != server.key and is_recorded_server(other, member, master.membership):
            found = _promoted_elsewhere(claim, member, top, master, known)
        else:
            found = None
        if found is not None:
            yield found


def _top_of(server: Instance, master: Instance, known: Mapping[InstanceKey, Instance]) -> Instance | None:
    """Return the root of the server's tree, or None if it is below the master."""
    for _ in known:
        if server.master_key == master.key or server.key == master.master_key:
            return None
        if server.master_key not in known:
            break
        server = known[server.master_key]
    return server


def _took_writes(claim: Claim, member: Member, replica: Instance, master: Instance) -> Objection | None:
    """Find a replica that has taken writes in the master's place, even if it has restarted since."""
    if claim is Claim.ROLLBACK or not has_taken_over(replica, member, master):
        return None
    promote = _command("force-master-takeover", master.key, f"-d {replica.key} --accept-loss")
    return Objection(
        Condition.EXCLUSIVITY,
        f"{replica.key} has written {shown(written_by(replica, replica, master))} since {master.key} was "
        "last writable, and may have been promoted by hand",
        f"if it was, run {promote}; to do without those writes, run {_override(claim, master)}",
    )


def _override(claim: Claim, master: Instance) -> str:
    if claim.is_succession:
        return _command("force-master-failover", master.key, "--accept-loss")
    return _command("set-writeable", master.key)


def _promoted_in_place(claim: Claim, member: Member, replica: Instance, master: Instance) -> Objection | None:
    """Find a replica that was made writable after the master last was, without a reset of its channel."""
    if replica.read_only or not replica.is_last_check_valid or replica.in_group:
        return None
    if claim.is_succession:
        is_rival = replica.receiver_state is ThreadState.STOPPED and not member.is_writable
    else:
        was_seen = master.membership.writes is not Writes.NEVER
        is_rival = replica.is_co_master or (was_seen and not member.is_writable)
    if not is_rival or (claim is Claim.ROLLBACK and replica.replication_running):
        return None
    promote = _command("force-master-takeover", master.key, f"-d {replica.key} --accept-loss")
    return Objection(
        Condition.EXCLUSIVITY,
        f"{replica.key} is writable, and may have been promoted by hand",
        f"if it was not, run {_command('set-read-only', replica.key)}; if it was, run {promote}",
    )


def _promoted_unseen(
    claim: Claim, replica: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Objection | None:
    """Find a replica that has written more than its last poll shows, as its own replicas reveal."""
    if claim.is_succession or (replica.is_last_check_valid and not replica.read_only):
        return None
    for below in known.values():
        if below.master_key == replica.key and below.is_last_check_valid:
            extra = written_by(replica, below, master) - held_by(replica, master)
            if extra:
                state, way = (
                    ("was restored or rebuilt", "")
                    if replica.is_last_check_valid
                    else ("is unreachable", "start it, or, ")
                )
                text = f"{replica.key} {state} and has written {shown(extra)}"
                fix = f"{way}to do without its writes, run {_command('set-writeable', master.key)}"
                return Objection(Condition.EXCLUSIVITY, f"{text}, so it may have been promoted by hand", fix)
    return None


def _promoted_elsewhere(
    claim: Claim, member: Member, top: Instance, master: Instance, known: Mapping[InstanceKey, Instance]
) -> Objection | None:
    """Find a root outside the master's tree that takes the cluster's writes, or has taken some."""
    is_new = member.role is Role.REPLICA and top.key == member.key
    is_seen = top.is_last_check_valid or (is_new and not member.is_writable and not claim.is_succession)
    promoted = f"if it is the master now, run {_command('follow-promotion', master.key, f'-d {top.key}')}"
    separate = f"if it is a separate cluster, run {_override(claim, master)}"
    if not top.read_only and is_seen and not top.replication_running:
        subject = top.key if top.key == member.key else f"{top.key}, the source of {member.key},"
        fixes = (promoted, separate) if member.is_writable else (separate, promoted)
        text = f"{subject} is writable and does not replicate from {master.key}"
        return Objection(Condition.EXCLUSIVITY, text, "; ".join(fixes))
    # A former master leads a cluster of its own only if it was promoted again after it had rejoined.
    leads_again = member.role is Role.MASTER and top.key == member.key == top.membership.master
    left_unseen = member.role is Role.REPLICA and not member.is_detached
    if not (leads_again or left_unseen) or top.master_key != NO_KEY:
        return None
    # The member need not be the root any more. Its former source may have been promoted, and have lost
    # those writes since.
    holder = known[member.key]
    for author in (holder, *(one for one in known.values() if is_new and one.key == top.former_master_key)):
        written = written_by(author, holder, master)
        for other in known.values():
            written = written - held_by(other, master) if other.master_key == master.key else written
        if written and author.key != master.key:
            text = f"{holder.key} was detached and has written {shown(written)}, so it"
            if author is not holder:
                text = f"{holder.key} was detached and has {shown(written)} from {author.key}, which"
            text += " may have been promoted by hand"
            return Objection(Condition.EXCLUSIVITY, text, f"{separate}; {promoted}")
    return None
