"""The settings that control how a server is monitored."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from services.model.topology.name_table import NamePolicy
from services.mysql.polling.classification import ClassifyingQueries
from services.mysql.polling.instance_from_answers import DiscoveryPolicy

DEAD_AT_ONCE = 32
_LONGEST_TURN_POLLS = 20
_BACKOFF_AFTER_FAILURES = 12
"""After this many failures, polling backs off even if no backoff factor is configured."""
_BACKOFF_FACTOR = 1.25
_BACKOFF_MAX_POLLS = 6.0
"""The limit of the default backoff, as a multiple of the poll interval."""


@dataclass(frozen=True, slots=True)
class WatchPolicy:
    """A watcher's intervals and timeouts, in seconds, and its additional queries."""

    poll: float = 5.0
    heartbeat: float = 0.5
    urgent_ping_timeout: float = math.inf
    """Replaces a longer ``heartbeat`` as the timeout of pings, which are then sent twice in that time."""
    connect_timeout: float = 2.0
    read_timeout: float = 10.0
    dead_factor: float = 1.0
    dead_max: float = 300.0
    late_after: float = math.inf
    """A poll that takes longer than this is reported as a failed check, even if new connections succeed."""
    stuck_after: float = 10.0
    """Commits on a master count as stuck once they have been waiting for this long."""
    lifetime: float = 0.0
    """The age at which a connection is replaced; 0 means never."""
    dead_at_once: int = 0
    """The per-process limit on concurrent connections to unreachable servers; 0 means `DEAD_AT_ONCE`."""
    queries: ClassifyingQueries = field(default_factory=ClassifyingQueries)
    discovery: DiscoveryPolicy = field(default_factory=DiscoveryPolicy)
    names: NamePolicy = field(default_factory=NamePolicy)

    @property
    def ping_timeout(self) -> float:
        return min(self.heartbeat, self.urgent_ping_timeout)

    @property
    def ping_interval(self) -> float:
        return min(self.heartbeat, self.urgent_ping_timeout / 2)

    @property
    def longest_turn(self) -> float:
        """Return the time after which a poll starts even if the pacer has not admitted it."""
        return _LONGEST_TURN_POLLS * self.poll

    @property
    def longest_interval(self) -> float:
        """Return the longest interval between polls of an unreachable server."""
        by_default = min(self.poll * _BACKOFF_MAX_POLLS, max(self.poll, self.dead_max))
        return self.dead_max if self.dead_factor > 1 else by_default

    def interval(self, failures: int) -> float:
        """Return the seconds until the next poll, given the number of consecutive failures."""
        if not failures:
            return self.poll
        if self.dead_factor > 1:
            return min(self.poll * self.dead_factor ** min(failures - 1, 64), self.dead_max)
        longer = _BACKOFF_FACTOR ** min(max(0, failures - _BACKOFF_AFTER_FAILURES), 64)
        return min(self.poll * min(longer, _BACKOFF_MAX_POLLS), max(self.poll, self.dead_max))
