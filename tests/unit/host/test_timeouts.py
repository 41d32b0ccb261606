import asyncio

import pytest

from services.host.timeouts import wait_for


@pytest.mark.parametrize("turns", range(4))
async def test_a_cancellation_that_races_with_the_result_is_not_swallowed(turns):
    result = asyncio.get_running_loop().create_future()

    async def loop():
        await wait_for(result, 600)
        await asyncio.sleep(600)

    task = asyncio.ensure_future(loop())
    await asyncio.sleep(0)
    result.set_result(None)
    for _ in range(turns):
        await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait({task}, timeout=20)
    assert task.cancelled()


async def test_late_work_is_cancelled_before_the_timeout_is_raised():
    work = asyncio.ensure_future(asyncio.sleep(600))
    with pytest.raises(TimeoutError):
        await wait_for(work, 0.01)
    assert work.cancelled()


async def test_results_and_exceptions_are_propagated():
    async def fail():
        raise KeyError

    assert await wait_for(asyncio.sleep(0, 7), 20) == 7
    with pytest.raises(KeyError):
        await wait_for(fail(), 20)
