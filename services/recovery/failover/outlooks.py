"""Keeps the outlook of each cluster until something changes in it, so that an overview of many is cheap."""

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
from services.recovery.failover.outlook import Supposed, suppose_death

__all__ = ["MANY_SERVERS", "Outlooks"]

_MOVED_SECONDS = 30.0
"""Where servers merely work, positions move with each poll: the outlook is that old at most."""
_TURN_SECONDS = 0.005
MANY_SERVERS = 50
"""With more servers it takes so long that others must get their turn meanwhile."""
_MOVING = MOVING_FIELDS | {
    "channels", "checked_at", "seen_at", "last_seen_timestamp", "last_discovery_latency_ns",
    "binlog_coordinates_stale_seconds",
}  # fmt: skip
_state = attrgetter(*(field.name for field in fields(Instance) if field.name not in _MOVING))


@dataclass(frozen=True, slots=True)
class _Kept:
    settings: Settings
    servers: tuple[Instance, ...]
    made_at: float
    supposed: Supposed


class Outlooks:
    """Of one process. What was kept of clusters that are gone is dropped with ``all_of``."""

    def __init__(self) -> None:
        self._kept: dict[str, _Kept] = {}

    async def all_of(self, topology: Topology, settings: Settings) -> tuple[Supposed, ...]:
        """In the order of the clusters. Others get their turn in between."""
        found, began = {}, time.monotonic()
        for cluster in topology.clusters:
            found[cluster.name] = await self._of(cluster, topology, settings)
            if time.monotonic() - began > _TURN_SECONDS:
                await asyncio.sleep(0)
                began = time.monotonic()
        self._kept = found
        return tuple(kept.supposed for kept in found.values())

    async def _of(self, cluster: Cluster, topology: Topology, settings: Settings) -> _Kept:
        kept, now = self._kept.get(cluster.name), time.monotonic()
        master = topology.instances.get(cluster.master_key)
        servers = (*((master,) if master is not None else ()), *topology.replicas_of(cluster.master_key))
        if kept is not None and kept.settings is settings and kept.supposed.cluster == cluster:
            if _are_same(servers, kept.servers):
                return kept
            if now - kept.made_at < _MOVED_SECONDS and _have_same_state(servers, kept.servers):
                return kept
        if len(servers) <= MANY_SERVERS:
            supposed = suppose_death(cluster, topology, settings)
        else:
            supposed = await asyncio.to_thread(suppose_death, cluster, topology, settings)
        return _Kept(settings, servers, now, supposed)


def _are_same(servers: Sequence[Instance], before: Sequence[Instance]) -> bool:
    return len(servers) == len(before) and all(map(is_, servers, before))


def _have_same_state(servers: Sequence[Instance], before: Sequence[Instance]) -> bool:
    return len(servers) == len(before) and all(
        new is old or _state(new) == _state(old) for new, old in zip(servers, before, strict=True)
    )
