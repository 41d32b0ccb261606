"""Distinguishes a hung process from one that is starved of CPU time, and provides load-aware timeouts.

The kernel records how long each thread has run and how long it has waited for a CPU, in nanoseconds
(``/proc/PID/task/TID/schedstat``). A busy thread spends all its time in these two states, and a hung thread
spends none. A wait is recorded only when it ends, so a thread in a long wait is recognised by its state
instead: it is runnable (``R``) at every check.
"""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path

import psutil

_OBSERVED_SECONDS = 0.5
_CHECKS = 5
_BUSY_FRACTION = 0.5
"""A thread counts as busy if it was running or waiting for a CPU for this fraction of the time."""
_FACTOR_MAX = 10.0
_STOPPED = (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP, psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)


async def is_process_hung(pid: int) -> bool:
    """Return whether a local process whose reply is overdue is hung.

    Returns False if it is running or waiting for a CPU, or if this process is waiting for a CPU and may have
    an unread reply. A stopped process is detected immediately; any other is observed for half a second.
    """
    if _status(pid) in _STOPPED:
        return True
    began, theirs, ours = time.monotonic(), _cpu_times(pid), _cpu_times(os.getpid())
    runnable = _runnable_threads(pid)
    for _ in range(_CHECKS):
        await asyncio.sleep(_OBSERVED_SECONDS / _CHECKS)
        runnable &= _runnable_threads(pid)
    enough = _BUSY_FRACTION * (time.monotonic() - began)
    is_busy = bool(runnable) or any(
        sum(now) - sum(theirs.get(thread, now)) >= 1e9 * enough for thread, now in _cpu_times(pid).items()
    )
    is_self_starved = any(
        now[1] - ours.get(thread, now)[1] >= 1e9 * enough for thread, now in _cpu_times(os.getpid()).items()
    )
    return not (is_busy or is_self_starved)


def _threads(pid: int) -> list[Path]:
    """Return the ``/proc`` directories of the process's threads, or nothing if it has exited."""
    try:
        return list(Path(f"/proc/{pid}/task").iterdir())
    except OSError:
        return []


def _runnable_threads(pid: int) -> set[str]:
    """Return the IDs of the process's threads that are running or waiting for a CPU."""
    return {thread.name for thread in _threads(pid) if _status(int(thread.name)) == psutil.STATUS_RUNNING}


def _status(pid: int) -> str:
    """Return the status of a process or a thread."""
    try:
        return psutil.Process(pid).status()
    except psutil.Error:
        return psutil.STATUS_DEAD


def _cpu_times(pid: int) -> dict[str, tuple[int, int]]:
    """Return the nanoseconds that each thread has spent running and waiting for a CPU."""
    times: dict[str, tuple[int, int]] = {}
    for thread in _threads(pid):
        try:
            ran, waited, _ = (thread / "schedstat").read_text().split()
        except OSError, ValueError:  # the thread has exited, or the kernel keeps no statistics
            continue
        times[thread.name] = int(ran), int(waited)
    return times


class LoadAwareDeadline:
    """A deadline that is extended while the host has more runnable threads than CPUs.

    It expires after ``seconds`` on an idle host, and takes up to ``factor_max`` times as long on a busy one.
    ``is_over`` samples the load, so check it frequently.
    """

    def __init__(self, seconds: float, factor_max: float = _FACTOR_MAX) -> None:
        self.seconds = seconds
        self._factor_max = factor_max
        self._left = seconds
        self._checked_at = time.monotonic()

    @property
    def is_over(self) -> bool:
        now = time.monotonic()
        self._left -= (now - self._checked_at) / min(self._factor_max, _contention())
        self._checked_at = now
        return self._left < 0


def _contention() -> float:
    """Return the number of runnable threads per CPU, but at least 1."""
    try:
        runnable = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0])
    except OSError, ValueError, IndexError:
        return 1.0
    return max(1.0, runnable / (os.cpu_count() or 1))
