"""Handles a forced takeover of an unreachable master by recovering it as a dead master."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial

from services.analysis import AnalysisCode, ReplicationAnalysis
from services.analysis.living_masters import full_disk_remedy
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError, TryAgainError
from services.changes.journal.reply_warning import read_warning
from services.cluster_record.lost_data import replicas_with_lost_data
from services.model.advice import Advice
from services.model.instance import Instance
from services.model.records.recoveries import Recovery
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import rehearse
from services.planning.operations.kinds import kind_of
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.plan import Plan, Refusal
from services.recovery.coordinator import Coordinator
from services.recovery.recovery_change import RecoveryRequest

_ATTEMPTS = 5
"""The number of attempts. Each one may collide with an automatic recovery that is being refused."""


def is_failover(request: OperationRequest, master: Instance) -> bool:
    """Return whether a forced takeover must run as a failover.

    This includes a master that is read-only or has lost data, so that the command named in a refusal works.
    """
    takes_no_writes = (
        not master.is_last_check_valid
        or (request.force and (master.read_only or replicas_with_lost_data(master.cluster_record)[1]))
        or master.awaits_space_to_commit
    )
    return kind_of(request.name).is_forced_takeover and takes_no_writes


async def replace_dead_master(
    request: OperationRequest, view: ClusterView, coordinator: Coordinator
) -> OperationResult:
    """Fail over the master, even if other servers can still reach it. Raises ChangeRefusedError."""
    _refuse_if_disk_is_full(request, view)
    finding = next((entry for entry in view.findings if entry.analyzed_instance_key == request.key), None)
    if finding is None:
        raise ChangeRefusedError(f"{request.key} has not been polled often enough yet: try again")
    imposed = replace(finding, analysis=AnalysisCode.DEAD_MASTER, actionable=True, command_hint=request.name)
    recovery = await _recover_with_retries(request, view, imposed, coordinator)
    warning = await read_warning(coordinator.runner.store, recovery.uid)
    plan = Plan(
        name=request.name, subject=request.key, successor=recovery.successor_key, steps=(), warning=warning
    )
    return OperationResult(plan=plan, recovery=recovery)


def rehearse_forced_failover(
    request: OperationRequest, view: ClusterView, policy: PromotionPolicy
) -> OperationResult:
    """Return the expected plan of a forced failover, or raise ChangeRefusedError.

    The actual failover may differ, because it decides only after the replicas have stopped receiving.
    """
    master = view.instance(request.key)
    if master is None or view.cluster.is_fragment:
        raise ChangeRefusedError(f"cluster {view.cluster.name} is a fragment left by an earlier failover")
    _refuse_if_disk_is_full(request, view)
    policy = replace(policy, designated=request.other, forced=request.force, reopens=True)
    predict = partial(
        rehearse,
        view.cluster.id,
        master,
        view.replicas_of(request.key),
        cluster=view.instances,
        side_replicas=view.side_replicas,
        strays=view.strays,
    )
    rehearsal = predict(policy)
    decision = rehearsal.decided
    if isinstance(decision, Refusal):
        raise ChangeRefusedError(str(decision))
    stages = sorted({step.stage for step in decision.steps})
    steps = (
        replace(step, number=number, stage=1 + stages.index(step.stage))
        for number, step in enumerate(decision.steps, 1)
    )
    lost = (f"{key} is lost: {why}" for key, why in decision.left_out.items())
    refusal = predict(replace(policy, forced=False)).decided if request.force else None
    risks = filter(None, (refusal.reason, refusal.loss)) if isinstance(refusal, Refusal) else ()
    plan = Plan(
        name=request.name,
        subject=request.key,
        successor=decision.successor,
        steps=tuple(steps),
        loss=rehearsal.loss.at_least,
        notes=(
            f"{request.key} accepts no writes, so it is treated as a dead master",
            *(f"at risk: {risk}" for risk in risks),
            *lost,
            *decision.notes,
        ),
    )
    return OperationResult(plan=plan)


def _refuse_if_disk_is_full(request: OperationRequest, view: ClusterView) -> None:
    """Refuse before the fence, which would tear the master's binary log although nobody is promoted."""
    master = view.instance(request.key)
    if master is not None and master.awaits_space_to_commit and not request.force:
        cause = f"the disk of {master.key} is full, so no replica can catch up with it"
        raise ChangeRefusedError(Advice(cause, full_disk_remedy(master.key)))


async def _recover_with_retries(
    request: OperationRequest, view: ClusterView, finding: ReplicationAnalysis, coordinator: Coordinator
) -> Recovery:
    wanted = RecoveryRequest(designated=request.other, is_forced=True, accept_loss=request.force)
    for _ in range(_ATTEMPTS - 1):
        with suppress(TryAgainError):
            return await coordinator.recover(view, finding, wanted)
    return await coordinator.recover(view, finding, wanted)
