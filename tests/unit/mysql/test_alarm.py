"""Waiting for an event, and for an answer that is late."""

from __future__ import annotations

import asyncio
import time

from services.mysql.alarm import Alarm, ReplyTimeout


async def test_an_alarm_ends_the_wait_and_rings_until_it_is_reset() -> None:
    alarm = Alarm()
    asyncio.get_running_loop().call_later(0.01, alarm.wake_up)
    began = time.monotonic()
    await alarm.wait(30)
    await alarm.wait(30)
    assert time.monotonic() - began < 5
    alarm.reset()
    await alarm.wait(0.01)
    assert not alarm.rings


async def test_patience_ends_once_unless_it_is_cancelled() -> None:
    calls: list[str] = []
    ReplyTimeout(0.02, lambda: calls.append("late"))
    ReplyTimeout(0.02, lambda: calls.append("cancelled")).cancel()
    await asyncio.sleep(0.2)
    assert calls == ["late"]


async def test_a_process_that_is_late_itself_waits_again_but_not_for_ever() -> None:
    acted = asyncio.Event()
    ReplyTimeout(0.05, acted.set)
    for _ in range(2):
        time.sleep(0.1)  # noqa: ASYNC251 - holds up the loop
        await asyncio.sleep(0)
        assert not acted.is_set()
    await asyncio.wait_for(acted.wait(), 5)
