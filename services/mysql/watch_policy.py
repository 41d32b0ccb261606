"""How a server is watched: times in seconds, and what is queried beside the poll."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from services.model.topology.name_table import NamePolicy
from services.mysql.classification import ClassifyingQueries
from services.mysql.instance_from_answers import DiscoveryPolicy

__all__ = ["DEAD_AT_ONCE", "WatchPolicy"]

DEAD_AT_ONCE = 32
_LONG_DEAD = 12
"""After so many failures a server is polled less and less often, even if the configuration has no factor for
it …"""
_LONG_DEAD_FACTOR = 1.25
_LONG_DEAD_POLLS = 6.0
"""… down to once in the time of so many polls."""


@dataclass(frozen=True, slots=True)
class WatchPolicy:
    """The times of a watcher, in seconds, and its additional queries."""

    poll: float = 5.0
    heartbeat: float = 0.5
    connect_timeout: float = 2.0
    read_timeout: float = 10.0
    dead_factor: float = 1.0
    dead_max: float = 300.0
    late_after: float = math.inf
    """A poll that takes longer, while new connections succeed, is reported as a failed check."""
    stuck_after: float = 10.0
    """Commits of a master's clients that have not ended for so long are stuck."""
    lifetime: float = 0.0
    """A connection is replaced after this time; 0: never."""
    dead_at_once: int = 0
    """How many servers that do not answer one process connects to at a time; 0: `DEAD_AT_ONCE`."""
    queries: ClassifyingQueries = field(default_factory=ClassifyingQueries)
    discovery: DiscoveryPolicy = field(default_factory=DiscoveryPolicy)
    names: NamePolicy = field(default_factory=NamePolicy)

    @property
    def longest_interval(self) -> float:
        """The longest interval between polls of a server that does not answer."""
        by_default = min(self.poll * _LONG_DEAD_POLLS, max(self.poll, self.dead_max))
        return self.dead_max if self.dead_factor > 1 else by_default

    def interval(self, failures: int) -> float:
        """Until the next poll, after so many failures in a row."""
        if not failures:
            return self.poll
        if self.dead_factor > 1:
            return min(self.poll * self.dead_factor ** min(failures - 1, 64), self.dead_max)
        longer = _LONG_DEAD_FACTOR ** min(max(0, failures - _LONG_DEAD), 64)
        return min(self.poll * min(longer, _LONG_DEAD_POLLS), max(self.poll, self.dead_max))
