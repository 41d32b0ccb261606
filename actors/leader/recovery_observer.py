"""Forwards events, promotions and poll requests from recoveries to Topology and the gateway."""

from __future__ import annotations

import time
from collections.abc import Callable

from actors.leader.links import LeaderLinks
from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.model.keys import InstanceKey
from services.model.writer_change import WriterChange


class RecoveryObserver:
    """The coordinator's `Observer`.

    ``on_fresh_view`` is called with each newly polled view, and ``promoted`` with a cluster id and master.
    """

    def __init__(
        self,
        links: LeaderLinks,
        settings: Callable[[], Settings],
        on_fresh_view: Callable[[ClusterView], object],
        promoted: Callable[[str, InstanceKey], None],
    ) -> None:
        self.event = links.events.report
        self._topology = links.topology
        self._gateway = links.head_gateway
        self._send = links.send
        self._settings = settings
        self._on_fresh_view = on_fresh_view
        self._promoted = promoted

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        self._promoted(cluster_id, successor)
        self._send(self._topology.promoted(cluster_id, failed, successor))

    def announce_writer(self, change: WriterChange) -> None:
        if self._settings().HAProxyAgentAddress:
            self._send(self._gateway.announce_writer(change, time.monotonic()))

    def set_write_state(self, key: InstanceKey, is_writable: bool) -> None:
        self._send(self._topology.set_write_state(key, is_writable))

    async def require_gtids(self, master: InstanceKey, gtids: str) -> None:
        await self._topology.require_gtids(master, gtids)

    async def forget(self, key: InstanceKey) -> None:
        await self._topology.synchronise()
        await self._topology.forget([key])

    def changed(self, keys: tuple[InstanceKey, ...]) -> None:
        self._send(self._topology.changed(list(keys)))

    def poll_again(self, key: InstanceKey) -> None:
        self._send(self._poll_again(key))

    async def _poll_again(self, key: InstanceKey) -> None:
        self._on_fresh_view(await self.fresh_view_of(key))

    async def fresh_view_of(self, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
        """Poll the server's cluster and ``others`` again, and return a view that includes their clusters."""
        heartbeat_seconds = self._settings().InstanceHeartbeatMilliseconds / 1000
        return await self._topology.fresh_view_of(key, others, heartbeat_seconds=heartbeat_seconds)

    def identified(self, master: InstanceKey, message: str) -> None:
        self.event("cluster", message, master, str(master))
        self._send(self._topology.synchronise())

    def witnessed(self, master: InstanceKey, failed: bool = True) -> None:
        self._send(self._topology.witnessed(master, failed))

    def disputed(self, master: InstanceKey, facts: tuple[str, ...]) -> None:
        """Report to Topology that the raft members disagree on whether a master is dead."""
        self._send(self._topology.disputed(master, facts))
