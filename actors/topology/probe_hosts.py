"""Tracks the Ray nodes that can host probes, and which of them runs each probe."""

from __future__ import annotations

import time
from collections.abc import Callable

from actors.ray_nodes import RayNode, least_loaded_node, probes_to_move

_MOVE_BATCH_SIZE = 4
_STABLE_SECONDS = 5.0  # a Ray node with less uptime may be in a restart loop
_LOST_NODE_GRACE_SECONDS = 600.0
"""A lost Ray node still counts as capacity for this long, so that its reboot does not reassign servers."""


class ProbeHosts:
    """``is_trusted`` tells from a worker's Ray node id whether the worker responds."""

    def __init__(self, is_trusted: Callable[[str], bool]) -> None:
        self._is_trusted = is_trusted
        self._stable: tuple[RayNode, ...] = ()
        self._since: dict[str, float] = {}  # by Ray node id: when the node was first seen
        self._seen_at: dict[str, float] = {}  # by Ray node address: when the node was last seen
        self.places: dict[str, str] = {}  # by probe name: the id of its Ray node

    def found(self, nodes: tuple[RayNode, ...]) -> bool:
        """Update the list of usable Ray nodes, and return whether the capacity for probes has changed."""
        before, now = self.count, time.monotonic()
        known = self._since
        first_seen = now if known else now - _STABLE_SECONDS  # nodes found at startup count as stable
        self._since = {node.id: known.get(node.id, first_seen) for node in nodes}
        self._stable = tuple(node for node in nodes if now - self._since[node.id] >= _STABLE_SECONDS)
        self._seen_at.update({node.address: now for node in self._available})
        for address, seen_at in list(self._seen_at.items()):
            if now - seen_at > _LOST_NODE_GRACE_SECONDS:
                del self._seen_at[address]
        return self.count != before

    @property
    def count(self) -> int:
        return max(1, len(self._seen_at))

    @property
    def _available(self) -> list[RayNode]:
        return [node for node in self._stable if node.is_head or self._is_trusted(node.id)]

    def choose(self, name: str) -> str:
        """Choose a Ray node for a probe. Return the id of a worker, or "" for the head."""
        nodes, place = self._available, self.places.pop(name, "")
        node = next((node for node in nodes if node.id == place), None) or least_loaded_node(
            nodes, self.places
        )
        if node is None:
            return ""
        self.places[name] = node.id
        return "" if node.is_head else node.id

    def surplus(self) -> tuple[str, ...]:
        """Return the next probes to move. None move while a node is joining, or some would move twice."""
        nodes = self._available
        return probes_to_move(nodes, self.places, _MOVE_BATCH_SIZE) if len(nodes) == len(self._since) else ()
