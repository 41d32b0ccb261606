"""Tells from HAProxy's writer checks which servers it could not route writes to."""

from __future__ import annotations

from dataclasses import dataclass, field

from services.model.keys import InstanceKey
from services.model.topology.tree import Topology

_PATIENCE_SECONDS = 10.0
_ROUNDS = 3
"""With a long ``agent-inter``, a check counts as missing only after this many intervals."""
_MAX_INTERVAL_SECONDS = 60.0
"""A longer gap is an outage of the proxy."""


@dataclass(slots=True)
class _Checks:
    began_at: float
    interval: float | None = None
    """The latest time between two checks of one server. It is unknown during the first round."""
    named_at: dict[InstanceKey, float] = field(default_factory=dict)

    @property
    def patience(self) -> float:
        return max(_PATIENCE_SECONDS, _ROUNDS * (self.interval or 0.0))


class WriterChecks:
    """Remembers the checks by cluster id. All times are in seconds on one monotonic clock."""

    def __init__(self) -> None:
        self._clusters: dict[str, _Checks] = {}

    def note(self, cluster_id: str, server: InstanceKey, now: float) -> None:
        checks = self._clusters.setdefault(cluster_id, _Checks(now))
        latest = max(checks.named_at.values(), default=now)
        if now - latest > checks.patience:  # after a silence, the other servers' checks are yet to come
            checks.began_at = now
        if server in checks.named_at and (gap := now - checks.named_at[server]) <= _MAX_INTERVAL_SECONDS:
            checks.interval = gap
        checks.named_at[server] = now

    def clear(self) -> None:
        self._clusters.clear()

    def unrouted(self, topology: Topology, now: float) -> frozenset[InstanceKey]:
        """Return the servers that go unnamed while checks for their cluster keep arriving."""
        found: set[InstanceKey] = set()
        for cluster in topology.clusters if self._clusters else ():
            checks = self._clusters.get(cluster.id)
            if checks is None or checks.interval is None or cluster.is_fragment:
                continue
            latest = max(checks.named_at.values())
            if now - latest <= checks.patience:
                heard = {
                    key: max(checks.began_at, checks.named_at.get(key, 0.0)) for key in cluster.instance_keys
                }
                found.update(key for key, at in heard.items() if latest - at >= checks.patience)
        return frozenset(found)
