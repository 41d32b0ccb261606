"""Executes a rebuild, and resumes it after an interruption.

The copy can take hours, so a rebuild is registered under its own lock key. It locks the cluster only while
the server leaves the cluster and while it rejoins.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from services.changes.change import ChangeRun
from services.changes.cluster_locks import ClusterLock
from services.changes.cluster_states import State
from services.changes.environment import Supervisor
from services.changes.errors import ChangeRefusedError
from services.changes.executor import ALL_ACTIONS, Executor
from services.changes.hooks import stop_on_term_end
from services.changes.journal.plans import plan_entry, restore_environment
from services.changes.results import ChangeResult
from services.changes.runner import ChangeRunner
from services.changes.step_errors import StepFailedError
from services.changes.steps.following import copy_channel
from services.changes.steps.rebuilding import WrittenCopyError
from services.changes.steps.source_names import alias_map
from services.healing.deletions import Deletions, Evidence, RebuildPausedError
from services.healing.donors import Donors
from services.healing.incomplete_copies import mark_incomplete, verify_copy
from services.healing.rebuild_planner import RebuildPlanner
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.records.recoveries import AuditEntry, JournalEntry, JournalPhase
from services.model.rejoin_state import rebuild_command
from services.model.request_errors import NodeError, UnknownInstanceError
from services.mysql.errors import MySQLError
from services.mysql.session import LeaseEndedError
from services.planning.plan import Plan, Step, in_sequence
from services.planning.rejoin.delete_gate import DeleteDecision, approval
from services.planning.rejoin.rebuild import REBUILD, rejoin_with_own_channel
from services.planning.step_kinds import StepKind
from services.planning.step_options import CopyOptions, DelayOptions, ReadOnlyOptions
from services.registrations.own_downtimes import begin_rebuild_downtime, end_downtime

REPEATABLE_KIND = "repeatable"
"""The kind of the journal entry that marks a rebuild that deleted nothing and was not vetoed or cancelled."""
APPROVED_KIND = "approved-deletion"
_MAX_EVIDENCE_AGE_SECONDS = 2.0
_ATTEMPTS = 3
_PAUSE_SECONDS = 1.0
_RESTART_SECONDS = 60.0
_LOOKUP_SECONDS = 5.0
_POLL_SECONDS = 0.05
_FAILOVER_SECONDS = 1.0
"""A failover that takes longer may be waiting for the donor, so the copy is stopped and restarted later."""


class RebuildRun(Supervisor):
    def __init__(
        self,
        runner: ChangeRunner,
        run: ChangeRun,
        planner: RebuildPlanner,
        donors: Donors,
        deletions: Deletions,
    ) -> None:
        self._runner, self._run, self._planner, self._donors = runner, run, planner, donors
        self._deletions = deletions
        self._env = replace(run.env, supervisor=self)
        self._executor = Executor(self._env)
        self._cluster_lock: ClusterLock | None = None
        self._term_is_over = stop_on_term_end(run.env.lease, lambda: "")
        self._no_failover_at = time.monotonic()
        self._is_copied = False
        self._looked_up_after = 0.0
        self._delay_seconds = 0
        self._server_id: int | None = None
        self.remarks: list[str] = []
        """Additions to the summary, which name the saved files and warn of an incomplete copy."""

    @property
    def _has_begun(self) -> bool:
        return self._planner.deletion.has_begun

    async def run(self) -> ChangeResult:
        """Execute the rebuild. It must be resumed after LeaseEndedError or a journal error."""
        key, why = self._planner.target, ""
        for _ in range(_ATTEMPTS):
            try:
                await self._attempt()
            except (StepFailedError, ChangeRefusedError) as error:
                if self._term_is_over():
                    raise LeaseEndedError(self._term_is_over()) from None
                why, is_final = str(error), isinstance(error, WrittenCopyError)
                await self._run.journal.note(why)
            else:
                return await self._finish()
            if not self._has_begun:
                return await self._fail_without_changes(f"{why}; its data is unchanged")
            await self._stop_copy()
            if is_final or self._run.lock.stop_reason():
                break
            await asyncio.sleep(_PAUSE_SECONDS)
        command = rebuild_command(Instance(key=key, needs_accept_loss=self._planner.deletion.accepts_loss))
        return ChangeResult(
            errors=(
                f"{why}; {key} may have incomplete data and stays downtimed. If it is down, start it with "
                f"read_only = ON. Fix the cause, then run {command}",
            )
        )

    async def resume(self, entries: Sequence[JournalEntry]) -> ChangeResult:
        """Resume an interrupted rebuild, and restart the copy unless it is known to be complete."""
        plans = restore_environment(self._env, entries)
        phases = {(entry.kind, entry.phase) for entry in entries}
        if (StepKind.FORGET_SOURCE, JournalPhase.INTENT) not in phases:
            return await self._fail_without_changes("it was interrupted before it changed any data")
        self._planner.plan = plans[-1]
        accepts_loss = self._step(StepKind.CHECK_REBUILD).options_as(CopyOptions).accepts_loss
        approved = next((entry.detail for entry in entries if entry.kind == APPROVED_KIND), "")
        self._planner.deletion = replace(
            self._planner.deletion, has_begun=True, accepts_loss=accepts_loss, approved=approved
        )
        self._is_copied = (StepKind.COPY_DATA, JournalPhase.DONE) in phases
        self._remember_delay(plans[0])
        await self._stop_copy()
        return await self.run()

    async def _fail_without_changes(self, why: str) -> ChangeResult:
        if not self._run.lock.stop_reason():
            await self._env.journal.write([self._env.entry(REPEATABLE_KIND, why, phase=JournalPhase.DONE)])
        return ChangeResult(errors=(why,))

    async def _finish(self) -> ChangeResult:
        store, key = self._runner.store, self._planner.target
        is_clone = not self._step(StepKind.COPY_DATA).options_as(CopyOptions).by_hook
        incomplete = await verify_copy(store, key, self._env.login, is_clone=is_clone)
        await end_downtime(store.registrations, key, "it was rebuilt")
        if incomplete and not self._planner.deletion.accepts_loss:
            return ChangeResult(errors=(incomplete,))
        self.remarks += filter(None, [incomplete])
        return ChangeResult()

    def _remember_delay(self, plan: Plan) -> None:
        delays = (step.options.seconds for step in plan.steps if isinstance(step.options, DelayOptions))
        self._delay_seconds = max((self._delay_seconds, *delays))

    async def _attempt(self) -> None:
        if not self._is_copied:
            if self._has_begun and not self._step(StepKind.COPY_DATA).options_as(CopyOptions).by_hook:
                await self._await_target()
            await self._await_end_of_pause()
            await self._await_donor()  # wait while the target is still replicating
            async with self._lock_cluster():
                await self._prepare()
            await self._await_donor()  # the new plan may use a different donor
            async with self._donors.reserve_donor(self._planner.plan.successor, self._env.lease):
                cluster_id, target = self._planner.cluster_id, self._planner.target
                async with self._runner.clients.draining_reader(cluster_id, target, self._run.journal.note):
                    await self._pass_delete_gate()
                self._no_failover_at = time.monotonic()
                await self._run_steps([self._step(StepKind.COPY_DATA)])
            self._is_copied = True
        self._looked_up_after = 0.0
        await self._run_steps([self._step(StepKind.AWAIT_RESTART)])
        await self._planner.await_poll()
        async with self._lock_cluster():
            await self._rejoin_cluster()

    async def _await_target(self) -> None:
        """Wait until the target is reachable, because a clone that completed unnoticed restarts it.

        If the target stays down, the next plan reports that.
        """
        deadline = time.monotonic() + _RESTART_SECONDS
        while time.monotonic() < deadline:
            if why := self._run.lock.stop_reason() or self._term_is_over():
                raise ChangeRefusedError(why)
            with suppress(MySQLError):
                await self._env.sessions.close()
                await self._env.sessions.for_fence().on(self._planner.target)
                await self._planner.await_poll()
                return
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _await_donor(self) -> None:
        """Wait until the donor is free. The wait is bounded by the other copy's timeout."""
        donor = self._planner.plan.successor
        if self._donors.is_busy(donor):
            await self._run.journal.note(f"waiting for another copy from {donor} to finish")
        while self._donors.is_busy(donor):
            if why := self._run.lock.stop_reason() or self._term_is_over():
                raise ChangeRefusedError(why)
            await asyncio.sleep(_POLL_SECONDS)

    async def _await_end_of_pause(self) -> None:
        """Wait until no pause applies. A rebuild that may have deleted data cannot simply be abandoned."""
        planner, deadline = self._planner, time.monotonic() + self._env.timing.copy
        while self._has_begun and time.monotonic() < deadline:
            await planner.poll()
            try:
                return await self._deletions.check_pauses(planner.deletion, planner.view)
            except RebuildPausedError:
                if why := self._run.lock.stop_reason() or self._term_is_over():
                    raise ChangeRefusedError(why) from None
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _prepare(self) -> None:
        """Plan the rebuild and run the steps that do not delete data."""
        planner = self._planner
        await planner.make_plan()
        await self._deletions.check_pauses(planner.deletion, planner.view)
        if not self._has_begun and (target := planner.view.instance(planner.target)) is not None:
            self._server_id = target.server_id
        self._remember_delay(planner.plan)
        self._announce_plan()
        await self._save_own_channel()
        steps = planner.plan.steps[: self._step(StepKind.FORGET_SOURCE).number - 1]
        await self._run_steps([step for step in steps if step.kind is not StepKind.CHECK_NO_EXTRA])

    async def _save_own_channel(self) -> None:
        """Read the server's channel and account before they are deleted, unless a sibling has them."""
        if (join := rejoin_with_own_channel(self._planner.plan.steps)) is None:
            return
        try:
            await copy_channel(join, self._env, join.instance, join.instance)
        except MySQLError as error:
            raise StepFailedError(join, error.reason) from None
        self._planner.has_saved_channel = True

    async def _pass_delete_gate(self) -> None:
        """Save the extra transactions, run the delete gate, and detach the server from its cluster.

        Saving can be slow, so it runs without the cluster lock, and is repeated after a wait for the lock.
        """
        planner, deletions = self._planner, self._deletions
        for _ in range(_ATTEMPTS):
            await planner.poll()
            evidence = await deletions.examine(
                planner.deletion, planner.view, planner.plan.successor, planner.account
            )
            examined_at = time.monotonic()
            async with self._lock_cluster():
                if time.monotonic() - examined_at < _MAX_EVIDENCE_AGE_SECONDS:
                    await planner.confirm_plan()
                    await self._leave_cluster(
                        evidence, await deletions.decide(planner.deletion, planner.view, evidence)
                    )
                    return
        raise ChangeRefusedError("timed out waiting for the cluster lock")

    async def _leave_cluster(self, evidence: Evidence, decision: DeleteDecision) -> None:
        store, planner, key = self._runner.store, self._planner, self._planner.target
        if not self._has_begun:
            planner.deletion = replace(planner.deletion, approved=approval(evidence.facts))
            entry = self._env.entry(APPROVED_KIND, planner.deletion.approved, phase=JournalPhase.DONE)
            await self._env.journal.write([entry])
            self.remarks += (f"its extra transactions are saved in {file}" for file in evidence.files)
            for text in (*self.remarks, *decision.stated.values()):
                await self._run.journal.note(text)
            if decision.stated:
                message = f"rebuilding {key} on request, although {'; '.join(decision.stated.values())}"
                await store.audit.add(AuditEntry(at=utc_now(), type=REBUILD, instance=key, message=message))
        checks = (step for step in planner.plan.steps if step.kind is StepKind.CHECK_NO_EXTRA)
        await self._run_steps([replace(step, gtid_set=str(evidence.facts.saved or "")) for step in checks])
        await mark_incomplete(store, key, evidence.uncloned)
        await begin_rebuild_downtime(store, key, self._runner.hostname)
        self._runner.observer.changed((key,))
        planner.deletion = replace(planner.deletion, has_begun=True)
        await self._run_steps([self._step(StepKind.FORGET_SOURCE)])

    async def _rejoin_cluster(self, *, after: StepKind = StepKind.AWAIT_RESTART) -> None:
        plan, done = self._planner.plan, self._step(after).number
        steps = in_sequence(await self._planner.steps_after_copy(self._delay_seconds), done + 1)
        self._planner.plan = replace(plan, steps=(*plan.steps[:done], *steps))
        self._announce_plan()
        await self._run_steps(steps)

    def _announce_plan(self) -> None:
        servers = self._planner.view.instances
        self._env.state.names.update(alias_map(servers))
        self._env.sessions.register_instances(servers)
        self._env.sessions.expected.add(servers)
        self._executor.announce(plan_entry(self._env, self._planner.plan))

    def _step(self, kind: StepKind) -> Step:
        return next(step for step in self._planner.plan.steps if step.kind is kind)

    async def _run_steps(self, steps: Sequence[Step]) -> None:
        for step in steps:
            await self.reconsider(step, 0.0)
            await self._executor.run([step])
        await self._executor.flush()

    @asynccontextmanager
    async def _lock_cluster(self) -> AsyncIterator[None]:
        locks, cluster_id = self._runner.locks, self._planner.cluster_id
        deadline = time.monotonic() + self._env.timing.prepare
        while not (await self._is_cluster_idle() and locks.is_free(cluster_id, State.OPERATING)):
            if why := self._run.lock.stop_reason() or (
                "timed out waiting for the cluster lock" if time.monotonic() > deadline else ""
            ):
                raise ChangeRefusedError(why)
            await asyncio.sleep(_POLL_SECONDS)
        with locks.hold(cluster_id, f"the rebuild of {self._planner.target}") as lock:
            self._cluster_lock = lock
            try:
                yield
            finally:
                self._cluster_lock = None
                await self._env.sessions.close()
                self._runner.observer.changed((self._planner.target,))

    async def _is_cluster_idle(self) -> bool:
        """Return whether the store has no open change for the cluster. An interrupted one holds no lock."""
        unfinished = await self._runner.store.journal.open_recoveries()
        return all(item.recovery.analysis_entry.cluster_id != self._planner.cluster_id for item in unfinished)

    async def reconsider(self, step: Step, waited: float) -> None:
        """Stop waiting for a server that was forgotten, because the wait would hold up other rebuilds."""
        if step.kind is StepKind.AWAIT_RESTART and waited > self._looked_up_after + _LOOKUP_SECONDS:
            self._looked_up_after = waited
            try:
                await self._runner.observer.fresh_view_of(step.instance)
            except UnknownInstanceError:
                self._run.lock.cancelled_by = f"the removal of {step.instance}"
            except NodeError:
                pass  # the next lookup will tell
        await super().reconsider(step, waited)

    def stop_reason(self) -> str:
        if self._is_copied or self._runner.states.of(self._planner.cluster_id) is not State.CHANGING:
            self._no_failover_at = time.monotonic()
        if time.monotonic() - self._no_failover_at > _FAILOVER_SECONDS:
            return "it was stopped to let a failover proceed"
        lock_reason = self._cluster_lock.stop_reason() if self._cluster_lock is not None else ""
        return self._run.lock.stop_reason() or lock_reason or self._term_is_over()

    async def _stop_copy(self) -> None:
        """Stop a running CLONE by opening a new fenced session, which kills the previous one.

        The server is fenced too, as its data may be incomplete, unless another one has taken its address.
        """
        await self._env.sessions.close()
        with suppress(MySQLError):
            env = replace(self._env, sessions=self._env.sessions.for_fence())
            session = await env.sessions.on(self._planner.target)
            (row,) = await session.read("SELECT @@server_id AS id")
            if int(row["id"]) != self._server_id or await self._env.cluster.is_master(session.key):
                return
            # CLONE has disabled super_read_only, so even a read-only server needs the step.
            options = ReadOnlyOptions(all_accounts=True, fences=not await session.is_read_only())
            step = Step(
                number=0,
                stage=0,
                kind=StepKind.SET_READ_ONLY,
                instance=session.key,
                what="fence it",
                options=options,
            )
            await ALL_ACTIONS[step.kind](step, env)
