"""Limits the CPU time of a node alone, as a slower or shared machine would. Needs root."""

from __future__ import annotations

import contextlib
import math
import multiprocessing
import os
import sys
import time
from collections.abc import Collection, Iterator
from pathlib import Path

from scripts.benchmarks.processes import tree

_PERIOD_SECONDS = 0.005


@contextlib.contextmanager
def limited_to(cores: float, node: int) -> Iterator[None]:
    """Give the processes of a node cores of their own, of which real-time processes take the surplus.

    The benchmark and its servers move to the other cores, so that they stay fast.
    """
    available = sorted(os.sched_getaffinity(0))
    own, others = available[: math.ceil(cores)], available[math.ceil(cores) :]
    if not others or os.geteuid():
        sys.exit(f"bench: a limit of {cores:.2f} cores needs root, and {math.ceil(cores) + 1} cores")
    takers = [
        multiprocessing.Process(target=_take, args=(core, 1 - cores / len(own)), daemon=True) for core in own
    ]
    _pin(os.getpid(), others)
    _pin(node, own)
    try:
        for taker in takers:
            taker.start()
        yield
    finally:
        for taker in filter(multiprocessing.Process.is_alive, takers):
            taker.kill()
            taker.join(5)
        _pin(os.getpid(), available)


def _pin(root: int, cores: Collection[int]) -> None:
    for pid in tree(root):
        for thread in Path(f"/proc/{pid}/task").glob("*"):
            with contextlib.suppress(OSError):  # the thread has exited
                os.sched_setaffinity(int(thread.name), cores)


def _take(core: int, share: float) -> None:
    os.sched_setaffinity(0, [core])
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    parent = os.getppid()
    while os.getppid() == parent:
        began = time.monotonic()
        while time.monotonic() - began < share * _PERIOD_SECONDS:
            pass
        time.sleep((1 - share) * _PERIOD_SECONDS)
