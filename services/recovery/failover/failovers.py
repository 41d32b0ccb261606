"""Starts failovers, and lets a recovery request join a failover that is already running."""

from __future__ import annotations

from services.analysis import ReplicationAnalysis
from services.analysis.no_recovery_reasons import observe_only_reason
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError, TryAgainError
from services.changes.runner import ActiveChange
from services.model.advice import Advice
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import MASTER_RECOVERY, Recovery
from services.mysql.session import LeaderLease
from services.planning.failover.rehearsal import rehearse
from services.planning.plan import Refusal
from services.policies.recovery import promotion_policy
from services.recovery.cluster_ids import ClusterIds, NoClusterIdError
from services.recovery.failover.failover_change import Failover, FailoverContext
from services.recovery.recovery_change import RecoveryRequest
from services.recovery.resumption import Resumption

_ATTEMPTS = 3


class Failovers:
    """Handles automatic and requested failovers on the leader's event loop."""

    def __init__(self, context: FailoverContext, cluster_ids: ClusterIds, resumption: Resumption) -> None:
        self._context, self._runner = context, context.recovery.runner
        self._cluster_ids = cluster_ids
        self._resumption = resumption

    def may_start(self, view: ClusterView) -> bool:
        """Return whether the cluster is free for a failover. A cluster without an id always is."""
        return not view.cluster.id or self._runner.locks.is_free(view.cluster.id, Failover.state)

    def start_if_allowed(
        self, view: ClusterView, finding: ReplicationAnalysis, lease: LeaderLease
    ) -> Advice | None:
        """Start a failover, or return why it cannot start. Return None if it is started or running."""
        context, locks, key = self._context, self._runner.locks, finding.analyzed_instance_key
        preconditions = context.recovery.preconditions
        preconditions.seen(key)
        if locks.preemptible_lock(view.cluster.id) is None and not self.may_start(view):
            return None
        why = (
            preconditions.why_not(view, finding)
            or context.member_views.why_not(finding)
            or self._cluster_ids.why_not(view)
            or self._observe_only_reason(view, key)
            or context.silent.why_not(view, key)
            or locks.preempt(view.cluster.id, key)
            or context.silent.why_test_first(view, key)
        )
        if why is None:
            preconditions.begun(finding)
            Failover(context, view, finding, RecoveryRequest(automatic=True), lease).start(lease)
        return why

    def _observe_only_reason(self, view: ClusterView, key: InstanceKey) -> Advice | None:
        if not self._runner.observes_only:
            return None
        master = view.instance(key) or Instance(key=key)
        policy = promotion_policy(self._runner.settings_of(view))
        decided = rehearse(
            view.cluster.id, master, view.replicas_of(key), policy, view.instances, strays=view.strays
        ).decided
        if isinstance(decided, Refusal):
            return observe_only_reason(f"refuse the failover: {decided}")
        return observe_only_reason(f"promote {decided.successor}")

    async def request(
        self, view: ClusterView, finding: ReplicationAnalysis, request: RecoveryRequest, lease: LeaderLease
    ) -> Recovery:
        """Run a requested failover, skipping the automatic preconditions. Raises ChangeRefusedError."""
        if not view.cluster.id:
            try:
                view = await self._cluster_ids.identify(view)
            except NoClusterIdError as error:
                raise ChangeRefusedError(str(error)) from None
        for _ in range(_ATTEMPTS):  # a witness test can begin while the store is read
            await self._context.silent.wait_for_witness_test(view.cluster.id)
            if request.accept_loss:
                await self._resumption.resume_now(view.cluster.id, lease)
            if not self._context.silent.is_testing(view.cluster.id):
                break
        active = self._runner.active(view.cluster.id)
        if active is None or active.lock.yields_to_failover:
            active = Failover(self._context, view, finding, request, lease).start(lease)
            self._context.recovery.detections.report(view, finding, skip_hooks=request.skip_hooks)
        if isinstance(active.change, Failover) and active.change.request == request:
            return await active.result()
        return await self._join(active, view, request)

    async def _join(self, active: ActiveChange, view: ClusterView, request: RecoveryRequest) -> Recovery:
        """Wait for a running recovery with other parameters, and return it if it satisfies the request."""
        cluster, key = view.cluster, view.cluster.master_key
        text = "another recovery of this cluster is running; waiting for it to finish"
        if request.accept_loss:
            text = "a recovery of this cluster is already running; it is now allowed to lose transactions"
            self._context.forced[cluster.id] = request.designated
        self._runner.observer.event("recovery", f"recover {key}: {text}", key, cluster.name)
        try:
            ended = await active.result()
        except ChangeRefusedError as error:
            raise TryAgainError(f"the recovery that was running did not promote a server: {error}") from None
        finally:
            if request.accept_loss:
                self._context.forced.pop(cluster.id, None)
        promoted = ended.successor_key
        if ended.type != MASTER_RECOVERY or promoted == NO_KEY:
            text, why = "the recovery that was running did not promote a server", "; ".join(ended.all_errors)
            raise TryAgainError(f"{text}: {why}" if why else text)
        if request.designated not in (NO_KEY, promoted):
            raise ChangeRefusedError(
                f"{promoted} was promoted, not {request.designated}, by a recovery that was already running"
            )
        return ended
