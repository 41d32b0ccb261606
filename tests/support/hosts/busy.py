"""Keep all CPUs of the machine busy with empty loops."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

__all__ = ["busy_machine"]


@contextmanager
def busy_machine(per_core: int = 2) -> Iterator[None]:
    """Run ``per_core`` busy loops for each CPU until the block or the test process ends."""
    ends_with_us = f"import os\nwhile os.getppid() == {os.getpid()}:\n    for _ in range(10**6): pass"
    loops = [
        subprocess.Popen([sys.executable, "-I", "-S", "-c", ends_with_us])
        for _ in range(per_core * len(os.sched_getaffinity(0)))
    ]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()
