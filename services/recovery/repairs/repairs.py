"""Recoveries that promote no server: replicas of a dead server get another source, a master is opened, or
more or fewer replicas acknowledge.

They hold their cluster as an operation does. So the recovery of the cluster's master goes first: it ends a
repair after the stage that runs, and the repair begins again when there is a master.
"""

from __future__ import annotations

from collections.abc import Iterable

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError
from services.changes.reasons import NoRecoveryReason, only_observed
from services.changes.runner import ActiveChange
from services.config import EffectiveSettings
from services.model.durability_policy import awaits_reopening
from services.model.keys import InstanceKey
from services.model.records.recoveries import Recovery
from services.mysql.session import Mandate
from services.recovery.recovery_change import RecoveryContext, RecoveryRequest
from services.recovery.repairs.change import MASTER_FIRST, RepairChange, left_behind, master_has_failed
from services.recovery.repairs.kinds import plan_repair

__all__ = ["Repairs"]

_NO_ID = NoRecoveryReason("identity", "the cluster has no identity yet", is_news=False)
_PRIORITIES_SECONDS = 2.0
_PRIORITIES = NoRecoveryReason(
    "priorities", "waiting for what DetectSemiSyncEnforcedQuery returns on each replica", is_news=False
)
"""A server is classified a moment after its first poll. Nobody waits because too many acknowledge."""


class Repairs:
    """Belongs to the leader's event loop."""

    def __init__(self, context: RecoveryContext) -> None:
        self._context, self._runner, self._preconditions = context, context.runner, context.preconditions
        self._left: dict[InstanceKey, str] = {}
        """What the last attempt could not do, and why: it is not tried again before that changes."""

    def consider(
        self, view: ClusterView, finding: ReplicationAnalysis, mandate: Mandate
    ) -> NoRecoveryReason | None:
        """Begin what is due, or return the reason why not. None also while one runs."""
        if self._running(view, finding) is not None:
            return None
        why = self._why_not(view, finding)
        if why is None:
            self._start(view, finding, RecoveryRequest(automatic=True), mandate)
        return why

    def _why_not(self, view: ClusterView, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        if not view.cluster.id:
            return _NO_ID
        if master_has_failed(view):
            return MASTER_FIRST
        settings = self._runner.settings_of(view)
        why = (
            _left_to_policy(view, finding, settings)
            or _switched_off(finding, settings)
            or self._preconditions.why_not_repair(view, finding)
            or self._awaits_priorities(finding)
        )
        if why is not None:
            return why
        if lock := self._runner.locks.yielding(view.cluster.id):
            return NoRecoveryReason("held", str(lock), is_news=False)
        if not self._runner.locks.is_free(view.cluster.id, RepairChange.state):
            return MASTER_FIRST
        return self._nothing_new(view, finding)

    def _awaits_priorities(self, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        lasted = self._preconditions.lasted_for(finding.analyzed_instance_key)
        is_early = finding.recovery is RecoveryKind.EXACT_SEMI_SYNC and lasted < _PRIORITIES_SECONDS
        return _PRIORITIES if is_early else None

    def _nothing_new(self, view: ClusterView, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        """There is nothing to do, or nothing that the last attempt could not do either."""
        key = finding.analyzed_instance_key
        plan = plan_repair(finding, self._runner.settings_of(view), frozenset(), view)
        if plan.steps:
            return only_observed(plan.summary) if self._runner.observes_only else None
        if not plan.left_out or self._runner.observes_only:
            return NoRecoveryReason("done", "no replica is left to be moved", is_news=False)
        left = left_behind(plan.left_out.items())
        return NoRecoveryReason("left", left) if self._left.get(key) == left else None

    def _running(self, view: ClusterView, finding: ReplicationAnalysis) -> ActiveChange | None:
        active = self._runner.active(view.cluster.id)
        change = active.change if active is not None else None
        return (
            active
            if isinstance(change, RepairChange) and change.subject == finding.analyzed_instance_key
            else None
        )

    def _start(
        self, view: ClusterView, finding: ReplicationAnalysis, request: RecoveryRequest, mandate: Mandate
    ) -> ActiveChange:
        change = RepairChange(self._context, view, finding, request)

        def ended(_task: object) -> None:
            if change.left is not None:
                self._left[change.subject] = change.left

        active = change.start(mandate)
        active.task.add_done_callback(ended)
        self._context.detections.report(view, finding, skip_hooks=request.skip_hooks)
        return active

    async def request(
        self, view: ClusterView, finding: ReplicationAnalysis, request: RecoveryRequest, mandate: Mandate
    ) -> Recovery:
        """Without the preconditions of automatic repairs. Raises ChangeRefusedError."""
        if not view.cluster.id:
            raise ChangeRefusedError(str(_NO_ID))
        return await (self._running(view, finding) or self._start(view, finding, request, mandate)).result()

    def healthy(self, keys: Iterable[InstanceKey]) -> None:
        for key in keys:
            self._left.pop(key, None)

    def reset(self) -> None:
        """A new term, or an operator acknowledged recoveries."""
        self._left.clear()


def _left_to_policy(
    view: ClusterView, finding: ReplicationAnalysis, settings: EffectiveSettings
) -> NoRecoveryReason | None:
    """A managed policy includes these repairs, and enables semi-sync before it makes a master writable."""
    master = view.instance(finding.analyzed_instance_key)
    is_included = finding.recovery in (RecoveryKind.LOCKED_SEMI_SYNC, RecoveryKind.EXACT_SEMI_SYNC) or (
        finding.recovery is RecoveryKind.SET_WRITEABLE and master is not None and awaits_reopening(master)
    )
    if settings.DurabilityPolicy == "unmanaged" or not is_included:
        return None
    text = f"DurabilityPolicy handles it, with OnLastReplicaLost {settings.OnLastReplicaLost}"
    return NoRecoveryReason("policy", text, is_news=False)


def _switched_off(finding: ReplicationAnalysis, settings: EffectiveSettings) -> NoRecoveryReason | None:
    """The other kinds have filters, or are found only if they are switched on."""
    is_on = settings.RecoverLockedSemiSyncMaster or settings.EnforceExactSemiSyncReplicas
    if finding.recovery is not RecoveryKind.LOCKED_SEMI_SYNC or is_on:
        return None
    return NoRecoveryReason(
        "switch", "RecoverLockedSemiSyncMaster is false", "set it to true and reload the configuration"
    )
