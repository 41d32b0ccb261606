"""Makes the kernel send a signal to a child process when its parent exits for any reason."""

from __future__ import annotations

import os
import signal
import sys

# This launcher requests the signal and then executes the actual program. It is used instead of preexec_fn,
# which can deadlock in a multithreaded process.
_LAUNCHER = """
import ctypes, os, sys
PR_SET_PDEATHSIG = 1
if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_PDEATHSIG, int(sys.argv[2]), 0, 0, 0) != 0:
    sys.exit("prctl(PR_SET_PDEATHSIG): " + os.strerror(ctypes.get_errno()))
if os.getppid() != int(sys.argv[1]):
    sys.exit("the parent process has already exited")
os.execv(sys.argv[3], sys.argv[3:])
"""


def with_parent_death_signal(number: signal.Signals, *command: str) -> list[str]:
    """Wrap a command so that it receives the signal when the *thread* that started it exits in any way."""
    return [sys.executable, "-I", "-S", "-c", _LAUNCHER, str(os.getpid()), str(int(number)), *command]
