"""How a topology differs from an earlier one, small enough to be sent several times a second. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from services.model.cluster import Cluster
from services.model.instance import Instance
from services.model.instance_fields import Changed, changed_fields, with_changed_fields
from services.model.keys import InstanceKey
from services.model.topology.snapshot import Topology, TopologyChanges

__all__ = ["TopologyDifference", "difference", "with_difference"]


@dataclass(frozen=True, slots=True)
class TopologyDifference:
    """Has a meaning only together with the topology that it was made from."""

    now: float
    new: tuple[Instance, ...]
    changed: tuple[tuple[InstanceKey, Changed], ...]
    gone: tuple[InstanceKey, ...]
    clusters: tuple[Cluster, ...]
    """New ones, and those that changed."""
    ended: tuple[str, ...]
    """Names of clusters."""


def difference(before: Topology, after: Topology, keys: Iterable[InstanceKey]) -> TopologyDifference:
    """``keys``: at least those of all instances that differ."""
    new, changed, gone = [], [], []
    for key in keys:
        old, now = before.instances.get(key), after.instances.get(key)
        if old is now:
            continue
        if now is None:
            gone.append(key)
        elif old is None:
            new.append(now)
        elif fields := changed_fields(old, now):
            changed.append((key, fields))
    clusters: list[Cluster] = []
    ended: list[str] = []
    if before.clusters is not after.clusters:
        clusters = [one for one in after.clusters if before.cluster_by_name(one.name) is not one]
        ended = [one.name for one in before.clusters if after.cluster_by_name(one.name) is None]
    return TopologyDifference(
        after.now, tuple(new), tuple(changed), tuple(gone), tuple(clusters), tuple(ended)
    )


def with_difference(before: Topology, difference: TopologyDifference) -> Topology:
    known = before.instances
    instances = {key: with_changed_fields(known[key], fields) for key, fields in difference.changed}
    return before.after(
        TopologyChanges(
            now=difference.now,
            instances=instances | {instance.key: instance for instance in difference.new},
            gone=difference.gone,
            clusters=difference.clusters,
            ended=difference.ended,
        )
    )
