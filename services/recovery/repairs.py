"""Recoveries that promote no server: replicas of a dead server get another source, a master is opened, or
more or fewer replicas acknowledge.

They hold their cluster as an operation does. So the recovery of the cluster's master goes first: it ends a
repair after the stage that runs, and the repair begins again when there is a master.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial

import structlog

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.config import Settings, settings_for
from services.execution.errors import ExecutionError
from services.lifecycle.cluster_locks import ClusterHeldError, ClusterLocks
from services.lifecycle.cluster_view import ClusterView, FreshViews
from services.lifecycle.reasons import WhyNot
from services.mysql.session import Mandate, MandateOverError
from services.planning.move_checks import Servers
from services.planning.operation import OperationPlan
from services.planning.orphans import NO_ROUNDS
from services.policies.operations import operation_policy
from services.recovery.detections import Detections
from services.recovery.preconditions import Preconditions
from services.recovery.recovery_run import RecoveryRefusedError
from services.recovery.repair_kinds import REPAIRS, Repair, replaces_master
from services.recovery.repair_run import RepairRequest, RepairRunner, left_behind
from services.recovery.start_queue import StartQueue, Urgency
from services.store.errors import StoreError
from services.topology.keys import NO_KEY, InstanceKey

__all__ = ["Repairs"]

_MASTER_FIRST = WhyNot("master", "the recovery of the cluster's master goes first", is_news=False)
_NO_ID = WhyNot("identity", "the cluster has no identity yet", is_news=False)
_PRIORITIES_SECONDS = 2.0
_PRIORITIES = WhyNot(
    "priorities", "waiting for what DetectSemiSyncEnforcedQuery returns on each replica", is_news=False
)
"""A server is classified a moment after its first poll. Nobody waits because too many acknowledge."""
_log = structlog.get_logger(__name__)


class Repairs:
    """Belongs to the leader's event loop."""

    def __init__(
        self,
        settings: Callable[[], Settings],
        views: FreshViews,
        runner: RepairRunner,
        *,
        operations: ClusterLocks,
        preconditions: Preconditions,
        detections: Detections,
        turns: StartQueue,
    ) -> None:
        self._turns = turns
        self._settings = settings
        self._views = views
        self._runner = runner
        self._operations = operations
        self._preconditions = preconditions
        self._detections = detections
        self._running: dict[str, tuple[InstanceKey, asyncio.Task[InstanceKey]]] = {}
        self._left: dict[InstanceKey, str] = {}
        """What the last attempt could not do, and why: it is not tried again before that changes."""

    def consider(self, view: ClusterView, finding: ReplicationAnalysis, mandate: Mandate) -> WhyNot | None:
        """Begin what is due, or return the reason why not. None also while one runs."""
        key = finding.analyzed_instance_key
        if self._running.get(view.cluster.id, (NO_KEY,))[0] == key:
            return None
        why = self._why_not(view, finding)
        if why is None:
            self._start(view, finding, mandate, automatic=True, skip_hooks=False)
        return why

    def _why_not(self, view: ClusterView, finding: ReplicationAnalysis) -> WhyNot | None:
        if not view.cluster.id:
            return _NO_ID
        if _master_has_failed(view):
            return _MASTER_FIRST
        settings = settings_for(self._settings(), view.cluster.name, view.cluster.alias)
        why = (
            _switched_off(finding, settings)
            or self._preconditions.why_not_repair(view, finding)
            or self._awaits_priorities(finding)
        )
        if why is not None:
            return why
        operation = self._operations.on(view.cluster.id)
        if operation is not None:
            return WhyNot("held", str(operation), is_news=False)
        if not self._operations.may_hold(view.cluster.id):
            return _MASTER_FIRST
        return self._nothing_new(view, finding)

    def _awaits_priorities(self, finding: ReplicationAnalysis) -> WhyNot | None:
        lasted = self._preconditions.lasted_for(finding.analyzed_instance_key)
        is_early = finding.recovery is RecoveryKind.EXACT_SEMI_SYNC and lasted < _PRIORITIES_SECONDS
        return _PRIORITIES if is_early else None

    def _nothing_new(self, view: ClusterView, finding: ReplicationAnalysis) -> WhyNot | None:
        """There is nothing to do, or nothing that the last attempt could not do either."""
        key = finding.analyzed_instance_key
        settings = settings_for(self._settings(), view.cluster.name, view.cluster.alias)
        policy = operation_policy(settings, "").takeover
        servers = Servers(view.instances, policy.replication, policy.ignores)
        plan: OperationPlan = _repair_of(finding).planner(settings, frozenset())(key, servers, NO_ROUNDS)
        if plan.steps:
            return None
        if not plan.left_out:
            return WhyNot("done", "no replica is left to be moved", is_news=False)
        left = left_behind(plan.left_out)
        return WhyNot("left", left) if self._left.get(key) == left else None

    def _start(
        self,
        view: ClusterView,
        finding: ReplicationAnalysis,
        mandate: Mandate,
        *,
        automatic: bool,
        skip_hooks: bool,
    ) -> asyncio.Task[InstanceKey]:
        key, cluster = finding.analyzed_instance_key, view.cluster.id
        self._detections.report(view, finding, skip_hooks=skip_hooks)
        repair = partial(self._repair, view, finding, mandate, automatic=automatic, skip_hooks=skip_hooks)
        task = asyncio.ensure_future(self._in_turn(repair) if automatic else repair())
        self._running[cluster] = key, task

        def ended(done: asyncio.Task[InstanceKey]) -> None:
            del self._running[cluster]
            error = None if done.cancelled() else done.exception()
            if error is not None and automatic:
                _log.info("recovery not done", cluster=view.cluster.name, reason=str(error))

        task.add_done_callback(ended)
        return task

    async def _in_turn(self, repair: Callable[[], Awaitable[InstanceKey]]) -> InstanceKey:
        async with self._turns.take(lambda: Urgency.NO_PROMOTION):
            return await repair()

    async def _repair(
        self,
        view: ClusterView,
        finding: ReplicationAnalysis,
        mandate: Mandate,
        *,
        automatic: bool,
        skip_hooks: bool,
    ) -> InstanceKey:
        key = finding.analyzed_instance_key
        try:
            with self._operations.hold(view.cluster.id, f"the recovery of {key}") as operation:
                polled = tuple(one.key for one in view.instances)
                view = await self._views.fresh_view_of(key, polled)
                request = RepairRequest(
                    view=view,
                    finding=_still(view, finding),
                    mandate=mandate,
                    operation=operation,
                    view_again=lambda: self._views.fresh_view_of(key, polled),
                    automatic=automatic,
                    skip_hooks=skip_hooks,
                )
                result = await self._runner.run(request)
        except ClusterHeldError as error:
            raise RecoveryRefusedError(str(error)) from None
        self._left[key] = left_behind(result.lost.items())
        if not result.succeeded:
            raise RecoveryRefusedError("; ".join(result.errors) or self._left[key])
        return result.successor

    async def repair_now(
        self, view: ClusterView, finding: ReplicationAnalysis, mandate: Mandate, *, skip_hooks: bool
    ) -> InstanceKey:
        """On request: without the preconditions of automatic ones. Returns the server that takes over.

        Raises RecoveryRefusedError.
        """
        if not view.cluster.id:
            raise RecoveryRefusedError(str(_NO_ID))
        key, task = self._running.get(view.cluster.id, (NO_KEY, None))
        if task is None or key != finding.analyzed_instance_key:
            task = self._start(view, finding, mandate, automatic=False, skip_hooks=skip_hooks)
        try:
            return await asyncio.shield(task)
        except (ExecutionError, MandateOverError, StoreError) as error:
            interrupted = f"it was interrupted and will be completed or put back: {error}"
            raise RecoveryRefusedError(interrupted) from None

    def healthy(self, keys: Iterable[InstanceKey]) -> None:
        for key in keys:
            self._left.pop(key, None)

    def reset(self) -> None:
        """A new term, or an operator acknowledged recoveries."""
        self._left.clear()

    async def stop(self) -> None:
        """What is open is resumed by the next term."""
        tasks = [task for _, task in self._running.values()]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=2.0)


