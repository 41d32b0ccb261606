"""Runs every cluster change through the same lifecycle.

1. Lock the cluster, and confirm that the change is still needed.
2. Register it in the store, which enforces the lock across nodes and restarts.
3. Wait until statements of an earlier term can no longer take effect.
4. Run the pre-change hooks, which may veto it, and reread the cluster.
5. Execute its plan. The executor journals and verifies each step, and rolls back a plan that fails.
6. Record it for ``explain``, store its outcome, and start the post-change hooks.

A change that is interrupted after step 2 stays open in the store, and ``resume`` continues it at step 5.
``attempt`` has only steps 1 and 5, for steps that are repeated too often to be journalled.
"""

from __future__ import annotations

import asyncio
import math
import secrets
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, NamedTuple

import structlog

from services.analysis.no_recovery_reasons import OBSERVING, blocked_by
from services.analysis.outdated_polls import evidence_for
from services.changes.change import Change, ChangeObserver, ChangeRun, Conclusion, Registration, Resume
from services.changes.client_traffic import Clients
from services.changes.cluster_locks import ClusterLock, ClusterLocks
from services.changes.cluster_states import ClusterStates, State, cluster_state_key
from services.changes.cluster_view import ClusterView
from services.changes.commit_locks import CommitLocks
from services.changes.deposed_locks import DeposedLocks
from services.changes.environment import ChangeState, Environment
from services.changes.environments import Environments
from services.changes.errors import ChangeInterruptedError, ChangeRefusedError
from services.changes.executor import Executor
from services.changes.hooks import RecoveryHooks
from services.changes.journal.explanation import RECORD_KIND, record_to_json
from services.changes.journal.plans import read_plans
from services.changes.journal.reply_warning import WARNING_KIND
from services.changes.journal.store_journal import StoreJournal
from services.changes.open_restarts import OpenRestarts
from services.changes.results import ChangeResult
from services.changes.step_errors import ExecutionError, StepFailedError
from services.changes.steps.source_names import alias_map
from services.cluster_record.lost_data import describe_data_loss, master_before_data_loss
from services.config import EffectiveSettings, Settings, settings_for
from services.host.tasks import TaskSet
from services.host.times import seconds_until, utc_now
from services.integrations.publish.hook_context import HookContext
from services.model.advice import Advice, Command
from services.model.advice_kinds import AdviceKind
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry, JournalPhase, Recovery
from services.mysql.session import LeaderLease, LeaseEndedError
from services.mysql.watching.standby import StandbyConnections
from services.planning.operations.kinds import Driver, kind_of
from services.planning.plan import Step
from services.policies.recovery import hook_policy
from services.store.errors import ClusterBlockedError, ClusterBusyError, StoreError, StoreTimeoutError
from services.store.store import Store

_SETTLE_SECONDS = 1.2
"""How long a new term delays its first change if any server neither responds nor refuses connections. A
paused earlier Leader's session on that server expires after 1 s (``wait_timeout``)."""
_INTERRUPTIONS = (ExecutionError, LeaseEndedError, StoreError)
_log = structlog.get_logger(__name__)


@dataclass(slots=True, eq=False)
class ActiveChange:
    change: Change | None
    """The change, or None if an interrupted change is being resumed."""
    lock: ClusterLock
    run: ChangeRun | None = None
    """The run context, which is set once the change is registered."""
    has_changed: bool = False
    """Whether an intent has been written to the journal."""
    task: asyncio.Task[Recovery] = field(init=False)

    async def result(self) -> Recovery:
        """Return the stored outcome, or raise ChangeRefusedError. Cancellation does not stop the change."""
        try:
            return await asyncio.shield(self.task)
        except _INTERRUPTIONS as error:
            if self.change is not None and not self.has_changed:
                raise ChangeRefusedError(f"it stopped before it changed a server: {error}") from None
            raise ChangeInterruptedError(
                f"it was interrupted and will be completed or rolled back: {error}"
            ) from None


class Attempt(NamedTuple):
    state: ChangeState
    failures: dict[InstanceKey, str]


