"""Defines how each kind of operation is planned, rolled back and resumed, and which hooks it runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto

from services.model.instance import Instance
from services.planning.control_subject import Subject
from services.planning.operations.control import CONTROLS, plan_control
from services.planning.operations.request import OperationPolicy, OperationRequest
from services.planning.operations.retirement import RETIRE, plan_retirement
from services.planning.operations.review import review_logins, review_plan
from services.planning.operations.takeover import plan_takeover
from services.planning.plan import PLAN_CHANGED, Plan, Refusal
from services.planning.rejoin.rebuild import REBUILD
from services.planning.rejoin.refetch import needs_refetch, plan_refetch
from services.planning.rejoin.rejoin import REJOIN, plan_rejoin, plan_replica_rejoin
from services.planning.rejoin.rewind import REWIND
from services.planning.relocation.move_checks import Servers
from services.planning.relocation.moves import MOVES, MoveRequest, plan_move
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.semi_sync.transitions import Transition

Planner = Callable[[OperationRequest, Instance, tuple[Instance, ...], OperationPolicy], Plan | Refusal]


class Hooks(Enum):
    NONE = auto()
    GRACEFUL_TAKEOVER = auto()
    FORCED_TAKEOVER = auto()
    TAKE_MASTER = auto()
    REBUILD = auto()


class Driver(Enum):
    """The component that executes an operation and resumes it after an interruption."""

    OPERATION = auto()
    REBUILD = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationKind:
    planner: Planner | None = None
    """The planning function, or None if the driver plans the operation itself."""
    checks: tuple[str, ...] = ()
    """The preconditions that the planner verifies, as listed in a dry run."""
    hooks: Hooks = Hooks.NONE
    driver: Driver = Driver.OPERATION
    is_policy_change: bool = False
    """Whether a durability policy made the plan. It is safe to stop after any step, so it is not reviewed or
    rolled back. After an interruption, only steps in progress are completed, and the policy plans again."""
    is_reviewed: bool = True
    """Whether `review_plan` judges the effect on commits. It knows nothing of a durability policy."""
    accepts_force: bool = False
    may_block_commits: bool = False
    """Whether the plan only warns about blocking semi-sync commits, because the user asked for the change."""
    chooses_successor: bool = False
    """Whether the takeover picks the best replica when the request does not name one."""
    restores_channel: bool = False
    """Whether the server gets the channel settings that its successor had before being promoted."""
    makes_writable: bool | None = None
    """Whether the command makes its server writable or read-only. The cluster record takes it as a fact."""

    @property
    def is_takeover(self) -> bool:
        return self.hooks in (Hooks.GRACEFUL_TAKEOVER, Hooks.FORCED_TAKEOVER)

    @property
    def is_forced_takeover(self) -> bool:
        return self.hooks is Hooks.FORCED_TAKEOVER


def _takeover_plan(
    request: OperationRequest, master: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> Plan | Refusal:
    if master.key in policy.control.deposed:
        return Refusal.because(
            f"{master.key} is a deposed master: a takeover would create a second writable server"
        )
    takeover = replace(policy.takeover, accepts_loss=request.force)
    return plan_takeover(
        master, instances, takeover, request.other, name=request.name, argument=request.argument
    )


def _control_plan(
    request: OperationRequest, instance: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> Plan | Refusal:
    subject = Subject(
        instance=instance,
        cluster=instances,
        policy=policy.control,
        argument=request.argument,
        force=request.force,
        successor=next((server for server in instances if server.key == request.other), None),
    )
    return plan_control(request.name, subject)


def _move_plan(
    request: OperationRequest, _instance: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> Plan | Refusal:
    move = MoveRequest(request.name, request.key, request.other, request.argument)
    return plan_move(move, instances, policy.takeover.replication, policy.takeover.promotion.ignores)


def _rejoin_plan(
    request: OperationRequest, instance: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> Plan | Refusal:
    servers = Servers(instances, policy.takeover.replication)
    if instance.key in policy.control.deposed or (instance.read_only and not instance.is_replica):
        return plan_rejoin(instance.key, request.other, servers, policy.rejoin, request.argument)
    master = next((server for server in instances if server.key == request.other), None)
    if master is not None and needs_refetch(instance, master):
        return plan_refetch(instance, master, servers)
    if not instance.is_replica or instance.master_key == request.other:
        return Refusal.because(f"{instance.key} is not a deposed master")
    return plan_replica_rejoin(instance.key, request.other, servers, policy.rejoin, request.argument)


def _retirement_plan(
    request: OperationRequest, instance: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> Plan | Refusal:
    master = next((server for server in instances if server.key == request.other), None)
    if master is None:
        return Refusal.because(f"the master of {instance.key} is unknown: use forget to remove it")
    promotion = policy.takeover.promotion
    durability = replace(promotion.durability, is_paused=request.is_paused)
    return plan_retirement(instance, master, instances, replace(promotion, durability=durability))


def _policy_change_plan(
    request: OperationRequest, instance: Instance, instances: tuple[Instance, ...], policy: OperationPolicy
) -> Plan | Refusal:
    """Return the policy's plan with the id ``request.argument``, or an empty plan if it is not due."""
    if instance.key in policy.control.deposed:
        return Refusal.because(f"{instance.key} is a deposed master")
    is_needed = request.name == Transition.HOLD
    durability = replace(policy.takeover.promotion.durability, is_paused=request.is_paused)
    plans = due_plans(
        instance, instances, durability, is_needed=is_needed, repairs_read_only=policy.repairs_read_only
    )
    due = (plan for plan in plans if plan.id == request.argument)
    return next(due, Plan(name=request.name, subject=request.key, steps=()))


