"""The queue of pending recoveries: a few start at a time, the most urgent first, and none waits long."""

from __future__ import annotations

import asyncio
import contextlib
import time

import pytest

from services.recovery.start_queue import StartQueue, Urgency
from tests.support.waiting import wait_until_async


class FakeRecoveries:
    """Fake recoveries that run until the test ends them."""

    def __init__(self, turns: StartQueue) -> None:
        self.turns = turns
        self.began: list[str] = []
        self.ends: dict[str, asyncio.Event] = {}
        self.tasks: dict[str, asyncio.Task[None]] = {}

    def start(self, name: str, urgency: Urgency) -> None:
        self.ends[name] = asyncio.Event()
        self.tasks[name] = asyncio.ensure_future(self._run(name, urgency))

    async def _run(self, name: str, urgency: Urgency) -> None:
        async with self.turns.take(lambda: urgency):
            self.began.append(name)
            await self.ends[name].wait()

    async def settled(self) -> list[str]:
        for _ in range(10):
            await asyncio.sleep(0)
        return self.began

    async def end(self) -> None:
        for task in self.tasks.values():
            task.cancel()
        await asyncio.gather(*self.tasks.values(), return_exceptions=True)


@pytest.fixture
def recoveries() -> FakeRecoveries:
    return FakeRecoveries(StartQueue(at_once=2, turn_seconds=60.0))


async def test_recoveries_start_in_order_of_urgency_then_arrival(recoveries: FakeRecoveries) -> None:
    for name in "ab":
        recoveries.start(name, Urgency.NO_PROMOTION)
    await recoveries.settled()
    for name, urgency in (("c", 3), ("d", 2), ("e", 1), ("f", 1)):
        recoveries.start(name, Urgency(urgency))
    assert await recoveries.settled() == ["a", "b"]
    for name, expected in (("a", "e"), ("b", "f"), ("e", "d"), ("f", "c")):
        recoveries.ends[name].set()
        assert (await recoveries.settled())[-1] == expected
    await recoveries.end()


async def test_a_hung_recovery_delays_the_others_only_briefly() -> None:
    recoveries = FakeRecoveries(StartQueue(at_once=2, turn_seconds=0.05))
    began = time.monotonic()
    for number in range(8):
        recoveries.start(str(number), Urgency.SAFE_SUCCESSOR)
    await wait_until_async(lambda: len(recoveries.began) == 8)
    assert time.monotonic() - began >= 0.15
    await recoveries.end()
    recoveries.turns._turn_seconds = 60.0  # the next slots must not expire before the check
    for number in range(8, 10):  # an expired slot is not released a second time
        recoveries.start(str(number), Urgency.SAFE_SUCCESSOR)
    recoveries.start("late", Urgency.SAFE_SUCCESSOR)
    assert "late" not in await recoveries.settled()
    await recoveries.end()


async def test_a_recovery_cancelled_while_waiting_does_not_use_a_slot(recoveries: FakeRecoveries) -> None:
    for name in "abcd":
        recoveries.start(name, Urgency.SAFE_SUCCESSOR)
    await recoveries.settled()
    recoveries.ends["a"].set()  # its slot goes to c, which is cancelled before it can start
    await asyncio.sleep(0)
    recoveries.tasks["c"].cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await recoveries.tasks["c"]
    assert await recoveries.settled() == ["a", "b", "d"]
    await recoveries.end()
