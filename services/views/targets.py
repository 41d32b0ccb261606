"""Where a server can be moved to, with the reason for each refusal: what the drag of the page shows."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from services.config import Settings, settings_for
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.operations.move_checks import MoveRefusedError, Servers
from services.planning.operations.takeover import plan_takeover
from services.planning.plan import Refusal
from services.policies.operations import operation_policy
from services.views.headline import Health
from services.views.overview import ClusterLine
from services.views.words import Names

__all__ = ["Target", "targets_of"]

_REPLICAS_TRIED = 5
"""Of many replicas: one that can be moved is enough, and the plan says which stay."""
_TURN_SECONDS = 0.005


@dataclass(frozen=True, slots=True)
class Target:
    instance_key: InstanceKey
    act: str
    """``move``, ``take over`` or ``no``."""
    reason: str = ""


async def targets_of(
    server: Instance, line: ClusterLine, settings: Settings, name: Names, *, replicas: bool
) -> tuple[Target, ...]:
    """Of the server, or of its ``replicas``. All other servers of its cluster, the possible ones first."""
    of_cluster = settings_for(settings, line.cluster.name, line.cluster.alias)
    policy = operation_policy(of_cluster, "graceful-master-takeover")
    servers = policy.servers(line.servers)
    moved = servers.replicas_of(server.key)[:_REPLICAS_TRIED] if replicas else (server,)
    running = (
        ""
        if line.state.health is not Health.RECOVERING
        else "A recovery is running in this cluster: wait for it to finish"
    )

    def takes_over() -> str:
        """Why it cannot."""
        assert line.master is not None
        found = plan_takeover(line.master, line.servers, policy.takeover, server.key)
        return found.reason if isinstance(found, Refusal) else ""

    found, began = list[Target](), time.monotonic()
    for other in line.servers:
        if other.key == server.key and not replicas:
            continue
        is_master = line.master is not None and other.key == line.master.key
        if running:
            target = Target(other.key, "no", running)
        elif is_master and not replicas and server.master_key == other.key:
            why = takes_over()
            target = Target(other.key, "no" if why else "take over", name.within(why))
        else:
            why = _why_not_below(moved, other, servers, name)
            target = Target(other.key, "no" if why else "move", name.within(why))
        found.append(target)
        if time.monotonic() - began > _TURN_SECONDS:
            await asyncio.sleep(0)
            began = time.monotonic()
    return tuple(sorted(found, key=lambda one: one.act == "no"))


def _why_not_below(
    moved: Sequence[Instance], target: Instance, servers: Servers, name: Callable[[InstanceKey], str]
) -> str:
    """Why none of these can replicate from the target; "" if one can."""
    why = "it has no replicas"
    for one in moved:
        if one.key == target.key:
            continue
        if one.master_key == target.key:
            why = f"{name(one.key)} replicates from {name(target.key)} already"
            continue
        try:
            servers.how(one, target)
        except MoveRefusedError as error:
            why = str(error)
        else:
            return ""
    return why