_TAKEOVER = OperationKind(
    planner=_takeover_plan,
    checks=(
        "the new master replicates without errors, lag, delay or filters, and has no errant transactions",
        "all other replicas that are not downtimed can replicate from the new master",
    ),
    hooks=Hooks.GRACEFUL_TAKEOVER,
)
_CONTROL = OperationKind(
    planner=_control_plan,
    checks=("the server is reachable and in the required state",),
    may_block_commits=True,
)
_MOVE = OperationKind(
    planner=_move_plan,
    checks=(
        "each replica can replicate from its new source: binary logging, version, format, filters, server id "
        "and delay are compatible, and the start position is known",
    ),
    accepts_force=True,
)
_POLICY_CHANGE = OperationKind(planner=_policy_change_plan, is_policy_change=True)
_NO_OPERATION = OperationKind()

OPERATION_KINDS: Mapping[str, OperationKind] = {
    "graceful-master-takeover": _TAKEOVER,
    "graceful-master-takeover-auto": replace(_TAKEOVER, chooses_successor=True),
    "force-master-takeover": replace(_TAKEOVER, hooks=Hooks.FORCED_TAKEOVER),
    "force-master-failover": replace(_TAKEOVER, hooks=Hooks.FORCED_TAKEOVER, chooses_successor=True),
    **dict.fromkeys(CONTROLS, _CONTROL),
    "restart-replica": replace(_CONTROL, accepts_force=True, may_block_commits=False),
    "set-read-only": replace(_CONTROL, makes_writable=False),
    "set-writeable": replace(_CONTROL, makes_writable=True),
    "promote-standby": replace(_CONTROL, accepts_force=True, makes_writable=True),
    "purge-binary-logs": replace(_CONTROL, accepts_force=True),
    **dict.fromkeys(MOVES, _MOVE),
    "take-master": replace(_MOVE, hooks=Hooks.TAKE_MASTER),
    **dict.fromkeys((transition.value for transition in Transition), _POLICY_CHANGE),
    REJOIN: OperationKind(
        planner=_rejoin_plan,
        checks=("the new master has all transactions of the old master, and the binary logs that it needs",),
        restores_channel=True,
    ),
    RETIRE: OperationKind(
        planner=_retirement_plan,
        checks=("it has no replicas, and the master is writable and can commit without it",),
        is_reviewed=False,
    ),
    REBUILD: OperationKind(hooks=Hooks.REBUILD, driver=Driver.REBUILD),
    REWIND: OperationKind(driver=Driver.REBUILD),
}
"""The operation kinds, keyed by API name. The store uses the same name as the operation's type."""
TAKEOVERS = frozenset(name for name, kind in OPERATION_KINDS.items() if kind.is_takeover)


def kind_of(name: str) -> OperationKind:
    """Return the kind of an operation, or the defaults for the name of a failover or a repair."""
    return OPERATION_KINDS.get(name, _NO_OPERATION)


def names_run_by(driver: Driver) -> tuple[str, ...]:
    """Return the names of the operations that this driver executes."""
    return tuple(name for name, kind in OPERATION_KINDS.items() if kind.driver is driver)


def plan_operation(
    request: OperationRequest, instances: tuple[Instance, ...], policy: OperationPolicy
) -> Plan | Refusal:
    """Plan a requested operation. ``instances`` must be all servers of the cluster, freshly polled."""
    instance = next((server for server in instances if server.key == request.key), None)
    if instance is None:
        return Refusal.because(f"Cannot read instance: {request.key}")
    kind = OPERATION_KINDS[request.name]
    assert kind.planner is not None, f"{request.name} is planned by its driver"
    plan = kind.planner(request, instance, instances, policy)
    if kind.is_policy_change or isinstance(plan, Refusal):
        return plan
    if kind.is_reviewed:
        may_block = kind.may_block_commits or request.force
        plan = review_plan(plan, instances, policy.control.deposed, may_block=may_block)
    if isinstance(plan, Plan):
        is_insisted = kind.may_block_commits or kind.is_forced_takeover or request.force
        plan = review_logins(plan, instances, is_insisted=is_insisted)
    if isinstance(plan, Refusal):
        return plan
    if request.plan and plan.id != request.plan:
        return Refusal.because(PLAN_CHANGED)
    return replace(plan, checks=kind.checks)
