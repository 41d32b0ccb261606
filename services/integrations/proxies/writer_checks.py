"""Tells from HAProxy's writer checks which proxies follow, and which servers they could not route to."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from services.model.keys import NO_KEY, InstanceKey
from services.model.records.proxies import ProxyReport
from services.model.topology.tree import Cluster, Topology

_PATIENCE_SECONDS = 10.0
_ROUNDS = 3
"""With a long ``agent-inter``, a check counts as missing only after this many intervals."""
_MAX_INTERVAL_SECONDS = 60.0
"""A longer gap is an outage of the proxy."""
_BRIEF_SECONDS = 5.0
_STALL_SECONDS = 3.0
"""After such a gap, checks may be waiting in the kernel's queue, or have gone to another node."""


@dataclass(slots=True)
class _Checks:
    began_at: float
    latest: float
    writer: InstanceKey = NO_KEY
    """The master at the latest check."""
    interval: float | None = None
    """The latest time between two checks of one server. It is unknown during the first round."""
    named_at: dict[InstanceKey, float] = field(default_factory=dict)

    @property
    def patience(self) -> float:
        return max(_PATIENCE_SECONDS, _ROUNDS * (self.interval or 0.0))

    def note(self, server: InstanceKey, now: float) -> None:
        if now - self.latest > self.patience:  # after a silence, the other servers' checks are yet to come
            self.began_at = now
        if server in self.named_at and (gap := now - self.named_at[server]) <= _MAX_INTERVAL_SECONDS:
            self.interval = gap
        self.named_at[server] = self.latest = now


class WriterChecks:
    """Remembers the checks by cluster id. All times are in seconds on one monotonic clock."""

    def __init__(self) -> None:
        self._clusters: dict[str, _Checks] = {}
        self._proxies: dict[tuple[str, str], _Checks] = {}
        self._listens_since = self._listened_at = -math.inf

    def note(self, cluster: Cluster, server: InstanceKey, address: str, now: float) -> None:
        if (of_cluster := self._clusters.get(cluster.id)) is None:
            of_cluster = self._clusters[cluster.id] = _Checks(now, now)
        if (of_proxy := self._proxies.get((cluster.id, address))) is None:
            of_proxy = self._proxies[cluster.id, address] = _Checks(now, now)
        of_cluster.note(server, now)
        of_proxy.note(server, now)
        of_proxy.writer = cluster.master_key

    def clear(self) -> None:
        self._clusters.clear()
        self._proxies.clear()
        self._listened_at = -math.inf

    def report(self, topology: Topology, now: float) -> ProxyReport:
        """Call this every second while the agent answers."""
        if now - self._listened_at > _STALL_SECONDS:
            self._listens_since = now
        self._listened_at = now
        heard, brief = dict[str, dict[str, InstanceKey]](), set[tuple[str, str]]()
        for (cluster_id, address), checks in tuple(self._proxies.items()):
            if now - checks.latest <= checks.patience:
                heard.setdefault(cluster_id, {})[address] = checks.writer
                if checks.latest - checks.began_at < _BRIEF_SECONDS:
                    brief.add((cluster_id, address))
            elif now - checks.latest > _MAX_INTERVAL_SECONDS:
                del self._proxies[cluster_id, address]
        is_complete = now - self._listens_since > _PATIENCE_SECONDS
        return ProxyReport(self.unrouted(topology, now), heard, frozenset(brief), is_complete)

    def unrouted(self, topology: Topology, now: float) -> frozenset[InstanceKey]:
        """Return the servers that go unnamed while checks for their cluster keep arriving."""
        found: set[InstanceKey] = set()
        for cluster in topology.clusters if self._clusters else ():
            checks = self._clusters.get(cluster.id)
            if checks is None or checks.interval is None or cluster.is_fragment:
                continue
            if now - (latest := checks.latest) <= checks.patience:
                heard = {
                    key: max(checks.began_at, checks.named_at.get(key, 0.0)) for key in cluster.instance_keys
                }
                found.update(key for key, at in heard.items() if latest - at >= checks.patience)
        return frozenset(found)
