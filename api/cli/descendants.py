"""Adopts and reaps orphaned descendants of this process, and kills all its descendants at shutdown."""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import time
from pathlib import Path

_PR_SET_CHILD_SUBREAPER = 36


def adopt_orphans() -> None:
    """Make this process a subreaper, so that it becomes the parent of any orphaned descendant."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def reap_children(prefixes: tuple[str, ...]) -> list[tuple[int, str, int]]:
    """Reap the exited children whose names have one of the prefixes. Return each PID, name and exit code.

    Other children are left alone, because ``subprocess`` may be waiting for them.
    """
    reaped = []
    for pid in _children(os.getpid()):
        with contextlib.suppress(OSError):  # it has been reaped meanwhile
            name = Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()
            if name.startswith(prefixes):
                exited, status = os.waitpid(pid, os.WNOHANG)
                if exited:
                    reaped.append((pid, name, os.waitstatus_to_exitcode(status)))
    return reaped


def kill_descendants(limit_seconds: float) -> bool:
    """Kill all descendants and reap the children. Return False if any remain after ``limit_seconds``."""
    deadline = time.monotonic() + limit_seconds
    while remaining := _descendants(os.getpid()):
        if time.monotonic() > deadline:
            return False
        for pid in remaining:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        with contextlib.suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                continue
        time.sleep(0.01)
    return True


def _descendants(pid: int) -> list[int]:
    pids: list[int] = []
    children = _children(pid)
    while children:
        pids += children
        children = [grandchild for child in children for grandchild in _children(child)]
    return pids


def _children(pid: int) -> list[int]:
    pids: list[int] = []
    with contextlib.suppress(OSError):  # the process may have exited
        for task in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                pids += [int(word) for word in (task / "children").read_text().split()]
    return pids
