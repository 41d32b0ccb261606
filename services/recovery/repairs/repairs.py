"""Starts repairs: re-pointing orphaned replicas, making a master writable, or adjusting semi-sync replicas.

A repair locks its cluster as an operation does, so a master failover takes precedence. The failover
stops the repair after its current stage, and the repair restarts once the cluster has a master.
"""

from __future__ import annotations

from collections.abc import Iterable

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.analysis.no_recovery_reasons import observe_only_reason
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError
from services.changes.runner import ActiveChange
from services.config import EffectiveSettings
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.durability_policy import is_pending_writable
from services.model.keys import InstanceKey
from services.model.records.cluster_record import WriteState
from services.model.records.recoveries import Recovery
from services.mysql.session import LeaderLease
from services.recovery.recovery_change import RecoveryContext, RecoveryRequest
from services.recovery.repairs.kinds import plan_repair
from services.recovery.repairs.repair_change import (
    MASTER_FIRST,
    RepairChange,
    describe_lost_replicas,
    master_has_failed,
)

_NO_ID = Advice("the cluster has no id yet", is_news=False, kind=AdviceKind.IDENTITY)
_PRIORITIES_SECONDS = 2.0
_PRIORITIES = Advice(
    "waiting for the result of DetectSemiSyncEnforcedQuery on each replica",
    is_news=False,
    kind=AdviceKind.PRIORITIES,
)
"""Priorities are read just after the first poll. Waiting is safe: extra semi-sync replicas block nothing."""
_SWITCH_SECONDS = 3.0
_SWITCH = Advice(
    f"it was set read-only; waiting {_SWITCH_SECONDS:g} s, in case a manual switchover has begun",
    is_news=False,
    kind=AdviceKind.SWITCHOVER,
)


class Repairs:
    """Handles automatic and requested repairs on the leader's event loop."""

    def __init__(self, context: RecoveryContext) -> None:
        self._context, self._runner, self._preconditions = context, context.runner, context.preconditions
        self._left: dict[InstanceKey, str] = {}
        """The replicas that the last attempt could not move, and why. A retry waits until this changes."""

    def start_if_allowed(
        self, view: ClusterView, finding: ReplicationAnalysis, lease: LeaderLease
    ) -> Advice | None:
        """Start a repair, or return why it cannot start. Return None if it is started or running."""
        if self._running(view, finding) is not None:
            return None
        why = self._why_not(view, finding)
        if why is None:
            self._start(view, finding, RecoveryRequest(automatic=True), lease)
        return why

    def _why_not(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        if not view.cluster.id:
            return _NO_ID
        if master_has_failed(view):
            return MASTER_FIRST
        settings = self._runner.settings_of(view)
        why = (
            _durability_policy_reason(view, finding, settings)
            or _disabled_reason(finding, settings)
            or self._preconditions.why_not_repair(view, finding)
            or self._priorities_pending_reason(finding)
            or self._switchover_reason(view, finding)
        )
        if why is not None:
            return why
        if lock := self._runner.locks.preemptible_lock(view.cluster.id):
            return Advice(str(lock), is_news=False, kind=AdviceKind.HELD)
        if not self._runner.locks.is_free(view.cluster.id, RepairChange.state):
            return MASTER_FIRST
        return self._no_work_reason(view, finding)

    def _priorities_pending_reason(self, finding: ReplicationAnalysis) -> Advice | None:
        lasted = self._preconditions.failure_duration(finding.analyzed_instance_key)
        is_early = finding.recovery is RecoveryKind.EXACT_SEMI_SYNC and lasted < _PRIORITIES_SECONDS
        return _PRIORITIES if is_early else None

    def _switchover_reason(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        """Let a switchover script finish: undoing its first step would leave two writable servers."""
        master = view.instance(finding.analyzed_instance_key)
        if master is None or finding.recovery is not RecoveryKind.SET_WRITEABLE:
            return None
        was_set_read_only = master.cluster_record.writes is WriteState.READ_ONLY  # unlike after a restart
        is_early = self._preconditions.failure_duration(master.key) < _SWITCH_SECONDS
        return _SWITCH if was_set_read_only and is_early else None

    def _no_work_reason(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        """Return a reason if there is nothing to do, or only work that the last attempt could not do."""
        key = finding.analyzed_instance_key
        plan = plan_repair(finding, self._runner.settings_of(view), frozenset(), view)
        if plan.steps:
            return observe_only_reason(plan.summary) if self._runner.observes_only else None
        if not plan.left_out or self._runner.observes_only:
            return Advice("there are no replicas left to move", is_news=False, kind=AdviceKind.DONE)
        left = describe_lost_replicas(plan.left_out.items())
        return Advice(left, kind=AdviceKind.LEFT) if self._left.get(key) == left else None

    def _running(self, view: ClusterView, finding: ReplicationAnalysis) -> ActiveChange | None:
        active = self._runner.active(view.cluster.id)
        change = active.change if active is not None else None
        is_same = isinstance(change, RepairChange) and change.subject == finding.analyzed_instance_key
        return active if is_same else None

    def _start(
        self, view: ClusterView, finding: ReplicationAnalysis, request: RecoveryRequest, lease: LeaderLease
    ) -> ActiveChange:
        change = RepairChange(self._context, view, finding, request)

        def on_done(_task: object) -> None:
            if change.left is not None:
                self._left[change.subject] = change.left

        active = change.start(lease)
        active.task.add_done_callback(on_done)
        self._context.detections.report(view, finding, skip_hooks=request.skip_hooks)
        return active

    async def request(
        self, view: ClusterView, finding: ReplicationAnalysis, request: RecoveryRequest, lease: LeaderLease
    ) -> Recovery:
        """Run a requested repair, skipping the automatic preconditions. Raises ChangeRefusedError."""
        if not view.cluster.id:
            raise ChangeRefusedError(str(_NO_ID))
        return await (self._running(view, finding) or self._start(view, finding, request, lease)).result()

    def healthy(self, keys: Iterable[InstanceKey]) -> None:
        for key in keys:
            self._left.pop(key, None)

    def reset(self) -> None:
        """Forget earlier attempts, after a new term starts or an operator acknowledges recoveries."""
        self._left.clear()


def _durability_policy_reason(
    view: ClusterView, finding: ReplicationAnalysis, settings: EffectiveSettings
) -> Advice | None:
    """Return a reason if ``DurabilityPolicy`` covers the repair. It enables semi-sync before writes."""
    master = view.instance(finding.analyzed_instance_key)
    is_included = finding.recovery in (RecoveryKind.LOCKED_SEMI_SYNC, RecoveryKind.EXACT_SEMI_SYNC) or (
        finding.recovery is RecoveryKind.SET_WRITEABLE and master is not None and is_pending_writable(master)
    )
    if settings.DurabilityPolicy == "unmanaged" or not is_included:
        return None
    text = f"this is handled by DurabilityPolicy (OnLastReplicaLost is {settings.OnLastReplicaLost})"
    return Advice(text, is_news=False, kind=AdviceKind.POLICY)


def _disabled_reason(finding: ReplicationAnalysis, settings: EffectiveSettings) -> Advice | None:
    """Return a reason if this repair is disabled. Other kinds have filters, or are detected only if on."""
    is_on = settings.RecoverLockedSemiSyncMaster or settings.EnforceExactSemiSyncReplicas
    if finding.recovery is not RecoveryKind.LOCKED_SEMI_SYNC or is_on:
        return None
    return Advice(
        "RecoverLockedSemiSyncMaster is false",
        "set it to true and reload the configuration",
        kind=AdviceKind.SWITCH,
    )
