"""Exits as soon as one of Ray's processes exits. The kernel then kills the others.

python wait.py PID…        (the PIDs must be children of this process)
"""

from __future__ import annotations

import os
import sys

PREFIX = "Ray's "
"""The start of the line that says which process has exited."""


def describe_exit(name: str, pid: int, code: int) -> str:
    """Describe how a process ended. A negative ``code`` is the number of the signal that killed it."""
    if code >= 0:
        return f"{name} (PID {pid}) exited with status {code}"
    import signal  # imported late, to keep the waiting process small

    known = {member.value: member.name for member in signal.Signals}
    return f"{name} (PID {pid}) was killed by {known.get(-code, f'signal {-code}')}"


def main() -> None:
    names = {}
    for pid in map(int, sys.argv[1:]):
        with open(f"/proc/{pid}/comm") as file:
            names[pid] = file.read().strip()
    while True:
        pid, status = os.wait()
        if pid in names:
            sys.exit(PREFIX + describe_exit(names[pid], pid, os.waitstatus_to_exitcode(status)))


if __name__ == "__main__":
    main()
