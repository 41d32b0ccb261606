"""Where the replicas of a dead server go that is not the cluster's master.

Of an intermediate master, in this order, each replica to the first that it can follow:

1. a sibling of the dead server in the same data centre, promotion candidates first;
2. one of the orphans, which goes up first, so that the others need not all read from far away;
3. a sibling elsewhere, or the source of the dead server.

Of a co-master they go to the other one, of a group member to another member. A replica that cannot be moved
stays where it is, and is named with the reason.

A plan is one round: its moves do not depend on each other. Plan again with the servers as they are then,
until there is no step.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.planning.compatibility import uses_gtid
from services.planning.operations.move_checks import MoveRefusedError, Servers
from services.planning.operations.moves import single_move
from services.planning.operations.regrouping import fullest
from services.planning.plan import Plan, Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import RepointOptions

__all__ = ["NO_ROUNDS", "Rounds", "plan_for_co_master", "plan_for_group_member", "plan_for_intermediate"]

_CANDIDATES = frozenset({"must", "prefer"})


@dataclass(frozen=True, slots=True)
class Rounds:
    """What earlier rounds have shown."""

    failed: Mapping[tuple[InstanceKey, InstanceKey], str] = field(default_factory=dict)
    """Replicas, each with a source that it could not follow, and why."""
    first: InstanceKey = NO_KEY
    """The orphan that went up before the others, which are to follow it."""


NO_ROUNDS = Rounds()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Targets:
    """New sources, the best first. Those that are far are for orphans that can follow none that is near."""

    near: tuple[Instance, ...]
    far: tuple[Instance, ...] = ()
    regroups: bool = False
    """One orphan goes far, and the others follow it."""


def plan_for_intermediate(failed: InstanceKey, servers: Servers, before: Rounds = NO_ROUNDS) -> Plan:
    known = servers.known(failed)
    siblings = [one for one in servers.replicas_of(known.master_key) if _can_adopt(one, known, servers)]
    siblings.sort(key=lambda one: _preference(one, known, servers))
    first = tuple(one for one in servers if one.key == before.first and one.is_last_check_valid)
    near = tuple(one for one in siblings if one.data_center == known.data_center and one not in first)
    far = tuple(one for one in siblings if one.data_center != known.data_center and one not in first)
    targets = _Targets(
        near=(*first, *near), far=(*far, *_source(known, servers)), regroups=before.first == NO_KEY
    )
    return _plan(known, servers, targets, before)


def plan_for_co_master(failed: InstanceKey, servers: Servers, before: Rounds = NO_ROUNDS) -> Plan:
    """Of the one that is not the cluster's master."""
    known = servers.known(failed)
    return _plan(known, servers, _Targets(near=_source(known, servers)), before)


def plan_for_group_member(failed: InstanceKey, servers: Servers, before: Rounds = NO_ROUNDS) -> Plan:
    """The group elects its primary itself. Secondaries are preferred, as the primary has the writes."""
    known = servers.known(failed)
    members = [
        one
        for one in servers
        if one.key != failed
        and one.replication_group_name == known.replication_group_name
        and one.replication_group_member_state == "ONLINE"
        and one.is_last_check_valid
    ]
    members.sort(
        key=lambda one: (
            one.data_center != known.data_center,
            one.physical_environment != known.physical_environment,
            one.replication_group_member_role == "PRIMARY",
            len(servers.replicas_of(one.key)),
            one.key,
        )
    )
    return _plan(known, servers, _Targets(near=tuple(members)), before)


def _source(failed: Instance, servers: Servers) -> tuple[Instance, ...]:
    return tuple(one for one in servers if one.key == failed.master_key and one.is_last_check_valid)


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


def _check_passes_on(target: Instance, failed: Instance) -> None:
    """The target must apply what it receives. The master's own channel, to a co-master, does not matter."""
    is_partner = (target.master_key, failed.master_key) == (failed.key, target.key)
    is_master = not target.is_replica or is_partner or (target.is_co_master and not target.read_only)
    if is_master or target.is_group_member:
        return
    if target.sql_delay_seconds:
        raise MoveRefusedError(f"{target.key} is a delayed replica")
    if target.applier_state is not ThreadState.RUNNING or target.receiver_state is ThreadState.STOPPED:
        raise MoveRefusedError(f"replication is stopped or broken on {target.key}")


