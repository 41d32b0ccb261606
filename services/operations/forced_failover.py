"""A forced takeover of a master that does not answer: it is replaced as a dead one."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from services.analysis import AnalysisCode, ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError, TryAgainError
from services.model.instance import Instance
from services.model.records.recoveries import Recovery
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import rehearse
from services.planning.lost_data import left_ahead
from services.planning.operations.kinds import kind_of
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.plan import Plan, Refusal
from services.recovery.coordinator import Coordinator
from services.recovery.recovery_change import RecoveryRequest

__all__ = ["is_failover", "rehearsed", "replace_dead_master"]

_ATTEMPTS = 5
"""An automatic recovery that is being refused may be running at each attempt."""


def is_failover(request: OperationRequest, master: Instance) -> bool:
    """The command that a refusal names must also work on a master that is read-only or has lost data."""
    takes_no_writes = not master.is_last_check_valid or (
        request.force and (master.read_only or left_ahead(master.membership)[1])
    )
    return kind_of(request.name).is_forced_takeover and takes_no_writes


async def replace_dead_master(
    request: OperationRequest, view: ClusterView, coordinator: Coordinator
) -> OperationResult:
    """Even if others still reach it. Raises ChangeRefusedError."""
    finding = next((one for one in view.findings if one.analyzed_instance_key == request.key), None)
    if finding is None:
        raise ChangeRefusedError(f"{request.key} was not polled often enough yet: try again")
    imposed = replace(finding, analysis=AnalysisCode.DEAD_MASTER, actionable=True, command_hint=request.name)
    recovery = await _recovered(request, view, imposed, coordinator)
    plan = Plan(name=request.name, subject=request.key, successor=recovery.successor_key, steps=())
    return OperationResult(plan=plan, recovery=recovery)


def rehearsed(request: OperationRequest, view: ClusterView, policy: PromotionPolicy) -> OperationResult:
    """What would be done, as far as that is known: a recovery decides once nothing is received any more.

    Raises ChangeRefusedError.
    """
    master = view.instance(request.key)
    if master is None or view.cluster.is_fragment:
        raise ChangeRefusedError(f"cluster {view.cluster.name} is a fragment left by an earlier failover")
    policy = replace(policy, designated=request.other, forced=request.force)
    rehearsal = rehearse(
        view.cluster.id,
        master,
        view.replicas_of(request.key),
        policy,
        view.instances,
        side_replicas=view.side_replicas,
        strays=view.strays,
    )
    found = rehearsal.decided
    if isinstance(found, Refusal):
        raise ChangeRefusedError(str(found))
    stages = sorted({step.stage for step in found.steps})
    steps = (
        replace(step, number=number, stage=1 + stages.index(step.stage))
        for number, step in enumerate(found.steps, 1)
    )
    left = (f"{key} is lost: {why}" for key, why in found.left_out.items())
    plan = Plan(
        name=request.name,
        subject=request.key,
        successor=found.successor,
        steps=tuple(steps),
        loss=rehearsal.loss.at_least,
        notes=(f"{request.key} takes no writes: it is recovered as a dead master", *left, *found.notes),
    )
    return OperationResult(plan=plan)


async def _recovered(
    request: OperationRequest, view: ClusterView, finding: ReplicationAnalysis, coordinator: Coordinator
) -> Recovery:
    wanted = RecoveryRequest(designated=request.other, accept_loss=request.force)
    for _ in range(_ATTEMPTS - 1):
        with suppress(TryAgainError):
            return await coordinator.recover(view, finding, wanted)
    return await coordinator.recover(view, finding, wanted)
