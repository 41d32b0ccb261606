"""Signals a process that is known by its pid, which another process may have taken since."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable

__all__ = ["open_pidfd", "signal_if"]


def open_pidfd(pid: int) -> int | None:
    """None where Python (conda-forge's) or the kernel has no pidfds. Raises ProcessLookupError."""
    try:
        return os.pidfd_open(pid) if hasattr(signal, "pidfd_send_signal") else None
    except ProcessLookupError:
        raise
    except (AttributeError, OSError):
        return None


def signal_if(pid: int, number: signal.Signals, is_same: Callable[[], bool]) -> bool:
    """Returns whether it was sent. With a pidfd, the pid cannot change hands after ``is_same`` was asked."""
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
