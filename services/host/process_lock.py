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

from services.host.processes import Process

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
        Process.of(os.getpid()).write(self._path)


def read_lock_holder(path: Path) -> Process | None:
    """Return the process that holds the lock, or None if it is not running."""
    holder = Process.read(path)
    return holder if holder is not None and holder.is_alive else None


def kill_lock_holder(path: Path) -> int | None:
    """Send SIGKILL to the process that holds the lock. Returns its PID, or None if there is no holder."""
    holder = Process.read(path)
    return holder.pid if holder is not None and holder.signal(signal.SIGKILL) else None
