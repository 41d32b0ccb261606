"""Adapts a requested operation to the `Change` interface that the runner executes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from services.changes.account_checks import AccountChecks
from services.changes.change import Change, ChangeRun, Conclusion, Registration
from services.changes.cluster_states import State, cluster_state_key
from services.changes.cluster_view import ClusterView
from services.changes.environment import Environment
from services.changes.errors import ChangeRefusedError
from services.changes.journal.plans import read_channel_templates
from services.changes.operation_run import OperationRun
from services.changes.preflight import preflight, steps_that_may_hang
from services.changes.results import ChangeResult
from services.changes.runner import ChangeRunner
from services.host.times import utc_now
from services.integrations.publish.hook_commands import HookKind
from services.integrations.publish.hook_context import HookContext
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import OPERATION, AnalysisEntry, AuditEntry, JournalEntry, Recovery
from services.model.records.registrations import InstanceTag
from services.model.records.replication_logins import Occasion
from services.model.request_errors import NodeError
from services.model.tags import SKIPPED_TRANSACTION
from services.operations.progress import request_entry
from services.operations.retirement import forget_retired
from services.operations.takeover_hooks import takeover_hook_context, takeover_hook_result
from services.planning.operations.kinds import Hooks, OperationKind, kind_of, plan_operation
from services.planning.operations.request import OperationRequest
from services.planning.operations.retirement import RETIRE
from services.planning.operations.routine_checks import SECOND_POLL_SECONDS, needs_second_poll
from services.planning.plan import Plan, Refusal
from services.planning.semi_sync.transitions import Transition
from services.planning.step_kinds import StepKind
from services.policies.operations import operation_policy
from services.store.recoveries import RecoveryOutcome
from services.store.store import Store

ViewOf = Callable[[tuple[InstanceKey, ...]], Awaitable[ClusterView]]
"""Polls the request's server, its replicas and the given servers, then returns a view of its cluster."""
_HOOKS_BEFORE = {
    Hooks.GRACEFUL_TAKEOVER: (HookKind.PRE_GRACEFUL_TAKEOVER, HookKind.DETECTION, HookKind.PRE_FAILOVER),
    Hooks.FORCED_TAKEOVER: (HookKind.DETECTION, HookKind.PRE_FAILOVER),
    Hooks.REBUILD: (HookKind.PRE_REBUILD,),
}


def hooks_before(kind: OperationKind) -> Sequence[HookKind]:
    return _HOOKS_BEFORE.get(kind.hooks, ())


class AlreadyDoneError(Exception):
    """Raised when an operation finds nothing left to do after acquiring the cluster lock."""


