"""Runs one requested operation from its registration in the store to its result there, or resumes one.

An operation holds its cluster: no other one, and no automatic recovery, begins there meanwhile. It is
registered and journalled like a recovery, so that after a crash the next term completes it or puts all back.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Protocol

from services.config import Settings
from services.execution.errors import ExecutionError
from services.execution.operation_run import OperationOutcome, OperationRun, hook_facts_of
from services.execution.source_names import names_of
from services.lifecycle.cluster_locks import ClusterHeldError, ClusterLock
from services.lifecycle.cluster_states import name_of
from services.lifecycle.cluster_view import ClusterView
from services.lifecycle.hooks import TAKE_MASTER, HooksOfRecovery
from services.mysql.session import Mandate, MandateOverError
from services.operations.forced_failover import is_failover, rehearsed, replace_dead_master
from services.operations.progress import request_entry
from services.operations.takeover_hooks import context_of, result_of
from services.operations.work import OperationRefusedError, Work, failure_text, registration, summary_of
from services.planning.operation import PLAN_CHANGED, OperationPlan, OperationRefusal, OperationResult
from services.planning.request import TAKEOVERS, OperationRequest, plan_operation
from services.policies.operations import operation_policy
from services.policies.recovery import promotion_policy
from services.recovery.coordinator import Coordinator
from services.store.errors import StoreError
from services.store.journal import OpenRecovery
from services.store.recoveries import RecoveryOutcome
from services.store.store import Store
from services.store.times import utc_now
from services.topology.keys import InstanceKey
from services.topology.records import AuditEntry, Recovery

__all__ = ["OperationRefusedError", "OperationService"]

_WAIT_SECONDS = 5.0
"""So long an operation waits for its turn before it is refused."""
_POLL_SECONDS = 0.05

ViewOf = Callable[[tuple[InstanceKey, ...]], Awaitable[ClusterView]]
"""Gives the cluster of the server that a request is about, once that one, its replicas, and these others were
polled again."""


class Observer(Protocol):
    """Receives what happens in an operation."""

    def event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None: ...

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None: ...

    def changed(self, keys: tuple[InstanceKey, ...]) -> None: ...


class OperationService:
    """Belongs to the leader's event loop. ``node`` is host and token of this one."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        observer: Observer,
        node: tuple[str, str],
        coordinator: Coordinator,
    ) -> None:
        self._store = store
        self._settings = settings
        self._observer = observer
        self._hostname, self._token = node
        self._coordinator = coordinator
        self._running: dict[str, ClusterLock] = {}
        """By uid."""
        coordinator.resume_operation = self.resume

    async def run(
        self,
        request: OperationRequest,
        mandate: Mandate,
        view_of: ViewOf,
        *,
        dry_run: bool = False,
    ) -> OperationResult:
        """Raises OperationRefusedError."""
        view = await view_of(())
        master = view.instance(request.key)
        if master is not None and is_failover(request, master):
            if dry_run or request.plan:
                rehearsal = rehearsed(request, view, promotion_policy(self._settings()))
                if dry_run:
                    return rehearsal
                if rehearsal.plan.id != request.plan:
                    raise OperationRefusedError(PLAN_CHANGED)
            return await replace_dead_master(request, view, self._coordinator, self._store)
        near = (request.key, request.other, *(one.key for one in view.replicas_of(request.key)))
        view, plan = await self._planned(request, view, near, view_of)
        if dry_run or not plan.steps:
            return OperationResult(plan=plan, failures=plan.left_out)
        async with self._holding(view, request) as operation:
            view, plan = await self._planned(request, await view_of(plan.servers), plan.servers, view_of)
            if not plan.steps:  # it was done meanwhile
                return OperationResult(plan=plan, failures=plan.left_out)
            try:
                recovery = await self._store.operations.begin(
                    registration(request, view, mandate.term, (self._hostname, self._token))
                )
                await self._store.journal.write(request_entry(recovery, plan, request.by))
            except StoreError as error:
                raise OperationRefusedError(f"nothing was done: {error}") from None
            work = self._work(recovery, mandate)
            self._running[recovery.uid] = operation
            try:
                result = await self._begun(request, plan, view, work, operation=operation, view_of=view_of)
            finally:
                del self._running[recovery.uid]
                # While it still holds the cluster: a recovery that waits for that sees it as it is now.
                with suppress(Exception):
                    view = await view_of(plan.servers)
            shown = {request.key, *result.plan.servers}
            return replace(result, instances=tuple(one for one in view.instances if one.key in shown))

    async def _begun(
        self,
        request: OperationRequest,
        plan: OperationPlan,
        view: ClusterView,
        work: Work,
        *,
        operation: ClusterLock,
        view_of: ViewOf,
    ) -> OperationResult:
        if request.name not in (*TAKEOVERS, TAKE_MASTER):
            return await self._carry_out(plan, view, work, operation)
        facts = context_of(plan, view, uid=work.recovery.uid, hostname=self._hostname)
        hooks = self._coordinator.hooks.of(facts, work.env, skipped=False)
        after_hooks = partial(self._after_hooks, request, plan, hooks, view_of, operation)
        return await self._carry_out(
            plan,
            view,
            work.with_hooks(hooks),
            operation,
            after_hooks if request.name in TAKEOVERS and hooks.runs_before_takeover else None,
        )

    def cancel(self, uid: str, by: str) -> None:
        """End it before its next step. Raises OperationRefusedError if it does not run."""
        if uid not in self._running:
            raise OperationRefusedError(f"no operation with the uid {uid} runs")
        self._running[uid].cancelled_by = by

    async def _after_hooks(
        self,
        request: OperationRequest,
        plan: OperationPlan,
        hooks: HooksOfRecovery,
        view_of: ViewOf,
        operation: ClusterLock,
    ) -> tuple[ClusterView, OperationPlan]:
        """Run those before a takeover, which may refuse it; the plan for the cluster as it is then."""
        refused = await hooks.before_takeover(plan.successor, lambda: operation.stop_reason)
        if refused:
            raise OperationRefusedError(refused)
        view, request = await view_of(plan.servers), replace(request, other=plan.successor)
        return await self._planned(request, view, plan.servers, view_of)

    @asynccontextmanager
    async def _holding(self, view: ClusterView, request: OperationRequest) -> AsyncIterator[ClusterLock]:
        """The cluster, and that of the other server if it is in another one."""
        deadline, name = time.monotonic() + _WAIT_SECONDS, name_of(view.cluster)
        other = view.instance(request.other)
        beside = {other.cluster_id} - {"", name} if other is not None else set[str]()
        with ExitStack() as stack:
            while True:
                try:
                    holds = [self._coordinator.hold(each, str(request)) for each in (name, *beside)]
                    with ExitStack() as taken:
                        operation, *_ = [taken.enter_context(hold) for hold in holds]
                        stack.push(taken.pop_all())
                    break
                except ClusterHeldError as error:
                    if time.monotonic() > deadline:
                        raise OperationRefusedError(str(error)) from None
                    await asyncio.sleep(_POLL_SECONDS)
            yield operation

    async def _planned(
        self, request: OperationRequest, view: ClusterView, polled: Iterable[InstanceKey], view_of: ViewOf
    ) -> tuple[ClusterView, OperationPlan]:
        """A plan for servers that were polled just now; a refusal is for the whole cluster as it is now.

        ``polled`` are those of which ``view`` shows that.
        """
        known = set(polled)
        while True:
            try:
                plan = await self._plan(request, view)
                needed = set(plan.servers)
            except OperationRefusedError:
                needed = {one.key for one in view.instances}
                if needed <= known:
                    raise
            else:
                if needed <= known:
                    return view, plan
            known |= needed
            view = await view_of(tuple(known))

    async def _plan(self, request: OperationRequest, view: ClusterView) -> OperationPlan:
        try:
            deposed = frozenset(one.key for one in await self._store.clusters.deposed_masters())
        except StoreError as error:
            raise OperationRefusedError(f"nothing was done: {error}") from None
        policy = operation_policy(self._settings(), request.name, deposed)
        plan = plan_operation(request, view.instances, policy)
        if isinstance(plan, OperationRefusal):
            raise OperationRefusedError(plan.reason)
        return plan

    async def _carry_out(
        self,
        plan: OperationPlan,
        view: ClusterView,
        work: Work,
        operation: ClusterLock,
        after_hooks: Callable[[], Awaitable[tuple[ClusterView, OperationPlan]]] | None = None,
    ) -> OperationResult:
        """``after_hooks`` runs those before a takeover, and gives the plan for the cluster as it is then."""

        try:
            try:
                if after_hooks is not None:
                    view, plan = await after_hooks()
                outcome = await self._run(plan, work, view, lambda: operation.stop_reason)
                outcome = replace(outcome, failures=(*plan.left_out, *outcome.failures))
            except OperationRefusedError as error:
                outcome = OperationOutcome(error=str(error))
            ended = await self._resolve(plan, outcome, work)
        except (ExecutionError, MandateOverError, StoreError) as error:
            interrupted = f"it was interrupted and will be completed or put back: {error}"
            raise OperationRefusedError(interrupted) from None
        finally:
            await work.close()
            self._observer.changed(plan.servers)
        if outcome.error:
            raise OperationRefusedError(outcome.error)
        return OperationResult(plan=plan, recovery=ended, failures=outcome.failures)

    @staticmethod
    async def _run(
        plan: OperationPlan, work: Work, view: ClusterView, stop_reason: Callable[[], str]
    ) -> OperationOutcome:
        touched = [one for one in view.instances if one.key in plan.servers]
        work.env.names.update(names_of(view.instances))
        work.env.sessions.know(touched)
        await work.env.sessions.prepare(touched)
        return await OperationRun(work.env, stop_reason).run(plan, view.instances)

    async def resume(self, found: OpenRecovery, mandate: Mandate) -> None:
        """Complete it or put everything back. Raises as ``OperationRun.resume``."""
        work = self._work(found.recovery, mandate)
        try:
            await work.journal.note(
                f"resumed in term {mandate.term}; it was begun in term {found.recovery.term}"
            )
            run = OperationRun(work.env)
            outcome = await run.resume(found.journal)
            entry = found.recovery.analysis_entry
            plan = run.plan or OperationPlan(
                name=found.recovery.type, subject=entry.analyzed_instance_key, steps=()
            )
            hooks = self._coordinator.hooks.resumed(hook_facts_of(found.journal), work.env)
            await self._resolve(plan, outcome, work.with_hooks(hooks))
            self._observer.changed(plan.servers)
        finally:
            await work.close()

    def _work(self, recovery: Recovery, mandate: Mandate) -> Work:
        promoted, clients = self._observer.promoted, self._coordinator.clients
        return Work.on(self._store, self._settings(), recovery, mandate, promoted, clients=clients)

    async def _resolve(self, plan: OperationPlan, outcome: OperationOutcome, work: Work) -> Recovery:
        recovery, hooks = work.recovery, work.hooks
        message = summary_of(plan, outcome, time.monotonic() - work.began)
        await work.journal.note(message)
        facts = await hooks.facts_after(result_of(plan, outcome)) if hooks is not None else None
        if facts is not None:
            await self._coordinator.hooks.intend(recovery, facts, work.mandate.term)
        await work.journal.keep()
        ended = await self._store.recoveries.resolve(
            recovery.uid,
            RecoveryOutcome(
                is_successful=not outcome.error,
                successor_key=outcome.successor,
                participating_instance_keys=plan.servers,
                all_errors=(outcome.error,) if outcome.error else tuple(map(failure_text, outcome.failures)),
            ),
            at=utc_now(),
            term=work.mandate.term,
            block_seconds=0.0,  # a new master that fails has to be replaced, however young it is
        )
        entry = AuditEntry(at=utc_now(), type=plan.name, instance=plan.subject, message=message)
        await self._store.audit.add(entry)
        self._observer.event("operation", message, plan.subject, recovery.analysis_entry.cluster_name)
        if facts is not None:
            self._coordinator.hooks.start(recovery, facts, work.mandate.term, work.journal.note)
        return ended
