"""The Leader actor's entry point for failures. Dispatches each finding to ``failovers`` or ``repairs``.

Clusters are recovered independently and in parallel; ``services.changes`` runs one change at a time in each.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection
from functools import partial
from typing import Protocol

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.analysis.no_recovery_reasons import observe_only_reason
from services.changes.change import ChangeObserver
from services.changes.client_traffic import WITHOUT_PROXY, Clients
from services.changes.cluster_states import State
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError, TryAgainError
from services.changes.runner import ChangeRunner
from services.changes.stale_dump_threads import StaleDumpThreads
from services.changes.witness_checks import Witnesses
from services.config import Settings
from services.host.times import add_seconds, utc_now
from services.model.advice import Advice
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import MASTER_RECOVERY, OPERATION, AnalysisEntry, AuditEntry, Recovery
from services.model.records.registrations import RecoveriesDisabled
from services.model.watched_backend import backend_warning
from services.mysql.session import LeaderLease
from services.policies.polling import login
from services.recovery.cluster_ids import ClusterIds
from services.recovery.failover.failover_change import FailoverContext, resume_failover
from services.recovery.failover.failovers import Failovers
from services.recovery.failover.ready_sessions import PreparedSessions
from services.recovery.failure_detections import Detections
from services.recovery.preconditions import AWAITS_POLL, RECOVERED_CODES, Preconditions
from services.recovery.reason_events import NotRecovered, ReasonEvents
from services.recovery.recovery_change import RecoveryContext, RecoveryRequest
from services.recovery.repairs.kinds import REPAIR_TYPES, replaces_master
from services.recovery.repairs.repair_change import resume_repair
from services.recovery.repairs.repairs import Repairs
from services.recovery.resumption import Resumption
from services.recovery.scheduled_polls import ScheduledPolls
from services.recovery.silent_master.member_views import FailureQuorum
from services.recovery.silent_master.silence import SilenceContext, SilenceObserver
from services.recovery.silent_master.silent_masters import SilentMasters
from services.store.recoveries import RecoveryFilter
from services.store.store import Store

_SUSPEND_SECONDS = 600.0
_EXIT_SECONDS = 15.0


class Observer(ChangeObserver, SilenceObserver, Protocol):
    def identified(self, master: InstanceKey, message: str) -> None:
        """Report that this master's cluster has been assigned an id in the store."""
        ...


