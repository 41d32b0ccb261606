"""Plans moves of replicas to other sources, and the topology changes that are built from such moves."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import count

from services.model.addresses import match_nothing
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.planning.compatibility import ReplicationPolicy
from services.planning.plan import Plan, Refusal, Step
from services.planning.relocation.move_checks import MoveRefusedError, Servers, check_co_master
from services.planning.relocation.regrouping import most_advanced_replica
from services.planning.step_kinds import StepKind
from services.planning.step_options import MoveOptions, Threads

_MAX_PARALLEL = 16
"""The maximum number of replicas that are moved in parallel."""


@dataclass(frozen=True, slots=True)
class MoveRequest:
    """A requested move. ``key`` is the first server in the request, and ``other`` the optional second."""

    name: str
    key: InstanceKey
    other: InstanceKey = NO_KEY
    pattern: str = ""
    """A regular expression that selects the replicas to move. It may match any part of ``host:port``."""


@dataclass(frozen=True, slots=True)
class _Move:
    replica: Instance
    source: Instance
    kind: StepKind
    required: bool = True
    starts_applier: bool = False
    """Whether to start a stopped SQL thread. The IO thread is always started, to verify the move."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Moves:
    """Moves grouped into stages. Stages run in order; the moves within a stage can run in parallel."""

    stages: tuple[tuple[_Move, ...], ...]
    left_out: tuple[tuple[InstanceKey, str], ...] = ()
    successor: InstanceKey = NO_KEY


def _numbered_steps(moves: _Moves) -> Iterator[Step]:
    numbers, stages = count(1), count(1)
    for stage_moves in moves.stages:
        batched = [move for move in stage_moves if not _runs_alone(move)]
        groups = [batched[begin : begin + _MAX_PARALLEL] for begin in range(0, len(batched), _MAX_PARALLEL)]
        groups += [[move] for move in stage_moves if _runs_alone(move)]
        for group in groups:
            stage = next(stages)
            for move in group:
                yield _move_step(next(numbers), stage, move)


def _runs_alone(move: _Move) -> bool:
    """Return whether the move needs its own stage: it stops two servers or reconnects a semi-sync replica."""
    reconnects = move.replica.master_key == move.source.key and move.replica.semi_sync_replica_status
    return move.kind is not StepKind.MOVE or reconnects


def _move_step(number: int, stage: int, move: _Move) -> Step:
    replica, source = move.replica, move.source
    reconnects = replica.master_key == source.key
    return Step(
        number=number,
        stage=stage,
        kind=move.kind,
        instance=replica.key,
        source=source.key,
        source_name=source.unresolved_hostname,
        by_position=move.kind is StepKind.FOLLOW and not source.uses_gtid,
        options=MoveOptions(reconnects=True) if reconnects else MoveOptions(origin=replica.master_key),
        required=move.required,
        threads=Threads.RECEIVER
        if replica.applier_state is ThreadState.STOPPED and not move.starts_applier
        else Threads.DEFAULT,
        what=f"reconnect to {source.key}" if reconnects else f"replicate from {source.key}",
        undo="" if reconnects else f"replicate from {replica.master_key} again",
    )


def single_move(replica: Instance, source: Instance, kind: StepKind) -> Step:
    """Create an unnumbered, optional move step for use in another planner's plan."""
    return _move_step(0, 0, _Move(replica, source, kind, required=False))


def _move_one(
    servers: Servers, replica: InstanceKey, source: InstanceKey, *, by_gtid: bool = False
) -> _Moves:
    moved, to = servers.server(replica), servers.server(source)
    # As in orchestrator, an explicitly named replica is started, unless only its SQL thread was stopped.
    starts = moved.receiver_state is ThreadState.STOPPED or bool(moved.last_sql_errno)
    return _Moves(
        stages=((_Move(moved, to, servers.move_kind(moved, to, by_gtid=by_gtid), starts_applier=starts),),)
    )


def _move_many(
    servers: Servers, replicas: Sequence[Instance], source: Instance, *, by_gtid: bool = False
) -> _Moves:
    """Plan moves for several replicas, skipping those that cannot be moved. Refuse if all are skipped."""
    moves, left_out = list[_Move](), list[tuple[InstanceKey, str]]()
    for replica in replicas:
        if replica.key == source.key:
            continue
        try:
            kind = servers.move_kind(replica, source, by_gtid=by_gtid)
        except MoveRefusedError as error:
            left_out.append((replica.key, str(error)))
        else:
            moves.append(_Move(replica, source, kind, required=False))
    if left_out and not moves:
        raise MoveRefusedError("; ".join(reason for _, reason in left_out))
    return _Moves(stages=(tuple(moves),), left_out=tuple(left_out))


def _relocate(servers: Servers, request: MoveRequest, *, by_gtid: bool = False) -> _Moves:
    return _move_one(servers, request.key, request.other, by_gtid=by_gtid)


def _move_up(servers: Servers, request: MoveRequest) -> _Moves:
    return _move_one(servers, request.key, servers.grandparent_of(servers.server(request.key)).key)


