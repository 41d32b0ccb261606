"""Exits as soon as one of Ray's processes exits. The kernel then kills the others.

python wait.py PID…        (the PIDs must be children of this process)
"""

from __future__ import annotations

import os
import sys

__all__ = ["main"]


def main() -> None:
    processes = set(map(int, sys.argv[1:]))
    while True:
        pid, status = os.wait()
        if pid in processes:
            sys.exit(f"Ray process {pid} exited with status {os.waitstatus_to_exitcode(status)}")


if __name__ == "__main__":
    main()
