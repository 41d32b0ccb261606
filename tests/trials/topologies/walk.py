"""A walk on a cluster with host names, an external source or a group. This module is pure."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby

_NAMED = (
    "kill_master",
    "hang_master",
    "kill_replica",
    "take_over",
    "restart_node",
    "restart_master_unseen",
    "delete_master_and_name",
    "interrupt_dns",
)
_GROUP = ("kill_master", "kill_source", "remove_source", "restart_node", "restart_replica")
EVENTS = {
    "named hosts": _NAMED,
    "external source": (*_NAMED, "restart_source"),
    "standby": (*_NAMED, "restart_source"),
    "single-primary": (*_GROUP, "take_over", "switch_primary_by_hand", "take_over_beside_a_lagging_member"),
    "multi-primary": _GROUP,
    "galera": (*_GROUP, "block_master"),
}
"""The events of each topology, as names of its site's methods."""
CHANNEL_OPTIONS = ("server-wide filter", "delay", "semi-sync source")
GROUPS = ("single-primary", "multi-primary", "galera")
_CYCLE = (
    *((name, flavour) for name in EVENTS if name not in GROUPS for flavour in ("mariadb", "mysql")),
    *((name, "mariadb" if name == "galera" else "mysql") for name in GROUPS),
)


@dataclass(frozen=True, slots=True)
class TopologyWalk:
    name: str
    topology: str
    flavour: str
    channel: str
    steps: tuple[tuple[str, bool], ...]
    """Each event, and whether the cluster may heal completely before the next one."""
    options: tuple[str, ...] = ()
    """Those of `CHANNEL_OPTIONS` that the external channel has."""

    def __str__(self) -> str:
        return f"{', '.join((f'{self.flavour} {self.topology}', *self.options))}; " + ", ".join(
            event for event, _ in self.steps
        )


def topology_walk_of(seed: int) -> TopologyWalk:
    rng = random.Random(f"topology walk {seed}")
    topology, flavour = _CYCLE[seed % len(_CYCLE)]
    steps = [(rng.choice(EVENTS[topology]), rng.random() < 0.6) for _ in range(rng.randint(8, 10))]
    if topology == "standby":
        steps[rng.randint(-3, -1)] = ("promote_standby", True)
    channel, has_source = rng.choice(("", "migration")), "restart_source" in EVENTS[topology]
    options = tuple(option for option in CHANNEL_OPTIONS if has_source and rng.random() < 0.5)
    return TopologyWalk(str(seed), topology, flavour, channel, tuple(steps), options)


def has_two_writers(acknowledged: Sequence[tuple[int, int, float]]) -> bool:
    """Return whether the acknowledging server changed four times in a second. Items are (row, port, time)."""
    changes = [next(run)[2] for _, run in groupby(acknowledged, key=lambda write: write[1])][1:]
    return any(later - earlier < 1 for earlier, later in zip(changes, changes[3:], strict=False))
