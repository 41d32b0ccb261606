"""Carries out one recovery that promotes no server, from its registration to its result, or resumes one."""

from __future__ import annotations

import secrets
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field, replace

from services.analysis import ReplicationAnalysis
from services.config import Settings, settings_for
from services.execution.dead_master import RecoveryResult
from services.execution.environment import Environment
from services.execution.operation_run import OperationRun, hook_facts_of
from services.execution.source_names import names_of
from services.execution.store_journal import StoreJournal
from services.lifecycle.cluster_locks import ClusterLock
from services.lifecycle.cluster_view import ClusterView
from services.lifecycle.hook_stops import Cancellations
from services.lifecycle.hooks import HooksOfRecovery, RecoveryHooks, facts_of
from services.lifecycle.reasons import WhyNot, blocked_by
from services.mysql.session import Mandate
from services.planning.move_checks import Servers
from services.planning.operation import OperationPlan
from services.planning.orphans import Rounds
from services.policies.operations import operation_policy
from services.recovery.detections import entry_of
from services.recovery.preconditions import Preconditions, repair_name
from services.recovery.recovery_run import RecoveryObserver, RecoveryRefusedError, RecoveryRunner
from services.recovery.repair_kinds import REPAIR_TYPES, REPAIRS, Repair
from services.store.errors import ClusterBlockedError, ClusterBusyError, StoreError
from services.store.journal import OpenRecovery
from services.store.recoveries import RecoveryOutcome
from services.store.store import Store
from services.store.times import seconds_until, utc_now
from services.topology.instance import Instance
from services.topology.keys import NO_KEY, InstanceKey
from services.topology.records import NOT_MASTER_RECOVERY, Recovery

__all__ = ["RepairRequest", "RepairRunner", "left_behind"]

_ROUNDS_MAX = 20
_Plan = Callable[[ClusterView, Rounds], OperationPlan]


@dataclass(frozen=True, slots=True, kw_only=True)
class RepairRequest:
    view: ClusterView
    """As of a moment ago."""
    finding: ReplicationAnalysis
    mandate: Mandate
    operation: ClusterLock
    """Holds the cluster."""
    view_again: Callable[[], Awaitable[ClusterView]]
    automatic: bool
    skip_hooks: bool

    @property
    def key(self) -> InstanceKey:
        return self.finding.analyzed_instance_key


@dataclass(slots=True)
class _Progress:
    """Of all rounds together."""

    done: list[InstanceKey] = field(default_factory=list)
    failed: dict[tuple[InstanceKey, InstanceKey], str] = field(default_factory=dict)
    """By server and the source that it was to have."""
    first: InstanceKey = NO_KEY
    successor: InstanceKey = NO_KEY
    left: dict[InstanceKey, str] = field(default_factory=dict)
    error: str = ""

    def result(self, repair: Repair) -> RecoveryResult:
        errors: tuple[str, ...] = (self.error,) if self.error else ()
        if not repair.moves_replicas:
            errors += tuple(f"{key}: {why}" for (key, _), why in self.failed.items())
            errors += tuple(f"{key}: {why}" for key, why in self.left.items())
            done = not errors
            return RecoveryResult(
                successor=self.successor if done else NO_KEY, participants=tuple(self.done), errors=errors
            )
        return RecoveryResult(
            successor=self.successor if self.done else NO_KEY,
            lost=self.left,
            participants=tuple(self.done),
            errors=errors + tuple(f"{key}: {why}" for key, why in self.left.items()),
        )


