"""How often an unreachable server is checked."""

from __future__ import annotations

import asyncio
import time
from itertools import pairwise
from unittest import mock

import pytest

from services.host.ports import free_port
from services.model.keys import InstanceKey
from services.mysql.connection import Login
from services.mysql.watching.watcher import Watcher, WatchPolicy
from tests.support.waiting import wait_until_async


def intervals(policy: WatchPolicy, failures: int) -> list[float]:
    watcher = Watcher(InstanceKey("h", 1), Login("u", "p"), policy, lambda _: None)
    found = []
    for number in range(failures + 1):
        watcher._failures = number
        found.append(watcher._interval())
    return found


def test_the_interval_grows_by_the_factor_up_to_the_maximum() -> None:
    policy = WatchPolicy(poll=5.0, dead_factor=2.0, dead_max=60.0)
    assert intervals(policy, 7) == [5.0, 5.0, 10.0, 20.0, 40.0, 60.0, 60.0, 60.0]


def test_the_interval_for_a_long_dead_server_grows_even_without_a_factor() -> None:
    """The first failures do not change the interval, so that a restart is noticed promptly."""
    found = intervals(WatchPolicy(poll=5.0), 200)
    assert found[:13] == [5.0] * 13
    assert all(before <= after for before, after in pairwise(found))
    assert found[-1] == 30.0


def test_a_deposed_master_is_checked_at_every_heartbeat_however_long_it_is_dead() -> None:
    watcher = Watcher(InstanceKey("h", 1), Login("u", "p"), WatchPolicy(dead_factor=2.0), lambda _: None)
    watcher._failures = 50
    watcher.set_fast_reconnect(True)
    assert watcher._interval() == 0.5


def test_an_aligned_server_is_polled_in_the_shared_phase_unless_it_is_dead() -> None:
    policy, phase = WatchPolicy(poll=5.0), time.monotonic() - 12.0
    watcher = Watcher(InstanceKey("h", 1), Login("u", "p"), policy, lambda _: None)
    watcher.align(phase)
    with mock.patch("time.monotonic", return_value=phase + 12.0):
        assert watcher._interval() == pytest.approx(3.0)
    watcher._failures = 1
    assert watcher._interval() == 5.0, "a dead server follows its own back-off"


@pytest.mark.parametrize(
    "hurry",
    [lambda watcher: watcher.set_fast_reconnect(True), lambda watcher: watcher.check_now(burst=True)],
    ids=["deposed", "burst"],
)
async def test_a_dead_server_waits_for_the_lane_until_its_check_becomes_urgent(hurry):
    lane, reports = asyncio.Semaphore(1), []
    await lane.acquire()  # as if a connection attempt to another dead server held the lane
    key = InstanceKey("127.0.0.1", free_port())
    watcher = Watcher(key, Login("u", "p"), WatchPolicy(poll=0.01), reports.append, lane)
    watcher.start()
    try:
        await wait_until_async(lambda: watcher._lane._queued is not None)
        assert len(reports) == 1  # the first check is never limited
        hurry(watcher)
        await wait_until_async(lambda: len(reports) > 1)
    finally:
        await watcher.stop()
    assert lane.locked()
    lane.release()
    await asyncio.wait_for(lane.acquire(), 10)
