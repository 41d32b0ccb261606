"""Adopts and reaps orphaned descendants of this process, and kills all its descendants at shutdown."""

from __future__ import annotations

import contextlib
import ctypes
import os
import time

import psutil

_PR_SET_CHILD_SUBREAPER = 36


def adopt_orphans() -> None:
    """Make this process a subreaper, so that it becomes the parent of any orphaned descendant."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def reap_children(prefixes: tuple[str, ...]) -> list[tuple[int, str, int]]:
    """Reap the exited children whose names have one of the prefixes. Return each PID, name and exit code.

    Other children are left alone, because ``subprocess`` may be waiting for them.
    """
    reaped = []
    for child in psutil.Process().children():
        with contextlib.suppress(OSError, psutil.Error):  # it has been reaped meanwhile
            if (name := child.name()).startswith(prefixes):
                exited, status = os.waitpid(child.pid, os.WNOHANG)
                if exited:
                    reaped.append((child.pid, name, os.waitstatus_to_exitcode(status)))
    return reaped


def kill_descendants(limit_seconds: float) -> bool:
    """Kill all descendants and reap the children. Return False if any remain after ``limit_seconds``."""
    deadline = time.monotonic() + limit_seconds
    while remaining := psutil.Process().children(recursive=True):
        if time.monotonic() > deadline:
            return False
        for process in remaining:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        with contextlib.suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                continue
        time.sleep(0.01)
    return True
