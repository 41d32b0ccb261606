"""Caches each cluster's failover outlook until the cluster changes, so that large overviews are cheap."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass, fields
from operator import attrgetter, is_

from services.config import Settings
from services.model.instance import Instance
from services.model.poll_reports import MOVING_FIELDS
from services.model.topology.tree import Cluster, Topology
from services.recovery.failover.outlook import FailurePrediction, simulate_master_failure

__all__ = ["MANY_SERVERS", "OutlookCache"]

_MAX_AGE_SECONDS = 30.0
"""The maximum age of a cached outlook when only positions have changed, as they do with every poll."""
_YIELD_SECONDS = 0.005
MANY_SERVERS = 50
"""Above this number of servers, computing an outlook is slow enough to block the event loop."""
_VOLATILE_FIELDS = MOVING_FIELDS | {
    "channels", "checked_at", "seen_at", "last_seen_timestamp", "last_discovery_latency_ns",
    "binlog_coordinates_stale_seconds", "received_at",
}  # fmt: skip
_state = attrgetter(*(field.name for field in fields(Instance) if field.name not in _VOLATILE_FIELDS))


@dataclass(frozen=True, slots=True)
class _CacheEntry:
    settings: Settings
    servers: tuple[Instance, ...]
    made_at: float
    supposed: FailurePrediction


class OutlookCache:
    """A per-process cache of failover outlooks. ``predict_all`` evicts the clusters that have disappeared."""

    def __init__(self) -> None:
        self._cache: dict[str, _CacheEntry] = {}

    async def predict_all(self, topology: Topology, settings: Settings) -> tuple[FailurePrediction, ...]:
        """Return the prediction for each cluster, in order, yielding to the event loop regularly."""
        predictions, began = [], time.monotonic()
        for cluster in topology.clusters:
            predictions.append(await self.predict(cluster, topology, settings))
            if time.monotonic() - began > _YIELD_SECONDS:
                await asyncio.sleep(0)
                began = time.monotonic()
        self.keep_only(topology)
        return tuple(predictions)

    async def predict(self, cluster: Cluster, topology: Topology, settings: Settings) -> FailurePrediction:
        entry = self._cache[cluster.name] = await self._get_or_compute(cluster, topology, settings)
        return entry.supposed

    def keep_only(self, topology: Topology) -> None:
        for name in [name for name in self._cache if topology.cluster_by_name(name) is None]:
            del self._cache[name]

    async def _get_or_compute(self, cluster: Cluster, topology: Topology, settings: Settings) -> _CacheEntry:
        cached, now = self._cache.get(cluster.name), time.monotonic()
        master = topology.instances.get(cluster.master_key)
        servers = (*((master,) if master is not None else ()), *topology.replicas_of(cluster.master_key))
        if cached is not None and cached.settings is settings and cached.supposed.cluster == cluster:
            if _are_same_objects(servers, cached.servers):
                return cached
            if now - cached.made_at < _MAX_AGE_SECONDS and _have_same_state(servers, cached.servers):
                return cached
        if len(servers) <= MANY_SERVERS:
            supposed = simulate_master_failure(cluster, topology, settings)
        else:
            supposed = await asyncio.to_thread(simulate_master_failure, cluster, topology, settings)
        return _CacheEntry(settings, servers, now, supposed)


def _are_same_objects(servers: Sequence[Instance], before: Sequence[Instance]) -> bool:
    return len(servers) == len(before) and all(map(is_, servers, before))


def _have_same_state(servers: Sequence[Instance], before: Sequence[Instance]) -> bool:
    return len(servers) == len(before) and all(
        new is old or _state(new) == _state(old) for new, old in zip(servers, before, strict=True)
    )
