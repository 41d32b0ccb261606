"""Finds new sources for the orphaned replicas of a dead server other than the cluster's master.

Each replica of an intermediate master moves to the first of these that it can replicate from:

1. a sibling of the dead server in the same data center, promotion candidates first;
2. another orphan, which is moved first, so that the others need not all replicate from a remote source;
3. a sibling in another data center, or the dead server's source.

The replicas of a co-master move to the other co-master, and those of a group member to another member. A
replica that cannot be moved is left in place and reported with the reason.

A plan covers one round of independent moves. The caller plans again on fresh state until no steps remain.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.planning.plan import Plan, Step
from services.planning.relocation.move_checks import MoveRefusedError, Servers
from services.planning.relocation.moves import single_move
from services.planning.relocation.regrouping import most_advanced_replica
from services.planning.step_kinds import StepKind
from services.planning.step_options import RepointOptions

_PREFERRED_RULES = frozenset({"must", "prefer"})


@dataclass(frozen=True, slots=True)
class EarlierRounds:
    failed: Mapping[tuple[InstanceKey, InstanceKey], str] = field(default_factory=dict)
    """The reason for each failed move, keyed by replica and attempted source."""
    first: InstanceKey = NO_KEY
    """The orphan that was moved first, and is to become the source of the others."""


NO_ROUNDS = EarlierRounds()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Targets:
    """The possible new sources, best first. ``far`` is tried only if no source in ``near`` is usable."""

    near: tuple[Instance, ...]
    far: tuple[Instance, ...] = ()
    regroups: bool = False
    """Whether to move one orphan to a ``far`` source, and regroup the others under it."""


def plan_for_intermediate(failed: InstanceKey, servers: Servers, before: EarlierRounds = NO_ROUNDS) -> Plan:
    known = servers.known(failed)
    siblings = [peer for peer in servers.replicas_of(known.master_key) if _can_adopt(peer, known, servers)]
    siblings.sort(key=lambda peer: _sibling_sort_key(peer, known, servers))
    first = tuple(peer for peer in servers if peer.key == before.first and peer.is_last_check_valid)
    near = tuple(peer for peer in siblings if peer.data_center == known.data_center and peer not in first)
    far = tuple(peer for peer in siblings if peer.data_center != known.data_center and peer not in first)
    targets = _Targets(
        near=(*first, *near), far=(*far, *_reachable_source(known, servers)), regroups=before.first == NO_KEY
    )
    return _plan_round(known, servers, targets, before)


def plan_for_co_master(failed: InstanceKey, servers: Servers, before: EarlierRounds = NO_ROUNDS) -> Plan:
    """Plan to move the replicas of a dead passive co-master to the active one."""
    known = servers.known(failed)
    return _plan_round(known, servers, _Targets(near=_reachable_source(known, servers)), before)


def plan_for_group_member(failed: InstanceKey, servers: Servers, before: EarlierRounds = NO_ROUNDS) -> Plan:
    """Plan to move a dead group member's replicas, preferably to a secondary, which has no write load."""
    known = servers.known(failed)
    members = [
        member
        for member in servers
        if member.key != failed
        and member.replication_group_name == known.replication_group_name
        and member.serves_group
    ]
    members.sort(
        key=lambda member: (
            member.data_center != known.data_center,
            member.physical_environment != known.physical_environment,
            member.replication_group_member_role == "PRIMARY",
            len(servers.replicas_of(member.key)),
            member.key,
        )
    )
    return _plan_round(known, servers, _Targets(near=tuple(members)), before)


def _reachable_source(failed: Instance, servers: Servers) -> tuple[Instance, ...]:
    return tuple(peer for peer in servers if peer.key == failed.master_key and peer.is_last_check_valid)


def _can_adopt(sibling: Instance, failed: Instance, servers: Servers) -> bool:
    return (
        sibling.key != failed.key
        and sibling.is_last_check_valid
        and sibling.replication_running
        and sibling.log_bin_enabled
        and sibling.log_replica_updates_enabled
        and sibling.promotion_rule != "must_not"
        and not servers.ignores(sibling.key)
        and not sibling.is_downtimed
        and (sibling.replication_lag_seconds or 0) <= servers.policy.reasonable_maintenance_lag_seconds
    )


def _check_replicating(target: Instance, failed: Instance) -> None:
    """Refuse a target that is delayed or not replicating. A master's channel to its co-master is ignored."""
    is_partner = (target.master_key, failed.master_key) == (failed.key, target.key)
    is_master = not target.is_replica or is_partner or (target.is_co_master and not target.read_only)
    if is_master or target.is_group_member:
        return
    if target.sql_delay_seconds:
        raise MoveRefusedError(f"{target.key} is a delayed replica")
    if target.applier_state is not ThreadState.RUNNING or target.receiver_state is ThreadState.STOPPED:
        raise MoveRefusedError(f"replication is stopped or broken on {target.key}")


def _check_galera_gtids(target: Instance, failed: Instance) -> None:
    """Refuse to move between MariaDB Galera nodes that give the same transaction different GTIDs."""
    if not (failed.is_galera_node and target.is_galera_node and failed.is_mariadb):
        return
    if failed.galera_gtid_domain is None or failed.galera_gtid_domain != target.galera_gtid_domain:
        raise MoveRefusedError(
            f"the GTIDs of {failed.key} and {target.key} differ: both need wsrep_gtid_mode = ON and the same "
            "wsrep_gtid_domain_id"
        )


def _sibling_sort_key(sibling: Instance, failed: Instance, servers: Servers) -> tuple[object, ...]:
    return (
        sibling.promotion_rule not in _PREFERRED_RULES,
        sibling.physical_environment != failed.physical_environment,
        sibling.promotion_rule == "prefer_not",
        -len(servers.replicas_of(sibling.key)),
        sibling.key,
    )


