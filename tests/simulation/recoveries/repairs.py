"""Recoveries without a promotion, planned and carried out round by round by the product's own code."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import cast

from services.analysis import ReplicationAnalysis
from services.config import Settings
from services.execution.dead_master import RecoveryResult
from services.execution.environment import Environment
from services.lifecycle.cluster_locks import ClusterLock
from services.lifecycle.cluster_view import ClusterView
from services.planning.move_checks import Servers
from services.planning.operation import OperationPlan
from services.planning.orphans import NO_ROUNDS, Rounds
from services.policies.operations import operation_policy
from services.recovery.repair_kinds import REPAIRS
from services.recovery.repair_run import RepairRequest, RepairRunner, _Progress
from services.topology.keys import InstanceKey

__all__ = ["plan_of_repair", "repair"]


def plan_of_repair(
    view: ClusterView,
    finding: ReplicationAnalysis,
    settings: Settings,
    deposed: frozenset[InstanceKey],
    before: Rounds = NO_ROUNDS,
) -> OperationPlan:
    policy = operation_policy(settings, "").takeover
    servers = Servers(view.instances, policy.replication, policy.ignores)
    planner = REPAIRS[finding.recovery].planner(settings, deposed)
    return planner(finding.analyzed_instance_key, servers, before)


async def repair(
    view: ClusterView,
    finding: ReplicationAnalysis,
    plan: Callable[[ClusterView, Rounds], OperationPlan],
    env: Environment,
    operation: ClusterLock,
    view_again: Callable[[], Awaitable[ClusterView]],
) -> RecoveryResult:
    """As ``RepairRunner.run``, which adds the store and the hooks."""
    request = RepairRequest(
        view=view,
        finding=finding,
        mandate=env.mandate,
        operation=operation,
        view_again=view_again,
        automatic=True,
        skip_hooks=True,
    )
    kind, progress = REPAIRS[finding.recovery], _Progress()
    no_runner = cast(RepairRunner, None)  # the rounds use nothing of it
    await RepairRunner._rounds(no_runner, env, plan, progress, request, repeats=kind.moves_replicas)
    return progress.result(kind)
