"""Keep all CPUs of the machine busy with empty loops."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


@contextmanager
def busy_machine(per_core: int = 2) -> Iterator[None]:
    """Run ``per_core`` busy loops for each CPU until the block or the test process ends."""
    with _loops(per_core * len(os.sched_getaffinity(0))):
        yield


@contextmanager
def busy_core(count: int, pids: Iterable[int]) -> Iterator[None]:
    """Confine running processes and ``count`` busy loops to one CPU.

    Linux may divide a CPU equally between sessions, and all of a node's actors are in one. With four loops to
    a session, the actors together then get what one thread gets when the loops are spread over four CPUs.
    """
    core = {max(os.sched_getaffinity(0))}
    for pid in pids:
        with suppress(OSError):  # it has exited
            for thread in Path(f"/proc/{pid}/task").iterdir():
                os.sched_setaffinity(int(thread.name), core)
    fork_twice = f"import os; os.sched_setaffinity(0, {core}); os.fork(); os.fork()\n"
    with _loops(count // 4, fork_twice, start_new_session=True):
        yield


@contextmanager
def _loops(count: int, first: str = "", *, start_new_session: bool = False) -> Iterator[None]:
    is_alive = f"os.path.exists('/proc/{os.getpid()}')"
    ends_with_us = f"{first}import os\nwhile {is_alive}:\n    for _ in range(10**6): pass"
    command = [sys.executable, "-I", "-S", "-c", ends_with_us]
    loops = [subprocess.Popen(command, start_new_session=start_new_session) for _ in range(count)]
    try:
        yield
    finally:
        for loop in loops:
            if start_new_session:
                os.killpg(loop.pid, signal.SIGKILL)
            loop.kill()
            loop.wait()
