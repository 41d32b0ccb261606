"""Provides the Leader's entry point for rebuilds, and adapts a rebuild to the change runner."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from dataclasses import replace
from functools import partial

from services.changes.change import Change, ChangeRun, Conclusion, Registration
from services.changes.cluster_states import State
from services.changes.cluster_view import patient_view
from services.changes.environments import dry_run_environment
from services.changes.errors import ChangeRefusedError
from services.changes.patience import before_any_change
from services.changes.results import ChangeResult
from services.changes.runner import ActiveChange, ChangeRunner
from services.changes.step_errors import StepFailedError
from services.changes.steps.following import copy_channel
from services.changes.steps.rebuilding import check_can_copy
from services.healing.deletions import BY_POLICY, Deletion, Deletions
from services.healing.donors import Donors
from services.healing.durability_keeper import DurabilityKeeper
from services.healing.hidden_differences import record_current_readers
from services.healing.incomplete_copies import (
    clear_copying_tag,
    update_accept_loss_tag,
    update_unsaved_data_tag,
)
from services.healing.leftover_sessions import drop_lingering_dump_threads
from services.healing.lost_servers import find_former_cluster, find_loss
from services.healing.rebuild_planner import RebuildPlanner, cluster_id_of_lock_key, rebuild_lock_key
from services.healing.rebuild_run import APPROVED_KIND, REPEATABLE_KIND, RebuildRun
from services.healing.rewind_planner import RewindPlanner
from services.healing.rewind_run import COPY_APPROVED_KIND, RewindRun
from services.host.times import utc_now
from services.integrations.publish.hook_context import HookContext
from services.model.advice import Command
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import (
    OPERATION,
    AnalysisEntry,
    AuditEntry,
    JournalEntry,
    JournalPhase,
    Recovery,
)
from services.mysql.errors import MySQLError
from services.mysql.session import LeaderLease, LeaseEndedError
from services.operations.operation_change import conclusion_of, hooks_before, load_former_channels
from services.operations.progress import request_entry, requested_by
from services.operations.takeover_hooks import takeover_hook_context
from services.planning.operations.kinds import Driver, kind_of
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.plan import PLAN_CHANGED
from services.planning.rejoin.rebuild import ACCEPTS_LOSS, REBUILD, is_master_again, restart_alternative
from services.planning.rejoin.rejoin import extra_transactions
from services.planning.rejoin.rewind import REWIND
from services.planning.step_kinds import StepKind
from services.planning.step_options import RejoinOptions
from services.policies.polling import login
from services.recovery.coordinator import Coordinator
from services.registrations.own_downtimes import end_downtime

_POLL_SECONDS = 0.01
_RETEST_SECONDS = 30.0
_WHAT_IS_DELETED = {
    REBUILD: "a rebuild deletes all data",
    REWIND: "a rewind deletes transactions and all binary logs",
}


class Rebuilds:
    """Starts, resumes and abandons rebuilds. Use it only from the leader's event loop."""

    def __init__(self, coordinator: Coordinator, keeper: DurabilityKeeper) -> None:
        self._runner, self.donors = coordinator.runner, Donors(keeper, coordinator.runner.observer)
        self.deletions, self._registering = Deletions(self._runner), asyncio.Lock()
        self._tested: dict[InstanceKey, float] = {}
        coordinator.resumption.register(Driver.REBUILD, self._resume)

    async def is_running(self, key: InstanceKey) -> bool:
        """Return whether the server is being rebuilt or rewound."""
        lasts = [await self._runner.store.operations.latest(name, key) for name in (REBUILD, REWIND)]
        return any(last is not None and last.is_running for last in lasts)

    async def is_repeatable(self, key: InstanceKey, since: str, name: str = REBUILD) -> bool:
        """Return False if a rebuild after ``since`` was vetoed or cancelled, or failed during its copy."""
        last = await self._runner.store.operations.latest(name, key)
        if last is None or last.is_successful or last.recovery_start_timestamp < since:
            return True
        return any(
            entry.kind == REPEATABLE_KIND for entry in await self._runner.store.journal.entries(last.uid)
        )

    async def approval_of_failed_rewind(self, server: Instance) -> str:
        """Return what a copy may delete after an automatic rewind has failed, or "" if none may start.

        That is what the rewind was allowed to delete, and its own undo.
        """
        store, key = self._runner.store, server.key
        rewind, copy = [await store.operations.latest(name, key) for name in (REWIND, REBUILD)]
        if rewind is None or rewind.is_running or (copy is not None and copy.id > rewind.id):
            return ""
        entries = await store.journal.entries(rewind.uid)
        details = {entry.kind: entry.detail for entry in entries}
        return details.get(COPY_APPROVED_KIND, "") if requested_by(entries) == BY_POLICY else ""

    async def abandon(self, key: InstanceKey) -> None:
        """Remove the downtime and the tag that a failed rebuild left on a server that is the master again."""
        runner = self._runner
        if runner.observes_only or await self.is_running(key):
            return
        view = await runner.observer.fresh_view_of(key)
        if (master := view.instance(key)) is not None and is_master_again(master, view.instances):
            why = f"{key} is the writable master again, so its failed rebuild was abandoned"
            await clear_copying_tag(runner.store, key)
            await end_downtime(runner.store.registrations, key, why)
            runner.observer.event("downtime", why, key, view.cluster.name)
            runner.observer.changed((key,))

    @before_any_change()
    async def request(
        self,
        request: OperationRequest,
        lease: LeaderLease,
        *,
        dry_run: bool = False,
        is_automatic: bool = False,
        approved: str = "",
    ) -> OperationResult:
        """Start a rebuild or a rewind, and return once it is registered. Raises ChangeRefusedError.

        ``request.other`` is the optional donor. Either ``request.force`` or a plan id confirms the rebuild.
        ``approved`` is what the delete gate allowed a rewind to delete, if this rebuild follows its failure.
        """
        key = request.key
        if await self.is_running(key):
            raise ChangeRefusedError(f"{key} is already being rebuilt: see {Command('operations')}")
        planner = await self._planner(request, is_automatic=is_automatic)
        planner.deletion = replace(planner.deletion, has_begun=bool(approved), approved=approved)
        began = time.monotonic()
        await planner.poll()
        master = planner.view.cluster.master_key
        if request.force and not dry_run and key != master:
            await self.donors.unblock_if_hanging(master, planner.view, began, lease)
        await planner.make_plan()
        if request.name == REBUILD and not approved:
            self.donors.refuse_if_paused(planner.plan.successor, planner.view)
        await self.deletions.check_pauses(planner.deletion, planner.view)
        unchecked = await self._check_prerequisites(planner, lease)
        is_confirmed = bool(request.force or request.plan) and not dry_run
        if is_confirmed:
            await self._test_unpolled_replicas(planner, lease)
        if isinstance(planner, RewindPlanner):
            await self._precheck_rewind(planner, is_confirmed=is_confirmed)
        else:
            await self._precheck_delete_gate(planner, unchecked, dry_run=dry_run, is_confirmed=is_confirmed)
        if dry_run:
            return OperationResult(plan=planner.plan)
        if request.plan and request.plan != planner.plan.id:
            raise ChangeRefusedError(PLAN_CHANGED)
        if not request.force and not request.plan:
            raise ChangeRefusedError(
                f"{_WHAT_IS_DELETED[request.name]} on {key}: review it with --dry-run, then add --confirm "
                f"(?confirm=true){f'; note that {planner.plan.warning}' if planner.plan.warning else ''}"
            )
        plan, change = planner.plan, _RebuildChange(self._runner, planner, self, request)
        async with self._registering:  # keeps concurrent requests from exceeding RebuildConcurrencyMax
            await self.deletions.check_pauses(planner.deletion, planner.view)
            recovery = await _await_registration(self._runner.start(change, lease))
        return OperationResult(plan=plan, recovery=recovery, instances=planner.view.instances)

    async def _test_unpolled_replicas(self, planner: RebuildPlanner, lease: LeaderLease) -> None:
        """Keep the dump thread of a replica that has left from closing the delete gate."""
        deletion, now = planner.deletion, time.monotonic()
        self._tested = {key: at for key, at in self._tested.items() if now - at < _RETEST_SECONDS}
        is_due = planner.target not in self._tested if deletion.is_automatic else deletion.is_rewind
        if not is_due or self._runner.observes_only:
            return
        if self.deletions.unpolled(deletion, planner.view, planner.replication_user):
            self._tested[planner.target], credentials = now, login(self._runner.settings_of(planner.view))
            await record_current_readers(self._runner.store, credentials, planner)
            with suppress(MySQLError, LeaseEndedError):  # the gate then refuses
                await drop_lingering_dump_threads(planner.target, credentials, lease)
            await planner.poll()

    async def _precheck_rewind(self, planner: RewindPlanner, *, is_confirmed: bool) -> None:
        """Check every condition now, so that a refusal reaches the caller, who can then choose a copy."""
        evidence = await planner.examine(self.deletions, dry_run=not is_confirmed)
        stated = tuple((await planner.decide(self.deletions, evidence)).stated.values())
        directory = self._runner.settings_of(planner.view).saved_transactions_directory()
        saving = f"these transactions are saved first, in {directory} on {self._runner.hostname}"
        notes = (*planner.plan.notes, *([] if planner.why_unsaved else [saving]), *stated)
        planner.plan = replace(planner.plan, notes=notes, warning="; ".join(stated))

    async def _precheck_delete_gate(
        self, planner: RebuildPlanner, warning: str, *, dry_run: bool, is_confirmed: bool
    ) -> None:
        """Run the delete gate now, so that a refusal reaches the caller. Add its warnings to the plan."""
        deletion, view, plan = planner.deletion, planner.view, planner.plan
        evidence = await self.deletions.examine(
            deletion, view, plan.successor, planner.account, dry_run=not is_confirmed
        )
        if not dry_run and (target := view.instance(planner.target)) is not None:
            await update_accept_loss_tag(self._runner.store, target, evidence.uncloned)
            if not deletion.has_begun:
                await update_unsaved_data_tag(self._runner.store, target, evidence.facts)
        stated = tuple((await self.deletions.decide(deletion, view, evidence)).stated.values())
        stated += (warning,) if warning else ()
        directory = self._runner.settings_of(view).saved_transactions_directory()
        note = f"the extra transactions are saved first, in {directory} on {self._runner.hostname}"
        saving = [note] if evidence.facts.saved else []
        planner.plan = replace(plan, notes=(*plan.notes, *saving, *stated), warning="; ".join(stated))

    async def _planner(self, request: OperationRequest, *, is_automatic: bool) -> RebuildPlanner:
        key, store, view_of = request.key, self._runner.store, partial(patient_view, self._runner.observer)
        view = await view_of(key)
        target, last = view.instance(key), await store.operations.latest(REBUILD, key)
        find = find_loss if is_automatic else find_former_cluster
        loss = await find(store, target) if target is not None else None
        former = loss.cluster_id if loss is not None else ""
        last = last or await store.operations.latest(REWIND, key)
        if last is not None and target is not None and target.is_being_rebuilt:
            former = cluster_id_of_lock_key(last.analysis_entry.cluster_id)
        cluster_id = request.cluster_id or (
            former or view.cluster.id
            if request.other == NO_KEY
            else (await view_of(request.other)).cluster.id
        )
        deletion = Deletion(
            target=key,
            cluster_id=cluster_id,
            is_automatic=is_automatic,
            donor=request.other,
            accepts_loss=request.argument == ACCEPTS_LOSS,
            is_rewind=request.name == REWIND,
            loss=loss,
        )
        return _planner_for(self._runner, deletion, is_former=former == cluster_id)

    async def _check_prerequisites(self, planner: RebuildPlanner, lease: LeaderLease) -> str:
        """Check the plugins, the grants and the replication account. Return a warning, or ""."""
        env = dry_run_environment(self._runner.settings_of(planner.view), lease)
        env.sessions.register_instances(planner.view.instances)
        join = next(step for step in planner.plan.steps if step.kind is StepKind.REJOIN)
        try:
            warning = "" if planner.deletion.is_rewind else await check_can_copy(planner.plan.steps[0], env)
            channel = await copy_channel(join, env, join.options_as(RejoinOptions).template, planner.target)
            planner.account = channel.account
        except (StepFailedError, MySQLError) as error:
            target, master = map(planner.view.instance, (planner.target, join.source))
            other_way = restart_alternative(target, master) if target and master else ""
            raise ChangeRefusedError("; ".join(filter(None, (error.reason, other_way)))) from None
        finally:
            await env.sessions.close()
        return warning

    async def _resume(self, run: ChangeRun, entries: Sequence[JournalEntry]) -> Conclusion:
        cluster_id, run.is_cancellable = cluster_id_of_lock_key(run.recovery.analysis_entry.cluster_id), True
        deletion = Deletion(
            target=run.subject,
            cluster_id=cluster_id,
            is_automatic=requested_by(entries) == BY_POLICY,
            is_rewind=run.recovery.type == REWIND,
        )
        planner = _planner_for(self._runner, deletion, is_former=True)
        await load_former_channels(self._runner.store, run, cluster_id)
        rebuild = self.run_for(run, planner)
        return _conclusion(self._runner, run, planner, await rebuild.resume(entries), rebuild.remarks)

    def run_for(self, run: ChangeRun, planner: RebuildPlanner) -> RebuildRun:
        if isinstance(planner, RewindPlanner):
            return RewindRun(self._runner, run, planner, self.donors, self.deletions)
        return RebuildRun(self._runner, run, planner, self.donors, self.deletions)


