"""Executes a plan stage by stage. The steps of a stage run concurrently.

Each stage follows this order, so that the plan can be resumed after a crash:

1. The stage's intents and the previous stage's outcomes are written durably to the journal.
2. The steps run.
3. A failed required step aborts the run. A failed optional step is reported to the caller.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import ServerFailedError, StepFailedError
from services.changes.steps.actions import load_actions
from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.mysql.errors import ConnectError, LostError, MySQLError
from services.planning.plan import Step, stages_of
from services.planning.rollback import plan_rollback
from services.planning.step_kinds import FENCING, MOVING, NOT_REPEATED, REPLACING_DATA, StepKind
from services.planning.timing import Timing

ALL_ACTIONS = load_actions()

_READ_STEPS = frozenset({StepKind.VERIFY})
"""Steps that change nothing, and therefore need no intent in the journal."""

_RETRIED_AFTER_DISCONNECT = frozenset(StepKind) - {StepKind.MAKE_WRITABLE} - NOT_REPEATED
"""MAKE_WRITABLE is not retried, because a lost session may mean that another term has taken over."""

_RETRIED_AT_THE_END = frozenset({StepKind.FORGET_SOURCE, StepKind.ATTACH_EXTERNAL})
"""A new master often stalls when its clients arrive, and nothing else would correct its channels later."""
_NEED_COMMITS = frozenset({StepKind.DRAIN, StepKind.FETCH_MISSING, StepKind.MAKE_WRITABLE})
"""The steps of a promotion for which a takeover's lock on the server must be released."""
_WRITE_TABLES = frozenset(
    {
        *MOVING,
        StepKind.REJOIN,
        StepKind.FOLLOW,
        StepKind.REPOINT,
        StepKind.USE_GTID,
        StepKind.START_REPLICATION,
        StepKind.RESTART_APPLIER,
        StepKind.EXECUTE_RETRIEVED,
        StepKind.REFETCH_RELAY_LOG,
        StepKind.SKIP_TRANSACTION,
        StepKind.ATTACH_EXTERNAL,
        StepKind.DETACH_EXTERNAL,
        StepKind.FORGET_ERRANT,
        StepKind.INJECT_EMPTY,
        StepKind.RECONCILE_MEMORY,
        StepKind.DISABLE_EVENTS,
        StepKind.UNDO_TRANSACTIONS,
        StepKind.RESET_POSITION,
    }
)
"""The steps that would wait for the lock on a deposed master. ``gtid_slave_pos`` is a table too."""
_MAX_REPORTED_STEPS = 5


def _error_text(step: Step, error: StepFailedError | MySQLError) -> str:
    """Return the reason for a step's failure, naming the server only if it is not the step's target."""
    return str(error) if isinstance(error, MySQLError) and error.key != step.instance else error.reason


