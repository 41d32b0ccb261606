"""Pure functions for deltas between topology snapshots, small enough to send several times per second."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from services.model.cluster import Cluster
from services.model.instance import Instance
from services.model.instance_fields import Changed, changed_fields, with_changed_fields
from services.model.keys import InstanceKey
from services.model.topology.snapshot import Topology, TopologyChanges

__all__ = ["TopologyDifference", "apply_difference", "difference"]


@dataclass(frozen=True, slots=True)
class TopologyDifference:
    """A delta that is valid only for the snapshot from which it was computed."""

    now: float
    new: tuple[Instance, ...]
    changed: tuple[tuple[InstanceKey, Changed], ...]
    gone: tuple[InstanceKey, ...]
    clusters: tuple[Cluster, ...]
    """New and changed clusters."""
    ended: tuple[str, ...]
    """The names of removed clusters."""


def difference(before: Topology, after: Topology, keys: Iterable[InstanceKey]) -> TopologyDifference:
    """Compute the delta between two snapshots. ``keys`` must include every instance that differs."""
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
        clusters = [
            cluster for cluster in after.clusters if before.cluster_by_name(cluster.name) is not cluster
        ]
        ended = [cluster.name for cluster in before.clusters if after.cluster_by_name(cluster.name) is None]
    return TopologyDifference(
        after.now, tuple(new), tuple(changed), tuple(gone), tuple(clusters), tuple(ended)
    )


def apply_difference(before: Topology, difference: TopologyDifference) -> Topology:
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
