"""Tests with real processes that a hung process is distinguished from one that is waiting for a CPU."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

import pytest

from services.host import processor_time
from services.host.processes import Process
from services.host.processor_time import LoadAwareDeadline, is_process_hung
from tests.support.waiting import wait_until, wait_until_async


@contextmanager
def process(code: str, *, cpu: int | None = None) -> Iterator[int]:
    """Start a Python process and yield its PID as soon as it is about to run ``code``."""
    child = subprocess.Popen(
        [sys.executable, "-c", f"import time\nprint(flush=True)\n{code}"], stdout=subprocess.PIPE
    )
    try:
        assert child.stdout is not None
        child.stdout.readline()
        if cpu is not None:
            os.sched_setaffinity(child.pid, {cpu})
        yield child.pid
    finally:
        child.kill()
        child.communicate()


BUSY_LOOP = "while True: pass"


async def test_a_sleeping_process_counts_as_hung() -> None:
    with process("time.sleep(60)") as pid:
        await wait_until_async(
            lambda: is_process_hung(pid), 20
        )  # on a busy machine, this may take several attempts


async def test_a_busy_process_is_not_hung() -> None:
    with process(BUSY_LOOP) as pid:
        assert not await is_process_hung(pid)


async def test_a_process_starved_of_cpu_is_not_hung() -> None:
    """The process shares one CPU with two others at the lowest priority, so it mostly waits."""
    cpu = min(os.sched_getaffinity(0))
    with process(BUSY_LOOP, cpu=cpu), process(BUSY_LOOP, cpu=cpu), process(BUSY_LOOP, cpu=cpu) as pid:
        os.setpriority(os.PRIO_PROCESS, pid, 19)
        assert not await is_process_hung(pid)


async def test_a_stopped_process_is_reported_as_hung_immediately() -> None:
    with process(BUSY_LOOP) as pid:
        os.kill(pid, signal.SIGSTOP)
        wait_until(lambda: Process.of(pid).is_paused)
        with mock.patch.object(processor_time, "_OBSERVED_SECONDS", 600.0):
            assert await asyncio.wait_for(is_process_hung(pid), 30)


@pytest.mark.parametrize(("threads", "seconds"), [(0.5, 0.2), (1, 0.2), (4, 0.8), (1000, 2.0)])
def test_the_deadline_is_extended_under_cpu_contention(
    threads: float, seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """``threads`` is the number of runnable threads per CPU. The deadline is extended at most tenfold."""
    now = 0.0
    monkeypatch.setattr(processor_time.time, "monotonic", lambda: now)
    monkeypatch.setattr(processor_time, "_contention", lambda: max(1.0, threads))
    deadline = LoadAwareDeadline(0.2)
    while not deadline.is_over:
        now += 0.01
    assert now == pytest.approx(seconds, abs=0.02)