class OperationChange(Change):
    state = State.OPERATING

    def __init__(
        self, runner: ChangeRunner, request: OperationRequest, view: ClusterView, view_of: ViewOf
    ) -> None:
        super().__init__(view, request.key, str(request))
        self._runner, self._request, self._view_of = runner, request, view_of
        self.plan = Plan(name=request.name, subject=request.key, steps=())
        self.failures: tuple[tuple[InstanceKey, str], ...] = ()
        self._kind = kind_of(request.name)
        self.hooks_before = hooks_before(self._kind)

    @property
    def cluster_ids(self) -> Sequence[str]:
        """The clusters to lock: the target's, and the second server's if that is a different cluster."""
        other, own = self.view.instance(self._request.other), cluster_state_key(self.view.cluster)
        return [own] if other is None or other.cluster_id in ("", own) else [own, other.cluster_id]

    @property
    def _servers(self) -> tuple[Instance, ...]:
        side = self.view.side_replicas if self._kind.is_takeover else ()
        return tuple({server.key: server for server in (*self.view.with_strays, *side)}.values())

    async def make_plan(self, polled: Iterable[InstanceKey], *, is_draft: bool = False) -> None:
        """Plan the operation, first polling any server that it depends on and that is not in ``polled``.

        A draft is planned again under the lock. Raises ChangeRefusedError only after polling all servers.
        """
        request, known, has_waited = self._request, set(polled), False
        while True:
            if self._kind.is_takeover and self.view.cluster.is_fragment:
                raise ChangeRefusedError(
                    f"cluster {self.view.cluster.name} is a fragment left by an earlier failover"
                )
            policy = operation_policy(
                self._runner.settings_of(self.view), request.name, await self._runner.deposed_masters()
            )
            plan = plan_operation(request, self._servers, policy)
            needed = set(plan.servers) if is_draft and isinstance(plan, Plan) else self._servers_to_poll(plan)
            if needed <= known:
                if has_waited or not self._may_be_refused_too_early(plan):
                    break
                has_waited = True
                await asyncio.sleep(SECOND_POLL_SECONDS)
            known |= needed
            self.view = await self._view_of(tuple(known))
        if isinstance(plan, Refusal):
            raise ChangeRefusedError(plan.reason)
        self.plan, self.successor, self.failures = plan, plan.successor, tuple(plan.left_out.items())

    def _may_be_refused_too_early(self, plan: Plan | Refusal) -> bool:
        master = self.view.instance(self._request.other)
        is_refused = self._request.name == RETIRE and isinstance(plan, Refusal)
        return is_refused and master is not None and needs_second_poll(master, self._servers)

    def _servers_to_poll(self, plan: Plan | Refusal) -> set[InstanceKey]:
        """Return the servers to poll for a plan, including the semi-sync servers that decide its safety."""
        if isinstance(plan, Refusal):
            return {server.key for server in self._servers}
        # The write gate checks all members.
        if any(step.kind is StepKind.MAKE_WRITABLE for step in plan.steps):
            return {server.key for server in self._servers if not server.last_check_outcome.is_timeout}
        master = self.view.instance(self.view.cluster.master_key)
        if master is None or not master.semi_sync_master_enabled:
            return set(plan.servers)
        clients = [server for server in self.view.replicas_of(master.key) if server.semi_sync_replica_enabled]
        return {*plan.servers, *(server.key for server in (master, *clients) if server.is_last_check_valid)}

    async def check(self, env: Environment, *, dry_run: bool) -> None:
        """Verify the plan's preconditions on the live servers. Raises ChangeRefusedError."""
        plan, runner, accounts = self.plan, self._runner, None
        if runner.settings_of(self.view).TestReplicationLogins:
            occasion = Occasion.OPERATION if self._kind.is_takeover and not dry_run else Occasion.NEWS
            accounts = AccountChecks(env, runner.store, self.cluster_ids[0], runner.hostname, occasion)
        forecast = await preflight(env, plan, self._servers, accounts, dry_run=dry_run)
        # Do not start a graceful takeover if any step on the old or the new master would fail.
        vital = (plan.subject, plan.successor) if self._kind.hooks is Hooks.GRACEFUL_TAKEOVER else ()
        all_fail = len(forecast.failures) == len(plan.steps)
        fatal = [
            why
            for step, why in forecast.failures.items()
            if step.required or step.instance in vital or all_fail
        ]
        if fatal:
            raise ChangeRefusedError("; ".join(dict.fromkeys(fatal)))
        failing = (f"{step.title} will fail: {why}" for step, why in forecast.failures.items())
        self.plan = replace(plan, notes=(*plan.notes, *failing, *forecast.notes))

    @asynccontextmanager
    async def scope(self) -> AsyncIterator[None]:
        try:
            yield
        finally:
            with suppress(NodeError):  # Poll under the lock, so that a waiting failover sees the result.
                self.view = await self._view_of(self.plan.servers)

    async def confirm(self) -> Registration:
        await self._replan()
        if not self.plan.steps:
            raise AlreadyDoneError
        cluster, name = self.view.cluster, self._request.name
        replicas = tuple(replica.key for replica in self.view.replicas_of(self.subject))
        entry = AnalysisEntry(
            analyzed_instance_key=self.subject,
            # Like orchestrator, register a planned takeover as the recovery of a dead master.
            analysis="DeadMaster" if self._kind.is_takeover else name,
            cluster_name=cluster.name,
            cluster_alias=cluster.alias,
            cluster_id=cluster_state_key(cluster),
            count_replicas=len(replicas),
            replicas=replicas,
        )
        return Registration(entry, name, "MasterRecoveryGTID" if self._kind.is_takeover else OPERATION)

    def hook_facts(self, recovery: Recovery) -> HookContext | None:
        if self._kind.hooks is Hooks.NONE:
            return None
        return takeover_hook_context(self.plan, self.view, uid=recovery.uid, hostname=self._runner.hostname)

    async def begin(self, run: ChangeRun) -> None:
        run.is_cancellable = True
        await self._runner.store.journal.write(request_entry(run.recovery, self.plan, self._request.by))

    async def refresh(self, run: ChangeRun, hook_seconds: float) -> None:
        self._request = replace(self._request, other=self.successor)  # Keep the server named to the hooks.
        await self._replan()

    async def execute(self, run: ChangeRun) -> Conclusion:
        if self._kind.restores_channel:
            await load_former_channels(self._runner.store, run, self.view.cluster.id)
        # Other operations fail early or can be rolled back at any step.
        if self._kind.is_takeover or steps_that_may_hang(self.plan, self._servers):
            try:
                await self.check(run.env, dry_run=False)
            except ChangeRefusedError as error:
                return self.vetoed(run, str(error))
        for note in self.plan.notes:
            await run.journal.note(note)
        if any(step.kind is StepKind.SKIP_TRANSACTION for step in self.plan.steps):
            # The tag comes first, so that no interruption leaves different data unmarked.
            await self._runner.store.tags.put(
                InstanceTag(key=self.subject, name=SKIPPED_TRANSACTION, value="")
            )
        outcome = await OperationRun(run.env, run.lock.stop_reason).run(self.plan, self._servers)
        self.failures = (*self.plan.left_out.items(), *outcome.failures.items())
        await _forget_if_retired(self._runner, self.plan, outcome)
        return conclusion_of(self._runner.store, run, self.plan, outcome)

    def vetoed(self, run: ChangeRun, why: str) -> Conclusion:
        return conclusion_of(self._runner.store, run, self.plan, ChangeResult(errors=(why,)))

    async def _replan(self) -> None:
        polled = tuple(self._servers_to_poll(self.plan))
        self.view = await self._view_of(polled)
        await self.make_plan(polled)


