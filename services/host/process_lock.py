"""Allows one process of a kind on this host, by an exclusive ``flock``, and can end a holder that hangs.

Ray's named actors are not exclusive, and Ray does not notice a stopped process. The kernel releases the lock
when its holder ends. The file contains the holder's pid and start time, so that no other process with a
reused pid is killed.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import time
from pathlib import Path

from services.host.signals import signal_if

__all__ = ["ProcessLock", "end_holder", "holder_of"]

_RETRY_SECONDS = 0.05


class ProcessLock:
    """Held until the process ends. It cannot be released before."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._fd = -1

    async def acquire(self, *, patience: float | None = None) -> None:
        """Wait until no other process holds the lock. Raises OSError if the file cannot be created.

        A process that still holds it after ``patience`` seconds is killed: it may be stopped, and without a
        parent that could end it.

        A second call returns at once: another descriptor of the same process would wait for the first one
        forever.
        """
        if self._fd >= 0:
            return
        self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        fd = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        deadline = None if patience is None else time.monotonic() + patience
        while True:
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if deadline is not None and time.monotonic() > deadline:
                    end_holder(self._path)
                await asyncio.sleep(_RETRY_SECONDS)
        self._fd = fd
        os.ftruncate(fd, 0)
        os.pwrite(fd, f"{os.getpid()} {_start_time(os.getpid())}\n".encode(), 0)


def holder_of(path: Path) -> tuple[int, int] | None:
    """Pid and start time (clock ticks since boot) of the living holder, or None."""
    try:
        pid, started = (int(part) for part in path.read_text().split())
    except (OSError, ValueError):
        return None
    return (pid, started) if _start_time(pid) == started else None


def end_holder(path: Path) -> int | None:
    """SIGKILL to the process that holds the lock. Returns its pid, or None if there is none."""
    holder = holder_of(path)
    if holder is None:
        return None
    pid, started = holder
    return pid if signal_if(pid, signal.SIGKILL, lambda: _start_time(pid) == started) else None


def _start_time(pid: int) -> int:
    """Field 22 of /proc/PID/stat; 0 if there is no such process."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return 0
    return int(stat.rpartition(")")[2].split()[19])
