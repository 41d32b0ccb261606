"""The CPUs, memory and open files that this process may use, on a host, in a container or in a unit."""

from __future__ import annotations

import os
import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

_OPEN_FILES_MAX = 65_536
_FULL_FRACTION = 0.98
_GROUPS = Path("/sys/fs/cgroup")
_OWN_GROUPS = Path("/proc/self/cgroup")


def processor_limit() -> float:
    limits = [float(len(os.sched_getaffinity(0)))]
    for folder in _groups("cpu"):
        words = _read(folder / "cpu.max", folder / "cpu.cfs_quota_us", folder / "cpu.cfs_period_us")
        if len(words) == 2 and words[0].isdigit():
            limits.append(int(words[0]) / int(words[1]))
    return min(limits)


def memory_limit_bytes() -> int:
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    for folder in _groups("memory"):
        limits += map(
            int, filter(str.isdigit, _read(folder / "memory.max", folder / "memory.limit_in_bytes"))
        )
    return min(limits)


def oom_kill_count() -> int:
    """Return how many processes of this control group the kernel has killed for lack of memory."""
    for folder in _groups("memory"):
        if counters := _counters(folder / "memory.events", folder / "memory.oom_control"):
            return counters.get("oom_kill", 0)
    return 0


def reached_memory_limit_bytes() -> int:
    """Return the lowest memory limit that this control group or an ancestor has reached, or 0 if none."""
    reached = []
    for folder in _groups("memory"):
        limit = _number(folder / "memory.max") or _number(folder / "memory.limit_in_bytes")
        # Version 1 has no counter for this, but records the peak.
        was_full = _number(folder / "memory.max_usage_in_bytes") >= _FULL_FRACTION * limit
        if limit and (was_full or _counters(folder / "memory.events").get("oom")):
            reached.append(limit)
    return min(reached, default=0)


def raise_open_file_limit() -> int:
    """Raise the soft limit on open files, which is often 1024 for a service, and return the new limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = max(soft, min(hard, _OPEN_FILES_MAX))
    resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    return wanted


def _groups(controller: str) -> Iterator[Path]:
    """Yield this process's control group and its ancestors, in either version of the hierarchy."""
    with suppress(OSError):
        for line in _OWN_GROUPS.read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if not controllers or controller in controllers.split(","):
                own = Path(path.lstrip("/"))
                yield from (_GROUPS / controllers / group for group in (own, *own.parents))


def _number(file: Path) -> int:
    return next((int(word) for word in _read(file) if word.isdigit()), 0)


def _counters(*files: Path) -> dict[str, int]:
    words = _read(*files)
    return {name: int(value) for name, value in zip(words[::2], words[1::2], strict=False) if value.isdigit()}


def _read(*files: Path) -> list[str]:
    words = []
    for file in files:
        with suppress(OSError):
            words += file.read_text().split()
    return words
