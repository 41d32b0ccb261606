"""A requested operation as a value, and its plan for a cluster as it is now. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.operation import PLAN_CHANGED, OperationPlan, OperationRefusal
from services.planning.operations.control import CONTROLS, plan_control
from services.planning.operations.control_subject import ControlPolicy, Subject
from services.planning.operations.move_checks import Servers
from services.planning.operations.moves import MOVES, MoveRequest, plan_move
from services.planning.operations.review import reviewed
from services.planning.operations.takeover import TakeoverPolicy, plan_takeover
from services.planning.rejoin.rejoin import REJOIN, RejoinRules, plan_rejoin, plan_return
from services.planning.semi_sync.policy_changes import DURABILITY_OPERATIONS, Transition, due_plans

__all__ = [
    "FORCED_TAKEOVERS",
    "FORCIBLE",
    "OPERATION_NAMES",
    "TAKEOVERS",
    "OperationPolicy",
    "OperationRequest",
    "plan_operation",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationRequest:
    """``name`` is that of the route: ``stop-replica``."""

    name: str
    key: InstanceKey
    """The server that it is about; of a takeover, the master."""
    other: InstanceKey = NO_KEY
    """The server that it is to follow, or that is to take its place."""
    argument: str = ""
    force: bool = False
    """Do it although a precondition fails that protects others; of a forced takeover: accept a loss."""
    by: str = ""
    """Who requests it, as the audit shows it."""
    plan: str = ""
    """The id of the plan that was confirmed: with another one the operation is refused."""

    is_paused: bool = False
    """Of a durability policy: the cluster's recoveries are switched off."""

    def __str__(self) -> str:
        other = f" {self.other}" if self.other != NO_KEY else ""
        by = f", requested by {self.by}" if self.by else ""
        return f"{self.name} of {self.key}{other}{by}"


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationPolicy:
    takeover: TakeoverPolicy = field(default_factory=TakeoverPolicy)
    control: ControlPolicy = field(default_factory=ControlPolicy)

    @property
    def rejoin(self) -> RejoinRules:
        return RejoinRules(
            queries_account=self.takeover.queries_account,
            is_managed=self.takeover.promotion.durability.is_managed,
        )

    def servers(self, instances: Iterable[Instance]) -> Servers:
        return Servers(instances, self.takeover.replication, self.takeover.promotion.ignores)


Planner = Callable[
    [OperationRequest, Instance, tuple[Instance, ...], OperationPolicy], OperationPlan | OperationRefusal
]


def _takeover(
    request: OperationRequest, master: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> OperationPlan | OperationRefusal:
    if master.key in policy.control.deposed:
        return OperationRefusal(
            f"{master.key} is a deposed master: a takeover would create a second writable server"
        )
    return plan_takeover(
        master, instances, policy.takeover, request.other, name=request.name, argument=request.argument
    )


def _control(
    request: OperationRequest, instance: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> OperationPlan | OperationRefusal:
    subject = Subject(
        instance=instance,
        cluster=instances,
        policy=policy.control,
        argument=request.argument,
        force=request.force,
        successor=next((one for one in instances if one.key == request.other), None),
    )
    return plan_control(request.name, subject)


def _move(
    request: OperationRequest, _instance: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> OperationPlan | OperationRefusal:
    move = MoveRequest(request.name, request.key, request.other, request.argument)
    return plan_move(move, instances, policy.takeover.replication, policy.takeover.promotion.ignores)


def _rejoin(
    request: OperationRequest, instance: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> OperationPlan | OperationRefusal:
    servers = Servers(instances, policy.takeover.replication)
    if instance.key in policy.control.deposed or (instance.read_only and not instance.is_replica):
        return plan_rejoin(instance.key, request.other, servers, policy.rejoin, request.argument)
    if not instance.is_replica or instance.master_key == request.other:
        return OperationRefusal(f"{instance.key} is not a deposed master")
    return plan_return(instance.key, request.other, servers, policy.rejoin, request.argument)


def _if_still_due(
    request: OperationRequest, instance: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> OperationPlan | OperationRefusal:
    """``request.argument`` is the id of a plan of the durability policy."""
    if instance.key in policy.control.deposed:
        return OperationRefusal(f"{instance.key} is a deposed master")
    is_needed = request.name == Transition.HOLD
    durability = replace(policy.takeover.promotion.durability, is_paused=request.is_paused)
    plans = due_plans(instance, instances, durability, is_needed=is_needed)
    due = (one for one in plans if one.id == request.argument)
    return next(due, OperationPlan(name=request.name, subject=request.key, steps=()))


FORCED_TAKEOVERS = frozenset({"force-master-failover", "force-master-takeover"})
TAKEOVERS = FORCED_TAKEOVERS | {"graceful-master-takeover", "graceful-master-takeover-auto"}
_PLANNERS: Mapping[str, Planner] = {
    **dict.fromkeys(TAKEOVERS, _takeover),
    **dict.fromkeys(CONTROLS, _control),
    **dict.fromkeys(MOVES, _move),
    REJOIN: _rejoin,
}
OPERATION_NAMES = frozenset(_PLANNERS) | DURABILITY_OPERATIONS
FORCIBLE = frozenset({*MOVES, "restart-replica", "purge-binary-logs"})
"""These accept ``force``."""
_MAY_BLOCK = CONTROLS.keys() - {"restart-replica"}


def plan_operation(
    request: OperationRequest, instances: tuple[Instance, ...], policy: OperationPolicy
) -> OperationPlan | OperationRefusal:
    """``instances`` are all servers of the cluster, polled just now."""
    instance = next((one for one in instances if one.key == request.key), None)
    if instance is None:
        return OperationRefusal(f"Cannot read instance: {request.key}")
    if request.name in DURABILITY_OPERATIONS:
        return _if_still_due(request, instance, instances, policy)
    planner = _PLANNERS[request.name]
    plan = planner(request, instance, instances, policy)
    if isinstance(plan, OperationPlan):
        plan = reviewed(
            plan, instances, policy.control.deposed, may_block=request.name in _MAY_BLOCK or request.force
        )
    if not isinstance(plan, OperationPlan):
        return plan
    if request.plan and plan.id != request.plan:
        return OperationRefusal(PLAN_CHANGED)
    return replace(plan, checks=_CHECKS[planner])


_CHECKS: Mapping[Planner, tuple[str, ...]] = {
    _takeover: (
        "the new master replicates without errors, lag, delay or filters, and wrote nothing itself",
        "the other replicas that are not downtimed can follow it",
    ),
    _control: ("the server is reachable and in the required state",),
    _move: (
        "each replica can replicate from its new source: its binary log, version, format, filters, server id "
        "and delay allow it, and the place in it is known",
    ),
    _rejoin: ("the new master has all transactions of the old one, and its binary logs what that one lacks",),
}
"""What each planner refuses otherwise."""
