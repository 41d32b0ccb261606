"""Plans the steps that move a master's external channels to its successor, or remove them."""

from __future__ import annotations

from collections.abc import Sequence

from services.model.external_channel import ExternalChannel
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ExternalOptions

__all__ = ["attach_external_steps", "detach_external_steps", "source_names", "why_not_movable"]


def source_names(channels: Sequence[ExternalChannel]) -> str:
    return ", ".join(str(channel.source) for channel in channels)


def why_not_movable(master: Instance) -> str:
    return "; ".join(
        f"the channel of {master.key} to {channel.source} cannot move to another server: {channel.obstacle}"
        for channel in master.external_channels
        if channel.obstacle
    )


def attach_external_steps(successor: InstanceKey, master: Instance) -> list[Step]:
    """Plan to replace the successor's own channel with those of the master's that can move, if any."""
    channels = tuple(channel for channel in master.external_channels if not channel.obstacle)
    step = Step(
        number=0,
        stage=0,
        kind=StepKind.ATTACH_EXTERNAL,
        instance=successor,
        options=ExternalOptions(channels=channels),
        required=False,
        what=f"replicate from the external source {source_names(channels)} instead of {master.key}",
    )
    return [step] if channels else []


def detach_external_steps(
    server: Instance, *, master: InstanceKey = NO_KEY, moves: bool = False, is_forced: bool = False
) -> list[Step]:
    """Plan to remove a server's external channels. Give ``master`` if it has replaced the server."""
    names, is_master = source_names(server.external_channels), master == NO_KEY
    step = Step(
        number=0,
        stage=0,
        kind=StepKind.DETACH_EXTERNAL,
        instance=server.key,
        source=master,
        options=ExternalOptions(channels=server.external_channels, moves=moves, is_forced=is_forced),
        what=f"remove its channel to the external source {names}",
        undo=f"replicate from {names} again" if is_master else "",
    )
    return [step] if server.external_channels else []
