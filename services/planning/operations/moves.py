"""Plans that give replicas another source: relocations of one or of many, and what is made of them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import count

from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.planning.compatibility import ReplicationPolicy, uses_gtid
from services.planning.operations.move_checks import MoveRefusedError, Servers, check_co_master, nobody
from services.planning.operations.regrouping import fullest
from services.planning.plan import Plan, Refusal, Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import MoveOptions, Threads

__all__ = ["MOVES", "MoveRequest", "plan_move", "single_move"]

_AT_ONCE = 16
"""So many replicas are moved side by side."""


@dataclass(frozen=True, slots=True)
class MoveRequest:
    """``key`` is the server that the operation names first, ``other`` the second, if there is one."""

    name: str
    key: InstanceKey
    other: InstanceKey = NO_KEY
    pattern: str = ""
    """Of several replicas only those whose ``host:port`` it matches somewhere."""


@dataclass(frozen=True, slots=True)
class _Move:
    replica: Instance
    source: Instance
    kind: StepKind
    required: bool = True
    starts_applier: bool = False
    """Even if it was stopped. The IO thread is always started, which proves that the move works."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Moves:
    """Those of one stage may be made side by side; stages come one after another."""

    stages: tuple[tuple[_Move, ...], ...]
    left_out: tuple[tuple[InstanceKey, str], ...] = ()
    successor: InstanceKey = NO_KEY


def _steps(moves: _Moves) -> Iterator[Step]:
    numbers, stages = count(1), count(1)
    for together in moves.stages:
        batched = [move for move in together if not _runs_alone(move)]
        groups = [batched[begin : begin + _AT_ONCE] for begin in range(0, len(batched), _AT_ONCE)]
        groups += [[move] for move in together if _runs_alone(move)]
        for group in groups:
            stage = next(stages)
            for move in group:
                yield _step(next(numbers), stage, move)


def _runs_alone(move: _Move) -> bool:
    """By position two replicas stop at the same place. Acknowledging replicas reconnect one at a time."""
    reconnects = move.replica.master_key == move.source.key and move.replica.semi_sync_replica_status
    return move.kind is not StepKind.MOVE or reconnects


def _step(number: int, stage: int, move: _Move) -> Step:
    replica, source = move.replica, move.source
    again = replica.master_key == source.key
    return Step(
        number=number,
        stage=stage,
        kind=move.kind,
        instance=replica.key,
        source=source.key,
        source_name=source.unresolved_hostname,
        by_position=move.kind is StepKind.FOLLOW and not uses_gtid(source),
        options=MoveOptions(reconnects=True) if again else MoveOptions(origin=replica.master_key),
        required=move.required,
        threads=Threads.RECEIVER
        if replica.applier_state is ThreadState.STOPPED and not move.starts_applier
        else Threads.DEFAULT,
        what=f"connect to {source.key} again" if again else f"replicate from {source.key}",
        undo="" if again else f"replicate from {replica.master_key} again",
    )


def single_move(replica: Instance, source: Instance, kind: StepKind) -> Step:
    """For a plan of others, which numbers it."""
    return _step(0, 0, _Move(replica, source, kind, required=False))


def _one(servers: Servers, replica: InstanceKey, source: InstanceKey, *, by_gtid: bool = False) -> _Moves:
    moved, to = servers.server(replica), servers.server(source)
    # As in orchestrator, a replica that the request names is started, unless only its SQL thread was stopped.
    starts = moved.receiver_state is ThreadState.STOPPED or bool(moved.last_sql_errno)
    return _Moves(
        stages=((_Move(moved, to, servers.how(moved, to, by_gtid=by_gtid), starts_applier=starts),),)
    )


def _many(
    servers: Servers, replicas: Sequence[Instance], source: Instance, *, by_gtid: bool = False
) -> _Moves:
    """Those that cannot be moved are left out, with the reasons; refused if that leaves none."""
    moves, left_out = list[_Move](), list[tuple[InstanceKey, str]]()
    for replica in replicas:
        if replica.key == source.key:
            continue
        try:
            kind = servers.how(replica, source, by_gtid=by_gtid)
        except MoveRefusedError as error:
            left_out.append((replica.key, str(error)))
        else:
            moves.append(_Move(replica, source, kind, required=False))
    if left_out and not moves:
        raise MoveRefusedError("; ".join(reason for _, reason in left_out))
    return _Moves(stages=(tuple(moves),), left_out=tuple(left_out))


def _relocate(servers: Servers, request: MoveRequest) -> _Moves:
    return _one(servers, request.key, request.other)


def _move_below_gtid(servers: Servers, request: MoveRequest) -> _Moves:
    return _one(servers, request.key, request.other, by_gtid=True)


def _move_up(servers: Servers, request: MoveRequest) -> _Moves:
    return _one(servers, request.key, servers.above(servers.server(request.key)).key)


def _move_below(servers: Servers, request: MoveRequest) -> _Moves:
    replica, sibling = servers.server(request.key), servers.server(request.other)
    if replica.master_key != sibling.master_key:
        raise MoveRefusedError(f"instances are not siblings: {replica.key}, {sibling.key}")
    return _one(servers, replica.key, sibling.key)