def _preference(sibling: Instance, failed: Instance, servers: Servers) -> tuple[object, ...]:
    return (
        sibling.promotion_rule not in _CANDIDATES,
        sibling.physical_environment != failed.physical_environment,
        sibling.promotion_rule == "prefer_not",
        -len(servers.replicas_of(sibling.key)),
        sibling.key,
    )


def _plan(failed: Instance, servers: Servers, targets: _Targets, before: Rounds) -> Plan:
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
    first = round_.first_of(left, targets.far) if targets.regroups else None
    if first is not None:
        steps.append(first)
    for orphan in left if first is None else ():
        step = round_.move(orphan, (*targets.near, *targets.far))
        if isinstance(step, Step):
            steps.append(step)
        else:
            reasons[orphan.key] = step
    sources = [step.source for step in steps]
    waiting = (f"then the others follow {first.instance}",) if first is not None else ()
    return Plan(
        name="recover",
        subject=failed.key,
        steps=tuple(replace(step, number=number, stage=1) for number, step in enumerate(steps, 1)),
        successor=first.instance if first is not None else max(sources, key=sources.count, default=NO_KEY),
        left_out=dict(sorted(reasons.items())),
        notes=(*waiting, *(f"{key} stays where it is: {why}" for key, why in sorted(reasons.items()))),
    )


def _orphans(failed: Instance, servers: Servers) -> tuple[Instance, ...]:
    """Without the other co-master, which waits for this one, and without members of its group."""

    def is_member(one: Instance) -> bool:
        return one.is_group_member and one.replication_group_name == failed.replication_group_name

    replicas = servers.replicas_of(failed.key)
    return tuple(one for one in replicas if one.key != failed.master_key and not is_member(one))


@dataclass(frozen=True, slots=True)
class _Round:
    failed: Instance
    servers: Servers
    before: Rounds

    def move(self, orphan: Instance, targets: Iterable[Instance]) -> Step | str:
        """To the first that it can follow, or the reasons against all."""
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
            raise MoveRefusedError(f"it could not follow {target.key}: {reason}")
        _check_passes_on(target, self.failed)
        self.servers.check_can_follow(orphan, target, in_place_of=self.failed)
        if uses_gtid(orphan) or self.failed.is_last_check_valid:
            return single_move(orphan, target, self.servers.how(orphan, target))
        return _by_position(orphan, self.failed, target)

    def first_of(self, orphans: Sequence[Instance], targets: Sequence[Instance]) -> Step | None:
        """Move the one that has most, if all others can follow it then."""
        able = list(orphans) if all(map(uses_gtid, orphans)) else []
        while len(able) > 1:
            try:
                chosen = fullest(self.failed, able, self.servers.ignores)
            except MoveRefusedError:
                return None
            others = [one for one in orphans if one.key != chosen.key]
            step = self.move(chosen, targets)
            if isinstance(step, Step) and all(isinstance(self.move(one, (chosen,)), Step) for one in others):
                return step
            able.remove(chosen)
        return None


def _by_position(orphan: Instance, failed: Instance, target: Instance) -> Step:
    """To the source of the dead server, at the place that corresponds to all that the orphan has executed.

    That is known exactly if the dead server wrote nothing between its last two polls and had executed all
    that it had received, and if the orphan has executed its binary log to the end at that time.
    """
    if target.key != failed.master_key:
        raise MoveRefusedError(f"{orphan.key} does not use GTID: its place in {target.key} is unknown")
    stood_still = (
        failed.binlog_coordinates_stale_seconds > 0 and failed.exec_coordinates == failed.read_coordinates
    )
    if not stood_still:
        raise MoveRefusedError(
            f"{orphan.key} does not use GTID, and {failed.key} was writing when it was last polled: the "
            f"place in {target.key} is unknown"
        )
    has_all = orphan.exec_coordinates == orphan.read_coordinates == failed.self_coordinates
    if not has_all or orphan.applier_state is not ThreadState.RUNNING:
        raise MoveRefusedError(
            f"{orphan.key} does not use GTID, and has executed the binary log of {failed.key} up to "
            f"{orphan.exec_coordinates}, and only the place for {failed.self_coordinates} is known"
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
        what=f"replicate from {target.key}, from {failed.exec_coordinates} on",
    )
