"""The Leader's connections to the other actors. They are there before it has started."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from actors.clients import GatewayClient, TopologyClient
from actors.events import EventQueue
from actors.leadership import Clock, clock_here
from actors.tasks import Periodic
from services.host.clock import boottime
from services.model.request_errors import NodeError

__all__ = ["LeaderLinks"]

_FOLLOWER_SECONDS = 5.0


class LeaderLinks:
    def __init__(self, periodic: Periodic) -> None:
        self.topology = TopologyClient()
        self.events = EventQueue(self.topology)
        self._head_gateway = GatewayClient()
        self._followers: dict[str, tuple[float, GatewayClient]] = {}  # by name, with its last call
        self._periodic = periodic

    def send(self, call: Coroutine[Any, Any, None]) -> None:
        """Make a call in the background. Its failure does no harm."""
        self._periodic.spawn(call, ignore=NodeError)

    def follow(self, gateway: str) -> Clock:
        """A worker's gateway calls this each second to get news of the election. Returns this host's time."""
        _, client = self._followers.get(gateway, (0.0, GatewayClient(gateway)))
        self._followers[gateway] = boottime(), client
        return clock_here()

    def gateways(self) -> list[GatewayClient]:
        """That of the head, and those of workers that follow."""
        oldest = boottime() - _FOLLOWER_SECONDS
        self._followers = {name: one for name, one in self._followers.items() if one[0] >= oldest}
        return [self._head_gateway, *(client for _, client in self._followers.values())]