class Coordinator:
    """Coordinates all recoveries on the leader's event loop. ``lease`` returns None on a non-leader."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        lease: Callable[[], LeaderLease | None],
        observer: Observer,
        node: tuple[str, str],
        *,
        member_views: FailureQuorum | None = None,
        clients: Clients = WITHOUT_PROXY,
    ) -> None:
        """If ``member_views`` is given, a majority of the raft members must agree that a master is dead."""
        self._member_views = member_views or FailureQuorum.single_node(settings)
        self._store, self._settings = store, settings
        self._lease = lease
        runner = self.runner = ChangeRunner(store, settings, observer, node, clients)
        self._preconditions = Preconditions(settings)
        self._reason_events = ReasonEvents(observer.event)
        self._detections = Detections(store, runner.hooks, settings, node)
        self._cluster_ids = ClusterIds(store, settings, observer.identified, runner.states)
        self._dump_threads = StaleDumpThreads(settings, runner.locks, observer.event)
        self._ready = PreparedSessions(settings, runner.standby)
        self._witnesses = Witnesses(
            store, settings, lease, observer.event, runner.states, restarts=runner.restarts
        )
        self._silent = SilentMasters(
            SilenceContext(store, settings, observer, runner.states, self._witnesses)
        )

        context = RecoveryContext(runner, self._preconditions, self._detections, self._reason_events)
        failover_context = FailoverContext(context, self._member_views, self._ready, self._silent)
        self.resumption = Resumption(
            context,
            {
                MASTER_RECOVERY: partial(resume_failover, failover_context),
                **dict.fromkeys(REPAIR_TYPES, partial(resume_repair, context)),
            },
        )
        self._failovers = Failovers(failover_context, self._cluster_ids, self.resumption)
        self._repairs = Repairs(context)
        self._polls = ScheduledPolls(context)

    @property
    def busy_clusters(self) -> frozenset[str]:
        return self.runner.states.recovering()

    def unstored_detections(self) -> frozenset[InstanceKey]:
        """Return the servers whose failure detection has not been written to the store yet."""
        return self._detections.unstored

    def has_recovery_switches(self, cluster_id: str) -> bool:
        """Return whether the cluster has an id, and the recovery switches have been read from the store."""
        return bool(cluster_id) and self._preconditions.recoveries_enabled is not None

    def may_heal(self, cluster_id: str) -> bool:
        """Return whether the recovery switches allow automatic operations in this cluster."""
        return self._preconditions.is_switched_on(cluster_id)

    def elected(self, *, earlier_for: float = 0.0) -> None:
        """Start a new leader term, discarding the backoffs and refusals of earlier terms.

        For ``earlier_for`` seconds, a hung server may still execute statements from an earlier term.
        """
        self.runner.elected(earlier_for)
        self._preconditions.reset()
        self._reason_events.reset()
        self._member_views.reset()
        self._repairs.reset()

    def acknowledged(self) -> None:
        """Retry blocked recoveries immediately, because an operator has acknowledged recoveries."""
        self._preconditions.clear()
        self._repairs.reset()

    def start_due_recoveries(self, view: ClusterView) -> NotRecovered:
        """Start the cluster's due recoveries without waiting. Return why any others were not started."""
        lease, not_recovered = self._lease(), []
        current = tuple(
            entry for entry in view.findings if not self.runner.is_outdated(view, entry.analyzed_instance_key)
        )
        may_prepare = lease is not None and not self._preconditions.why_not_prepare(view)
        if may_prepare and self.runner.observes_only:
            may_prepare = False
            self._report_silence(view)
        self._silent.watch_if_silent(
            view, may_test=may_prepare and not self.runner.is_outdated(view, view.cluster.master_key)
        )
        for finding in view.findings:
            why = self._try_recover(view, finding) if finding.actionable else None
            if why is None:
                continue
            not_recovered.append((finding.analyzed_instance_key, why))
            if lease is not None:
                self._reason_events.report(view, finding, why)
        if lease is not None:
            self._detections.register_due(view, self._member_views.without_unconfirmed(current))
            if self._failovers.may_start(view) and may_prepare:
                self._ready.open_if_suspect(view, lease)
                self._dump_threads.start_killing(view, lease)
                self._member_views.query_in_advance(view)
        failing = {finding.analyzed_instance_key for finding in view.findings if finding.actionable}
        healthy = {instance.key for instance in view.instances} - failing
        self._preconditions.healthy(healthy)
        silent = {server.key for server in view.instances if server.last_check_outcome.is_timeout}
        self._reason_events.healthy(healthy - silent if self.runner.observes_only else healthy)
        self._member_views.healthy(healthy, view.findings)
        self._repairs.healthy(healthy)
        return tuple(not_recovered)

    def _report_silence(self, view: ClusterView) -> None:
        """Report an unresponsive master under ``ObserveOnly``. A witness test would modify a replica."""
        key, master = view.cluster.master_key, view.instance(view.cluster.master_key)
        finding = next((entry for entry in view.findings if entry.analyzed_instance_key == key), None)
        if master is not None and master.last_check_outcome.is_timeout and finding and not finding.actionable:
            what = "test the master through its replicas, and fail over if none can connect to it"
            self._reason_events.report(view, finding, observe_only_reason(what))

    def _try_recover(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        """Start the recovery, or return why it cannot start. Return None if it is started or running."""
        lease = self._lease()
        if lease is None:
            return self._preconditions.excluded(view, finding)
        why: Advice | None = AWAITS_POLL
        if not self.runner.is_outdated(view, finding.analyzed_instance_key):
            why = self._handler_for(view, finding).start_if_allowed(view, finding, lease)
        if why is not None:
            self._polls.schedule(view, finding, why)
        return why

    def _handler_for(self, view: ClusterView, finding: ReplicationAnalysis) -> Failovers | Repairs:
        """Choose the handler. Forced dead-master codes and unusable live masters also lead to a failover."""
        is_master = finding.analysis in RECOVERED_CODES or replaces_master(view, finding)
        return (
            self._failovers if is_master or finding.recovery is RecoveryKind.LIVING_MASTER else self._repairs
        )

    async def recover_now(
        self,
        view: ClusterView,
        finding: ReplicationAnalysis,
        designated: InstanceKey = NO_KEY,
        *,
        skip_hooks: bool = False,
    ) -> InstanceKey:
        """Run a requested recovery, and return the key of the successor."""
        request = RecoveryRequest(designated=designated, skip_hooks=skip_hooks)
        if self.runner.is_outdated(view, finding.analyzed_instance_key):
            raise TryAgainError("the cluster has just been changed, and has not been polled since")
        began = utc_now()
        try:
            return (await self.recover(view, finding, request)).successor_key
        except TryAgainError:
            raise
        except ChangeRefusedError:
            if finding.recovery is RecoveryKind.LIVING_MASTER and (
                done := await self._recover_after_exit(finding.analyzed_instance_key, request, began)
            ):
                return done.successor_key
            raise

    async def _recover_after_exit(
        self, key: InstanceKey, request: RecoveryRequest, since: str
    ) -> Recovery | None:
        """Replace a master that dies of being closed, as MySQL does when its disk is full."""
        deadline = time.monotonic() + _EXIT_SECONDS
        while time.monotonic() < deadline:
            for run in await self.runner.store.recoveries.page(RecoveryFilter(instance=key), now=since):
                if run.recovery_start_timestamp >= since and run.is_successful:
                    return run  # the automatic failover was first
            view = await self.runner.observer.fresh_view_of(key)
            if (master := view.instance(key)) is None or master.is_last_check_valid:
                break
            is_free = not view.cluster.is_fragment and view.cluster.id not in self.busy_clusters
            for finding in view.findings if is_free else ():
                if finding.recovery is RecoveryKind.DEAD_MASTER and finding.actionable:
                    return await self.recover(view, finding, request)
            await asyncio.sleep(0.2)
        return None

    async def recover(
        self, view: ClusterView, finding: ReplicationAnalysis, request: RecoveryRequest
    ) -> Recovery:
        """Run a requested recovery, skipping the automatic preconditions. Raises ChangeRefusedError."""
        lease = self._lease()
        if lease is None:
            raise ChangeRefusedError("this node is not the leader")
        if not finding.actionable:
            why = "; ".join(finding.reasons)
            raise ChangeRefusedError(
                f"{finding.analysis} of {finding.analyzed_instance_key} is not actionable: {why}"
            )
        if view.cluster.is_fragment:
            raise ChangeRefusedError(f"cluster {view.cluster.name} is a fragment left by an earlier failover")
        failed = view.instance(finding.analyzed_instance_key)
        if failed is not None and failed.holds_backend and failed.key == view.cluster.master_key:
            raise ChangeRefusedError(": ".join(backend_warning(failed)))
        if view.unread:
            unread = ", ".join(map(str, view.unread))
            raise ChangeRefusedError(f"{unread} has not been polled yet: try again in a few seconds")
        return await self._handler_for(view, finding).request(view, finding, request, lease)

    async def cancel(self, uid: str, by: str) -> bool:
        """Cancel an operation before its next step, or a recovery during its ``PreFailoverProcesses``.

        Returns False if there is no such change. Raises StoreError, in which case nothing is cancelled.
        """
        run = self.runner.find_cancellable(uid)
        if run is None:
            return False
        if run.lock.holds[0].state is not State.OPERATING and run.recovery.recovery_type != OPERATION:
            await self._suspend_recoveries(run.recovery.analysis_entry, by)  # or it would restart at once
        if run.is_cancellable:
            run.lock.cancelled_by = by or "an operator"
        return True

    async def _suspend_recoveries(self, failure: AnalysisEntry, by: str) -> None:
        if any(
            switch.cluster_id in ("", failure.cluster_id) for switch in self._preconditions.recoveries_off
        ):
            return
        now, key, registrations = utc_now(), failure.analyzed_instance_key, self._store.registrations
        off = RecoveriesDisabled(
            cluster_id=failure.cluster_id,
            owner=by,
            reason=f"the recovery of {key} was cancelled",
            begins_at=now,
            ends_at=add_seconds(now, _SUSPEND_SECONDS),
        )
        message = f"automatic recoveries of cluster {failure.cluster_name} are disabled{off.details}"
        await registrations.disable_recoveries(
            off, AuditEntry(at=now, type="disable-recoveries", instance=key, message=message)
        )
        self.runner.observer.event("disable-recoveries", message, key, failure.cluster_name)
        await self._preconditions.synchronise(registrations)

    async def stand_by(self, keys: Collection[InstanceKey], failing: Collection[InstanceKey] = ()) -> None:
        """Keep standby connections while this node may recover masters. See `StandbyConnections.keep`."""
        may_recover = (
            self._lease() is not None
            and self._preconditions.recoveries_enabled
            and not self.runner.observes_only
        )
        keys, failing = (keys, failing) if may_recover else ((), ())
        await self.runner.standby.keep(keys, login(self._settings()), failing)

    async def synchronise(self) -> None:
        """Reload the recovery switches from the store. Called periodically. Raises StoreError."""
        await self._preconditions.synchronise(self._store.registrations)

    async def resume_open(self) -> None:
        """Complete or void the changes left open by an earlier term or an interruption. Runs periodically."""
        lease = self._lease()
        if lease is None:
            return
        if self.runner.observes_only:
            await self.synchronise()
            return
        await self.runner.hooks.catch_up(lease.term)
        unfinished = await self._store.unfinished(utc_now())
        self._preconditions.take_over(unfinished.recoveries_off)
        for entry in unfinished.recoveries:
            self.resumption.resume_if_due(entry.recovery, lease)
        await self._witnesses.restore(unfinished.witnesses)  # may block on hung servers

    async def stop(self) -> None:
        """Stop all running work. The next term resumes any unfinished changes."""
        self._polls.stop()
        await self._cluster_ids.stop()
        await self._silent.stop()
        await self._ready.stop()
        await self._dump_threads.stop()
        await self._detections.stop()
        await self.runner.stop()
