"""Runs the recovery of a dead master, from the first STOP to the final verification, or resumes it.

These guarantees hold even if this process crashes. Until the journal records the intent to make a candidate
writable, the replicas can be rolled back. After that, the recovery is completed if the candidate is writable,
and rolled back otherwise. A second server is never made writable. If the candidate is to stay read-only
(``ApplyMySQLPromotionAfterMasterFailover`` is false), the turning point is deposing the master in the store.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from services.changes.environment import Environment, Supervisor
from services.changes.executor import Executor
from services.changes.expected_servers import OtherServerError
from services.changes.failover.blocked_appliers import BlockedAppliers
from services.changes.failover.interrupted_promotion import promoted_candidate
from services.changes.failover.lost_replicas import SecondLook, detach_lost, look_again
from services.changes.failover.replica_reads import (
    externally_moved_replicas,
    reread_replicas,
    wait_semi_sync_resumed,
    why_commits_hang,
    with_progress,
)
from services.changes.failover.returned_master import MasterReturnedError, PollCluster, ReturnWatch
from services.changes.journal.explanation import DECISION_KIND, pack_decision, read_last_decision
from services.changes.journal.plans import plan_entry, restore_environment
from services.changes.journal.recovery_record import Decision
from services.changes.results import ChangeResult
from services.changes.step_errors import (
    MasterReachableError,
    NoProgressError,
    RecoveryInterruptedError,
    ServerFailedError,
    StepFailedError,
    StillReadOnlyError,
)
from services.changes.steps.source_names import alias_map
from services.model.advice import Command
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.lossless import why_not_lossless
from services.model.records.notes import Note, NoteCode
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.model.topology.merging import has_lossless_settings
from services.model.writer_change import WriterChange
from services.mysql.session import FencedSession
from services.planning.eligibility import PromotionPolicy, restrict_to_co_master
from services.planning.failover.failover_plan import (
    plan_deferred_stops,
    plan_drain,
    plan_freeze,
    plan_promotion,
    prepend_read_only_step,
)
from services.planning.failover.followers import add_downstream_replicas
from services.planning.failover.late_followers import Promotion, undetachable_replicas
from services.planning.failover.replanning import (
    can_skip_slow_replica,
    plan_fetch,
    plan_substitutes,
    policy_after_failure,
)
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import FailoverPlan, Refusal, Step, point_of_no_return
from services.planning.step_kinds import StepKind

_FORCED_WAIT_SECONDS = 2.0
"""How long a forced failover waits for a slow replica if another one is ready."""
_CLEAN_UP_SECONDS = 1.0
"""A promotion is announced when the other replicas have been re-pointed, or after this time."""
_SECOND_LOOK_SECONDS = 0.2
"""The announcement waits only this long for the replicas that were unreachable."""
_STAYS_READ_ONLY = (
    "ApplyMySQLPromotionAfterMasterFailover is false; it stays read-only and keeps its replication channel, "
    "stopped, until a hook or an operator makes it writable"
)


class DeadMasterRecovery(Supervisor):
    """A single recovery of a dead master. ``run`` starts it, and ``resume`` continues an interrupted one.

    ``announce`` is called with the interim result if the steps after the promotion are slow. ``forced``
    returns None until an operator forces the running failover, and then the designated replica or NO_KEY.
    With ``poll``, a slow recovery is undone if the master returns with all its data.
    """

    def __init__(
        self,
        env: Environment,
        cluster_id: str,
        failed: InstanceKey,
        announce: Callable[[ChangeResult], Awaitable[None]] | None = None,
        forced: Callable[[], InstanceKey | None] = lambda: None,
        *,
        poll: PollCluster | None = None,
    ) -> None:
        self._env = replace(env, supervisor=self)
        self._forced = forced
        self._cluster_id = cluster_id
        self._failed = failed
        self._announce = announce
        self._executor = Executor(self._env)
        self._touched: list[Step] = []
        self._cut_short: list[Step] = []
        """The steps that could not re-point a replica only because its connection failed."""
        self._frozen = FrozenCluster(
            cluster_id=cluster_id, failed=Instance(key=failed), reachable=(), unreachable=()
        )
        self._policy = PromotionPolicy()
        self._reconsidered: dict[int, float] = {}
        self._return_watch, self._blocked = ReturnWatch(poll), BlockedAppliers(self._env)

    def _check_forced(self) -> None:
        designated = self._forced()
        if designated is not None:
            self._policy = replace(self._policy, forced=True, designated=designated)

    async def run(
        self,
        failed: Instance,
        replicas: Sequence[Instance],
        policy: PromotionPolicy,
        *,
        is_alive: bool = False,
        below: Sequence[Instance] = (),
        read_strays: Callable[[], Awaitable[Sequence[Instance]]] | None = None,
    ) -> ChangeResult:
        """Stop the IO threads, rank the replicas and promote one. If ``is_alive``, fence the master first.

        ``read_strays`` returns the members outside the master's tree, once the IO threads are stopped.
        After LeaseEndedError, RecoveryInterruptedError or a journal error, the recovery must be resumed.
        """
        self._policy = restrict_to_co_master(failed, replicas, policy)
        self._env.sessions.register_instances((*below, *replicas))
        self._env.sessions.register_failed_master(failed)
        self._env.state.before.update({replica.key: replica for replica in replicas})
        self._env.state.names.update(alias_map((failed, *replicas)))
        freeze = plan_freeze(self._cluster_id, failed, replicas)
        if is_alive:
            freeze = prepend_read_only_step(freeze)
        self._executor.announce(plan_entry(self._env, freeze, replicas, failed.executed))
        self._touched += freeze.steps
        self._env.state.ahead.with_stop = {replica.key: replica for replica in replicas}
        try:
            unstopped = await self._executor.run(freeze.steps)
        except StepFailedError as error:
            return await self._abandon(error=str(error))
        self._env.state.ahead.with_stop = {}
        if is_alive:  # its GTID set was journalled when it was set read-only
            failed = replace(failed, executed_gtid_set=self._env.state.decided[freeze.steps[0].number])
        seen = tuple(replica for replica in replicas if replica.seen_at)
        frozen = replace(
            self._frozen,
            failed=failed,
            reachable=tuple(replicas),
            seen=seen,
            below=tuple(below),
            strays=tuple(await read_strays()) if read_strays is not None else (),
        )
        self._frozen = await reread_replicas(self._env, frozen, unstopped)
        try:
            await self._drain_by_position()
            return await self._promote_best_candidate()
        except MasterReturnedError as error:
            # Undoing a fetch that has not begun would interrupt the SQL thread, and discard the relay log.
            self._touched = [step for step in self._touched if step in self._steps_run()]
            return replace(await self._abandon(error=str(error)), is_master_back=True)
        finally:
            self._return_watch.close()

    async def _promote_best_candidate(self) -> ChangeResult:
        # Each replica can fail three ways (applying, serving, being prepared), and the old master can return.
        for _ in range(3 * len(self._frozen.reachable) + 2):
            plan = await self._decide()
            if isinstance(plan, Refusal):
                unreachable = (peer.key for peer in self._frozen.unreachable)
                stalled = {*self._policy.undrainable, *self._policy.unfit, *unreachable}
                plan = await self._blocked.explain(plan, stalled)
                await self._env.journal.note(Note.of(NoteCode.RANKED, f"no server is promoted: {plan}"))
                return await self._abandon(refusal=plan)
            before = self._frozen
            try:
                return await self._promote(plan)
            except MasterReachableError as error:
                if why := await self._fetch_from_old_master(plan.successor, error):
                    return await self._abandon(error=why)
                self._frozen = await with_progress(self._env, self._frozen)
            except StepFailedError as error:
                if error.step.instance == self._failed:
                    return await self._abandon(error=str(error))
                await self._env.journal.note(f"trying the next candidate after a failure: {error}")
                self._frozen = await with_progress(self._env, before)
                is_slow, is_down = isinstance(error, NoProgressError), isinstance(error, ServerFailedError)
                self._policy = policy_after_failure(
                    self._policy, error.step, error.reason, is_slow=is_slow, is_own_fault=is_down
                )
        return await self._abandon(error="no candidate could be prepared")

    async def _decide(self) -> FailoverPlan | Refusal:
        self._check_forced()
        first = self._next_step()
        plan = plan_promotion(self._frozen, self._policy, first_step=first)
        if isinstance(plan, FailoverPlan) and (
            stops := plan_deferred_stops(self._frozen, plan, first_step=first)
        ):
            self._frozen = await reread_replicas(self._env, self._frozen, await self._run(stops))
            first = self._next_step()
            plan = plan_promotion(self._frozen, self._policy, first_step=first)
        decision = Decision(frozen=self._frozen, policy=self._policy, first_step=first, decided=plan)
        self._env.record.decisions.append(decision)
        if isinstance(plan, FailoverPlan):
            for remark in plan.notes:
                await self._env.journal.note(remark)
            for ranked in plan.ranking:
                verdict = "may be promoted" if ranked.promotable else "may not be promoted"
                text = f"candidate {ranked.key} {verdict}: {', '.join(ranked.reasons)}"
                await self._env.journal.note(Note.of(NoteCode.RANKED, text))
        return plan

    async def _run(self, plan: FailoverPlan) -> dict[InstanceKey, str]:
        self._executor.announce(plan_entry(self._env, plan))
        self._touched += plan.steps
        return await self._executor.run(plan.steps)

    def made_writable(self, server: InstanceKey) -> None:
        old = self._frozen.failed
        is_harmless = old.last_check_outcome is CheckOutcome.REFUSED or has_lossless_settings(old)
        may_overlap = self._policy.forced or not is_harmless
        self._env.announce_writer(WriterChange(self._cluster_id, server, may_overlap))

    async def reconsider(self, step: Step, waited: float) -> None:
        """Stop waiting for a slow replica once the master is back, or another replica can be promoted."""
        self._check_forced()
        self._return_watch.check(step, waited, self._frozen, self._policy, self._steps_run())
        is_hurried = self._policy.forced and not self._blocked.may_end(step)
        patience = _FORCED_WAIT_SECONDS if is_hurried else self._env.timing.no_progress
        if waited >= max(patience, self._reconsidered.get(step.number, 0) + 1):
            self._reconsidered[step.number] = waited
            await self._skip_replica(step, f"it has not applied its relay log after {waited:.0f} s")

    async def unblock(self, step: Step, session: FencedSession, seconds: float) -> None:
        """Take another replica if that loses nothing, or else kill the clients that block this one."""
        if self._blocked.is_due(step, session, seconds):
            await self._skip_replica(step, "its SQL thread waits for a lock", may_lose=False)
            if self._policy.forced or self._policy.durability.is_managed:
                await self._blocked.kill_holders(step, session, seconds)

    async def _skip_replica(self, step: Step, why: str, *, may_lose: bool = True) -> None:
        """Raise NoProgressError if another replica can be promoted without the one that is draining."""
        if step.kind is not StepKind.DRAIN:
            return
        policy = self._policy
        if step.by_position:
            done = {
                run.step.instance for run in self._env.record.steps if run.step.by_position and not run.error
            }
            policy = replace(policy, drained=frozenset(done))
        frozen = await with_progress(self._env, self._frozen)
        if can_skip_slow_replica(step.instance, frozen, policy, may_lose=may_lose):
            raise NoProgressError(step, f"{why}, and another replica is ready")

    def _steps_run(self) -> list[Step]:
        return [run.step for run in self._env.record.steps]

    async def _fetch_from_old_master(self, candidate: InstanceKey, back: MasterReachableError) -> str:
        """Fetch the extra transactions of a master that restarted read-only or was fenced at its admin port.

        Return the reason why the failover must be abandoned instead, or "".
        """
        if not back.surplus:
            return f"the master is not dead: {back}"
        executed, failed = self._env.state.fenced_at_admin_port, self._frozen.failed
        state = "is back, read-only" if executed is None else "is ahead"
        await self._env.journal.note(f"{self._failed} {state}: {candidate} fetches {back.surplus} from it")
        try:
            await self._run(plan_fetch(self._frozen, candidate, back.surplus, number=self._next_step()))
        except StepFailedError as error:
            if executed is None:
                return (
                    f"{self._failed} is back, read-only, with transactions that could not be fetched "
                    f"({error}): make it writable with {Command('set-writeable', self._failed)}"
                )
            await self._env.journal.note(f"{back.surplus} could not be fetched: {error}")
            if why_not_lossless(failed):  # or else no client has seen them succeed
                failed = replace(failed, executed_gtid_set=executed)
            # The candidate's relay log may hold a part of them now.
            self._frozen = await reread_replicas(self._env, replace(self._frozen, failed=failed), {})
        return ""

    async def resume(self, entries: Sequence[JournalEntry]) -> ChangeResult:
        """Resume from the journal: complete the recovery if the candidate was promoted, or else roll back.

        Raise RecoveryInterruptedError while the candidate's state is unknown, and the same errors as ``run``.
        """
        plans = restore_environment(self._env, entries, self._failed)
        steps = [step for plan in plans for step in plan.steps]
        master = await promoted_candidate(
            self._env, self._failed, entries, steps, lambda: self._forced() is not None
        )
        if master is None:
            begun = {entry.step_no for entry in entries if entry.phase is JournalPhase.INTENT}
            self._touched = [step for step in steps if step.number in begun]
            return await self._abandon(error="it was interrupted before a server was promoted")
        turning = point_of_no_return(steps)
        rest = [step for step in steps if step.number > turning.number]
        what = "made writable" if turning.kind is StepKind.MAKE_WRITABLE else "promoted"
        is_done = any(
            entry.step_no == turning.number and entry.phase is JournalPhase.DONE for entry in entries
        )
        if (
            turning.kind is StepKind.MAKE_WRITABLE
            and not is_done
            and not self._env.sessions.has_reached(master)
        ):
            what = f"possibly {what}"
        await self._env.journal.note(f"{master} was {what} before the interruption: completing the recovery")
        for key in await externally_moved_replicas(self._env, steps):
            await self._env.journal.note(f"{key} is skipped: it was moved or promoted in the meantime")
            rest = [step for step in rest if step.instance != key]
        lost = dict(plans[-1].left_out)
        outcome = await self._complete(master, turning, rest, lost)
        promotion = Promotion(self._frozen, self._policy, steps)
        with suppress(ValueError, KeyError, TypeError):  # without the decision, no replica is judged again
            if (decision := read_last_decision(entries)) is not None:
                promotion = Promotion(decision.frozen, decision.policy, decision.steps)
        outcome, _ = await self._settle_lost(promotion, outcome)
        if not outcome.opened:
            outcome = replace(outcome, consequences=(f"{master} was not made writable",))
        return _with_warning(outcome, await why_commits_hang(self._env, master, steps))

    async def _drain_by_position(self) -> None:
        """Make replicas without GTID apply their relay logs before their positions are compared."""
        plan = plan_drain(self._frozen, self._policy, first_step=self._next_step())
        if plan is None:
            return
        undrained = await self._run(plan)
        for key, reason in undrained.items():
            await self._env.journal.note(f"{key} did not apply its relay log: {reason}")
        self._frozen = await reread_replicas(self._env, self._frozen, {})
        drained = frozenset(step.instance for step in plan.steps) - undrained.keys()
        self._policy = replace(
            self._policy, drained=drained, undrainable=self._policy.undrainable | undrained.keys()
        )

    async def _promote(self, plan: FailoverPlan) -> ChangeResult:
        self._executor.announce(plan_entry(self._env, plan))
        # The delete gate needs the decision when the old master returns, even if this run is interrupted.
        decision = pack_decision(self._env.record.decisions[-1])
        self._executor.announce(self._env.entry(DECISION_KIND, decision, phase=JournalPhase.DONE))
        turning = point_of_no_return(plan.steps)
        opening = turning.stage
        self._touched += [step for step in plan.steps if step.stage < opening]
        repointed = (step for step in plan.steps if step.kind is StepKind.REPOINT and not step.place)
        self._env.state.ahead.with_opening = tuple(step.instance for step in repointed)
        try:
            failures = await self._executor.run([step for step in plan.steps if step.stage < opening])
            if turning.kind is not StepKind.MAKE_WRITABLE:
                await self._check_successor(replace(turning, instance=plan.successor))
            failures |= await self._executor.run([step for step in plan.steps if step.stage == opening])
        except StepFailedError as error:
            if error.step.kind is not StepKind.MAKE_WRITABLE or isinstance(error, StillReadOnlyError):
                raise
            # The statement may have taken effect. Only a new session, which kills this one, can find out.
            unknown = f"it is unknown whether {plan.successor} is writable: {error}"
            raise RecoveryInterruptedError(unknown) from None
        text = f"{plan.successor} is writable"
        if turning.kind is not StepKind.MAKE_WRITABLE:
            why = "the cluster was read-only" if self._policy.apply_promotion else _STAYS_READ_ONLY
            text = f"{plan.successor} is the master, but was not made writable: {why}"
        elif self._frozen.failed.read_only:
            self._env.state.reopened.add(plan.successor)
        await self._env.journal.note(text)
        rest = [step for step in plan.steps if step.stage > opening]
        self._env.state.closed[plan.successor] = plan.closed
        outcome = await self._complete(plan.successor, turning, rest, dict(plan.left_out))
        able = await self._add_substitutes(plan, outcome)
        outcome, joined = await self._settle_lost(Promotion(self._frozen, self._policy, plan.steps), outcome)
        errors = (
            f"{key} was not fenced: {why}" if key == self._failed else f"{key}: {why}"
            for key, why in failures.items()
        )
        is_undrained = plan.successor in self._policy.undrainable
        lock = self._blocked.lock_warning(plan.successor) if is_undrained else ""
        hang = await self._why_commits_hang(plan, outcome, able | joined)
        return replace(
            _with_warning(outcome, "; ".join(filter(None, (lock, hang)))),
            errors=(*errors, *outcome.errors),
            abandoned=plan.abandoned,
            consequences=(*plan.consequences, *outcome.consequences),
        )

    async def _check_successor(self, step: Step) -> None:
        """Check a successor that stays read-only, on which the promotion itself opens no session."""
        try:
            await self._env.sessions.check_server(step.instance)
        except OtherServerError as error:
            raise ServerFailedError(step, error.reason) from None

    async def _add_substitutes(self, plan: FailoverPlan, outcome: ChangeResult) -> set[InstanceKey]:
        """Replace semi-sync replicas that could not be re-pointed. Return the replicas that acknowledge."""
        failed = {key for key, why in outcome.failures.items() if plan.left_out.get(key) != why}
        steps = plan_substitutes(plan, failed)
        failed |= (await self._executor.run(steps)).keys() - {plan.successor}
        await self._executor.flush()
        return {*plan.acknowledging, *(step.instance for step in steps)} - failed - {plan.successor}

    async def _why_commits_hang(
        self, plan: FailoverPlan, outcome: ChangeResult, able: set[InstanceKey]
    ) -> str:
        warning = await why_commits_hang(self._env, plan.successor, plan.steps, at_most=len(able))
        old = self._frozen.failed
        is_follower = old.master_key == plan.successor and old.semi_sync_replica_enabled
        if not warning or not is_follower or old.last_check_outcome.is_timeout:
            return warning
        # The old co-master's host is up, so it will acknowledge as soon as its mysqld has restarted.
        if self._announce is not None:
            await self._announce(outcome)
        if not await wait_semi_sync_resumed(self._env, old):
            return warning
        return await why_commits_hang(self._env, plan.successor, plan.steps, at_most=len(able) + 1)

    async def _complete(
        self, successor: InstanceKey, turning: Step, rest: Sequence[Step], lost: dict[InstanceKey, str]
    ) -> ChangeResult:
        """Run the steps that follow the promotion. Failures are reported, but do not cause a rollback."""
        errors: list[str] = []
        verified = True
        completing = asyncio.ensure_future(self._executor.run(rest))
        try:
            await asyncio.wait({completing}, timeout=_CLEAN_UP_SECONDS)
            if not completing.done() and self._announce is not None:
                await self._announce(ChangeResult(successor=successor, failures=dict(lost)))
            await completing
        except StepFailedError as error:
            verified = False
            errors.append(str(error))
        finally:
            completing.cancel()
        await self._executor.flush()
        failed = (step for step, _ in self._executor.disconnected if step.kind is StepKind.REPOINT)
        self._cut_short = [step for step in failed if step.instance not in lost]
        for key, reason in self._executor.failures.items():
            if key == successor:
                errors.append(f"{key}: {reason}")
            else:
                lost[key] = reason
        lost = add_downstream_replicas(lost, self._frozen.below)
        participants = {step.instance for step in rest if step.instance not in lost} - {self._failed}
        return ChangeResult(
            successor=successor,
            failures=lost,
            participants=tuple(sorted(participants)),
            errors=tuple(errors),
            verified=verified,
            opened=turning.kind is StepKind.MAKE_WRITABLE,
            warning=self._env.state.closed.get(successor, ""),
            consequences=tuple(errors) if verified else (),  # an unverified promotion already names them
        )

    async def _settle_lost(
        self, promotion: Promotion, outcome: ChangeResult
    ) -> tuple[ChangeResult, set[InstanceKey]]:
        """Judge the unreachable replicas again, and detach the lost. Also return any that now acknowledge."""
        frozen, lost = promotion.frozen, dict(outcome.failures)
        # A replica whose polls time out too would only cost another connect timeout.
        silent = {replica.key for replica in frozen.unreachable if replica.last_check_outcome.is_timeout}
        late = [replica for replica in frozen.unreachable if replica.key in lost.keys() - silent]
        # The substitutes' steps continue the plan's numbers.
        first, look = max(step.number for step in promotion.steps) + 1000, SecondLook()
        if (late or self._cut_short) and outcome.verified:
            looking = asyncio.ensure_future(look_again(self._env, promotion, late, self._cut_short, first))
            try:
                await asyncio.wait({looking}, timeout=_SECOND_LOOK_SECONDS)
                if not looking.done() and self._announce is not None:
                    await self._announce(outcome)
                look = await looking
            finally:
                looking.cancel()
        moved = {key: "" for key, why in look.verdicts.items() if not why}
        for key in sorted(moved):
            await self._env.journal.note(f"{key} is reachable again, and replicates from {outcome.successor}")
        found = add_downstream_replicas(moved, frozen.below)
        lost = {key: why for key, why in (lost | look.verdicts).items() if key not in found}
        for key, reason in sorted(lost.items()):
            await self._env.journal.note(f"{key} is lost: {reason}")
        attached = sorted(lost.keys() - silent - look.unjudged - {replica.key for replica in frozen.below})
        for key in sorted(look.unjudged) if self._env.detach_lost else ():
            await self._env.journal.note(f"{key} is lost and could not be detached: it is still unreachable")
        if self._env.detach_lost and attached:
            kept = undetachable_replicas(promotion, attached)
            await detach_lost(self._env, self._executor, self._failed, attached, first + 1000, kept=kept)
        participants = tuple(sorted({*outcome.participants, *moved}))
        return replace(outcome, failures=lost, participants=participants), look.acknowledging

    async def _abandon(self, *, refusal: Refusal | None = None, error: str = "") -> ChangeResult:
        if error:
            await self._env.journal.note(error)
        for read in self._frozen.reachable:
            # It was re-pointed, and so started, after its last poll. The freeze then stopped it.
            before = self._env.state.before.get(read.key)
            if before is not None and read.is_replica and read.master_key != before.master_key:
                self._env.state.before[read.key] = replace(before, receiver_state=ThreadState.RUNNING)
        untouched = [
            server.key
            for server in self._frozen.unreachable
            if not self._env.sessions.has_reached(server.key)
        ]
        failures = await self._executor.roll_back(self._touched, untouched)
        complaints = [f"could not roll back {key}: {why}" for key, why in sorted(failures.items())]
        for complaint in complaints:
            await self._env.journal.note(complaint)
        errors = tuple(text for text in (error, str(refusal or ""), *complaints) if text)
        return ChangeResult(refusal=refusal, errors=errors)

    def _next_step(self) -> int:
        return 100 * (1 + max((step.number for step in self._touched), default=0) // 100)


def _with_warning(outcome: ChangeResult, warning: str) -> ChangeResult:
    """Add the advice for hanging commits, unless the successor may be dead, or keeps its replicas out."""
    return replace(outcome, warning=warning) if outcome.verified and not outcome.warning else outcome
