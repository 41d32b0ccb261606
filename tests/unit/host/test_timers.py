"""Tests timers that share one wake-up of the event loop."""

import asyncio

import pytest

from services.host.timers import call_later, share_timers


@pytest.mark.parametrize("is_shared", [False, True])
async def test_a_timer_is_never_early_and_fires_although_others_fail_or_are_cancelled(is_shared):
    loop, errors = asyncio.get_running_loop(), []
    loop.set_exception_handler(lambda _, context: errors.append(type(context["exception"])))
    share_timers(is_shared)
    began, fired, last = loop.time(), [], loop.create_future()
    call_later(loop, 0.1, lambda: 1 / 0)
    call_later(loop, 0.1, fired.append, "cancelled at once").cancel()
    late = []
    call_later(loop, 0.1, lambda: [timer.cancel() for timer in late])
    late.append(call_later(loop, 0.1001, fired.append, "cancelled by its neighbour"))
    call_later(loop, 0.1002, lambda: last.set_result(loop.time()))
    share_timers(False)
    assert await asyncio.wait_for(last, 10) - began >= 0.1
    assert (fired, errors) == ([], [ZeroDivisionError])
