"""The Leader's clients for the other actors. They are available before the Leader has finished starting."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from actors.clients import GatewayClient, TopologyClient
from actors.events import EventQueue
from actors.leadership import Clock, read_local_clock
from actors.tasks import Periodic
from services.host.clock import boottime
from services.model.request_errors import NodeError

_FOLLOWER_SECONDS = 5.0


class LeaderLinks:
    def __init__(self, periodic: Periodic) -> None:
        self.topology = TopologyClient()
        self.events = EventQueue(self.topology)
        self.head_gateway = GatewayClient()
        self._followers: dict[str, tuple[float, GatewayClient]] = {}  # by name: time of last call, client
        self._periodic = periodic

    def send(self, call: Coroutine[Any, Any, None]) -> None:
        """Make a call in the background, ignoring NodeError."""
        self._periodic.spawn(call, ignore=NodeError)

    def follow(self, gateway: str) -> Clock:
        """Renew a worker gateway's subscription to election updates (each second), and return the clock."""
        _, client = self._followers.get(gateway, (0.0, GatewayClient(gateway)))
        self._followers[gateway] = boottime(), client
        return read_local_clock()

    def gateways(self) -> list[GatewayClient]:
        """Return the clients for the head's gateway and for all subscribed worker gateways."""
        oldest = boottime() - _FOLLOWER_SECONDS
        self._followers = {name: entry for name, entry in self._followers.items() if entry[0] >= oldest}
        return [self.head_gateway, *(client for _, client in self._followers.values())]