def _move_below(servers: Servers, request: MoveRequest) -> _Moves:
    replica, sibling = servers.server(request.key), servers.server(request.other)
    if replica.master_key != sibling.master_key:
        raise MoveRefusedError(f"instances are not siblings: {replica.key}, {sibling.key}")
    return _move_one(servers, replica.key, sibling.key)


def _relocate_replicas(servers: Servers, request: MoveRequest, *, by_gtid: bool = False) -> _Moves:
    replicas = servers.replicas_of(request.key, request.pattern)
    return _move_many(servers, replicas, servers.server(request.other), by_gtid=by_gtid)


def _repoint_replicas(servers: Servers, request: MoveRequest) -> _Moves:
    return _move_many(servers, servers.replicas_of(request.key, request.pattern), servers.server(request.key))


def _move_up_replicas(servers: Servers, request: MoveRequest) -> _Moves:
    source = servers.source_of(servers.known(request.key))
    replicas = servers.replicas_of(request.key, request.pattern)
    return _move_many(servers, replicas, servers.server(source.key))


def _take_siblings(servers: Servers, request: MoveRequest) -> _Moves:
    replica = servers.server(request.key)
    return _move_many(servers, servers.replicas_of(servers.source_of(replica).key), replica)


def _take_master(servers: Servers, request: MoveRequest) -> _Moves:
    """Swap a replica with its source. All other replicas keep their sources."""
    replica = servers.server(request.key)
    source = servers.source_of(replica)
    if not source.is_replica:
        raise MoveRefusedError(
            f"{source.key} is not a replica: use graceful-master-takeover to replace a master"
        )
    if source.is_co_master:
        raise MoveRefusedError(f"{source.key} is a co-master")
    grandparent = servers.grandparent_of(replica)
    up = _Move(replica, grandparent, servers.move_kind(replica, grandparent))
    after_up = servers.with_source(replica, grandparent)  # the replica and its old source become siblings
    down = _Move(source, replica, after_up.move_kind(source, after_up.known(replica.key)))
    return _Moves(stages=((up,), (down,)))


def _make_local_master(servers: Servers, request: MoveRequest) -> _Moves:
    """Make a replica the source of its siblings, then move it up past its own source, which may be dead."""
    replica = servers.server(request.key)
    grandparent = servers.grandparent_of(replica)
    up = _Move(replica, grandparent, servers.move_kind(replica, grandparent))
    siblings = _take_siblings(servers, request)
    return replace(siblings, stages=(*siblings.stages, (up,)))


def _regroup(servers: Servers, request: MoveRequest, *, by_gtid: bool = False) -> _Moves:
    """Make one replica of a server the source of its siblings. The server itself may be dead."""
    replicas = servers.replicas_of(request.key)
    reachable = [replica for replica in replicas if replica.is_last_check_valid]
    if not reachable:
        raise MoveRefusedError(f"{request.key} has no reachable replica")
    if len(replicas) == 1:
        return _Moves(stages=(), successor=replicas[0].key)
    chosen = most_advanced_replica(servers.known(request.key), reachable, servers.ignores)
    return replace(_move_many(servers, replicas, chosen, by_gtid=by_gtid), successor=chosen.key)


def _make_co_master(servers: Servers, request: MoveRequest) -> _Moves:
    """Make a master replicate from one of its own replicas."""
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
    "move-below-gtid": partial(_relocate, by_gtid=True),
    "move-equivalent": _relocate,
    "move-replicas-gtid": partial(_relocate_replicas, by_gtid=True),
    "regroup-replicas": _regroup,
    "regroup-replicas-gtid": partial(_regroup, by_gtid=True),
    "take-siblings": _take_siblings,
    "take-master": _take_master,
    "make-local-master": _make_local_master,
    "make-co-master": _make_co_master,
}
"""The move planners, keyed by API name."""


def plan_move(
    request: MoveRequest,
    instances: Iterable[Instance],
    policy: ReplicationPolicy,
    ignores: Callable[[InstanceKey], bool] = match_nothing,
) -> Plan | Refusal:
    """Plan a move. ``ignores`` returns whether a server matches ``PromotionIgnoreHostnameFilters``."""
    try:
        moves = MOVES[request.name](Servers(instances, policy, ignores), request)
    except MoveRefusedError as error:
        return Refusal.because(error.args[0])
    errant = [
        f"{move.replica.key} has errant transactions: {move.replica.gtid_errant}"
        for stage in moves.stages
        for move in stage
        if move.replica.gtid_errant
    ]
    steps = tuple(_numbered_steps(moves))
    nothing = () if steps else ("no replica needs to be moved",)
    return Plan(
        name=request.name,
        subject=request.key,
        steps=steps,
        successor=moves.successor,
        left_out=dict(moves.left_out),
        notes=(*(f"{key} will not be moved: {reason}" for key, reason in moves.left_out), *errant, *nothing),
    )
