"""The code of earlier releases, from the repository's history."""

import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
RELEASES = ("291b2ca", "77a7177", "baea723", "0fbb477", "fdc398e2", "bec5dec0", "7aaf5d29")
BEFORE_RAFT_TLS = "3bf5d16f"
"""Release 0.6.0, the last one whose raft members cannot connect to later ones."""
_FUTURE = "from __future__ import annotations\n"
_PIDFD_CALLS = """
import ctypes, os, signal

def _system_call(*arguments):
    if (result := ctypes.CDLL(None, use_errno=True).syscall(*arguments)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result

os.pidfd_open = lambda pid, flags=0: _system_call(434, pid, flags)
signal.pidfd_send_signal = lambda pidfd, number: _system_call(424, pidfd, int(number), None, 0)
"""


def check_out(commit, folder):
    archive = subprocess.run(
        ["git", "archive", commit], cwd=ROOT, capture_output=True, timeout=60, check=False
    )
    if archive.returncode:
        pytest.skip("this checkout lacks the history of the repository")
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=folder, timeout=60, check=True)
    if not (folder / "orchestray").exists():  # the first release lacks what the installed command imports
        (folder / "orchestray.py").write_text("from api.cli.main import main\n")
    if commit in RELEASES[:2] and not hasattr(os, "pidfd_open"):
        _add_pidfd_calls(folder)
    return folder


def _add_pidfd_calls(folder):
    """The first two releases need these, and conda-forge's Python lacks them.

    Each file gets its own copy, because some run in isolated mode and can import nothing of ours.
    """
    for file in (*folder.glob("actors/**/*.py"), *folder.glob("services/**/*.py")):
        if "os.pidfd_open(" in (text := file.read_text()):
            file.write_text(text.replace(_FUTURE, _FUTURE + _PIDFD_CALLS, 1))
