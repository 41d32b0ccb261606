"""Distinguishes processes that hang from those that wait for a processor, with real processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from services.host import processor_time
from services.host.processor_time import LoadAwareDeadline, is_process_hung
from tests.support.mysql.servers import wait_until, wait_until_async


@contextmanager
def process(code: str, *, processor: int | None = None) -> Iterator[int]:
    """It has begun with ``code`` when this is entered."""
    child = subprocess.Popen(
        [sys.executable, "-c", f"import time\nprint(flush=True)\n{code}"], stdout=subprocess.PIPE
    )
    try:
        assert child.stdout is not None
        child.stdout.readline()
        if processor is not None:
            os.sched_setaffinity(child.pid, {processor})
        yield child.pid
    finally:
        child.kill()
        child.communicate()


LOOP = "while True: pass"


async def test_one_that_neither_runs_nor_wants_to_hangs() -> None:
    with process("time.sleep(60)") as pid:
        await wait_until_async(
            lambda: is_process_hung(pid), 20
        )  # on a busy machine we may have to wait ourselves


async def test_one_that_is_at_work_does_not_hang() -> None:
    with process(LOOP) as pid:
        assert not await is_process_hung(pid)


async def test_one_that_has_no_processor_does_not_hang() -> None:
    """Beside others on one processor it runs for a small part of the time, and waits for the rest."""
    one = min(os.sched_getaffinity(0))
    with process(LOOP, processor=one), process(LOOP, processor=one), process(LOOP, processor=one) as pid:
        os.setpriority(os.PRIO_PROCESS, pid, 19)
        assert not await is_process_hung(pid)


async def test_one_that_is_stopped_hangs_whatever_it_did_and_is_found_at_once() -> None:
    with process(LOOP) as pid:
        os.kill(pid, signal.SIGSTOP)
        wait_until(lambda: processor_time._is_stopped(pid))
        began = time.monotonic()
        assert await is_process_hung(pid)
        assert time.monotonic() - began < 0.1


@pytest.mark.parametrize(("wanted", "seconds"), [(0.5, 0.2), (1, 0.2), (4, 0.8), (1000, 2.0)])
def test_patience_lasts_longer_where_processors_are_scarce(
    wanted: float, seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """``wanted``: so many threads for each processor; down to a tenth."""
    now = 0.0
    monkeypatch.setattr(processor_time.time, "monotonic", lambda: now)
    monkeypatch.setattr(processor_time, "_contention", lambda: max(1.0, wanted))
    patience = LoadAwareDeadline(0.2)
    while not patience.is_over:
        now += 0.01
    assert now == pytest.approx(seconds, abs=0.02)