class Executor:
    """Executes the stages of a plan, and buffers their outcomes until the next journal write."""

    def __init__(self, env: Environment) -> None:
        self._env = env
        self.disconnected: list[tuple[Step, str]] = []
        """The optional steps of the last ``run`` that failed for want of a connection, with the reasons."""
        self._outcomes: list[JournalEntry] = []
        self.failures: dict[InstanceKey, str] = {}
        """The reason for each server whose optional step failed in the last ``run``, even if that raised."""

    async def run(self, steps: Sequence[Step]) -> dict[InstanceKey, str]:
        """Run the steps stage by stage and return ``failures``. Call ``flush`` to journal the last outcomes.

        Raises StepFailedError, LeaseEndedError or a journal error, in which case later stages are not run.
        """
        self.failures, self.disconnected = {}, []
        for stage in stages_of(steps):
            await self._run_stage(stage)
        for step, reason in tuple(self.disconnected):
            if step.kind in _RETRIED_AT_THE_END and self.failures.get(step.instance) == reason:
                del self.failures[step.instance]
                await self._run_stage([step])
        return self.failures

    async def run_nested(self, steps: Sequence[Step], timing: Timing) -> None:
        """Run steps from within another running step, with different timeouts."""
        nested = Executor(replace(self._env, timing=timing))
        await nested.run(steps)
        self._outcomes += nested._outcomes

    async def _run_stage(self, steps: list[Step]) -> None:
        intents = [self._entry(step, JournalPhase.INTENT) for step in steps if step.kind not in _READ_STEPS]
        if intents:
            await self.flush(intents)
        with self._env.waits.waiting_for(
            "; ".join(f"{step.instance}: {step.what}" for step in steps[:_MAX_REPORTED_STEPS])
        ):
            results = await asyncio.gather(*(self._run_step(step) for step in steps), return_exceptions=True)
        fatal: BaseException | None = None
        for step, result in zip(steps, results, strict=True):
            if result is None:
                self._outcomes.append(self._entry(step, JournalPhase.DONE))
                continue
            self._outcomes.append(self._entry(step, JournalPhase.FAILED, str(result)))
            if step.required or not isinstance(result, (StepFailedError, MySQLError)):
                fatal = fatal or self._as_step_failure(step, result)
            else:
                self.failures[step.instance] = _error_text(step, result)
                if isinstance(result, (ConnectError, LostError)):
                    self.disconnected.append((step, self.failures[step.instance]))
        if fatal is not None:
            await self.flush()
            raise fatal

    async def _run_step(self, step: Step) -> None:
        with self._env.record.running(step):
            async with self._deposed_lock_for(step):
                await self._run_action(step)

    @asynccontextmanager
    async def _deposed_lock_for(self, step: Step) -> AsyncIterator[None]:
        env, key = self._env, step.instance
        if env.deposed_locks is not None and step.kind in _WRITE_TABLES:
            async with env.deposed_locks.lifted(key) as writers:
                if writers:
                    users = ", ".join(writers)
                    await env.journal.note(f"{key} is unlocked, although {users} still tried to write to it")
                yield
            return
        if env.deposed_locks is not None and step.kind is StepKind.COPY_DATA:
            # Polls take no lock during a rebuild, because its script writes once the server has restarted.
            await env.deposed_locks.hold(key, env.login, env.lease)
        yield

    async def _run_action(self, step: Step) -> None:
        action, env = ALL_ACTIONS[step.kind], self._env
        if step.kind in FENCING:
            env = replace(env, sessions=env.sessions.for_fence())
        elif step.kind in REPLACING_DATA:
            await env.sessions.check_server(step.source)
            await env.sessions.check_server(step.instance)
            env.sessions.expected.before_replacing_data(step.instance, step.kind)
        if step.kind in _NEED_COMMITS:
            await self._env.commit_locks.release(step.instance)
        try:
            await action(step, env)
        except LostError:
            # A session can drop for unrelated reasons, such as a delayed keep-alive. Retrying is safe:
            # actions are idempotent, and the new session is refused if another term has taken over.
            if step.kind not in _RETRIED_AFTER_DISCONNECT or self._env.lease.remaining_seconds() <= 0:
                raise
            await action(step, env)

    @staticmethod
    def _as_step_failure(step: Step, error: BaseException) -> BaseException:
        return ServerFailedError(step, _error_text(step, error)) if isinstance(error, MySQLError) else error

    def announce(self, entry: JournalEntry) -> None:
        """Queue an entry to be journalled with the intents of the next stage."""
        self._outcomes.append(entry)

    async def flush(self, more: Sequence[JournalEntry] = ()) -> None:
        """Write the buffered outcomes and ``more`` to the journal in one transaction."""
        entries, self._outcomes = [*self._outcomes, *more], []
        if entries:
            await self._env.journal.write(entries)

    def _entry(self, step: Step, phase: JournalPhase, detail: str = "") -> JournalEntry:
        return self._env.entry(step.kind.value, detail or step.what, step.number, step.instance, phase)

    async def roll_back(
        self, begun: Sequence[Step], unreachable: Collection[InstanceKey] = ()
    ) -> dict[InstanceKey, str]:
        """Undo the started steps, and return the servers that could not be restored, with the reasons.

        A rollback is idempotent, so it journals no intents. Raises LeaseEndedError or a journal error.
        """
        undone, failures = {step.number: step for step in begun}, dict[InstanceKey, str]()
        for steps in stages_of(plan_rollback(begun, self._env.state.before, unreachable)):
            results = await asyncio.gather(*map(self._run_step, steps), return_exceptions=True)
            for step, result in zip(steps, results, strict=True):
                if isinstance(result, (StepFailedError, MySQLError)):
                    failures[step.instance] = result.reason
                elif result is not None:
                    raise result
                else:
                    self._outcomes.append(self._entry(undone[step.number], JournalPhase.UNDONE, step.what))
        await self.flush()
        return failures
