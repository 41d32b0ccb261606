"""Ensures with an exclusive ``flock`` that only one process of a kind runs, and can kill a hung lock holder.

Ray's named actors are not exclusive, and Ray does not detect a stopped process. The kernel releases the lock
when its holder exits. The lock file contains the holder's PID and start time, so that an unrelated process
that reuses the PID is never killed.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import time
from pathlib import Path

from services.host.signals import signal_if

_RETRY_SECONDS = 0.05


class ProcessLock:
    """A host-wide lock that is held until the process exits and cannot be released earlier."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._fd = -1

    async def acquire(self, *, patience: float) -> None:
        """Wait for the lock and acquire it. Raises OSError if the lock file cannot be created.

        A process that still holds the lock after ``patience`` seconds is killed, because it may be stopped
        and have no parent left to terminate it. A second call returns immediately, since locking a second
        descriptor in the same process would block forever.
        """
        if self._fd >= 0:
            return
        self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        fd = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        deadline = time.monotonic() + patience
        while True:
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() > deadline:
                    kill_lock_holder(self._path)
                await asyncio.sleep(_RETRY_SECONDS)
        self._fd = fd
        os.ftruncate(fd, 0)
        os.pwrite(fd, f"{os.getpid()} {_start_time(os.getpid())}\n".encode(), 0)


def read_lock_holder(path: Path) -> tuple[int, int] | None:
    """Return the lock holder's PID and start time (clock ticks since boot), or None if it is not running."""
    try:
        pid, started = (int(part) for part in path.read_text().split())
    except OSError, ValueError:
        return None
    return (pid, started) if _start_time(pid) == started else None


def kill_lock_holder(path: Path) -> int | None:
    """Send SIGKILL to the process that holds the lock. Returns its PID, or None if there is no holder."""
    holder = read_lock_holder(path)
    if holder is None:
        return None
    pid, started = holder
    return pid if signal_if(pid, signal.SIGKILL, lambda: _start_time(pid) == started) else None


def _start_time(pid: int) -> int:
    """Return a process's start time (field 22 of /proc/PID/stat), or 0 if the process does not exist."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return 0
    return int(stat.rpartition(")")[2].split()[19])
