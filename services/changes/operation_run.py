"""Executes the plan of an operation or a repair, and resumes it after an interruption.

If a required step fails, the plan is rolled back. For a takeover, this applies only until the intent to
switch is journalled. After that, the state of the servers decides: if the new master is writable, the
remaining steps run even if some of them fail. Otherwise the old master is made writable again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace

from services.changes.environment import Environment, Supervisor
from services.changes.executor import Executor
from services.changes.failover.replica_reads import why_commits_hang
from services.changes.journal.plans import plan_entry, restore_environment
from services.changes.results import ChangeResult
from services.changes.step_errors import StepFailedError
from services.changes.steps.relay_logs import channel_of
from services.changes.steps.source_names import alias_map
from services.integrations.publish.processes import never_stop
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.mysql.errors import ConnectError, LostError, MySQLError
from services.planning.operations.kinds import kind_of
from services.planning.plan import Plan, Step, stages_of
from services.planning.semi_sync.blocking_check import first_shortage
from services.planning.step_kinds import MOVING, NOT_REPEATED, StepKind
from services.planning.step_options import SwitchOptions

_ROLLBACK_KIND = "rollback"
_NOT_ATOMIC = frozenset(
    {
        StepKind.RESTART_RECEIVER,
        StepKind.RELEASE_WRITES,
        StepKind.ACKNOWLEDGE_RECEIVED,
        StepKind.SET_READ_ONLY,
    }
)


class OperationRun(Supervisor):
    """Executes a plan, and rolls it back if ``stop_reason`` is non-empty before a stage or during a wait."""

    def __init__(self, env: Environment, stop_reason: Callable[[], str] = never_stop) -> None:
        self._env = env
        self._executor = Executor(replace(env, supervisor=self))
        self._stop_reason = stop_reason
        self._cluster: Sequence[Instance] = ()
        self._begun: list[Step] = []
        self.plan: Plan | None = None
        """The plan that is being executed, or None until it is known."""

    async def run(self, plan: Plan, cluster: Sequence[Instance]) -> ChangeResult:
        """Execute the plan. Resume it after LeaseEndedError, RecoveryInterruptedError or a journal error."""
        env, keys = self._env, set(plan.servers)
        self.plan, self._cluster = plan, cluster
        touched = [server for server in cluster if server.key in keys]
        keys |= {server.master_key for server in touched}
        before = [server for server in cluster if server.key in keys]
        env.state.before.update({server.key: server for server in before})
        env.state.names.update(alias_map(cluster))
        env.sessions.register_instances(server for server in cluster if server.key not in env.state.channels)
        env.sessions.expected.add(before)
        await env.sessions.prepare(touched)
        self._executor.announce(plan_entry(env, plan, before))
        return await self._run_steps(plan, plan.steps)

    async def resume(self, entries: Sequence[JournalEntry]) -> ChangeResult:
        """Complete an interrupted plan, or roll back the steps that it had started."""
        plans = restore_environment(self._env, entries)
        if not plans:
            return ChangeResult(errors=("it was interrupted before it changed a server",))
        plan = self.plan = plans[-1]  # any earlier plans have already finished
        phases = {(entry.step_no, entry.kind, entry.phase) for entry in entries}

        def steps_in(phase: JournalPhase) -> list[Step]:
            return [step for step in plan.steps if (step.number, step.kind.value, phase) in phases]

        self._begun, done, switch = steps_in(JournalPhase.INTENT), steps_in(JournalPhase.DONE), plan.switch
        if any(entry.kind == _ROLLBACK_KIND for entry in entries):
            return await self._roll_back("it was interrupted during its rollback")
        if kind_of(plan.name).is_policy_change:
            unfinished = [step for step in self._begun if step not in done and step.kind in _NOT_ATOMIC]
            return replace(
                await self._run_steps(plan, unfinished), errors=("it was interrupted and will be replanned",)
            )
        if switch is not None:
            if switch in done or (switch in self._begun and await self._may_have_switched(switch)):
                return await self._finish_takeover(plan, switch)
            is_gone = await self._is_read_only(switch.source) is None
            return await self._roll_back(
                f"it was interrupted, and {switch.source} is now unreachable"
                if is_gone
                else "it was interrupted before the new master was writable"
            )
        return await self._run_remaining_steps(plan, done)

    async def _run_remaining_steps(self, plan: Plan, done: Sequence[Step]) -> ChangeResult:
        if any(step.kind is StepKind.REJOIN and step not in done for step in plan.steps):
            done = []  # the old master may have restarted and become writable again
        remaining = [step for step in plan.steps if step not in done and step.kind not in NOT_REPEATED]
        for step in remaining:  # the write gate's earlier approval may be out of date
            if step.kind is StepKind.MAKE_WRITABLE and (
                why := await self._env.cluster.why_not_reopen(step.instance)
            ):
                return ChangeResult(errors=(f"it was interrupted and cannot be resumed safely: {why}",))
        return await self._run_steps(plan, remaining)

    async def _may_have_switched(self, switch: Step) -> bool:
        """Return whether the new master is writable, or may have accepted writes before becoming unreachable.

        In that case it counts as the master, and is recovered like any dead master. The old master is one of
        its replicas by then, and is therefore a candidate.
        """
        if await self._env.cluster.is_master(switch.instance):
            return True
        if switch.options_as(SwitchOptions).stays_read_only:
            return False
        is_read_only = await self._is_read_only(switch.instance)  # also kills the earlier term's session
        return bool(await self._is_read_only(switch.source)) if is_read_only is None else not is_read_only

    async def _is_read_only(self, key: InstanceKey) -> bool | None:
        """Return whether the server is read-only, or None if it is unreachable."""
        for _ in range(2):  # a cached session may have dropped although the server is up
            try:
                return await (await self._env.sessions.on(key)).is_read_only()
            except LostError:
                continue
            except ConnectError:
                break
        return None

    def stop_reason(self) -> str:
        return self._stop_reason()

    async def _run_steps(self, plan: Plan, steps: Sequence[Step]) -> ChangeResult:
        failures: dict[InstanceKey, str] = {}
        switch = plan.switch
        for stage in stages_of(steps):
            if stopped := self._stop_reason():
                return await self._roll_back(stopped)
            current = [switch] if switch is not None and switch in stage else stage
            if failures and switch is None:
                effective = [step for step in (*self._begun, *current) if step.instance not in failures]
                if first_shortage(effective, self._cluster):
                    break  # this stage needs a replica on which semi-sync could not be enabled
            self._begun += current
            try:
                failures |= await self._executor.run(current)
            except StepFailedError as error:
                if error.step.kind in MOVING:  # a failed move restores the source and the threads itself
                    self._begun = [step for step in self._begun if step != error.step]
                return await self._roll_back(str(error))
            if switch is not None and switch in current:
                outcome = await self._finish_takeover(plan, switch)
                return replace(outcome, failures=failures | outcome.failures)
        await self._executor.flush()
        is_elected = any(step.kind is StepKind.SET_GROUP_PRIMARY for step in plan.steps)
        return ChangeResult(successor=plan.successor if is_elected else NO_KEY, failures=failures)

    async def during_switch(self) -> None:
        assert self.plan is not None and self.plan.switch is not None
        switch, timing = self.plan.switch, self._env.timing
        steps = [step for step in self.plan.steps if step.stage == switch.stage and step is not switch]
        self._begun += steps
        timing = replace(timing, no_progress=timing.switch, connect_replica=timing.connect_in_switch)
        await self._executor.run_nested(steps, timing)

    async def _finish_takeover(self, plan: Plan, switch: Step) -> ChangeResult:
        """Record the new master and run the remaining steps. Failures are reported but not rolled back."""
        env, old, new, self._stop_reason = self._env, switch.source, switch.instance, never_stop
        await env.journal.note(f"{new} has replaced {old}")
        await (env.cluster.depose if old in plan.left_out else env.cluster.hand_over)(old, new)
        failures: dict[InstanceKey, str] = {}
        for stage in stages_of(step for step in plan.steps if step.stage > switch.stage):
            try:
                failures |= await self._executor.run(stage)
            except StepFailedError as error:
                failures[error.step.instance] = error.reason
        if old in failures and not await self._is_replica(old):
            await env.cluster.depose(old, new)  # keeps it read-only and lets it rejoin later
        await self._executor.flush()
        if closed := env.state.closed.get(new):
            failures.setdefault(new, closed)
        if failures and new not in failures and (warning := await why_commits_hang(env, new, plan.steps)):
            failures[new] = warning
        return ChangeResult(successor=new, failures=failures)

    async def _is_replica(self, key: InstanceKey) -> bool:
        try:
            return await channel_of(await self._env.sessions.on(key)) is not None
        except MySQLError:
            return False

    async def _roll_back(self, why: str) -> ChangeResult:
        if self.plan is not None and kind_of(self.plan.name).is_policy_change:
            await self._executor.flush()  # stopping after any step is safe, but undoing a step may not be
            return ChangeResult(errors=(why,))
        self._stop_reason, before = never_stop, self._env.state.before
        await self._executor.flush([self._env.entry(_ROLLBACK_KIND, why)])
        moved = (before[step.instance] for step in self._begun if step.kind in (*MOVING, StepKind.SWITCH))
        sources = sorted({server.master_key for server in moved if server.master_key.is_server_address})
        states = await asyncio.gather(*map(self._is_read_only, sources))
        unreachable = {key for key, state in zip(sources, states, strict=True) if state is None}
        failures = await self._executor.roll_back(self._begun, unreachable)
        return ChangeResult(errors=(why,), failures=failures)