class RepairRunner:
    """Belongs to the leader's event loop. ``node`` is host and token of this one."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        observer: RecoveryObserver,
        node: tuple[str, str],
        *,
        preconditions: Preconditions,
        hooks: RecoveryHooks,
        masters: RecoveryRunner,
        cancellations: Cancellations,
    ) -> None:
        self._store = store
        self._settings = settings
        self._observer = observer
        self._hostname, self._token = node
        self._preconditions = preconditions
        self._hooks = hooks
        self._masters = masters
        self._cancellations = cancellations

    async def run(self, request: RepairRequest) -> RecoveryResult:
        """Raises RecoveryRefusedError if nothing was begun; after any other error it has to be resumed."""
        view, finding, key = request.view, request.finding, request.key
        repair = REPAIRS[finding.recovery]
        plan = await self._planner(repair, key)
        recovery = await self._registered(request, repair)
        journal = StoreJournal(self._store, recovery.uid)
        self._observer.event("recovery", f"{finding.analysis} of {key}: recovering", key, view.cluster.name)
        failed = view.instance(key) or Instance(key=key)
        env = self._masters.environment(recovery, request.mandate, journal, failed)
        facts = facts_of(view, finding, uid=recovery.uid, hostname=self._hostname)
        hooks = self._hooks.of(facts, env, skipped=request.skip_hooks)
        env = replace(env, hook_facts=hooks.facts_text)
        work = _Work(recovery, repair, request.mandate, journal, hooks)
        try:
            for reason in finding.reasons:
                await journal.note(f"{finding.analysis}: {reason}")
            progress = _Progress()
            if repair.runs_pre_hooks:
                progress.error = await self._run_pre_hooks(recovery, request, hooks)
                if hooks.runs_before_failover and not progress.error:
                    request = replace(request, view=await request.view_again())
            if not progress.error:
                await self._masters.settle(view)
                await self._rounds(env, plan, progress, request, repeats=repair.moves_replicas)
            result = progress.result(repair)
            if request.operation.stop_reason and progress.error == request.operation.stop_reason:
                work = replace(work, hooks=None)  # it begins again after the recovery of the master
            await self._masters.keep_record(env)
            await self._resolve(work, result)
        finally:
            await env.sessions.close()
            await journal.close()
        return result

    async def _run_pre_hooks(self, recovery: Recovery, request: RepairRequest, hooks: HooksOfRecovery) -> str:
        """Why nothing may be done; "" if it may. They give way to the recovery of the cluster's master."""
        with self._cancellations.allowed(recovery) as cancelled:
            return await hooks.before_failover(
                request.key,
                is_dead=not request.finding.last_check_valid,
                stop_reason=lambda: request.operation.stop_reason or cancelled(),
            )

    async def _planner(self, repair: Repair, key: InstanceKey) -> _Plan:
        try:
            deposed = frozenset(one.key for one in await self._store.clusters.deposed_masters())
        except StoreError as error:
            raise RecoveryRefusedError(f"the recovery was not started: {error}") from None

        def plan(view: ClusterView, before: Rounds) -> OperationPlan:
            settings = settings_for(self._settings(), view.cluster.name, view.cluster.alias)
            policy = operation_policy(settings, "").takeover
            servers = Servers(view.instances, policy.replication, policy.ignores)
            return repair.planner(settings, deposed)(key, servers, before)

        return plan

    async def _registered(self, request: RepairRequest, repair: Repair) -> Recovery:
        view = request.view
        recovery = Recovery(
            uid=f"{time.time_ns()}:{secrets.token_hex(32)}",
            analysis_entry=entry_of(view, request.finding),
            recovery_start_timestamp=utc_now(),
            term=request.mandate.term,
            processing_node_hostname=self._hostname,
            processing_node_token=self._token,
            type=repair.type,
            recovery_type=NOT_MASTER_RECOVERY,
        )
        name = repair_name(view.cluster.id, request.key)
        try:
            return await self._store.recoveries.begin(recovery, automatic=request.automatic)
        except ClusterBlockedError as error:
            why = blocked_by(error.blocking, view.cluster)
            self._preconditions.failed(name, why, within=seconds_until(error.blocking.blocked_until))
        except ClusterBusyError as error:
            why = WhyNot("busy", str(error))
            self._preconditions.failed(name, why)
        except StoreError as error:
            why = WhyNot("store", f"the recovery was not started: {error}")
        raise RecoveryRefusedError(str(why), why)

    async def _rounds(
        self, env: Environment, plan_of: _Plan, progress: _Progress, request: RepairRequest, *, repeats: bool
    ) -> None:
        """Until a plan has no steps. What fails in one round is done otherwise in the next, if it can be."""
        view, number = request.view, 0
        for _ in range(_ROUNDS_MAX):
            plan = plan_of(view, Rounds(progress.failed, progress.first))
            progress.left = dict(plan.left_out)
            if not plan.steps:
                return
            for note in plan.notes:
                await env.journal.note(note)
            plan = replace(
                plan, steps=tuple(replace(step, number=step.number + number) for step in plan.steps)
            )
            number = plan.steps[-1].number
            touched = [one for one in view.instances if one.key in plan.servers]
            env.names.update(names_of(view.instances))
            env.sessions.know(touched)
            await env.sessions.prepare(touched)
            run = OperationRun(env, lambda: request.operation.stop_reason)
            outcome = await run.run(plan, view.instances)
            if outcome.error:
                progress.error = outcome.error
                return
            failures = dict(outcome.failures)
            for step in plan.steps:
                if step.instance in failures:
                    source = step.source if step.source != NO_KEY else plan.subject
                    progress.failed[step.instance, source] = failures[step.instance]
                elif step.instance not in progress.done:
                    progress.done.append(step.instance)
            if progress.first == NO_KEY and plan.successor not in failures:
                progress.successor = plan.successor
                if repeats and plan.successor in progress.done:
                    progress.first = plan.successor
            if not repeats and not failures:
                return
            view = await request.view_again()

    async def resume(self, found: OpenRecovery, mandate: Mandate) -> None:
        """Complete what an earlier term began. What is left after that is a failure of its own."""
        recovery = found.recovery
        journal = StoreJournal(self._store, recovery.uid)
        key = recovery.analysis_entry.analyzed_instance_key
        env = self._masters.environment(recovery, mandate, journal, Instance(key=key))
        try:
            await journal.note(f"taken up by term {mandate.term}; it was begun by term {recovery.term}")
            run = OperationRun(env)
            outcome = await run.resume(found.journal)
            done = run.plan is not None and not outcome.error
            result = RecoveryResult(
                successor=run.plan.successor if run.plan is not None and done else NO_KEY,
                lost=dict(outcome.failures),
                participants=run.plan.servers if run.plan is not None else (),
                errors=(outcome.error,) if outcome.error else (),
            )
            await self._masters.keep_record(env)
            hooks = self._hooks.resumed(hook_facts_of(found.journal), env)
            await self._resolve(_Work(recovery, REPAIR_TYPES[recovery.type], mandate, journal, hooks), result)
        finally:
            await env.sessions.close()
            await journal.close()

    async def _resolve(self, work: _Work, result: RecoveryResult) -> None:
        recovery, hooks, entry = work.recovery, work.hooks, work.recovery.analysis_entry
        key = entry.analyzed_instance_key
        settings = settings_for(self._settings(), entry.cluster_name, entry.cluster_alias)
        message = _summary_of(work.repair, result, key, time.monotonic() - work.began)
        await work.journal.note(message)
        facts = await hooks.facts_after(result) if hooks is not None else None
        if facts is not None:
            await self._hooks.intend(recovery, facts, work.mandate.term)
        await work.journal.keep()
        await self._store.recoveries.resolve(
            recovery.uid,
            RecoveryOutcome(
                is_successful=result.succeeded,
                successor_key=result.successor,
                successor_alias=hooks.alias_of(result.successor) if hooks is not None else "",
                lost_replicas=tuple(sorted(result.lost)),
                participating_instance_keys=result.participants,
                all_errors=result.errors,
            ),
            at=utc_now(),
            term=work.mandate.term,
            # What was left behind is moved as soon as it can be.
            block_seconds=float(settings.RecoveryPeriodBlockSeconds)
            if work.repair.blocks and not result.lost
            else 0.0,
        )
        name = repair_name(entry.cluster_id, key)
        if result.succeeded and work.repair.blocks:
            self._preconditions.succeeded(name)
        else:
            self._preconditions.failed(name, "; ".join(result.errors) or "it may take effect in a moment")
        self._observer.event("recovery", message, key, entry.cluster_name)
        self._observer.changed(tuple(dict.fromkeys((key, *entry.replicas, *result.participants))))
        if facts is not None:
            self._hooks.start(recovery, facts, work.mandate.term, work.journal.note)


@dataclass(frozen=True, slots=True)
class _Work:
    """A repair that is registered."""

    recovery: Recovery
    repair: Repair
    mandate: Mandate
    journal: StoreJournal
    hooks: HooksOfRecovery | None
    began: float = field(default_factory=time.monotonic)


def left_behind(left: Iterable[tuple[InstanceKey, str]]) -> str:
    """In words, the same for the same replicas and reasons."""
    return "; ".join(f"{key} is left behind: {why}" for key, why in sorted(left))


def _summary_of(repair: Repair, result: RecoveryResult, key: InstanceKey, took: float) -> str:
    """The result in one line, for the audit and the events."""
    if not result.succeeded:
        return f"the recovery of {key} failed: {'; '.join(result.errors) or 'nothing could be done'}"
    if not repair.moves_replicas:
        return f"{repair.done} {key} in {took:.3f} s"
    moved = ", ".join(map(str, result.participants))
    message = f"replicas of {key} replicate again after {took:.3f} s, most from {result.successor}: {moved}"
    return f"{message}; {left_behind(result.lost.items())}" if result.lost else message
