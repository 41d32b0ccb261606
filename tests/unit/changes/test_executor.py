"""The executor journals the intent, acts, then journals the outcome. A failed step may stop the rest."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import pytest

from services.changes import executor as executor_module
from services.changes.environment import Environment
from services.changes.executor import Executor
from services.changes.sessions import Sessions
from services.changes.step_errors import StepFailedError
from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalEntry
from services.mysql.connection import Login
from services.mysql.errors import LostError
from services.mysql.session import LeaseEndedError
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.timing import Timing
from services.store.errors import StaleTermError
from tests.support.changes.fakes import FakeLease, MemoryCluster

A, B = InstanceKey("a", 3306), InstanceKey("b", 3306)


class ExecutorHarness:
    """An executor with scripted steps, and an ordered log of its actions and journal writes."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.log: list[str] = []
        self.fails: dict[InstanceKey, Callable[[Step], BaseException]] = {}
        self.fails_once: set[InstanceKey] = set()
        self.journal_error: Exception | None = None
        self.lease = FakeLease()
        actions = dict.fromkeys(StepKind, self._act)
        monkeypatch.setattr(executor_module, "ALL_ACTIONS", actions)
        self.executor = Executor(self._environment())

    async def _act(self, step: Step, _env: Environment) -> None:
        self.log.append(f"{step.kind.value} {step.instance.hostname}")
        failure = self.fails.get(step.instance)
        if failure is not None:
            if step.instance in self.fails_once:
                del self.fails[step.instance]
            raise failure(step)

    async def write(self, entries: Sequence[JournalEntry]) -> None:
        if self.journal_error is not None:
            raise self.journal_error
        summary = ", ".join(f"{entry.phase.value} {entry.step_no}" for entry in entries)
        self.log.append(f"[{summary}]")

    async def note(self, message: str) -> None:
        pass

    def _environment(self) -> Environment:
        login = Login("u", "p")
        return Environment(
            recovery_uid="1:x",
            lease=self.lease,
            sessions=Sessions(login, self.lease, Timing()),
            login=login,
            journal=self,
            utc_now=lambda: "2026-11-23T08:00:00Z",
            cluster=MemoryCluster([]),
        )


@pytest.fixture
def harness(monkeypatch: pytest.MonkeyPatch) -> ExecutorHarness:
    return ExecutorHarness(monkeypatch)


def step(number: int, stage: int, kind: StepKind, instance: InstanceKey, **more: Any) -> Step:
    return Step(number=number, stage=stage, kind=kind, instance=instance, **more)


async def test_intents_are_journaled_first_and_outcomes_with_the_next_intents(
    harness: ExecutorHarness,
) -> None:
    steps = [
        step(1, 1, StepKind.STOP_RECEIVER, A),
        step(2, 1, StepKind.STOP_RECEIVER, B),
        step(3, 2, StepKind.MAKE_WRITABLE, A),
        step(4, 3, StepKind.VERIFY, A),
    ]
    assert await harness.executor.run(steps) == {}
    await harness.executor.flush()
    assert harness.log == [
        "[intent 1, intent 2]",
        "stop-receiver a",
        "stop-receiver b",
        "[done 1, done 2, intent 3]",
        "open a",
        "verify a",
        "[done 3, done 4]",
    ]


async def test_a_failed_required_step_ends_the_run_and_parallel_failures_are_recorded(
    harness: ExecutorHarness,
) -> None:
    harness.fails[A] = lambda step: StepFailedError(step, "no")
    harness.fails[B] = lambda _: LostError(B, "gone", timed_out=False)
    steps = [
        step(1, 1, StepKind.DEPOSE, A),
        step(2, 1, StepKind.REPOINT, B, required=False),
        step(3, 2, StepKind.VERIFY, A),
    ]
    with pytest.raises(StepFailedError, match="depose a:3306: no"):
        await harness.executor.run(steps)
    assert "verify a" not in harness.log
    assert harness.log[-1] == "[failed 1, failed 2]"
    assert set(harness.executor.failures) == {B}, "the replica that was lost beside it is not forgotten"


async def test_a_failed_optional_step_does_not_stop_later_steps(harness: ExecutorHarness) -> None:
    harness.fails[B] = lambda step: StepFailedError(step, "it does not receive")
    steps = [step(1, 1, StepKind.REPOINT, B, required=False), step(2, 2, StepKind.VERIFY, A)]
    assert await harness.executor.run(steps) == {B: "it does not receive"}
    assert "verify a" in harness.log


async def test_an_expired_lease_ends_the_run_even_in_an_optional_step(harness: ExecutorHarness) -> None:
    harness.fails[B] = lambda _: LeaseEndedError("the leader's lease has ended")
    with pytest.raises(LeaseEndedError):
        await harness.executor.run([step(1, 1, StepKind.REPOINT, B, required=False)])


async def test_no_step_runs_if_its_intent_cannot_be_journaled(harness: ExecutorHarness) -> None:
    harness.journal_error = StaleTermError(7, 8)
    with pytest.raises(StaleTermError):
        await harness.executor.run([step(1, 1, StepKind.MAKE_WRITABLE, A)])
    assert harness.log == []


async def test_a_lost_connection_is_retried_once_except_when_making_a_server_writable(
    harness: ExecutorHarness,
) -> None:
    harness.fails[A] = lambda _: LostError(A, "the session ended", timed_out=False)
    harness.fails_once = {A}
    await harness.executor.run([step(1, 1, StepKind.STOP_RECEIVER, A)])
    assert harness.log.count("stop-receiver a") == 2
    harness.fails[A] = lambda _: LostError(A, "the session ended", timed_out=False)
    with pytest.raises(StepFailedError):
        await harness.executor.run([step(2, 1, StepKind.MAKE_WRITABLE, A)])
    assert harness.log.count("open a") == 1


async def test_a_lost_connection_is_not_retried_after_the_lease_has_expired(
    harness: ExecutorHarness,
) -> None:
    harness.fails[A] = lambda _: LostError(A, "the session ended", timed_out=False)
    harness.lease.seconds = 0.0
    with pytest.raises(StepFailedError):
        await harness.executor.run([step(1, 1, StepKind.STOP_RECEIVER, A)])
    assert harness.log.count("stop-receiver a") == 1


async def test_the_steps_of_a_stage_run_concurrently(
    harness: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    waiting: list[str] = []
    both = asyncio.Event()

    async def meet(step: Step, _env: Environment) -> None:
        waiting.append(step.instance.hostname)
        if len(waiting) == 2:
            both.set()
        await asyncio.wait_for(both.wait(), 20)

    actions: dict[StepKind, Callable[[Step, Environment], Awaitable[None]]] = dict.fromkeys(StepKind, meet)
    monkeypatch.setattr(executor_module, "ALL_ACTIONS", actions)
    await harness.executor.run([step(1, 1, StepKind.REPOINT, A), step(2, 1, StepKind.REPOINT, B)])
    assert sorted(waiting) == ["a", "b"]
