"""Logs the processes of ``orchestray serve`` that a signal has killed. Ray replaces them without a message.

The fork server leaves its children to ``serve``, which is a subreaper and so receives their exit statuses.
"""

from __future__ import annotations

import math
import re
import signal
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path

from actors.actor_names import LOCKS
from actors.processes.fork_server import PROCESS_NAME
from actors.processes.wait import describe_exit
from api.cli.descendants import reap_children
from services.host.limits import oom_kill_count
from services.host.memory_kills import MemoryKills
from services.host.process_lock import read_lock_holder
from services.host.processor_time import LoadAwareDeadline
from services.model.plurals import pluralize

_REPORT_SECONDS = 10.0
_REPLACE_SECONDS = 30.0
"""Ray replaces an actor within a second, but waits ten minutes if the new worker dies while it starts."""
_NAMED_MAX = 5
_ACTOR = re.compile(r"ray::(Leader|Topology|Gateway|Probe)", re.IGNORECASE)


class KilledProcesses:
    """Collects the killed processes, and logs them in at most one line every ten seconds."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self.memory = MemoryKills(oom_kill_count())
        self._say = say
        self._latest: deque[str] = deque(maxlen=_NAMED_MAX)
        self._killed = self._reported = self._reported_for_memory = 0
        self._first_reported_at, self._reported_at = math.inf, -math.inf
        self._replacing: LoadAwareDeadline | None = None

    @property
    def seconds_since_first(self) -> float:
        """The time since the first killed process was logged, or 0 if there has been none."""
        return max(0.0, time.monotonic() - self._first_reported_at)

    def reap(self) -> None:
        """Reap the node's exited processes. This runs in a signal handler, so it must not print."""
        for pid, name, code in reap_children(("ray::", PROCESS_NAME)):
            if code < 0 and code != -signal.SIGIO:  # SIGIO cancels a forked command
                actor = _ACTOR.match(name)
                self._latest.append(
                    describe_exit(f"the {actor[1].title()} actor" if actor else name, pid, code)
                )
                self._killed += 1

    def report(self, *, is_last: bool = False) -> None:
        """Log the processes killed since the last line, if the next line is due or ``is_last`` is set."""
        if not is_last and time.monotonic() - self._reported_at < _REPORT_SECONDS:
            return
        killed = self._killed
        if is_last or killed > self._reported:
            self.memory.refresh()
        for_memory = self.memory.recent_problem()
        parts = [self._latest.popleft() for _ in range(len(self._latest))]
        if (unnamed := killed - self._reported - len(parts)) > 0:
            parts.append(f"signals killed {pluralize(unnamed, 'more process', 'more processes')}")
        if self.memory.count > self._reported_for_memory:
            parts.append(for_memory)
        self._reported, self._reported_for_memory = killed, self.memory.count
        if parts:
            self._reported_at = time.monotonic()
            self._first_reported_at = min(self._first_reported_at, self._reported_at)
            self._replacing = self._replacing or LoadAwareDeadline(_REPLACE_SECONDS)
            self._say("; ".join(parts))

    def unreplaced_actor(self, node_directory: Path) -> str:
        """Return the name of an actor that Ray has not replaced in time after a kill, or "" if none."""
        if self._replacing is None:
            return ""
        missing = [lock for lock in LOCKS if read_lock_holder(node_directory / lock) is None]
        if not missing:
            self._replacing = None
            return ""
        return Path(missing[0]).stem.title() if self._replacing.is_over else ""
