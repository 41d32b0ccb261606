"""Snapshots of topologies as text in the audit, on request and at intervals."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from services.config import Settings
from services.model.keys import InstanceKey
from services.model.request_errors import RefusedError
from services.model.topology.render import topology_text
from services.model.topology.tree import Topology
from services.policies.analysis import render_policy
from services.registrations.request import AGREED_CHARACTERS_MAX, Request, RequestContext, checked_key

__all__ = ["RegularSnapshots", "SnapshotCluster", "snapshots_of"]


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotCluster(Request[None]):
    """Write a cluster's tree to the audit, under its master's name."""

    affects_topology = False

    key: InstanceKey
    text: str

    async def carry_out(self, context: RequestContext) -> None:
        if len(self.text) > AGREED_CHARACTERS_MAX:
            raise RefusedError(
                f"the tree of {self.key} has {len(self.text)} characters: {AGREED_CHARACTERS_MAX} can be kept"
            )
        await context.store.audit.add(
            context.entry("snapshot-topologies", f"\n{self.text}", key=checked_key(self.key), by=self.by)
        )


def snapshots_of(topology: Topology, settings: Settings, *, by: str = "") -> tuple[SnapshotCluster, ...]:
    """One for each cluster of the topology."""
    policy = render_policy(settings)
    return tuple(
        SnapshotCluster(
            key=cluster.master_key, text=topology_text(topology.instances_of(cluster), policy), by=by
        )
        for cluster in topology.clusters
    )


class RegularSnapshots:
    """Every SnapshotTopologiesIntervalHours, counted from ``now``, seconds of one monotonic clock."""

    def __init__(self, now: float) -> None:
        self._last_at = now

    async def take_if_due(
        self,
        topology: Topology,
        settings: Settings,
        now: float,
        register: Callable[[SnapshotCluster], Awaitable[None]],
    ) -> None:
        """One that fails is not repeated before the next interval. Raises what ``register`` raises."""
        hours = settings.SnapshotTopologiesIntervalHours
        if not hours or now - self._last_at < 3600.0 * hours:
            return
        self._last_at = now
        for snapshot in snapshots_of(topology, settings):
            await register(snapshot)
