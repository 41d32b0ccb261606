import asyncio
import inspect

from actors.tasks import Periodic


async def test_work_that_is_cancelled_before_it_starts_is_closed():
    periodic, work = Periodic(), asyncio.sleep(60)
    periodic.spawn(work)
    periodic.stop()
    await asyncio.sleep(0.01)
    assert inspect.getcoroutinestate(work) == inspect.CORO_CLOSED
