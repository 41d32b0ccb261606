"""Decides when a finding becomes a recovery, and runs it: one at a time for each cluster.

Clusters are independent and recovered side by side. What is being done about one is in ``cluster_states``;
the store enforces the same across processes and restarts.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol

import structlog

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.config import Settings, settings_for
from services.execution.clients import WITHOUT_PROXY, Clients
from services.execution.errors import ExecutionError
from services.execution.store_journal import note_after_the_end
from services.lifecycle.cluster_locks import ClusterLock, ClusterLocks
from services.lifecycle.cluster_states import ClusterStates, Hold, State, name_of
from services.lifecycle.cluster_view import ClusterView, FreshViews
from services.lifecycle.hook_stops import Cancellations
from services.lifecycle.hooks import RecoveryHooks
from services.lifecycle.reasons import WhyNot
from services.mysql.session import Mandate, MandateOverError
from services.policies.recovery import hook_policy
from services.publish.hooks import HookRunner
from services.recovery.cluster_ids import ClusterIds, NoClusterIdError
from services.recovery.detections import Detections
from services.recovery.member_views import MemberViews
from services.recovery.pre_failover import PreFailover
from services.recovery.preconditions import AWAITS_POLL, RECOVERED_CODES, Preconditions
from services.recovery.ready_sessions import ReadySessions
from services.recovery.reason_events import NotRecovered, ReasonEvents
from services.recovery.recovery_run import (
    Attempt,
    RecoveryObserver,
    RecoveryRefusedError,
    RecoveryRequest,
    RecoveryRunner,
)
from services.recovery.repair_kinds import REPAIR_TYPES, replaces_master
from services.recovery.repair_run import RepairRunner
from services.recovery.repairs import Repairs
from services.recovery.silence import SilenceContext, SilenceObserver
from services.recovery.silent_masters import SilentMasters
from services.recovery.stale_dump_threads import StaleDumpThreads
from services.recovery.start_queue import StartQueue, urgency_of
from services.recovery.witnesses import Witnesses
from services.store.errors import StoreError
from services.store.journal import OpenRecovery
from services.store.store import Store
from services.store.times import shifted, utc_now
from services.topology.keys import NO_KEY, InstanceKey
from services.topology.records import MASTER_RECOVERY, AuditEntry
from services.topology.registration_records import RecoveriesOff

__all__ = ["Coordinator", "Observer", "RecoveryRefusedError", "TryAgainError"]

_POLL_PAUSE_SECONDS = (0.02, 1.0)
"""The shortest and the longest pause between polls of a failure that is held down."""
_OFF_SECONDS = 600.0
"""After a recovery was cancelled."""

_log = structlog.get_logger(__name__)


class TryAgainError(RecoveryRefusedError):
    """Another recovery of the cluster ended without a promotion: poll the cluster and try again."""


class Observer(RecoveryObserver, FreshViews, SilenceObserver, Protocol):
    """Receives what happens: the leader actor passes it on."""

    def poll_again(self, key: InstanceKey) -> None:
        """Poll this server and its replicas now, and have the result considered."""
        ...

    def identified(self, master: InstanceKey, message: str) -> None:
        """The cluster of this master now has an id in the store."""
        ...


@dataclass(frozen=True, slots=True)
class _Running:
    """The task of a running recovery. ``request`` is None if it resumes an earlier one."""

    task: asyncio.Task[InstanceKey]
    request: RecoveryRequest | None


ResumeOperation = Callable[[OpenRecovery, Mandate], Awaitable[None]]


async def _cannot_resume(found: OpenRecovery, _mandate: Mandate) -> None:
    raise RecoveryRefusedError(f"nothing here can resume {found.recovery.type}")


class Coordinator:
    """Belongs to the leader's event loop. ``mandate`` gives the right to act, or None."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        mandate: Callable[[], Mandate | None],
        observer: Observer,
        node: tuple[str, str],
        *,
        member_views: MemberViews | None = None,
        clients: Clients = WITHOUT_PROXY,
    ) -> None:
        """With ``member_views`` a master is dead only if a majority of the raft members sees it dead."""
        self._member_views = member_views or MemberViews.of_one(settings)
        self.clients = clients
        self._store = store
        self._settings = settings
        self._mandate = mandate
        self._observer = observer
        self._states = ClusterStates()
        self._turns = StartQueue()
        self._running: dict[str, _Running] = {}
        self.resume_operation: ResumeOperation = _cannot_resume
        """Completes or puts back an operation that was interrupted."""
        self._scheduled_polls: dict[Hold, asyncio.TimerHandle] = {}
        self._preconditions = Preconditions(settings)
        self._reason_events = ReasonEvents(observer.event)
        self._cluster_ids = ClusterIds(store, settings, observer.identified, self._states)
        self._operations = ClusterLocks(self._states, observer.poll_again)
        self._dump_threads = StaleDumpThreads(settings, self._operations, observer.event)
        self._ready = ReadySessions(settings)
        self._witnesses = Witnesses(store, settings, mandate, observer.event, self._states)
        self._silent = SilentMasters(SilenceContext(store, settings, observer, self._states, self._witnesses))
        runner = HookRunner(
            lambda: hook_policy(settings()),
            lambda name, alias: hook_policy(settings_for(settings(), name, alias)),
        )
        self._hooks = RecoveryHooks(store, runner, observer.event)
        self._detections = Detections(store, self._hooks, settings, node)
        self._cancellations = Cancellations()
        self._runner = RecoveryRunner(
            store,
            settings,
            observer,
            node,
            preconditions=self._preconditions,
            hooks=self._hooks,
            before=PreFailover(observer, self._preconditions, self._cancellations),
            clients=clients,
        )
        self._repair_runner = RepairRunner(
            store,
            settings,
            observer,
            node,
            preconditions=self._preconditions,
            hooks=self._hooks,
            masters=self._runner,
            cancellations=self._cancellations,
        )
        self._repairs = Repairs(
            settings,
            observer,
            self._repair_runner,
            operations=self._operations,
            preconditions=self._preconditions,
            detections=self._detections,
            turns=self._turns,
        )

    @property
    def hooks(self) -> RecoveryHooks:
        """For planned takeovers, whose hooks take turns with those of recoveries."""
        return self._hooks

    @property
    def busy_clusters(self) -> frozenset[str]:
        """The clusters of which a recovery is running."""
        return self._states.recovering()

    def elected(self, *, earlier_for: float = 0.0) -> None:
        """A new term has begun: reasons against a recovery from earlier terms do not count.

        For ``earlier_for`` seconds a server that hangs may still execute statements of an earlier term.
        """
        self._runner.elected(earlier_for)
        self._preconditions.reset()
        self._reason_events.reset()
        self._member_views.reset()
        self._repairs.reset()

    def acknowledged(self) -> None:
        """An operator acknowledged recoveries: what they blocked is tried again at once."""
        self._preconditions.clear()
        self._repairs.reset()

    def hold(self, cluster_id: str, what: str) -> AbstractContextManager[ClusterLock]:
        """For an operation on the topology: as ``ClusterLocks.hold``."""
        return self._operations.hold(cluster_id, what)

    def consider(self, view: ClusterView) -> NotRecovered:
        """Start what is due for this cluster. Returns at once, with the reasons for what is not started."""
        mandate, not_recovered = self._mandate(), []
        may_prepare = mandate is not None and not self._preconditions.why_not_prepare(view)
        self._silent.consider(view, may_test=may_prepare)
        for finding in view.findings:
            why = self._act(view, finding) if finding.actionable else None
            if why is None:
                continue
            not_recovered.append((finding.analyzed_instance_key, str(why)))
            if mandate is not None:
                self._reason_events.report(view, finding, why)
        if mandate is not None:
            self._detections.consider(replace(view, findings=self._member_views.undisputed(view.findings)))
            if self._is_free(view) and may_prepare:
                self._ready.consider(view, mandate)
                self._dump_threads.consider(view, mandate)
                self._member_views.consider(view)
        failing = {finding.analyzed_instance_key for finding in view.findings if finding.actionable}
        healthy = {instance.key for instance in view.instances} - failing
        self._preconditions.healthy(healthy)
        self._reason_events.healthy(healthy)
        self._member_views.healthy(healthy, view.findings)
        self._repairs.healthy(healthy)
        return tuple(not_recovered)

    def _act(self, view: ClusterView, finding: ReplicationAnalysis) -> WhyNot | None:
        """Start the recovery, or return the reason why not. None also while one is running."""
        mandate = self._mandate()
        if mandate is None:
            return self._preconditions.excluded(view, finding)
        if not _replaces_master(view, finding):
            why = self._repairs.consider(view, finding, mandate)
            if why is not None:
                self._schedule_poll(view, finding, why)
            return why
        self._preconditions.seen(finding.analyzed_instance_key)
        operation = self._operations.on(view.cluster.id)
        if operation is None and not self._is_free(view):
            return None
        why = (
            self._preconditions.why_not(view, finding)
            or self._member_views.why_not(finding)
            or self._cluster_ids.why_not(view)
            or self._silent.why_not(view, finding.analyzed_instance_key)
            or self._operations.delay(view.cluster.id, finding.analyzed_instance_key)
        )
        if why is None:
            self._preconditions.begun(finding)
            self._start(view, finding, RecoveryRequest(automatic=True))
        else:
            self._schedule_poll(view, finding, why)
        return why

    def _is_free(self, view: ClusterView) -> bool:
        """Whether a recovery may begin. One of a cluster without an id is never under way."""
        return not view.cluster.id or self._states.may_enter(view.cluster.id, State.CONFIRMING)

    def _schedule_poll(self, view: ClusterView, finding: ReplicationAnalysis, why: WhyNot) -> None:
        """Poll a failure that is held down from time to time, to see whether it lasts, and at the end."""
        held_for = 0.0 if why is AWAITS_POLL else self._preconditions.held_for(view, finding)
        key, cluster = finding.analyzed_instance_key, name_of(view.cluster)
        if held_for is None or not self._states.may_enter(cluster, State.HELD_DOWN):
            return
        hold = self._states.enter(cluster, State.HELD_DOWN)

        def due() -> None:
            del self._scheduled_polls[hold]
            hold.end()
            self._observer.poll_again(key)

        pause = min(max(held_for, _POLL_PAUSE_SECONDS[0]), _POLL_PAUSE_SECONDS[1])
        self._scheduled_polls[hold] = asyncio.get_running_loop().call_later(pause, due)

    def _start(self, view: ClusterView, finding: ReplicationAnalysis, request: RecoveryRequest) -> _Running:
        hold = self._states.enter(view.cluster.id, State.CONFIRMING)
        task = asyncio.ensure_future(self._recover(view, finding, request, hold))
        running = self._running[hold.cluster] = _Running(task, request)

        def ended(done: asyncio.Task[InstanceKey]) -> None:
            self._ended(hold)
            error = None if done.cancelled() else done.exception()
            if error is None or not request.automatic:
                return
            if isinstance(error, RecoveryRefusedError) and error.why is not None:
                self._reason_events.report(view, finding, error.why)
            _log.info("recovery not done", cluster=view.cluster.name, reason=str(error))

        task.add_done_callback(ended)
        return running

    def _ended(self, hold: Hold) -> None:
        task = self._running.pop(hold.cluster).task
        if not task.cancelled() and task.exception() is None and task.result() != NO_KEY:
            self._silent.replaced(hold.cluster)
        hold.end()

    async def recover_now(
        self,
        view: ClusterView,
        finding: ReplicationAnalysis,
        designated: InstanceKey = NO_KEY,
        *,
        skip_hooks: bool = False,
        accept_loss: bool = False,
    ) -> InstanceKey:
        """Recover on request: without the preconditions of automatic recoveries.

        With ``skip_hooks`` no hook is run but a fencing that is required. Returns the promoted server. Raises
        RecoveryRefusedError; TryAgainError if another recovery was under way and did not promote a server.
        """
        request = RecoveryRequest(designated=designated, skip_hooks=skip_hooks, accept_loss=accept_loss)
        mandate = self._mandate()
        if mandate is None:
            raise RecoveryRefusedError("this node does not lead")
        if not finding.actionable:
            why = "; ".join(finding.reasons)
            raise RecoveryRefusedError(
                f"{finding.analysis} of {finding.analyzed_instance_key} is not acted upon: {why}"
            )
        if view.cluster.is_fragment:
            raise RecoveryRefusedError(
                f"cluster {view.cluster.name} is a fragment left by an earlier failover"
            )
        if view.unread:
            unread = ", ".join(map(str, view.unread))
            raise RecoveryRefusedError(f"{unread} has not been polled yet: try again in a few seconds")
        if not _replaces_master(view, finding):
            return await self._repairs.repair_now(view, finding, mandate, skip_hooks=skip_hooks)
        if not view.cluster.id:
            try:
                view = await self._cluster_ids.identify(view)
            except NoClusterIdError as error:
                raise RecoveryRefusedError(str(error)) from None
        await self._silent.check_ended(view.cluster.id)
        if accept_loss:
            await self._resume_now(view.cluster.id)
        operation = self._operations.on(view.cluster.id)
        if operation is not None:
            raise RecoveryRefusedError(f"the cluster is {operation}")
        if self._is_free(view):
            running = self._start(view, finding, request)
            self._detections.report(view, finding, skip_hooks=skip_hooks)
        else:
            running = self._running[view.cluster.id]
        if running.request != request:
            return await self._joined(running, view, request)
        return await _result_of(running)

    async def _joined(self, running: _Running, view: ClusterView, request: RecoveryRequest) -> InstanceKey:
        """Wait for a recovery that runs with other parameters. Returns the promoted server, if it is as
        requested."""
        key, name = view.cluster.master_key, view.cluster.name
        text = "another recovery of this cluster is running; waiting for it to end"
        if request.accept_loss:
            text = "a recovery of this cluster is already running; it now accepts a loss of transactions"
        self._observer.event("recovery", f"recover {key}: {text}", key, name)
        try:
            with self._runner.forcing(view.cluster.id, request):
                promoted = await _result_of(running)
        except RecoveryRefusedError as error:
            raise TryAgainError(f"the recovery that was running did not promote a server: {error}") from None
        if promoted == NO_KEY:
            raise TryAgainError("the recovery that was running did not promote a server")
        if request.designated not in (NO_KEY, promoted):
            raise RecoveryRefusedError(
                f"{promoted} was promoted, not {request.designated}, by a recovery that was already running"
            )
        return promoted

    async def _recover(
        self, view: ClusterView, finding: ReplicationAnalysis, request: RecoveryRequest, hold: Hold
    ) -> InstanceKey:
        if not request.automatic:  # a person waits for it
            return await self._recover_now(view, finding, request, hold)
        async with self._turns.take(lambda: urgency_of(view, finding, self._settings())):
            return await self._recover_now(view, finding, request, hold)

    async def _recover_now(
        self, view: ClusterView, finding: ReplicationAnalysis, request: RecoveryRequest, hold: Hold
    ) -> InstanceKey:
        mandate = self._mandate()
        if mandate is None:
            raise RecoveryRefusedError("this node does not lead")
        attempt = Attempt(view, finding, request, mandate, hold)
        replicas = view.replicas_of(attempt.key)
        # Sessions take a moment to open, and change nothing. Meanwhile members and store are asked.
        sessions, opening = self._ready.take(view.cluster.id, replicas, mandate)
        sessions.is_connect_unanswered = self._silent.is_connect_unanswered
        try:
            seen_by = await self._agreed(attempt)
            recovery = await self._runner.register(attempt)
        except BaseException:
            opening.cancel()
            await sessions.close()
            raise
        as_they_were = self._silent.as_they_were
        return await self._runner.run(
            recovery, attempt, sessions, opening, as_they_were=as_they_were, seen_by=seen_by
        )

    async def cancel(self, uid: str, by: str) -> bool:
        """End a recovery that runs its ``PreFailoverProcesses``. False if there is none with this uid.

        Automatic recoveries of its cluster are switched off for a while: it would begin again at once. Raises
        StoreError; then nothing is cancelled.
        """
        failure = self._cancellations.failure_of(uid)
        if failure is None:
            return False
        if not any(one.cluster_id in ("", failure.cluster_id) for one in self._preconditions.recoveries_off):
            now = utc_now()
            off = RecoveriesOff(
                cluster_id=failure.cluster_id,
                owner=by,
                reason=f"the recovery of {failure.analyzed_instance_key} was cancelled",
                begins_at=now,
                ends_at=shifted(now, _OFF_SECONDS),
            )
            message = f"automatic recoveries of cluster {failure.cluster_name} are switched off{off.details}"
            key = failure.analyzed_instance_key
            entry = AuditEntry(at=now, type="disable-recoveries", instance=key, message=message)
            await self._store.registrations.disable_recoveries(off, entry)
            self._observer.event("disable-recoveries", message, key, failure.cluster_name)
            await self.synchronise()
        self._cancellations.cancel(uid, by)
        return True

    async def _agreed(self, attempt: Attempt) -> tuple[str, ...]:
        """What the raft members see, if a majority sees the master dead. Else raises RecoveryRefusedError."""
        finding = attempt.finding
        if not self._member_views.decide_on(finding):
            return ()
        key, began = attempt.key, time.monotonic()
        agreement = await self._member_views.agree(attempt.view, key)
        if not agreement.is_dead:
            raise RecoveryRefusedError(f"{key} is disputed: {'; '.join(agreement.facts)}")
        self._detections.report(attempt.view, finding, skip_hooks=attempt.request.skip_hooks)
        waited = f"a majority of the raft members sees it; waited for {time.monotonic() - began:.3f} s"
        return (waited, *agreement.facts)

    async def synchronise(self) -> None:
        """Read whether recoveries are globally enabled. Raises StoreError. Called again and again."""
        await self._preconditions.synchronise(self._store.registrations)

    async def resume_open(self) -> None:
        """Complete or void what an earlier term, or an interruption, left open. Called again and again."""
        mandate = self._mandate()
        if mandate is None:
            return
        await self._hooks.catch_up(mandate.term, partial(note_after_the_end, self._store))
        left = await self._store.unfinished(utc_now())
        self._preconditions.take_over(left.recoveries_off)
        for found in left.recoveries:
            if not self._preconditions.must_wait(found.recovery.analysis_entry.cluster_id):
                self._start_resuming(found)
        await self._witnesses.restore(left.witnesses)  # this may wait for servers that hang

    async def _resume_now(self, cluster_id: str) -> None:
        """An interrupted recovery blocks its cluster until it is resumed."""
        with suppress(StoreError):  # the registration of the next recovery reports it
            for found in await self._store.journal.open_recoveries():
                if found.recovery.analysis_entry.cluster_id == cluster_id:
                    self._start_resuming(found)

    def _start_resuming(self, found: OpenRecovery) -> None:
        cluster_id = found.recovery.analysis_entry.cluster_id
        if self._states.may_enter(cluster_id, State.RESUMING):
            hold = self._states.enter(cluster_id, State.RESUMING)
            task = asyncio.ensure_future(self._resume(found.recovery.uid))
            self._running[cluster_id] = _Running(task, None)
            task.add_done_callback(partial(self._resumed, found, hold))

    def _resumed(self, found: OpenRecovery, hold: Hold, task: asyncio.Task[InstanceKey]) -> None:
        self._ended(hold)
        if not task.cancelled() and task.exception() is not None:
            self._preconditions.failed(hold.cluster, str(task.exception()))
            _log.warning("recovery not resumed", cluster=hold.cluster, reason=str(task.exception()))
            entry = found.recovery.analysis_entry
            text = f"the recovery of {entry.analyzed_instance_key} cannot continue yet: {task.exception()}"
            self._observer.event("blocked", text, entry.analyzed_instance_key, entry.cluster_name)

    async def _resume(self, uid: str) -> InstanceKey:
        # Read again, now that nothing else can begin in this cluster: the recovery may have been completed
        # meanwhile, and undoing one that has succeeded would be the worst of all.
        still_open = {found.recovery.uid: found for found in await self._store.journal.open_recoveries()}
        found = still_open.get(uid)
        if found is None:
            return NO_KEY
        mandate = self._mandate()
        if mandate is None:
            raise RecoveryRefusedError("this node does not lead")
        if found.recovery.type in REPAIR_TYPES:
            await self._repair_runner.resume(found, mandate)
            return NO_KEY
        if found.recovery.type != MASTER_RECOVERY:
            await self.resume_operation(found, mandate)
            return NO_KEY
        return await self._runner.resume(found, mandate)

    async def stop(self) -> None:
        """End what runs; what is open is resumed by the next term."""
        for handle in self._scheduled_polls.values():
            handle.cancel()
        self._scheduled_polls.clear()
        await self._cluster_ids.stop()
        await self._silent.stop()
        await self._ready.stop()
        await self._dump_threads.stop()
        await self._repairs.stop()
        await self._detections.stop()
        tasks = [running.task for running in self._running.values()]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=2.0)
        await self._hooks.stop()


def _replaces_master(view: ClusterView, finding: ReplicationAnalysis) -> bool:
    """A request may impose the code of a dead master. One that lives may be replaced too."""
    if finding.recovery is RecoveryKind.LIVING_MASTER:
        return True
    return finding.analysis in RECOVERED_CODES or replaces_master(view, finding)


async def _result_of(running: _Running) -> InstanceKey:
    """The promoted server. Raises RecoveryRefusedError."""
    try:
        return await asyncio.shield(running.task)
    except (ExecutionError, MandateOverError, StoreError) as error:
        interrupted = f"it was interrupted and will be completed or rolled back: {error}"
        raise RecoveryRefusedError(interrupted) from None
