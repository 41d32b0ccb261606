"""The Leader's entry point for requested operations and their dry runs."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Protocol

from services.changes.change import ChangeRun, Conclusion
from services.changes.cluster_view import ClusterView, patient_view
from services.changes.environments import dry_run_environment
from services.changes.errors import ChangeRefusedError, ClusterLockedError
from services.changes.patience import before_any_change
from services.changes.runner import ActiveChange
from services.changes.saved_transactions import SaveError, TransactionSaver, report_saved
from services.changes.step_errors import RecoveryInterruptedError
from services.host.timeouts import wait_for
from services.model.gtid import GtidSet
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import JournalEntry
from services.model.request_errors import RequestUnconfirmedError
from services.mysql.session import LeaderLease
from services.operations.forced_failover import is_failover, rehearse_forced_failover, replace_dead_master
from services.operations.old_connections import OldConnections, handle_old_connections
from services.operations.operation_change import AlreadyDoneError, OperationChange, ViewOf, resume_operation
from services.operations.retirement import forget_retired
from services.planning.operations.kinds import Driver, kind_of
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.operations.retirement import RETIRE
from services.planning.plan import PLAN_CHANGED, Plan
from services.planning.step_kinds import StepKind
from services.policies.polling import login
from services.policies.recovery import promotion_policy
from services.recovery.coordinator import Coordinator
from services.store.errors import StoreError

_LOCK_SECONDS = 5.0
"""How long an operation waits for the cluster lock before it is refused."""
_POLL_SECONDS = 0.05
_SAVE_SECONDS = 20.0
_HIDE_ERRANT = (StepKind.INJECT_EMPTY, StepKind.FORGET_ERRANT)


class RequestHandler(Protocol):
    async def __call__(
        self, request: OperationRequest, lease: LeaderLease, *, dry_run: bool = False
    ) -> OperationResult: ...


class OperationService:
    """Runs requested operations. It must be used only from the leader's event loop."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator, self._runner = coordinator, coordinator.runner
        self._handlers: dict[str, RequestHandler] = {}
        coordinator.resumption.register(Driver.OPERATION, self._resume)

    def register(self, names: Iterable[str], handler: RequestHandler) -> None:
        """Leave the requests with these names to a higher layer, as `services.healing` needs for rebuilds."""
        self._handlers |= dict.fromkeys(names, handler)

    async def operate(
        self, request: OperationRequest, lease: LeaderLease, *, dry_run: bool = False
    ) -> OperationResult:
        """Run any requested operation, or pass it to its registered handler. Raises ChangeRefusedError."""
        handler = self._handlers.get(request.name, self.poll_and_run)
        return await handler(request, lease, dry_run=dry_run)

    async def poll_and_run(
        self, request: OperationRequest, lease: LeaderLease, *, dry_run: bool = False
    ) -> OperationResult:
        """Run an operation on new polls of the clusters that it names. Raises ChangeRefusedError."""
        named = {request.other} - {NO_KEY}

        async def view_of(others: tuple[InstanceKey, ...]) -> ClusterView:
            async with before_any_change():  # only a poll before the first step fails the operation
                return await patient_view(self._runner.observer, request.key, (*named, *others))

        return await self.run(request, lease, view_of, dry_run=dry_run)

    async def run(
        self, request: OperationRequest, lease: LeaderLease, view_of: ViewOf, *, dry_run: bool = False
    ) -> OperationResult:
        """Plan an operation and run it, or only check it in a dry run. Raises ChangeRefusedError."""
        view = await view_of(())
        master = view.instance(request.key)
        if master is not None and is_failover(request, master):
            return await self._fail_over_when_unlocked(request, view, view_of, dry_run=dry_run)
        change = OperationChange(self._runner, request, view, view_of)
        polled = request.key, request.other, *(replica.key for replica in view.replicas_of(request.key))
        await change.make_plan(polled, is_draft=not dry_run)
        if dry_run:
            env = dry_run_environment(self._runner.settings_of(view), lease)
            try:
                await change.check(env, dry_run=True)
            finally:
                await env.sessions.close()
        elif change.plan.steps:
            unsaved = await self._save_errant(change)
            with suppress(AlreadyDoneError):
                active = await self._start_when_unlocked(change, lease)
                try:
                    recovery = await active.result()
                    clients = await self._old_connections(active, recovery.successor_key)
                finally:
                    error = await self._finish_routing(active.run) if active.run is not None else ""
                if error:
                    recovery = replace(
                        recovery, is_successful=False, all_errors=(*recovery.all_errors, error)
                    )
                warnings = change.plan.warning, unsaved, clients.warning
                plan = replace(change.plan, warning="; ".join(filter(None, warnings)))
                shown = {request.key, *change.plan.servers}
                instances = tuple(server for server in change.view.instances if server.key in shown)
                return OperationResult(
                    plan=plan,
                    recovery=recovery,
                    failures=change.failures,
                    instances=instances,
                    error=error,
                    old_master_clients=clients.found,
                )
        if request.name == RETIRE and not dry_run:  # a server that is down has no step to journal
            try:
                await forget_retired(self._runner, request.key)
            except RecoveryInterruptedError as error:
                raise RequestUnconfirmedError(f"{error}: try again") from None
            return OperationResult(plan=change.plan, instances=change.view.instances)
        return OperationResult(plan=change.plan, failures=change.failures)

    async def _resume(self, run: ChangeRun, entries: Sequence[JournalEntry]) -> Conclusion:
        conclusion = await resume_operation(self._runner, run, entries)
        active = self._runner.active(run.recovery.analysis_entry.cluster_id)
        if active is not None and run.settings.CloseConnectionsAfterTakeover:
            self._runner.follow_ups.start(self._old_connections(active, conclusion.outcome.successor_key))
        return conclusion

    async def _old_connections(self, active: ActiveChange, successor: InstanceKey) -> OldConnections:
        """After a takeover's post hooks, which redirect the clients, handle those that have stayed."""
        run = active.run
        if run is None or not kind_of(run.recovery.type).is_takeover or not successor.is_server_address:
            return OldConnections()
        if not active.task.done():
            await asyncio.wait({active.task})
        return await handle_old_connections(self._runner, run)

    async def _finish_routing(self, run: ChangeRun) -> str:
        """Wait for the post hooks, then unlock the old master. Report and return any writes that it took.

        Callers rely on the hooks having redirected the clients. The cluster is not locked meanwhile.
        """
        runner, recovery, lock = self._runner, run.recovery, run.env.state.commit_lock
        await runner.hooks.wait_for(recovery.uid)
        if lock is None or not (error := await runner.deposed_locks.finish_takeover(lock)):
            return ""
        runner.observer.event("operation", error, lock.key, recovery.analysis_entry.cluster_name)
        runner.observer.changed((lock.key,))
        await run.journal.note(error)
        with suppress(StoreError):
            await runner.store.recoveries.fail(recovery.uid, (error,), term=run.env.lease.term)
        return error

    async def _save_errant(self, change: OperationChange) -> str:
        """Save the errant transactions that a plan hides from later rebuilds. Return a warning on failure."""
        hidden = (step.gtid_set for step in change.plan.steps if step.kind in _HIDE_ERRANT)
        server, settings = change.view.instance(change.subject), self._runner.settings_of(change.view)
        if server is None or not (errant := GtidSet.parse(",".join(hidden))):
            return ""
        directory, saver = settings.saved_transactions_directory(), TransactionSaver()
        try:
            saving = saver.save(server, errant, directory=directory, login=login(settings))
            saved = await wait_for(saving, _SAVE_SECONDS)
        except (TimeoutError, SaveError) as error:
            return f"the errant transactions were not saved: {str(error) or 'it took too long'}"
        await report_saved(self._runner, saved, server.key, change.view.cluster.name)
        return ""

    async def run_planned(
        self, request: OperationRequest, draft: Plan, view: ClusterView, view_of: ViewOf, lease: LeaderLease
    ) -> None:
        """Run an automatic operation without waiting for the cluster lock. Raises ChangeRefusedError."""
        change = OperationChange(self._runner, request, view, view_of)
        change.plan = draft
        with suppress(AlreadyDoneError):
            await self._runner.start(change, lease).result()

    async def _start_when_unlocked(self, change: OperationChange, lease: LeaderLease) -> ActiveChange:
        deadline = time.monotonic() + _LOCK_SECONDS
        while time.monotonic() < deadline:
            with suppress(ClusterLockedError):
                return self._runner.start(change, lease)
            await asyncio.sleep(_POLL_SECONDS)
        return self._runner.start(change, lease)

    async def _fail_over_when_unlocked(
        self, request: OperationRequest, view: ClusterView, view_of: ViewOf, *, dry_run: bool
    ) -> OperationResult:
        """Wait for another operation, such as the policy's, unless it changes who the master is."""
        deadline = time.monotonic() + _LOCK_SECONDS
        while True:
            try:
                return await self._fail_over(request, view, dry_run=dry_run)
            except ClusterLockedError:
                await asyncio.sleep(_POLL_SECONDS)
                if time.monotonic() >= deadline:
                    raise
            view = await view_of(())
            master = view.instance(request.key)
            if master is None or master.key != view.cluster.master_key or not is_failover(request, master):
                raise ChangeRefusedError(
                    f"nothing was done, because another operation has just changed {request.key}: run "
                    "`orchestray show`, and repeat the request if it is still needed"
                )

    async def _fail_over(
        self, request: OperationRequest, view: ClusterView, *, dry_run: bool
    ) -> OperationResult:
        if dry_run or request.plan:
            rehearsal = rehearse_forced_failover(
                request, view, promotion_policy(self._runner.settings_of(view))
            )
            if dry_run:
                return rehearsal
            if rehearsal.plan.id != request.plan:
                raise ChangeRefusedError(PLAN_CHANGED)
        result = await replace_dead_master(request, view, self._coordinator)
        if result.recovery is not None:
            await self._runner.hooks.wait_for(result.recovery.uid)
        return result
