"""Runs the steps of a plan: journals the intents of a stage, does them side by side, journals how they went.

The order that makes a crash survivable, for each stage:

1. the intents of the stage, with the outcomes of the stage before it, are durable in the journal;
2. the steps run;
3. a required step that fails ends the run; another that fails is reported to the caller.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import ServerFailedError, StepFailedError
from services.changes.steps.actions import load_actions
from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.mysql.errors import LostError, MySQLError
from services.planning.plan import Step, stages_of
from services.planning.rollback import plan_rollback
from services.planning.step_kinds import NOT_REPEATED, StepKind
from services.planning.timing import Timing

__all__ = ["ALL_ACTIONS", "Executor"]

ALL_ACTIONS = load_actions()

_READS = frozenset({StepKind.VERIFY})
"""They change nothing, so a crash in the middle of them needs no trace."""

_REPEATABLE_AFTER_LOSS = frozenset(StepKind) - {StepKind.OPEN} - NOT_REPEATED
"""Opening is not tried again blindly: a lost session may mean that another term has taken over."""

_NAMED_AT_MOST = 5


def _reason(step: Step, error: StepFailedError | MySQLError) -> str:
    """Names a server only if it is not the step's own."""
    return str(error) if isinstance(error, MySQLError) and error.key != step.instance else error.reason


class Executor:
    """Runs stages of steps in one environment and remembers what is not journalled yet."""

    def __init__(self, env: Environment) -> None:
        self._env = env
        self._outcomes: list[JournalEntry] = []
        self.failures: dict[InstanceKey, str] = {}
        """Instances whose optional steps failed in the last ``run``, with reasons; also after it raised."""

    async def run(self, steps: Sequence[Step]) -> dict[InstanceKey, str]:
        """Run the steps stage by stage. Returns ``failures``. ``flush`` makes the last outcomes durable.

        Raises StepFailedError, MandateOverError, or what the journal raises; then later stages did not run.
        """
        self.failures = {}
        for stage in stages_of(steps):
            await self._stage(stage)
        return self.failures

    async def run_nested(self, steps: Sequence[Step], timing: Timing) -> None:
        """As ``run``, from within a running step and with other time limits."""
        nested = Executor(replace(self._env, timing=timing))
        await nested.run(steps)
        self._outcomes += nested._outcomes

    async def _stage(self, steps: list[Step]) -> None:
        intents = [self._entry(step, JournalPhase.INTENT) for step in steps if step.kind not in _READS]
        if intents:
            await self.flush(intents)
        with self._env.waits.for_(
            "; ".join(f"{step.instance}: {step.what}" for step in steps[:_NAMED_AT_MOST])
        ):
            results = await asyncio.gather(*(self._do(step) for step in steps), return_exceptions=True)
        fatal: BaseException | None = None
        for step, result in zip(steps, results, strict=True):
            if result is None:
                self._outcomes.append(self._entry(step, JournalPhase.DONE))
                continue
            self._outcomes.append(self._entry(step, JournalPhase.FAILED, str(result)))
            if step.required or not isinstance(result, (StepFailedError, MySQLError)):
                fatal = fatal or self._as_step_failure(step, result)
            else:
                self.failures[step.instance] = _reason(step, result)
        if fatal is not None:
            await self.flush()
            raise fatal

    async def _do(self, step: Step) -> None:
        with self._env.record.running(step):
            await self._act(step)

    async def _act(self, step: Step) -> None:
        action = ALL_ACTIONS[step.kind]
        try:
            await action(step, self._env)
        except LostError:
            # A session can be lost for reasons of its own (a starved keep-alive). Every action may be
            # repeated, and the new session is refused if another term has taken over meanwhile.
            if step.kind not in _REPEATABLE_AFTER_LOSS or self._env.mandate.remaining_seconds() <= 0:
                raise
            await action(step, self._env)

    @staticmethod
    def _as_step_failure(step: Step, error: BaseException) -> BaseException:
        return ServerFailedError(step, _reason(step, error)) if isinstance(error, MySQLError) else error

    def announce(self, entry: JournalEntry) -> None:
        """Have ``entry`` journalled together with the intents of the next stage."""
        self._outcomes.append(entry)

    async def flush(self, more: Sequence[JournalEntry] = ()) -> None:
        """Make the outcomes so far durable, with ``more`` in the same transaction."""
        entries, self._outcomes = [*self._outcomes, *more], []
        if entries:
            await self._env.journal.write(entries)

    def _entry(self, step: Step, phase: JournalPhase, detail: str = "") -> JournalEntry:
        return self._env.entry(step.kind.value, detail or step.what, step.number, step.instance, phase)

    async def roll_back(
        self, begun: Sequence[Step], unreachable: Collection[InstanceKey] = ()
    ) -> dict[InstanceKey, str]:
        """Undo these steps. Returns the servers that could not be restored, with the reasons.

        Raises MandateOverError or a journal's error. A rollback can be repeated, so it needs no intents.
        """
        undone, failures = {step.number: step for step in begun}, dict[InstanceKey, str]()
        for steps in stages_of(plan_rollback(begun, self._env.state.before, unreachable)):
            results = await asyncio.gather(*map(self._do, steps), return_exceptions=True)
            for step, result in zip(steps, results, strict=True):
                if isinstance(result, (StepFailedError, MySQLError)):
                    failures[step.instance] = result.reason
                elif result is not None:
                    raise result
                else:
                    self._outcomes.append(self._entry(undone[step.number], JournalPhase.UNDONE, step.what))
        await self.flush()
        return failures
