"""The clock used for elections and leases."""

from __future__ import annotations

import functools
import time
from pathlib import Path


def boottime() -> float:
    """Return the seconds since boot, from a clock that is never set and is shared by all local processes.

    The clock keeps running while the host is suspended, so a lease can expire during a suspension.
    """
    if hasattr(time, "CLOCK_BOOTTIME"):
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()  # not Linux


@functools.cache
def boot_id() -> str:
    """Return the unique ID of the host's current boot, or "" if the system does not provide one."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return ""
