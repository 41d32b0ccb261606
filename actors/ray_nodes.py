"""Lists the Ray nodes and places probes on them. The placement functions are pure and do not call Ray."""

from __future__ import annotations

import contextlib
import os
import signal
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import psutil
import ray

from actors.handles import call_ray
from actors.probe_room import ProbeCapacity
from actors.processes.launch import RAYLET_VARIABLE
from services.host.limits import memory_limit_bytes, processor_limit
from services.host.signals import signal_if

_HEAD = "node:__internal_head__"
Listed = Mapping[str, Any]


@dataclass(frozen=True, slots=True, order=True)
class RayNode:
    """A Ray node. Its ``id`` changes whenever Ray restarts on the host, but its ``address`` does not."""

    address: str
    id: str
    is_head: bool = False


async def ray_nodes() -> list[Listed]:
    """Return Ray's node list, including dead nodes. Raises UnavailableError."""
    listed: list[Listed] = await call_ray(ray.nodes, "list its nodes")
    return listed


def live_nodes(listed: Iterable[Listed]) -> tuple[RayNode, ...]:
    """Return the live nodes, head first. If a dead node is still listed as alive, the last entry wins."""
    by_address = {
        entry["NodeManagerAddress"]: RayNode(
            address=entry["NodeManagerAddress"], id=entry["NodeID"], is_head=_HEAD in entry["Resources"]
        )
        for entry in listed
        if entry["Alive"]
    }
    return tuple(sorted(by_address.values(), key=lambda node: (not node.is_head, node)))


def own_node_id() -> str:
    return str(ray.get_runtime_context().get_node_id())


def kill_abandoned_raylet(listed: Iterable[Listed]) -> bool:
    """Kill the local raylet if Ray has declared this Ray node dead, and return whether that is the case.

    Ray treats a hung raylet as dead and fails all calls to its actors. Their processes keep running, because
    only the raylet would stop them. Killing the raylet makes them exit, and Ray's supervisor (for example,
    systemd) then restarts it.
    """
    own = own_node_id()
    if not any(entry["NodeID"] == own and not entry["Alive"] for entry in listed):
        return False
    pid = int(os.environ.get(RAYLET_VARIABLE) or os.getppid())
    with contextlib.suppress(OSError, psutil.Error):
        signal_if(pid, signal.SIGKILL, lambda: psutil.Process(pid).name() == "raylet")
    return True


def host_probe_capacity() -> ProbeCapacity:
    """Return the probe capacity of this host or container."""
    return ProbeCapacity.of_host(processor_limit(), memory_limit_bytes() / 2**20)


def least_loaded_node(nodes: Sequence[RayNode], placed: Mapping[str, str]) -> RayNode | None:
    """Return the Ray node with the fewest probes, preferring workers on a tie, or None if there is no node.

    ``placed`` maps each probe name to the id of its Ray node.
    """
    load = Counter(placed.values())
    return min(nodes, key=lambda node: (load[node.id], node.is_head, node), default=None)


def probes_to_move(nodes: Sequence[RayNode], placed: Mapping[str, str], most: int) -> tuple[str, ...]:
    """Return up to ``most`` probes to move so that probe counts per Ray node differ by at most one.

    Probes on unknown or dead Ray nodes are ignored, because they are started again anyway.
    """
    ids = {node.id for node in nodes}
    placement = {name: place for name, place in placed.items() if place in ids}
    moved: list[str] = []
    while nodes and len(moved) < most:
        load = Counter({node.id: 0 for node in nodes})
        load.update(placement.values())
        fullest, emptiest = max(load, key=load.__getitem__), min(load, key=load.__getitem__)
        if load[fullest] - load[emptiest] < 2:
            break
        name = min(probe for probe, place in placement.items() if place == fullest and probe not in moved)
        placement[name] = emptiest
        moved.append(name)
    return tuple(moved)
