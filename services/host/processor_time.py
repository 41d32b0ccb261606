"""Whether a process hangs or lacks processor time, and time limits that allow for a busy host.

For each thread the kernel counts the time that it ran and the time that it was ready and had to wait
(``/proc/PID/task/TID/schedstat``, in nanoseconds). A thread with work to do spends all of its time in these
two states; a thread that hangs spends none. The waiting is counted when it ends, so a thread that waits for
long is recognised by its state instead: it is runnable (``R``) at every check.
"""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path

__all__ = ["LoadAwareDeadline", "hangs"]

_OBSERVED_SECONDS = 0.5
_CHECKS = 5
_AT_WORK = 0.5
"""A thread that ran or waited for this part of the time has work to do."""
_FACTOR_MAX = 10.0
_STOPPED = frozenset("TtZX")


async def hangs(pid: int) -> bool:
    """Whether a process of this host whose answer is overdue hangs.

    False if it works or waits for a processor, and also if this process waits for one: the answer may have
    arrived already. A stopped process is recognised at once, others are observed for half a second.
    """
    if _is_stopped(pid):
        return True
    began, theirs, ours = time.monotonic(), _threads(pid), _threads(os.getpid())
    runnable = _runnable(pid)
    for _ in range(_CHECKS):
        await asyncio.sleep(_OBSERVED_SECONDS / _CHECKS)
        runnable &= _runnable(pid)
    enough = _AT_WORK * (time.monotonic() - began)
    at_work = bool(runnable) or any(
        sum(now) - sum(theirs.get(thread, now)) >= 1e9 * enough for thread, now in _threads(pid).items()
    )
    we_wait = any(
        now[1] - ours.get(thread, now)[1] >= 1e9 * enough for thread, now in _threads(os.getpid()).items()
    )
    return not (at_work or we_wait)


def _is_stopped(pid: int) -> bool:
    return _state(Path(f"/proc/{pid}")) in _STOPPED


def _runnable(pid: int) -> set[str]:
    """The threads of the process that run or wait for a processor."""
    try:
        threads = list(Path(f"/proc/{pid}/task").iterdir())
    except OSError:
        return set()
    return {thread.name for thread in threads if _state(thread) == "R"}


def _state(process: Path) -> str:
    """The state of a process or a thread; that of a zombie if it has ended."""
    try:
        return (process / "stat").read_text().rpartition(")")[2].split()[0]
    except (OSError, IndexError):
        return "Z"


def _threads(pid: int) -> dict[str, tuple[int, int]]:
    """For each thread, the nanoseconds that it ran and that it waited for a processor."""
    found: dict[str, tuple[int, int]] = {}
    try:
        threads = list(Path(f"/proc/{pid}/task").iterdir())
    except OSError:
        return found
    for thread in threads:
        try:
            ran, waited, _ = (thread / "schedstat").read_text().split()
        except (OSError, ValueError):  # it ended meanwhile, or the kernel does not count
            continue
        found[thread.name] = int(ran), int(waited)
    return found


class LoadAwareDeadline:
    """A time limit that is extended while there are more runnable threads than processors.

    It lasts ``seconds`` on an idle host, and up to ``factor_max`` times as long on a busy one. ``is_over``
    samples the load, so call it often.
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
    """Runnable threads for each processor, at least 1."""
    try:
        runnable = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0])
    except (OSError, ValueError, IndexError):
        return 1.0
    return max(1.0, runnable / (os.cpu_count() or 1))
