"""The Ray nodes of the cluster, and where on them the probes go.

``choose`` and ``surplus`` decide, and know nothing of Ray.
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import ray

from actors.handles import ask_ray
from actors.probe_room import ProbeRoom
from actors.processes.launch import RAYLET_VARIABLE
from services.host.signals import signal_if

__all__ = [
    "RayNode",
    "addresses",
    "choose",
    "end_abandoned_raylet",
    "living",
    "own_node_id",
    "ray_nodes",
    "room_of_host",
    "surplus",
]

_HEAD = "node:__internal_head__"
Listed = Mapping[str, Any]


@dataclass(frozen=True, slots=True, order=True)
class RayNode:
    """``id`` is new each time that Ray is started there, ``address`` stays."""

    address: str
    id: str
    is_head: bool = False


async def ray_nodes() -> list[Listed]:
    """As Ray lists them, with those that are dead. Raises UnavailableError."""
    listed: list[Listed] = await ask_ray(ray.nodes, "list its nodes")
    return listed


def living(listed: Iterable[Listed]) -> tuple[RayNode, ...]:
    """The head first; of two at one address (one is not known to be dead yet) the last."""
    by_address = {
        one["NodeManagerAddress"]: RayNode(
            address=one["NodeManagerAddress"], id=one["NodeID"], is_head=_HEAD in one["Resources"]
        )
        for one in listed
        if one["Alive"]
    }
    return tuple(sorted(by_address.values(), key=lambda node: (not node.is_head, node)))


def own_node_id() -> str:
    """Of the Ray node on which this actor runs."""
    return str(ray.get_runtime_context().get_node_id())


def end_abandoned_raylet(listed: Iterable[Listed]) -> bool:
    """Whether Ray has given up the Ray node on which this actor runs; its raylet is then ended.

    Ray takes a raylet that hangs for dead, and fails all calls to the actors there. Their processes run on,
    because only the raylet would end them. Once it is gone they end too, and the supervisor of Ray (systemd,
    for example) restarts it.
    """
    own = own_node_id()
    if not any(one["NodeID"] == own and not one["Alive"] for one in listed):
        return False
    _kill_own_raylet()
    return True


def room_of_host() -> ProbeRoom:
    """Of this host, or of the container in which it runs: Ray knows the limits of both."""
    try:
        from ray._common.utils import get_system_memory
        from ray._private.utils import get_num_cpus

        processors, memory = (
            get_num_cpus(override_docker_cpu_warning=True, truncate=False),
            get_system_memory(),
        )
    except (ImportError, TypeError):  # these are private to Ray
        processors, memory = (
            len(os.sched_getaffinity(0)),
            os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        )
    return ProbeRoom.of_host(processors, memory / 2**20)


def _kill_own_raylet() -> None:
    pid = int(os.environ.get(RAYLET_VARIABLE) or os.getppid())
    with contextlib.suppress(OSError):
        signal_if(pid, signal.SIGKILL, lambda: Path(f"/proc/{pid}/comm").read_text().strip() == "raylet")


def choose(nodes: Sequence[RayNode], placed: Mapping[str, str]) -> RayNode | None:
    """Where the next probe goes: to the emptiest node, of equals to a worker. None without nodes.

    ``placed`` has the id of the node on which each probe runs.
    """
    load = Counter(placed.values())
    return min(nodes, key=lambda node: (load[node.id], node.is_head, node), default=None)


def surplus(nodes: Sequence[RayNode], placed: Mapping[str, str], most: int) -> tuple[str, ...]:
    """Which probes, at most so many, should go elsewhere: until no node has two more than another.

    Those whose place is not known, or no more, are Ray's to move.
    """
    ids = {node.id for node in nodes}
    here = {name: place for name, place in placed.items() if place in ids}
    moved: list[str] = []
    while len(moved) < most:
        load = Counter({node.id: 0 for node in nodes})
        load.update(here.values())
        if not load:
            break
        fullest, emptiest = max(load, key=load.__getitem__), min(load, key=load.__getitem__)
        if load[fullest] - load[emptiest] < 2:
            break
        name = min(one for one, place in here.items() if place == fullest and one not in moved)
        here[name] = emptiest
        moved.append(name)
    return tuple(moved)


def addresses(nodes: Iterable[RayNode]) -> frozenset[str]:
    return frozenset(node.address for node in nodes)
