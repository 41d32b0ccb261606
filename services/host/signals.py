"""Sends a signal to a process by PID, guarding against reuse of the PID by another process."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable


def open_pidfd(pid: int) -> int | None:
    """Return a pidfd, or None if the kernel or Python (conda-forge) lacks them. Raises ProcessLookupError."""
    try:
        return os.pidfd_open(pid) if hasattr(signal, "pidfd_send_signal") else None
    except ProcessLookupError:
        raise
    except AttributeError, OSError:
        return None


def signal_if(pid: int, number: signal.Signals, is_same: Callable[[], bool]) -> bool:
    """Send the signal if ``is_same`` confirms the process's identity, and return whether it was sent.

    If pidfds are supported, the signal cannot reach a process that reuses the PID after the check.
    """
    pidfd = None
    try:
        pidfd = open_pidfd(pid)
        if not is_same():
            return False
        if pidfd is None:
            os.kill(pid, number)
        else:
            signal.pidfd_send_signal(pidfd, number)
    except ProcessLookupError:
        return False
    finally:
        if pidfd is not None:
            os.close(pidfd)
    return True