def _planner_for(runner: ChangeRunner, deletion: Deletion, *, is_former: bool) -> RebuildPlanner:
    return (RewindPlanner if deletion.is_rewind else RebuildPlanner)(runner, deletion, is_former=is_former)


async def _await_registration(active: ActiveChange) -> Recovery:
    active.task.add_done_callback(lambda done: done.cancelled() or done.exception())  # errors are audited
    while active.run is None and not active.task.done():  # bounded by the store's timeout
        await asyncio.wait({active.task}, timeout=_POLL_SECONDS)
    return active.run.recovery if active.run is not None else await active.result()


def _conclusion(
    runner: ChangeRunner,
    run: ChangeRun,
    planner: RebuildPlanner,
    outcome: ChangeResult,
    remarks: Sequence[str] = (),
) -> Conclusion:
    conclusion = conclusion_of(runner.store, run, planner.plan, outcome)
    return replace(conclusion, summary="; ".join((conclusion.summary, *remarks)), for_hooks=None)


class _RebuildChange(Change):
    state = State.OPERATING

    def __init__(
        self, runner: ChangeRunner, planner: RebuildPlanner, rebuilds: Rebuilds, request: OperationRequest
    ) -> None:
        super().__init__(planner.view, request.key, str(request))
        self._runner, self._planner, self._rebuilds, self._by = runner, planner, rebuilds, request.by
        self._name, self.hooks_before = request.name, hooks_before(kind_of(request.name))

    @property
    def cluster_ids(self) -> Sequence[str]:
        return [rebuild_lock_key(self._planner.cluster_id, self.subject)]

    def scope(self) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    async def confirm(self) -> Registration:
        entry = AnalysisEntry(
            analyzed_instance_key=self.subject,
            analysis=self._name,
            cluster_name=self.view.cluster.name,
            cluster_alias=self.view.cluster.alias,
            cluster_id=self.cluster_ids[0],
        )
        return Registration(entry, self._name, OPERATION)

    def hook_facts(self, recovery: Recovery) -> HookContext | None:
        if not self.hooks_before:
            return None
        plan, view = self._planner.plan, self.view
        target, master = view.instance(self.subject), view.instance(view.cluster.master_key)
        assert target is not None and master is not None
        facts = replace(
            takeover_hook_context(plan, view, uid=recovery.uid, hostname=self._runner.hostname),
            failure_type="Rebuild",
            failure_description="rebuild",
            instance_type="replica",
            is_master=False,
            more={
                "ORC_REBUILD_HOST": self.subject.hostname,
                "ORC_REBUILD_PORT": str(self.subject.port),
                "ORC_EXTRA_GTIDS": str(extra_transactions(target, master)).replace("\n", ""),
            },
        )
        return facts.with_donor(plan.successor.hostname, plan.successor.port)

    async def begin(self, run: ChangeRun) -> None:
        plan, run.is_cancellable = self._planner.plan, True
        await self._runner.store.journal.write(request_entry(run.recovery, plan, self._by))
        if approved := self._planner.deletion.approved:
            await run.env.journal.write([run.env.entry(APPROVED_KIND, approved, phase=JournalPhase.DONE)])
        donor = f", from {plan.successor}" if plan.successor != NO_KEY else ""
        message = f"{self.title}{donor}: {'; '.join(plan.notes)}"
        await self._runner.store.audit.add(
            AuditEntry(at=utc_now(), type=self._name, instance=self.subject, message=message)
        )
        await run.journal.note(message)
        self._runner.observer.event("operation", message, self.subject, self.view.cluster.name)

    async def refresh(self, run: ChangeRun, hook_seconds: float) -> None:
        """Do nothing, because `RebuildRun` always makes a new plan."""

    async def execute(self, run: ChangeRun) -> Conclusion:
        await load_former_channels(self._runner.store, run, self._planner.cluster_id)
        await record_current_readers(self._runner.store, run.env.login, self._planner)
        rebuild = self._rebuilds.run_for(run, self._planner)
        return _conclusion(self._runner, run, self._planner, await rebuild.run(), rebuild.remarks)

    def vetoed(self, run: ChangeRun, why: str) -> Conclusion:
        return _conclusion(self._runner, run, self._planner, ChangeResult(errors=(why,)))
