"""Caches each cluster's failover outlook until the cluster changes, so that large overviews are cheap."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from operator import is_

from services.config import Settings
from services.model.instance import Instance
from services.model.instance_fields import comparison_without
from services.model.progress import MOVING_FIELDS, POLL_TIME_FIELDS
from services.model.topology.tree import Cluster, Topology
from services.planning.failover.poll_moments import are_in_step
from services.recovery.failover.outlook import FailurePrediction, simulate_master_failure

_MAX_AGE_SECONDS = 30.0
"""The maximum age of a cached outlook when only positions have changed, as they do with every poll."""
_YIELD_SECONDS = 0.005
MANY_SERVERS = 50
"""Above this number of servers, computing an outlook is slow enough to block the event loop."""
_VOLATILE_FIELDS = MOVING_FIELDS | {*POLL_TIME_FIELDS, "channels", "login_test"}
_has_same_state = comparison_without(_VOLATILE_FIELDS)
_has_same_prospects = comparison_without(
    _VOLATILE_FIELDS - {"gtid_purged", "gtid_binlog_start"} | {"cluster_record", "is_up_to_date"}
)


@dataclass(frozen=True, slots=True)
class _CacheEntry:
    settings: Settings
    servers: tuple[Instance, ...]
    made_at: float
    supposed: FailurePrediction
    is_in_step: bool


class OutlookCache:
    """A per-process cache of failover outlooks. ``predict_all`` evicts the clusters that have disappeared.

    Without ``shows_positions``, an outlook lasts for as long as positions cannot change its decision.
    """

    def __init__(self, *, shows_positions: bool = True) -> None:
        self._shows_positions = shows_positions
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

    def last_prediction(self, cluster: Cluster) -> FailurePrediction | None:
        """Return the latest prediction for these servers, however old their positions in it are."""
        entry = self._cache.get(cluster.name)
        return entry.supposed if entry is not None and entry.supposed.cluster == cluster else None

    def keep_only(self, topology: Topology) -> None:
        for name in [name for name in self._cache if topology.cluster_by_name(name) is None]:
            del self._cache[name]

    async def _get_or_compute(self, cluster: Cluster, topology: Topology, settings: Settings) -> _CacheEntry:
        cached, now = self._cache.get(cluster.name), time.monotonic()
        master = topology.instances.get(cluster.master_key)
        servers = (*((master,) if master is not None else ()), *topology.replicas_of(cluster.master_key))
        is_in_step = (
            not self._shows_positions
            and master is not None
            and len(servers) == len(cluster.instance_keys) <= MANY_SERVERS
            and _has_only_these_members(master, cluster)
            and not topology.multi_source_replicas_of(master.key)
            and are_in_step(master, servers[1:])
        )
        if cached is not None and cached.settings is settings and cached.supposed.cluster == cluster:
            if _are_same_objects(servers, cached.servers):
                return cached
            if now - cached.made_at < _MAX_AGE_SECONDS and _have_same_state(servers, cached.servers):
                return cached
            if is_in_step and cached.is_in_step and _have_same_prospects(servers, cached.servers):
                return cached
        if len(servers) <= MANY_SERVERS:
            supposed = simulate_master_failure(cluster, topology, settings)
        else:
            supposed = await asyncio.to_thread(simulate_master_failure, cluster, topology, settings)
        return _CacheEntry(settings, servers, now, supposed, is_in_step)


def _are_same_objects(servers: Sequence[Instance], before: Sequence[Instance]) -> bool:
    return len(servers) == len(before) and all(map(is_, servers, before, strict=True))


def _have_same_state(servers: Sequence[Instance], before: Sequence[Instance]) -> bool:
    return len(servers) == len(before) and all(map(_has_same_state, servers, before, strict=True))


def _have_same_prospects(servers: Sequence[Instance], before: Sequence[Instance]) -> bool:
    """Return whether the servers are unchanged, apart from the growth of positions and of recorded GTIDs."""
    record, was = servers[0].cluster_record, before[0].cluster_record
    return (
        len(servers) == len(before)
        and all(map(_has_same_prospects, servers, before, strict=True))
        and all(
            _foreign_gtids(new, servers[0]) == _foreign_gtids(old, servers[0])
            for new, old in zip(servers, before, strict=True)
        )
        and replace(record, gtid_set=was.gtid_set, required_gtids=was.required_gtids) == was
    )


def _foreign_gtids(server: Instance, master: Instance) -> list[str]:
    """Return the entries of a MariaDB GTID state that the master did not write. A new one may be errant."""
    return [entry for entry in server.gtid_binlog_state.split(",") if f"-{master.server_id}-" not in entry]


def _has_only_these_members(master: Instance, cluster: Cluster) -> bool:
    return {member.key for member in master.cluster_record.members} <= set(cluster.instance_keys)
