"""Waiting for a wake-up (``Alarm``) and for a late reply (``ReplyTimeout``)."""

from __future__ import annotations

import asyncio
import time

from services.mysql.watching.alarm import Alarm, ReplyTimeout
from tests.support.waiting import wait_until_async


async def test_an_alarm_ends_the_wait_and_rings_until_it_is_reset() -> None:
    alarm = Alarm()
    asyncio.get_running_loop().call_later(0.01, alarm.wake_up)
    began = time.monotonic()
    await alarm.wait(60)
    await alarm.wait(60)
    assert time.monotonic() - began < 30
    alarm.reset()
    await alarm.wait(0.01)
    assert not alarm.rings


async def test_a_reply_timeout_fires_once_unless_it_is_cancelled() -> None:
    calls: list[str] = []
    ReplyTimeout(0.02, lambda: calls.append("late"))
    ReplyTimeout(0.02, lambda: calls.append("cancelled")).cancel()
    await wait_until_async(lambda: calls)
    await asyncio.sleep(0.2)
    assert calls == ["late"]


async def test_a_reply_timeout_is_postponed_but_still_fires_if_the_event_loop_was_blocked() -> None:
    fired = asyncio.Event()
    ReplyTimeout(0.05, fired.set)
    for _ in range(2):
        time.sleep(0.1)  # noqa: ASYNC251 - blocks the event loop on purpose
        await asyncio.sleep(0)
        assert not fired.is_set()
    await asyncio.wait_for(fired.wait(), 20)
