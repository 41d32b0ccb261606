import asyncio
import inspect

import pytest

from actors.leader.links import LeaderLinks
from actors.tasks import Periodic


@pytest.mark.parametrize("start", [Periodic.spawn, lambda periodic, work: LeaderLinks(periodic).send(work)])
async def test_a_coroutine_that_is_cancelled_before_it_starts_is_closed(start):
    periodic, work = Periodic(), asyncio.sleep(60)
    start(periodic, work)
    periodic.stop()
    await asyncio.sleep(0.01)
    assert inspect.getcoroutinestate(work) == inspect.CORO_CLOSED
