"""Which recovery begins when many are due: a few at a time, the most urgent first; none waits long."""

from __future__ import annotations

import asyncio
import contextlib
import time

import pytest

from services.recovery.start_queue import StartQueue, Urgency


class Work:
    """Recoveries that run until they are told to end."""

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
def work() -> Work:
    return Work(StartQueue(at_once=2, turn_seconds=60.0))


async def test_the_most_urgent_goes_first_and_then_the_one_that_failed_first(work: Work) -> None:
    for name in "ab":
        work.start(name, Urgency.NO_PROMOTION)
    await work.settled()
    for name, urgency in (("c", 3), ("d", 2), ("e", 1), ("f", 1)):
        work.start(name, Urgency(urgency))
    assert await work.settled() == ["a", "b"]
    for name, expected in (("a", "e"), ("b", "f"), ("e", "d"), ("f", "c")):
        work.ends[name].set()
        assert (await work.settled())[-1] == expected
    await work.end()


async def test_one_that_hangs_holds_up_the_others_for_a_moment_only() -> None:
    work = Work(StartQueue(at_once=2, turn_seconds=0.05))
    began = time.monotonic()
    for number in range(8):
        work.start(str(number), Urgency.SAFE_SUCCESSOR)
    while len(work.began) < 8:
        await asyncio.sleep(0.01)
        assert time.monotonic() - began < 2
    assert time.monotonic() - began >= 0.15
    await work.end()
    for number in range(8, 10):  # a turn that was over is not given back twice
        work.start(str(number), Urgency.SAFE_SUCCESSOR)
    work.start("late", Urgency.SAFE_SUCCESSOR)
    assert "late" not in await work.settled()
    await work.end()


async def test_one_that_is_cancelled_while_it_waits_takes_no_turn(work: Work) -> None:
    for name in "abcd":
        work.start(name, Urgency.SAFE_SUCCESSOR)
    await work.settled()
    work.ends["a"].set()  # its turn goes to c, which is cancelled before it can begin
    await asyncio.sleep(0)
    work.tasks["c"].cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await work.tasks["c"]
    assert await work.settled() == ["a", "b", "d"]
    await work.end()
