"""Writes text snapshots of cluster topologies to the audit log, on request and periodically."""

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


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotCluster(Request[None]):
    """Writes a cluster's topology tree to the audit log, under the name of its master."""

    affects_topology = False

    key: InstanceKey
    text: str

    async def carry_out(self, context: RequestContext) -> None:
        if len(self.text) > AGREED_CHARACTERS_MAX:
            raise RefusedError(
                f"the tree of {self.key} has {len(self.text)} characters (maximum: {AGREED_CHARACTERS_MAX})"
            )
        await context.store.audit.add(
            context.entry("snapshot-topologies", f"\n{self.text}", key=checked_key(self.key), by=self.by)
        )


def snapshot_requests(topology: Topology, settings: Settings, *, by: str = "") -> tuple[SnapshotCluster, ...]:
    policy = render_policy(settings)
    return tuple(
        SnapshotCluster(
            key=cluster.master_key, text=topology_text(topology.instances_of(cluster), policy), by=by
        )
        for cluster in topology.clusters
    )


class PeriodicSnapshots:
    """Takes snapshots every SnapshotTopologiesIntervalHours, counted from the monotonic time ``now``."""

    def __init__(self, now: float) -> None:
        self._last_at = now

    async def take_if_due(
        self,
        topology: Topology,
        settings: Settings,
        now: float,
        register: Callable[[SnapshotCluster], Awaitable[None]],
    ) -> None:
        """Take snapshots if due. Errors from ``register`` propagate, with no retry until the next period."""
        hours = settings.SnapshotTopologiesIntervalHours
        if not hours or now - self._last_at < 3600.0 * hours:
            return
        self._last_at = now
        for snapshot in snapshot_requests(topology, settings):
            await register(snapshot)
