"""Lists the drag-and-drop targets for moving a server on the page, with the reason for each refusal."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from services.config import Settings, settings_for
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.operations.takeover import plan_takeover
from services.planning.plan import Refusal
from services.planning.relocation.move_checks import MoveRefusedError, Servers
from services.policies.operations import operation_policy
from services.views.headline import Health
from services.views.overview import ClusterLine
from services.views.words import ShortNames

_MAX_REPLICAS_CHECKED = 5
"""The number of replicas that are checked. One movable replica is enough; the plan lists any that stay."""
_TIME_SLICE_SECONDS = 0.005


@dataclass(frozen=True, slots=True)
class Target:
    instance_key: InstanceKey
    act: str
    """The action on a drop: ``move``, ``take over`` or ``no``."""
    reason: str = ""


async def list_move_targets(
    server: Instance, line: ClusterLine, settings: Settings, name: ShortNames, *, replicas: bool
) -> tuple[Target, ...]:
    """List the cluster's servers as targets for ``server`` or its ``replicas``, with valid targets first."""
    cluster_settings = settings_for(settings, line.cluster.name, line.cluster.alias)
    policy = operation_policy(cluster_settings, "graceful-master-takeover")
    servers = policy.servers(line.servers)
    moved = servers.replicas_of(server.key)[:_MAX_REPLICAS_CHECKED] if replicas else (server,)
    targets, began = list[Target](), time.monotonic()
    for other in line.servers:
        if other.key == server.key and not replicas:
            continue
        if line.state.health is Health.RECOVERING:
            target = Target(other.key, "no", "A recovery is running in this cluster: wait for it to finish")
        elif not replicas and line.master is not None and line.master.key == other.key == server.master_key:
            plan = plan_takeover(line.master, line.servers, policy.takeover, server.key)
            why = plan.reason if isinstance(plan, Refusal) else ""
            target = Target(other.key, "no" if why else "take over", name.within(why))
        else:
            why = _why_cannot_move(moved, other, servers, name)
            target = Target(other.key, "no" if why else "move", name.within(why))
        targets.append(target)
        if time.monotonic() - began > _TIME_SLICE_SECONDS:
            await asyncio.sleep(0)
            began = time.monotonic()
    return tuple(sorted(targets, key=lambda target: target.act == "no"))


def _why_cannot_move(
    moved: Sequence[Instance], target: Instance, servers: Servers, name: Callable[[InstanceKey], str]
) -> str:
    """Explain why none of the moved servers can replicate from the target. Return "" if at least one can."""
    why = "it has no replicas"
    for replica in moved:
        if replica.key == target.key:
            continue
        if replica.master_key == target.key:
            why = f"{name(replica.key)} already replicates from {name(target.key)}"
            continue
        try:
            servers.move_kind(replica, target)
        except MoveRefusedError as error:
            why = str(error)
        else:
            return ""
    return why