def _repair_of(finding: ReplicationAnalysis) -> Repair:
    return REPAIRS[finding.recovery]


def _switched_off(finding: ReplicationAnalysis, settings: Settings) -> WhyNot | None:
    """The other kinds have filters, or are found only if they are switched on."""
    is_on = settings.RecoverLockedSemiSyncMaster or settings.EnforceExactSemiSyncReplicas
    if finding.recovery is not RecoveryKind.LOCKED_SEMI_SYNC or is_on:
        return None
    return WhyNot(
        "switch", "RecoverLockedSemiSyncMaster is false", "set it to true and reload the configuration"
    )


def _master_has_failed(view: ClusterView) -> bool:
    """Also if co-masters swapped roles so recently that the read-only one is still recorded as the master."""
    master = view.instance(view.cluster.master_key)
    is_passive = master is not None and master.read_only
    return any(
        replaces_master(view, one)
        or (is_passive and one.recovery is RecoveryKind.DEAD_CO_MASTER and not one.is_read_only)
        for one in view.findings
        if one.actionable
    )


def _still(view: ClusterView, finding: ReplicationAnalysis) -> ReplicationAnalysis:
    """The same failure as it is seen now."""
    key = finding.analyzed_instance_key
    if _master_has_failed(view):
        raise RecoveryRefusedError(str(_MASTER_FIRST))
    for one in view.findings:
        if one.analyzed_instance_key == key and one.actionable and one.recovery is finding.recovery:
            return one
    raise RecoveryRefusedError(f"{finding.analysis} of {key} is over")
