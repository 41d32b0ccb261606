"""Keep all CPUs of the machine busy with empty loops."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

__all__ = ["busy_core", "busy_machine"]


@contextmanager
def busy_machine(per_core: int = 2) -> Iterator[None]:
    """Run ``per_core`` busy loops for each CPU until the block or the test process ends."""
    with _loops(per_core * len(os.sched_getaffinity(0))):
        yield


@contextmanager
def busy_core(count: int, pids: Iterable[int]) -> Iterator[None]:
    """Confine running processes and ``count`` busy loops to one CPU.

    Each loop has a session of its own, because Linux may otherwise give them one share of the CPU together.
    """
    core = {max(os.sched_getaffinity(0))}
    with _loops(count, start_new_session=True) as loops:
        for pid in (*pids, *loops):
            with suppress(OSError):  # it has exited
                for thread in Path(f"/proc/{pid}/task").iterdir():
                    os.sched_setaffinity(int(thread.name), core)
        yield


@contextmanager
def _loops(count: int, *, start_new_session: bool = False) -> Iterator[list[int]]:
    ends_with_us = f"import os\nwhile os.getppid() == {os.getpid()}:\n    for _ in range(10**6): pass"
    loops = [
        subprocess.Popen(
            [sys.executable, "-I", "-S", "-c", ends_with_us], start_new_session=start_new_session
        )
        for _ in range(count)
    ]
    try:
        yield [loop.pid for loop in loops]
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()
