"""Reports the processes that the kernel has killed in this control group for lack of memory."""

from __future__ import annotations

import math
import os

from services.host.clock import boottime
from services.host.limits import oom_kill_count, reached_memory_limit_bytes

BASELINE_VARIABLE = "ORCHESTRAY_EARLIER_OOM_KILLS"
"""``serve`` passes the count at its start, so that a replaced actor knows of the kills before its own."""
_READ_SECONDS = 1.0
_RECENT_SECONDS = 600.0


class MemoryKills:
    """Counts the OOM kills since the node started. The kernel's files are read at most once a second."""

    def __init__(self, baseline: int | None = None) -> None:
        if baseline is None:
            inherited = os.environ.get(BASELINE_VARIABLE, "")
            baseline = int(inherited) if inherited.isdecimal() else oom_kill_count()
        self.baseline = baseline
        self.count = 0
        self._read_at = self._killed_at = -math.inf
        self._message = ""

    def refresh(self) -> None:
        self._read_at = boottime()
        if (count := oom_kill_count() - self.baseline) > self.count:
            self.count, self._killed_at = count, self._read_at
            killed = f"the kernel has killed {count} process{'' if count == 1 else 'es'} since the start"
            limit = reached_memory_limit_bytes()
            self._message = (
                f"the memory limit of {limit // 2**20} MiB was reached, and {killed}: raise the limit"
                if limit
                else f"the host ran out of memory, and {killed}: free or add memory"
            )

    def recent_problem(self) -> str:
        """Describe the kills and their cause, or return "" if there was none in the last ten minutes."""
        if boottime() - self._read_at >= _READ_SECONDS:
            self.refresh()
        return self._message if boottime() - self._killed_at < _RECENT_SECONDS else ""
