"""Plans the steps that move a master's external channels to its successor, or remove them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from services.model.advice import NO_ADVICE, Advice, merged
from services.model.external_channel import ExternalChannel, ServerFilters
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ExternalOptions

_PLAIN_REMOVAL = ExternalOptions()


def source_names(channels: Sequence[ExternalChannel]) -> str:
    return ", ".join(str(channel.source) for channel in channels)


def why_not_movable(master: Instance) -> Advice:
    """Return why another server cannot have the same channels. A graceful takeover refuses that."""
    return merged(
        Advice(
            f"the channel of {master.key} to {channel.source} cannot move to another server"
            + (f": {channel.obstacle}" if channel.obstacle else f" with {', '.join(channel.unsupported)}"),
            "" if channel.obstacle else "remove that from it, or set it again there",
        )
        for channel in master.external_channels
        if channel.obstacle or channel.unsupported
    )


def move_warnings(master: Instance) -> Iterator[str]:
    """Yield what a change of master leaves behind of the channels."""
    yield from filter(None, [why_not_movable(master)])
    for channel in master.external_channels:
        if channel.unknown:
            yield (
                f"the channel to {channel.source} has settings that orchestray does not know or copy: "
                f"{', '.join(channel.unknown)}"
            )


def why_filters_would_return(server: Instance, cluster: Iterable[Instance]) -> Advice:
    """Return why a server with an external channel would skip the cluster's own writes as its replica."""
    for channel in _with_own_filters(server, cluster):
        if (filters := channel.server_filters).is_lasting:
            rules = "; ".join(map("=".join, filters.rules))
            return Advice(
                f"as a replica, {server.key} would skip the cluster's own writes, because its filter "
                f"{rules} is not limited to its channel to {channel.source}",
                f"remove it from the option file, or name the channel there, and run: {filters.removal}",
            )
    return NO_ADVICE


def _with_own_filters(server: Instance, cluster: Iterable[Instance]) -> tuple[ExternalChannel, ...]:
    """Return the server's channels, without the server-wide filters that all the replicas have too."""
    others = [peer.replication_filters.split("; ") for peer in cluster if peer.is_replica]

    def unshared(filters: ServerFilters) -> ServerFilters:
        rules = tuple(
            rule for rule in filters.rules if not others or any("=".join(rule) not in own for own in others)
        )
        return replace(filters, rules=rules) if rules else ServerFilters()

    return tuple(
        replace(channel, server_filters=unshared(channel.server_filters))
        for channel in server.external_channels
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
    server: Instance,
    cluster: Iterable[Instance],
    *,
    master: InstanceKey = NO_KEY,
    options: ExternalOptions = _PLAIN_REMOVAL,
) -> list[Step]:
    """Plan to remove a server's external channels. Give ``master`` if it has replaced the server."""
    channels = _with_own_filters(server, cluster)
    names, is_master = source_names(channels), master == NO_KEY
    what = f"remove its channel to the external source {names}"
    if any(channel.server_filters.rules for channel in channels):
        what += ", and any server-wide filters, which must not stay in its option file"
    step = Step(
        number=0,
        stage=0,
        kind=StepKind.DETACH_EXTERNAL,
        instance=server.key,
        source=master,
        options=replace(options, channels=channels),
        what=what,
        undo=f"replicate from {names} again" if is_master else "",
    )
    return [step] if server.external_channels else []