def _relocate_replicas(servers: Servers, request: MoveRequest) -> _Moves:
    replicas = servers.replicas_of(request.key, request.pattern)
    return _many(servers, replicas, servers.server(request.other))


def _move_replicas_gtid(servers: Servers, request: MoveRequest) -> _Moves:
    replicas = servers.replicas_of(request.key, request.pattern)
    return _many(servers, replicas, servers.server(request.other), by_gtid=True)


def _repoint_replicas(servers: Servers, request: MoveRequest) -> _Moves:
    return _many(servers, servers.replicas_of(request.key, request.pattern), servers.server(request.key))


def _move_up_replicas(servers: Servers, request: MoveRequest) -> _Moves:
    source = servers.source_of(servers.known(request.key))
    replicas = servers.replicas_of(request.key, request.pattern)
    return _many(servers, replicas, servers.server(source.key))


def _take_siblings(servers: Servers, request: MoveRequest) -> _Moves:
    replica = servers.server(request.key)
    return _many(servers, servers.replicas_of(servers.source_of(replica).key), replica)


def _take_master(servers: Servers, request: MoveRequest) -> _Moves:
    """They change places; the other replicas stay where they are."""
    replica = servers.server(request.key)
    source = servers.source_of(replica)
    if not source.is_replica:
        raise MoveRefusedError(
            f"{source.key} is not a replica: use graceful-master-takeover to replace a master"
        )
    if source.is_co_master:
        raise MoveRefusedError(f"{source.key} is a co-master")
    above = servers.above(replica)
    up = _Move(replica, above, servers.how(replica, above))
    then = servers.with_source(replica, above)  # they are siblings then
    down = _Move(source, replica, then.how(source, then.known(replica.key)))
    return _Moves(stages=((up,), (down,)))


def _make_local_master(servers: Servers, request: MoveRequest) -> _Moves:
    """It takes its siblings, and then follows the source of its source, which may be dead."""
    replica = servers.server(request.key)
    above = servers.above(replica)
    up = _Move(replica, above, servers.how(replica, above))
    siblings = _take_siblings(servers, request)
    return replace(siblings, stages=(*siblings.stages, (up,)))


def _regroup(servers: Servers, request: MoveRequest, *, by_gtid: bool = False) -> _Moves:
    """One replica of a server, which may be dead, becomes the source of the others."""
    replicas = servers.replicas_of(request.key)
    answering = [one for one in replicas if one.is_last_check_valid]
    if not answering:
        raise MoveRefusedError(f"{request.key} has no reachable replica")
    if len(replicas) == 1:
        return _Moves(stages=(), successor=replicas[0].key)
    chosen = fullest(servers.known(request.key), answering, servers.ignores)
    return replace(_many(servers, replicas, chosen, by_gtid=by_gtid), successor=chosen.key)


def _make_co_master(servers: Servers, request: MoveRequest) -> _Moves:
    """Its source, a master, replicates from it too."""
    replica = servers.server(request.key)
    master = servers.server(servers.source_of(replica).key)
    check_co_master(servers, replica, master)
    kind = StepKind.MOVE if master.is_replica else StepKind.FOLLOW
    return _Moves(stages=((_Move(master, replica, kind),),))


Planner = Callable[[Servers, MoveRequest], _Moves]

MOVES: Mapping[str, Planner] = {
    "relocate": _relocate,
    "relocate-below": _relocate,
    "relocate-replicas": _relocate_replicas,
    "repoint": _relocate,
    "repoint-replicas": _repoint_replicas,
    "move-up": _move_up,
    "move-up-replicas": _move_up_replicas,
    "move-below": _move_below,
    "move-below-gtid": _move_below_gtid,
    "move-equivalent": _relocate,
    "move-replicas-gtid": _move_replicas_gtid,
    "regroup-replicas": _regroup,
    "regroup-replicas-gtid": partial(_regroup, by_gtid=True),
    "take-siblings": _take_siblings,
    "take-master": _take_master,
    "make-local-master": _make_local_master,
    "make-co-master": _make_co_master,
}
"""By the name that the API has for it."""


def plan_move(
    request: MoveRequest,
    instances: Iterable[Instance],
    policy: ReplicationPolicy,
    ignores: Callable[[InstanceKey], bool] = nobody,
) -> Plan | Refusal:
    """``ignores``: whether ``PromotionIgnoreHostnameFilters`` has a server."""
    try:
        moves = MOVES[request.name](Servers(instances, policy, ignores), request)
    except MoveRefusedError as error:
        return Refusal.because(str(error))
    errant = [
        f"{one.replica.key} has errant transactions: {one.replica.gtid_errant}"
        for stage in moves.stages
        for one in stage
        if one.replica.gtid_errant
    ]
    steps = tuple(_steps(moves))
    nothing = () if steps else ("no replica has to be moved",)
    return Plan(
        name=request.name,
        subject=request.key,
        steps=steps,
        successor=moves.successor,
        left_out=dict(moves.left_out),
        notes=(*(f"{key} stays where it is: {reason}" for key, reason in moves.left_out), *errant, *nothing),
    )
