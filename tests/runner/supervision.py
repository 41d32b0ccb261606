"""Runs a command so that none of its processes outlives it, however it ends."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress

from api.cli.descendants import adopt_orphans, kill_descendants
from services.host.dying_child import with_parent_death_signal

GRACE_SECONDS = 5
"""How long fixtures may clean up after Ctrl-C. A second Ctrl-C ends the wait."""
_KILL_SECONDS = 20


def interrupt_on_signals() -> None:
    """Treat SIGTERM and SIGHUP as Ctrl-C, except under ``nohup``."""
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell ignores it in background jobs
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)


def run_supervised(command: Sequence[str]) -> int:
    """Run the command, kill any descendants that remain, and return its exit status.

    KeyboardInterrupt is passed on to the command, and raised again after the clean-up.
    """
    adopt_orphans()
    child = subprocess.Popen(with_parent_death_signal(signal.SIGINT, *command), start_new_session=True)
    try:
        while not _reap(child, 0):
            continue
    except KeyboardInterrupt:
        with suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGINT)
        deadline = time.monotonic() + GRACE_SECONDS
        while time.monotonic() < deadline and not _reap(child, os.WNOHANG):
            time.sleep(0.02)
        raise
    finally:
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
        kill_descendants(_KILL_SECONDS)
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    return child.returncode


def _reap(child: subprocess.Popen[bytes], options: int) -> bool:
    """Reap one process, which may be an adopted orphan. Return whether ``child`` has exited."""
    if child.returncode is None:
        pid, status = os.waitpid(-1, options)
        if pid == child.pid:
            child.returncode = os.waitstatus_to_exitcode(status)
    return child.returncode is not None
