"""Implements a repair, a recovery without a promotion, as a change that the change runner executes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.changes.change import ChangeRun, Conclusion, Registration
from services.changes.cluster_states import State
from services.changes.cluster_view import ClusterView
from services.changes.environment import Environment
from services.changes.errors import ChangeRefusedError
from services.changes.failed_reconnects import with_failed_reconnects
from services.changes.operation_run import OperationRun
from services.changes.results import ChangeResult
from services.host.times import utc_now
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.downtime_kinds import LOST_IN_RECOVERY
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY, JournalEntry
from services.planning.plan import Plan
from services.planning.relocation.orphans import EarlierRounds
from services.planning.step_kinds import StepKind
from services.recovery.failure_detections import build_analysis_entry
from services.recovery.preconditions import repair_backoff_key
from services.recovery.recovery_change import RecoveryChange, RecoveryContext, RecoveryRequest, build_outcome
from services.recovery.repairs.kinds import REPAIR_TYPES, REPAIRS, Repair, plan_repair, replaces_master
from services.recovery.start_queue import Urgency
from services.registrations.own_downtimes import begin_downtime
from services.store.errors import StoreError

MASTER_FIRST = Advice("the cluster's master must be recovered first", is_news=False, kind=AdviceKind.MASTER)
_ROUNDS_MAX = 20


class RepairChange(RecoveryChange):
    state = State.REPAIRING

    def __init__(
        self,
        context: RecoveryContext,
        view: ClusterView,
        finding: ReplicationAnalysis,
        request: RecoveryRequest,
    ) -> None:
        super().__init__(context, view, finding, request)
        self._repair, self._members = REPAIRS[finding.recovery], tuple(peer.key for peer in view.with_strays)
        self._deposed: frozenset[InstanceKey] = frozenset()
        self.backoff_name = repair_backoff_key(view.cluster.id, self.subject)
        self.hooks_before = self.hooks_before if self._repair.runs_pre_hooks else ()
        self.left: str | None = None
        """A description of the replicas that could not be moved, or None until the repair has run."""

    def urgency(self) -> Urgency:
        return Urgency.NO_PROMOTION

    async def confirm(self) -> Registration:
        self.finding = _current_finding(await self._poll(), self.finding)
        self._deposed = await self.context.runner.deposed_masters()
        if self.is_automatic and self.subject in self._deposed:
            await self._refuse_if_downtimed()
        return Registration(
            build_analysis_entry(self.view, self.finding), self._repair.type, NOT_MASTER_RECOVERY
        )

    async def _refuse_if_downtimed(self) -> None:
        """A replaced co-master looks like a dead intermediate master until the view shows its downtime."""
        try:
            downtimes = await self.context.runner.store.registrations.downtimes(utc_now())
        except StoreError as error:
            raise ChangeRefusedError(f"nothing was done: {error}") from None
        if any(downtime.key == self.subject for downtime in downtimes):
            raise ChangeRefusedError(f"{self.subject} has been replaced, and is downtimed")

    async def refresh(self, run: ChangeRun, hook_seconds: float) -> None:
        if not self.finding.last_check_valid:
            await self.abort_if_reachable(run, hook_seconds)
        await self._poll()

    async def execute(self, run: ChangeRun) -> Conclusion:
        self.view = await with_failed_reconnects(self.context.runner.store, self.view)
        plan = partial(plan_repair, self.finding, run.settings, self._deposed)
        result = await run_rounds(
            run.env, self._repair, plan, self.view, poll=self._poll, stop_reason=run.lock.stop_reason
        )
        self.left = describe_lost_replicas(result.failures.items())
        conclusion = _conclude(self.context, run, result)
        is_preempted = result.errors and run.lock.stop_reason()  # it restarts after the failover
        return (
            replace(conclusion, for_hooks=None) if is_preempted else self.without_repeated_hooks(conclusion)
        )

    def vetoed(self, run: ChangeRun, why: str) -> Conclusion:
        return replace(_conclude(self.context, run, ChangeResult(errors=(why,))), for_hooks=None)

    async def _poll(self) -> ClusterView:
        self.view = await self.context.runner.observer.fresh_view_of(self.subject, self._members)
        return self.view


async def resume_repair(
    context: RecoveryContext, run: ChangeRun, entries: Sequence[JournalEntry]
) -> Conclusion:
    """Complete the interrupted round of a repair. Any remaining problem is handled as a new failure."""
    resumed = OperationRun(run.env)
    outcome = await resumed.resume(entries)
    result = ChangeResult(
        successor=resumed.plan.successor if resumed.plan is not None and not outcome.error else NO_KEY,
        failures=outcome.failures,
        participants=resumed.plan.servers if resumed.plan is not None else (),
        errors=outcome.errors,
    )
    return _conclude(context, run, result)


@dataclass(slots=True)
class _Progress:
    done: list[InstanceKey] = field(default_factory=list)
    failed: dict[tuple[InstanceKey, InstanceKey], str] = field(default_factory=dict)
    """The error of each failed move, keyed by the server and its intended source."""
    first: InstanceKey = NO_KEY
    successor: InstanceKey = NO_KEY
    left: dict[InstanceKey, str] = field(default_factory=dict)
    error: str = ""

    def add(self, plan: Plan, failures: dict[InstanceKey, str], *, regroups: bool) -> None:
        for step in plan.steps:
            if step.instance in failures:
                source = step.source if step.source != NO_KEY else plan.subject
                self.failed[step.instance, source] = failures[step.instance]
            elif step.instance not in self.done and not (regroups and step.kind is StepKind.RELEASE_WRITES):
                self.done.append(step.instance)
        if self.first == NO_KEY and plan.successor not in failures:
            self.successor = plan.successor
            if regroups and plan.successor in self.done:
                self.first = plan.successor

    def result(self, repair: Repair) -> ChangeResult:
        errors = [self.error] if self.error else []
        if not repair.moves_replicas:
            errors += [f"{key}: {why}" for (key, _), why in self.failed.items()]
        errors += [f"{key}: {why}" for key, why in self.left.items()]
        has_succeeded = bool(self.done) if repair.moves_replicas else not errors
        return ChangeResult(
            successor=self.successor if has_succeeded else NO_KEY,
            failures=self.left if repair.moves_replicas else {},
            participants=tuple(self.done),
            errors=tuple(errors),
        )


async def run_rounds(
    env: Environment,
    repair: Repair,
    plan_of: Callable[[ClusterView, EarlierRounds], Plan],
    view: ClusterView,
    *,
    poll: Callable[[], Awaitable[ClusterView]],
    stop_reason: Callable[[], str],
) -> ChangeResult:
    """Plan and run rounds until no steps remain. Each round tries alternatives to the steps that failed."""
    progress, number = _Progress(), 0
    for _ in range(_ROUNDS_MAX):
        plan = plan_of(view, EarlierRounds(progress.failed, progress.first))
        progress.left = dict(plan.left_out)
        if not plan.steps:
            break
        for note in plan.notes:
            await env.journal.note(note)
        plan = replace(plan, steps=tuple(replace(step, number=step.number + number) for step in plan.steps))
        number = plan.steps[-1].number
        outcome = await OperationRun(env, stop_reason).run(plan, view.instances)
        if outcome.error:
            progress.error = outcome.error
            break
        progress.add(plan, outcome.failures, regroups=repair.moves_replicas)
        if not repair.moves_replicas and not outcome.failures:
            break
        view = await poll()
    return progress.result(repair)


def _conclude(context: RecoveryContext, run: ChangeRun, result: ChangeResult) -> Conclusion:
    repair = REPAIR_TYPES[run.recovery.type]
    name = repair_backoff_key(run.recovery.analysis_entry.cluster_id, run.subject)

    async def afterwards() -> None:
        runner = context.runner
        if result.has_successor and repair is REPAIRS[RecoveryKind.DEAD_CO_MASTER]:
            minutes = run.settings.MasterFailoverLostInstancesDowntimeMinutes
            await begin_downtime(
                runner.store.registrations, run.subject, runner.hostname, LOST_IN_RECOVERY, minutes
            )
        if result.has_successor and repair.blocks:
            context.preconditions.succeeded(name)
        else:
            context.preconditions.failed(name, result.error or "it may take effect in a moment")

    return Conclusion(
        outcome=build_outcome(result, is_successful=result.has_successor),
        summary=_summarize(repair, result, run.subject, run.seconds),
        refusal="" if result.has_successor else result.error or "nothing could be done",
        for_hooks=result,
        afterwards=afterwards,
        blocks=repair.blocks and not result.failures,  # lost replicas are moved as soon as possible
    )


def describe_lost_replicas(left: Iterable[tuple[InstanceKey, str]]) -> str:
    """Describe the lost replicas. The same replicas and reasons always produce the same text."""
    return "; ".join(f"{key} is lost: {why}" for key, why in sorted(left))


def _summarize(repair: Repair, result: ChangeResult, key: InstanceKey, took: float) -> str:
    if not result.has_successor:
        return f"the recovery of {key} failed: {result.error or 'nothing could be done'}"
    if not repair.moves_replicas:
        return f"{repair.done} {key} in {took:.3f} s"
    moved = ", ".join(map(str, result.participants))
    message = f"re-pointed replicas of {key} in {took:.3f} s, most of them to {result.successor}: {moved}"
    return f"{message}; {describe_lost_replicas(result.failures.items())}" if result.failures else message


def master_has_failed(view: ClusterView) -> bool:
    """Return whether the master has failed, even if a recent co-master role swap is not recorded yet."""
    master = view.instance(view.cluster.master_key)
    is_passive = master is not None and master.read_only
    return any(
        replaces_master(view, finding)
        or (is_passive and finding.recovery is RecoveryKind.DEAD_CO_MASTER and not finding.is_read_only)
        for finding in view.findings
        if finding.actionable
    )


def _current_finding(view: ClusterView, finding: ReplicationAnalysis) -> ReplicationAnalysis:
    """Return the same failure from a newer view. Refuse the repair if it has ended or the master failed."""
    key = finding.analyzed_instance_key
    if master_has_failed(view):
        raise ChangeRefusedError(str(MASTER_FIRST))
    for latest in view.findings:
        if latest.analyzed_instance_key == key and latest.actionable and latest.recovery is finding.recovery:
            return latest
    raise ChangeRefusedError(f"{finding.analysis} of {key} has already cleared")