async def resume_operation(
    runner: ChangeRunner, run: ChangeRun, entries: Sequence[JournalEntry]
) -> Conclusion:
    store = runner.store
    if kind_of(run.recovery.type).restores_channel:
        await load_former_channels(store, run, run.recovery.analysis_entry.cluster_id)
    resumed = OperationRun(run.env)
    outcome = await resumed.resume(entries)
    plan = resumed.plan or Plan(name=run.recovery.type, subject=run.subject, steps=())
    await _forget_if_retired(runner, plan, outcome)
    return conclusion_of(store, run, plan, outcome)


async def _forget_if_retired(runner: ChangeRunner, plan: Plan, outcome: ChangeResult) -> None:
    if plan.name == RETIRE and not outcome.error:
        await forget_retired(runner, plan.subject)


async def load_former_channels(store: Store, run: ChangeRun, cluster_id: str) -> None:
    """Load the successor's former channel settings for a rejoin, from the journal of its promotion."""
    for deposed in await store.clusters.deposed_masters():
        if deposed.cluster_id == cluster_id:
            run.env.state.channels.update(
                read_channel_templates(await store.journal.entries(deposed.recovery_uid))
            )
    run.env.state.channels.pop(run.subject, None)


def conclusion_of(store: Store, run: ChangeRun, plan: Plan, outcome: ChangeResult) -> Conclusion:
    """Build an operation's conclusion. It does not block recoveries, because the new master may fail too."""
    left_out = {} if outcome.error else plan.left_out
    failures = [f"{key}: {why}" for key, why in (*left_out.items(), *outcome.failures.items())]
    errors = tuple(failures)
    if outcome.error:
        errors = (outcome.error, *(f"could not roll back {failure}" for failure in failures))
    summary = _summary_of(plan, outcome, "; ".join(failures), run.seconds)
    result = takeover_hook_result(plan, replace(outcome, failures={**left_out, **outcome.failures}))

    if (is_writable := kind_of(plan.name).makes_writable) is not None and not errors:
        run.env.cluster.record_write_state(plan.subject, is_writable=is_writable)

    async def audit() -> None:
        await store.audit.add(
            AuditEntry(at=utc_now(), type=plan.name, instance=plan.subject, message=summary)
        )

    return Conclusion(
        outcome=RecoveryOutcome(
            is_successful=not outcome.error,
            successor_key=outcome.successor,
            lost_replicas=tuple(sorted(result.failures)),
            participating_instance_keys=plan.servers,
            all_errors=errors,
        ),
        summary=summary,
        refusal="; ".join(errors) if outcome.error else "",
        for_hooks=result,
        afterwards=audit,
        event="debug" if plan.name == Transition.RECORD and not errors else "operation",
    )


def _summary_of(plan: Plan, outcome: ChangeResult, failures: str, took: float) -> str:
    """Summarize the result in one line, for the audit log and for events."""
    if outcome.error:
        message = f"{plan.name} of {plan.subject} was not done: {outcome.error}"
    elif outcome.successor != NO_KEY:
        message = f"{outcome.successor} replaced {plan.subject} in {took:.3f} s"
        failures = "; ".join(filter(None, (failures, plan.warning)))
    elif kind_of(plan.name).is_policy_change:
        main = next((step for step in plan.steps if step.instance != plan.subject), plan.steps[-1])
        main = plan.steps[-1] if plan.name == Transition.SUSPEND else main
        message = f"{plan.name} of {main.instance} done in {took:.3f} s: {main.what}"
    else:
        message = f"{plan.name} of {plan.subject} done in {took:.3f} s"
    return f"{message}; {failures}" if failures else message
