"""Supervises the Leader, the gateways and the Ray nodes on behalf of Topology."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from actors.actor_names import GATEWAY, GATEWAY_LOCK, LEADER, LEADER_LOCK, head_options
from actors.clients import LeaderClient
from actors.handles import create
from actors.ray_nodes import kill_abandoned_raylet, live_nodes, ray_nodes
from actors.spec import NodeSpec
from actors.supervision import ActivityTracker, LockHolder
from actors.tasks import Periodic
from actors.topology.gateway_set import GatewaySet
from actors.topology.polling import Polling
from services.config import Settings
from services.model.keys import NO_KEY
from services.model.records.recoveries import ReportEvent

_RELOAD_SECONDS = 1.0  # maximum delay before the Leader is asked to adopt a new configuration


class NodeSupervisor:
    def __init__(
        self,
        spec: NodeSpec,
        gateways: GatewaySet,
        polling: Polling,
        settings: Callable[[], Settings],
        event: ReportEvent,
    ) -> None:
        self._spec = spec
        self._gateways = gateways
        self._polling = polling
        self._event = event
        self._leader = LeaderClient()
        self._leader_process = LockHolder(LEADER, spec.folder / LEADER_LOCK, settings, event)
        self._gateway_process = LockHolder(GATEWAY, spec.folder / GATEWAY_LOCK, settings, event)
        self.leader_signs = ActivityTracker()
        self._is_adopted = True

    def start(self, periodic: Periodic) -> None:
        periodic.every(2.0, self._watch_ray_nodes)
        periodic.every(1.0, self._watch_leader)
        periodic.every(1.0, partial(self._gateways.watch, self._gateway_process))

    def reloaded(self) -> None:
        """Note a configuration change, so that the Leader is called until it has adopted the change."""
        self._is_adopted = False

    async def _watch_leader(self) -> None:
        from actors.leader.leader_actor import LeaderActor

        while self._is_adopted and (left := self.leader_signs.left_seconds) > 0:  # noqa: ASYNC110
            await asyncio.sleep(min(left, _RELOAD_SECONDS))
        start = partial(create, LeaderActor, head_options(LEADER), self._spec)
        responded = await self._leader_process.watch(self._leader, start)
        if responded and not self._is_adopted:
            self._is_adopted = True  # a reload during the call clears it again
            try:
                await self._leader.adopt_configuration()
            except BaseException:
                self._is_adopted = False
                raise

    async def _watch_ray_nodes(self) -> None:
        """Check the Ray nodes. A new worker node gets a gateway and adds capacity for probes."""
        listed = await ray_nodes()
        if kill_abandoned_raylet(listed):
            message = "Ray declared this host dead: its raylet was killed so that all its actors restart"
            self._event("supervision", message, NO_KEY, "")
        nodes, has_changed = await self._polling.probes.found(live_nodes(listed))
        self._gateways.found(nodes)
        if has_changed:
            await self._polling.arrange()