def _plan_round(failed: Instance, servers: Servers, targets: _Targets, before: EarlierRounds) -> Plan:
    round_ = _Round(failed, servers, before)
    steps: list[Step] = []
    left: list[Instance] = []
    reasons: dict[InstanceKey, str] = {}
    for orphan in _orphans(failed, servers):
        if not orphan.is_last_check_valid:
            reasons[orphan.key] = f"it is unreachable: {orphan.last_check_error or 'not polled yet'}"
        elif orphan.last_sql_errno:
            reasons[orphan.key] = f"its SQL thread stopped with error {orphan.last_sql_errno}"
        elif orphan.receiver_state is ThreadState.STOPPED and not orphan.last_io_errno:
            reasons[orphan.key] = "its IO thread was stopped"
        elif isinstance(step := round_.move(orphan, targets.near), Step):
            steps.append(step)
        else:
            left.append(orphan)
    first = round_.plan_first_move(left, targets.far) if targets.regroups else None
    if first is not None:
        steps.append(first)
    for orphan in left if first is None else ():
        step = round_.move(orphan, (*targets.near, *targets.far))
        if isinstance(step, Step):
            steps.append(step)
        else:
            reasons[orphan.key] = step
    sources = [step.source for step in steps]
    waiting = (f"the other replicas then move to {first.instance}",) if first is not None else ()
    return Plan(
        name="recover",
        subject=failed.key,
        steps=tuple(replace(step, number=number, stage=1) for number, step in enumerate(steps, 1)),
        successor=first.instance if first is not None else max(sources, key=sources.count, default=NO_KEY),
        left_out=dict(sorted(reasons.items())),
        notes=(*waiting, *(f"{key} stays where it is: {why}" for key, why in sorted(reasons.items()))),
    )


def _orphans(failed: Instance, servers: Servers) -> tuple[Instance, ...]:
    """Return the dead server's replicas, except its group's members and its co-master, which waits for it."""

    def is_member(replica: Instance) -> bool:
        return replica.is_group_member and replica.replication_group_name == failed.replication_group_name

    replicas = servers.replicas_of(failed.key)
    return tuple(peer for peer in replicas if peer.key != failed.master_key and not is_member(peer))


@dataclass(frozen=True, slots=True)
class _Round:
    failed: Instance
    servers: Servers
    before: EarlierRounds

    def move(self, orphan: Instance, targets: Iterable[Instance]) -> Step | str:
        """Plan a move to the first usable target, or return the reasons why none is usable."""
        reasons = []
        for target in targets:
            try:
                return self._step(orphan, target)
            except MoveRefusedError as error:
                reasons.append(str(error))
        return "; ".join(reasons) or f"no server can take the place of {self.failed.key}"

    def _step(self, orphan: Instance, target: Instance) -> Step:
        reason = self.before.failed.get((orphan.key, target.key))
        if reason is not None:
            raise MoveRefusedError(f"it could not replicate from {target.key}: {reason}")
        _check_replicating(target, self.failed)
        _check_galera_gtids(target, self.failed)
        self.servers.check_can_follow(orphan, target, in_place_of=self.failed)
        if orphan.uses_gtid or self.failed.is_last_check_valid:
            return single_move(orphan, target, self.servers.move_kind(orphan, target))
        return _move_by_position(orphan, self.failed, target)

    def plan_first_move(self, orphans: Sequence[Instance], targets: Sequence[Instance]) -> Step | None:
        """Plan to move the most advanced orphan, provided that all the others can then replicate from it."""
        able = list(orphans) if all(orphan.uses_gtid for orphan in orphans) else []
        while len(able) > 1:
            try:
                chosen = most_advanced_replica(self.failed, able, self.servers.ignores)
            except MoveRefusedError:
                return None
            others = [orphan for orphan in orphans if orphan.key != chosen.key]
            step = self.move(chosen, targets)
            if isinstance(step, Step) and all(
                isinstance(self.move(peer, (chosen,)), Step) for peer in others
            ):
                return step
            able.remove(chosen)
        return None


def _move_by_position(orphan: Instance, failed: Instance, target: Instance) -> Step:
    """Plan to move an orphan without GTID to the dead server's source, at the equivalent binary log position.

    That position is known only if the dead server wrote nothing between its last two polls and had applied
    its whole relay log, and the orphan has applied the dead server's binary log up to that point.
    """
    if target.key != failed.master_key:
        raise MoveRefusedError(f"{orphan.key} does not use GTID: its position on {target.key} is unknown")
    was_idle = (
        failed.binlog_coordinates_stale_seconds > 0 and failed.exec_coordinates == failed.read_coordinates
    )
    if not was_idle:
        raise MoveRefusedError(
            f"{orphan.key} does not use GTID, and {failed.key} was writing when it was last polled: the "
            f"position on {target.key} is unknown"
        )
    has_all = orphan.exec_coordinates == orphan.read_coordinates == failed.self_coordinates
    if not has_all or orphan.applier_state is not ThreadState.RUNNING:
        raise MoveRefusedError(
            f"{orphan.key} does not use GTID, and has executed the binary log of {failed.key} up to "
            f"{orphan.exec_coordinates}, but only {failed.self_coordinates} can be mapped to the new source"
        )
    return Step(
        number=0,
        stage=0,
        kind=StepKind.REPOINT,
        instance=orphan.key,
        source=target.key,
        source_name=target.unresolved_hostname,
        place=str(failed.exec_coordinates),
        options=RepointOptions(expected_position=str(failed.self_coordinates)),
        required=False,
        what=f"replicate from {target.key}, starting at {failed.exec_coordinates}",
    )