class ChangeRunner:
    """Runs changes on the leader's event loop. ``node`` is this node's hostname and token."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        observer: ChangeObserver,
        node: tuple[str, str],
        clients: Clients,
    ) -> None:
        self.store, self.observer, self.clients = store, observer, clients
        self.states = ClusterStates()
        self.locks = ClusterLocks(self.states, observer.poll_again)
        self.hooks = RecoveryHooks(
            store, lambda name, alias: hook_policy(settings_for(settings(), name, alias)), observer.event
        )
        self._settings = settings
        self.hostname, self._token = node
        self.commit_locks = CommitLocks()
        self.deposed_locks = DeposedLocks(
            self.commit_locks,
            deposed=self._read_deposed,
            is_changing=lambda cluster_id: cluster_id in self._active,
            report=lambda key, text: observer.event("deposed", text, key, ""),
            poll=lambda key: observer.changed((key,)),
        )
        self.follow_ups = TaskSet()
        """Work that outlasts its change. It is not journalled, and ends with the term."""
        self.standby, self.restarts = StandbyConnections(), OpenRestarts(store)
        self._environments = Environments(
            store, observer, clients, self.commit_locks, self.deposed_locks, self.standby, self.restarts
        )
        self._active: dict[str, ActiveChange] = {}
        self._changed_at: dict[str, float] = {}  # by cluster id
        self._settled_at = time.monotonic() + _SETTLE_SECONDS

    @property
    def observes_only(self) -> bool:
        return self._settings().ObserveOnly

    def settings_of(self, view: ClusterView) -> EffectiveSettings:
        return settings_for(self._settings(), view.cluster.name, view.cluster.alias)

    def unregistered_environment(self, view: ClusterView | None, lease: LeaderLease) -> Environment:
        """Return an environment without a journal, for steps that store their own progress."""
        if view is None:  # a deposed master belongs to no cluster
            return self._environments.without_journal("", settings_for(self._settings(), "", ""), lease)
        return self._environments.without_journal(view.cluster.id, self.settings_of(view), lease)

    async def deposed_masters(self) -> frozenset[InstanceKey]:
        """Read the deposed masters from the store. Raises ChangeRefusedError if the store fails."""
        try:
            return await self._read_deposed()
        except StoreError as error:
            raise ChangeRefusedError(f"nothing was done: {error}") from None

    async def _read_deposed(self) -> frozenset[InstanceKey]:
        return frozenset(deposed.key for deposed in await self.store.clusters.deposed_masters())

    def elected(self, earlier_for: float) -> None:
        """Start a term. A hung server may run an earlier term's statements for ``earlier_for`` seconds."""
        self._settled_at = time.monotonic() + max(_SETTLE_SECONDS, earlier_for)

    def active(self, cluster_id: str) -> ActiveChange | None:
        return self._active.get(cluster_id)

    def is_outdated(self, view: ClusterView, key: InstanceKey) -> bool:
        """Return whether a server's finding would rest on a poll from before the cluster's last change."""
        server, changed_at = view.instance(key), self._changed_at.get(view.cluster.id)
        if server is None or changed_at is None:
            return False
        return any(polled.checked_at < changed_at for polled in evidence_for(server, view.replicas_of(key)))

    def find_cancellable(self, uid: str) -> ChangeRun | None:
        runs = (active.run for active in self._active.values() if active.run is not None)
        return next((run for run in runs if run.recovery.uid == uid and run.is_cancellable), None)

    def start(self, change: Change, lease: LeaderLease) -> ActiveChange:
        """Lock the cluster and start the change. Raises ClusterLockedError or ChangeRefusedError."""
        if self.observes_only:
            raise ChangeRefusedError(f"nothing was done: {OBSERVING}")
        active = ActiveChange(change, self.locks.acquire(change.cluster_ids, change.title, change.state))
        return self._spawn(active, self._run(active, change, lease))

    def resume(self, recovery: Recovery, resume: Resume, lease: LeaderLease) -> ActiveChange:
        """Lock the cluster and resume an unfinished change from the store in the background."""
        lock = self.locks.acquire([recovery.analysis_entry.cluster_id], recovery.type, State.RESUMING)
        active = ActiveChange(None, lock)
        return self._spawn(active, self._resume(active, recovery, resume, lease))

    async def attempt(
        self, steps: Sequence[Step], view: ClusterView, lease: LeaderLease, *, master: InstanceKey = NO_KEY
    ) -> Attempt:
        """Lock the cluster, and run steps that store their own progress. Raises ClusterLockedError.

        A failover or a witness test cancels them instead of waiting. With ``master``, they run only if that
        is the stored master, and no interrupted change may have promoted another server.
        """
        lock = self.locks.acquire([cluster_state_key(view.cluster)], "DurabilityPolicy", State.UNBLOCKING)
        env = self.unregistered_environment(view, lease)
        task = asyncio.ensure_future(self.run_steps(steps, view, env, master=master))
        lock.holds[0].on_preempted = task.cancel
        task.add_done_callback(lambda _: self.locks.release(lock))
        try:
            await asyncio.wait({task})
        finally:
            task.cancel()
        return Attempt(env.state, {} if task.cancelled() else task.result())

    async def run_steps(
        self, steps: Sequence[Step], view: ClusterView, env: Environment, *, master: InstanceKey = NO_KEY
    ) -> dict[InstanceKey, str]:
        """Run an attempt's steps without the lock, and return why optional ones failed."""
        env.state.before.update({server.key: server for server in view.instances})
        env.state.names.update(alias_map(view.instances))
        env.sessions.register_instances(view.instances)
        try:
            if master != NO_KEY:
                if not await env.cluster.is_master(master) or await self._has_open_change(view):
                    return {}
                await env.sessions.use_spare(master)
            return await Executor(env).run(steps)
        except (StepFailedError, LeaseEndedError) as error:  # the cluster's findings show the cause
            _log.debug("attempt ended", cluster=view.cluster.name, reason=str(error))
            return {}
        finally:
            await env.sessions.close()

    async def _has_open_change(self, view: ClusterView) -> bool:
        return any(
            entry.recovery.analysis_entry.cluster_id == view.cluster.id
            and kind_of(entry.recovery.type).driver is not Driver.REBUILD
            for entry in await self.store.journal.open_recoveries()
        )

    async def report(
        self, kind: str, facts: Sequence[str], key: InstanceKey, view: ClusterView | None
    ) -> None:
        """Log and audit what the policy has done outside a registered change, if anything."""
        if facts:
            message = f"DurabilityPolicy: {'; '.join(facts)}"
            self.observer.event("operation", message, key, view.cluster.name if view else "")
            with suppress(StoreError):
                await self.store.audit.add(AuditEntry(at=utc_now(), type=kind, instance=key, message=message))

    async def stop(self) -> None:
        """Cancel all running changes and hooks. The next term resumes any that are unfinished."""
        tasks = [active.task for active in self._active.values()]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=2.0)
        self.follow_ups.cancel()
        self.standby.close()
        await self.commit_locks.release_all()
        await self.hooks.stop()

    def _spawn(self, active: ActiveChange, work: Coroutine[Any, Any, Recovery]) -> ActiveChange:
        cluster_id = active.lock.holds[0].cluster

        def on_done(_task: object) -> None:
            del self._active[cluster_id]
            self.locks.release(active.lock)

        self._active[cluster_id], active.task = active, asyncio.ensure_future(work)
        active.task.add_done_callback(on_done)
        return active

    async def _run(self, active: ActiveChange, change: Change, lease: LeaderLease) -> Recovery:
        def executed() -> str:
            subject = change.view.instance(change.subject)
            if subject is None:
                return ""
            return (master_before_data_loss(subject) if describe_data_loss(subject, ()) else subject).executed

        kind = AdviceKind.NONE
        async with change.scope():
            recovery = await self._register(change, await change.confirm(), lease)
            active.lock.advance(State.PREPARING)
            async with self._open_run(active, recovery, lease, change.hook_facts(recovery), executed) as run:
                try:
                    await change.begin(run)
                    await self.settle(change.view)
                    await self._run_pre_hooks(change, run)
                except ChangeRefusedError as veto:
                    kind, conclusion = veto.kind, change.vetoed(run, str(veto))
                else:
                    conclusion = await change.execute(run)
                ended = await self._conclude(run, conclusion)
        if conclusion.refusal:
            raise ChangeRefusedError(Advice(conclusion.refusal, kind=kind))
        return ended

    async def _resume(
        self, active: ActiveChange, recovery: Recovery, resume: Resume, lease: LeaderLease
    ) -> Recovery:
        # Reread under the lock: if the recovery has finished in the meantime, it must not be rolled back.
        still_open = {item.recovery.uid: item.journal for item in await self.store.journal.open_recoveries()}
        if recovery.uid not in still_open:
            return recovery
        entries = still_open[recovery.uid]
        plans = read_plans(entries)
        facts = next((HookContext.from_json(plan.hook_facts) for plan in plans if plan.hook_facts), None)
        executed = next((plan.executed for plan in plans if plan.executed), "")
        async with self._open_run(active, recovery, lease, facts, lambda: executed) as run:
            await run.journal.note(f"resumed in term {lease.term}; it began in term {recovery.term}")
            return await self._conclude(run, await resume(run, entries))

    async def _register(self, change: Change, registration: Registration, lease: LeaderLease) -> Recovery:
        recovery = Recovery(
            uid=f"{time.time_ns()}:{secrets.token_hex(32)}",
            analysis_entry=registration.entry,
            recovery_start_timestamp=utc_now(),
            term=lease.term,
            processing_node_hostname=self.hostname,
            processing_node_token=self._token,
            type=registration.type,
            recovery_type=registration.recovery_type,
        )
        noun, within = "operation" if change.state is State.OPERATING else "recovery", None
        try:
            if change.state is State.OPERATING:
                return await self.store.operations.begin(recovery)
            return await self.store.recoveries.begin(recovery, automatic=change.is_automatic)
        except ClusterBlockedError as error:
            why = blocked_by(error.blocking, change.view.cluster)
            within = seconds_until(error.blocking.blocked_until)
        except ClusterBusyError as error:
            why, within = Advice(str(error), kind=AdviceKind.BUSY), math.inf
        except StoreTimeoutError as error:
            why = Advice(
                f"the store did not respond, so the {noun} may have been started: {error}",
                kind=AdviceKind.STORE,
            )
        except StoreError as error:
            why = Advice(f"the {noun} was not started: {error}", kind=AdviceKind.STORE)
        raise ChangeRefusedError(str(why), why, retry_within=within)

    @asynccontextmanager
    async def _open_run(
        self,
        active: ActiveChange,
        recovery: Recovery,
        lease: LeaderLease,
        facts: HookContext | None,
        executed: Callable[[], str],
    ) -> AsyncIterator[ChangeRun]:
        def before_changes() -> None:
            active.has_changed = True
            active.lock.advance(State.CHANGING)

        entry, change, hooks = recovery.analysis_entry, active.change, None
        settings = settings_for(self._settings(), entry.cluster_name, entry.cluster_alias)
        journal = StoreJournal(self.store, recovery.uid, lease.term, before_changes)
        journal.tag_logs()
        if settings.Debug:
            key = entry.analyzed_instance_key
            journal.trace = lambda text: self.observer.event("debug", text, key, entry.cluster_name)
        env = self._environments.of(recovery, settings, lease, journal, executed)
        if change is not None and change.sessions is not None:
            env = replace(env, sessions=change.sessions)
        if facts is not None:
            hooks = self.hooks.of(facts, env, skipped=change is not None and change.skips_hooks)
            env = replace(env, hooks=hooks)
        active.run = ChangeRun(
            recovery=recovery,
            settings=settings,
            lock=active.lock,
            journal=journal,
            env=env,
            hooks=hooks,
            began=time.monotonic(),
        )
        try:
            yield active.run
        finally:
            if hooks is not None:
                hooks.ended.set()
            await env.sessions.close()
            await journal.close()

    async def settle(self, view: ClusterView) -> None:
        """Wait until statements of an earlier term can no longer take effect."""
        left = self._settled_at - time.monotonic()
        if left > 0 and not all(server.last_check_outcome.is_definite for server in view.instances):
            await asyncio.sleep(left)

    async def _run_pre_hooks(self, change: Change, run: ChangeRun) -> None:
        """Run the pre-change hooks, during which any change can be cancelled. Raises ChangeRefusedError."""
        if run.hooks is None or not run.hooks.runs_any(change.hooks_before):
            return
        names = ", ".join(kind.value for kind in change.hooks_before if run.hooks.runs_any([kind]))
        began, was_cancellable, run.is_cancellable = time.monotonic(), run.is_cancellable, True
        cancel = Command("cancel-operation", options=f"--uid {run.recovery.uid}")
        with run.env.waits.waiting_for(f"{names}; {cancel} cancels them"):
            veto = await run.hooks.run_before(change.hooks_before, change.successor, run.lock.stop_reason)
        run.is_cancellable = was_cancellable
        if veto:
            run.hooks = None  # post-change hooks do not run after a veto by a hook
            raise ChangeRefusedError(veto)
        run.settings = self.settings_of(change.view)
        await change.refresh(run, time.monotonic() - began)

    async def announce(self, run: ChangeRun, result: ChangeResult) -> None:
        """Start the post-change hooks early, so clients find the new master while replicas are re-pointed."""
        self.observer.changed((run.subject, *run.recovery.analysis_entry.replicas))
        (await self._schedule_hooks(run, result))()

    async def _schedule_hooks(self, run: ChangeRun, result: ChangeResult | None) -> Callable[[], None]:
        """Journal the intent to run the post-change hooks, and return a function that starts them."""
        if run.hooks is None or result is None:
            return lambda: None
        facts = await run.hooks.post_hook_context(result)
        if facts is None:
            return lambda: None
        term = run.env.lease.term
        await self.hooks.journal_intent(run.recovery, facts, term)
        return partial(self.hooks.start, run.recovery, facts, term, run.journal.note, ended=run.hooks.ended)

    async def _conclude(self, run: ChangeRun, conclusion: Conclusion) -> Recovery:
        env, entry, outcome = run.env, run.recovery.analysis_entry, conclusion.outcome
        if not conclusion.refusal:
            self._changed_at[entry.cluster_id] = time.monotonic()
        if env.record.steps or env.record.decisions:
            texts = {RECORD_KIND: record_to_json(env.record), WARNING_KIND: conclusion.warning}
            with suppress(StoreError):  # failing to store the explanation must not fail the change
                await self.store.journal.write(
                    *(env.entry(kind, text, phase=JournalPhase.DONE) for kind, text in texts.items() if text)
                )
        conclusion = replace(conclusion, summary="; ".join((conclusion.summary, *env.state.side_effects)))
        await run.journal.note(conclusion.summary)
        start_hooks = await self._schedule_hooks(run, conclusion.for_hooks)
        await run.journal.keep()  # a finished change should have a complete audit log
        ended = await self.store.recoveries.resolve(
            run.recovery.uid,
            replace(outcome, successor_alias=run.hooks.alias_of(outcome.successor_key) if run.hooks else ""),
            at=utc_now(),
            term=env.lease.term,
            block_seconds=float(run.settings.RecoveryPeriodBlockSeconds) if conclusion.blocks else 0.0,
        )
        with suppress(StoreError):  # the outcome is stored, and the rest is only informational
            await conclusion.afterwards()
        self.observer.event(conclusion.event, conclusion.summary, run.subject, entry.cluster_name)
        self.observer.changed(
            tuple(dict.fromkeys((run.subject, *entry.replicas, *outcome.participating_instance_keys)))
        )
        start_hooks()
        return ended
