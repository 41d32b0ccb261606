"""Immutable topology snapshots, and the changes between two snapshots."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any

from services.model.channel import channel_fields
from services.model.cluster import Cluster
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey

# These sort in the same order as InstanceKey, but avoid a Python call for each comparison.
_by_name = attrgetter("hostname", "port")
_by_master = attrgetter("master_key.hostname", "master_key.port")

_Keys = dict[InstanceKey, tuple[InstanceKey, ...]]


@dataclass(frozen=True, slots=True, kw_only=True)
class TopologyChanges:
    """The changes to a topology as of ``now``. Servers and clusters that are not listed are unchanged."""

    now: float
    instances: Mapping[InstanceKey, Instance]
    """The new and changed instances."""
    gone: Collection[InstanceKey] = ()
    clusters: Collection[Cluster] = ()
    """The new and changed clusters."""
    ended: Collection[str] = ()
    """The names of the removed clusters."""


@dataclass(frozen=True, slots=True)
class Topology:
    """A snapshot of all instances, sorted by key, and all clusters, sorted by master.

    ``now`` is in seconds, on the same clock as ``Instance.checked_at``. ``is_live`` is false for a snapshot
    that was read from a file, in which the outcomes and times of checks are unknown.
    """

    instances: Mapping[InstanceKey, Instance]
    clusters: tuple[Cluster, ...]
    now: float
    is_live: bool = True
    _index: _Index = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        index = _Index({}, {}, {}, {}, set())
        index.add(self.instances.values(), self.clusters)
        object.__setattr__(self, "_index", index)

    def __reduce__(self) -> tuple[Any, ...]:
        return Topology, (self.instances, self.clusters, self.now, self.is_live)

    def named(self, key: InstanceKey) -> InstanceKey:
        """Return the key of the instance that has the given alternative name, or else the given key."""
        matches = self._index.names.get(key, ())
        return matches[0] if len(matches) == 1 else key  # a name used in two networks is ambiguous

    def cluster_of(self, key: InstanceKey) -> Cluster | None:
        """Return the cluster of an instance, or None if the instance is unknown."""
        return self._index.cluster_of.get(key)

    def cluster_by_name(self, name: str) -> Cluster | None:
        return self._index.clusters.get(name)

    def replicas_of(self, key: InstanceKey) -> tuple[Instance, ...]:
        """Return the known replicas of a server, in any state, sorted by key."""
        if not key.is_server_address:
            return ()
        return tuple(map(self.instances.__getitem__, self._index.replicas.get(key, ())))

    def multi_source_replicas_of(self, key: InstanceKey) -> tuple[Instance, ...]:
        """Return the multi-source replicas listed under another source, showing their channel to ``key``."""
        return tuple(
            with_fields(replica, channel_fields(channel))
            for replica in map(self.instances.__getitem__, sorted(self._index.multi_source))
            for channel in replica.source_channels
            if channel.master_key == key != replica.master_key
        )

    def instances_of(self, cluster: Cluster) -> tuple[Instance, ...]:
        """Return the instances of a cluster, sorted by key."""
        return tuple(map(self.instances.__getitem__, cluster.instance_keys))

    def after(self, changes: TopologyChanges) -> Topology:
        """Return a new snapshot with the changes applied. Unchanged data is shared rather than copied."""
        instances = self.instances
        if changes.instances or changes.gone:
            instances = {**instances, **changes.instances}
            for key in changes.gone:
                del instances[key]
            if not changes.instances.keys() <= self.instances.keys():
                instances = {key: instances[key] for key in sorted(instances, key=_by_name)}
        index, clusters = self._index.after(self.instances, changes), self.clusters
        if changes.clusters or changes.ended:
            clusters = tuple(sorted(index.clusters.values(), key=_by_master))
        topology = object.__new__(Topology)
        values = (instances, clusters, changes.now, self.is_live, index)
        for name, value in zip(Topology.__slots__, values, strict=True):
            object.__setattr__(topology, name, value)
        return topology


@dataclass(frozen=True, slots=True)
class _Index:
    """The lookup tables of a `Topology`. Snapshots share the tables that have not changed."""

    clusters: dict[str, Cluster]
    cluster_of: dict[InstanceKey, Cluster]
    replicas: _Keys
    """The replicas of each source."""
    names: _Keys
    """The instances that have each alternative name."""
    multi_source: set[InstanceKey]

    def add(self, instances: Iterable[Instance], clusters: Iterable[Cluster]) -> None:
        """Add instances and clusters to an index that no snapshot uses yet."""
        for instance in instances:
            if instance.master_key.hostname:
                _add_to_index(self.replicas, instance.master_key, instance.key)
            if len(instance.channels) > 1:
                self.multi_source.add(instance.key)
            for name in instance.also_known_as:
                _add_to_index(self.names, name, instance.key)
        for cluster in clusters:
            self.clusters[cluster.name] = cluster
            self.cluster_of.update(dict.fromkeys(cluster.instance_keys, cluster))

    def after(self, known: Mapping[InstanceKey, Instance], changes: TopologyChanges) -> _Index:
        linked = [
            instance
            for key, instance in changes.instances.items()
            if (before := known.get(key)) is None
            or (before.master_key is not instance.master_key and before.master_key != instance.master_key)
            or len(before.channels) != len(instance.channels)
            or before.also_known_as != instance.also_known_as
        ]
        has_other_clusters = bool(changes.clusters or changes.ended or changes.gone)
        if not linked and not has_other_clusters:
            return self
        index = _Index(
            dict(self.clusters) if has_other_clusters else self.clusters,
            dict(self.cluster_of) if has_other_clusters else self.cluster_of,
            dict(self.replicas),
            dict(self.names),
            set(self.multi_source),
        )
        for key in (*(instance.key for instance in linked if instance.key in known), *changes.gone):
            before = known[key]
            index.multi_source.discard(key)
            if before.master_key.hostname:
                _remove_from_index(index.replicas, before.master_key, key)
            for name in before.also_known_as:
                _remove_from_index(index.names, name, key)
        for ended in changes.ended:
            del index.clusters[ended]
        for key in changes.gone:
            index.cluster_of.pop(key, None)
        index.add(linked, changes.clusters)
        return index


def _add_to_index(keys: _Keys, index_key: InstanceKey, key: InstanceKey) -> None:
    existing = keys.get(index_key)
    keys[index_key] = (key,) if existing is None else tuple(sorted((*existing, key)))


def _remove_from_index(keys: _Keys, index_key: InstanceKey, key: InstanceKey) -> None:
    remaining = tuple(other for other in keys[index_key] if other != key)
    if remaining:
        keys[index_key] = remaining
    else:
        del keys[index_key]
