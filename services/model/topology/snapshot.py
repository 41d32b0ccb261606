"""The topology at one moment, and what differs between two moments. Values only."""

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

__all__ = ["Topology", "TopologyChanges"]

# As the keys themselves are sorted, but without a call for each comparison.
_by_name = attrgetter("hostname", "port")
_by_master = attrgetter("master_key.hostname", "master_key.port")

_Keys = dict[InstanceKey, tuple[InstanceKey, ...]]


@dataclass(frozen=True, slots=True, kw_only=True)
class TopologyChanges:
    """What is different at ``now``. Servers and clusters that are not named stay as they were."""

    now: float
    instances: Mapping[InstanceKey, Instance]
    """New ones, and those that changed."""
    gone: Collection[InstanceKey] = ()
    clusters: Collection[Cluster] = ()
    """New ones, and those that changed."""
    ended: Collection[str] = ()
    """Names of clusters."""


@dataclass(frozen=True, slots=True)
class Topology:
    """All that is known at one moment: instances with their places, sorted by key; clusters, by master.

    ``now`` is in seconds of the same clock as the instances' ``checked_at``. In one that is not
    ``is_live`` (read from a file) how and when servers were checked is unknown.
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
        """The instance that is known under this name too; else the key itself."""
        found = self._index.names.get(key, ())
        return found[0] if len(found) == 1 else key  # of two servers in two networks it names neither

    def cluster_of(self, key: InstanceKey) -> Cluster | None:
        """The cluster that an instance is in; None if the instance is not known."""
        return self._index.cluster_of.get(key)

    def cluster_by_name(self, name: str) -> Cluster | None:
        return self._index.clusters.get(name)

    def replicas_of(self, key: InstanceKey) -> tuple[Instance, ...]:
        """The known instances whose source is ``key``, whatever their state, sorted by key."""
        if not key.names_a_server:
            return ()
        return tuple(map(self.instances.__getitem__, self._index.replicas.get(key, ())))

    def side_replicas_of(self, key: InstanceKey) -> tuple[Instance, ...]:
        """Multi-source replicas shown below another source, with the fields of their channel to ``key``."""
        return tuple(
            with_fields(one, channel_fields(channel))
            for one in map(self.instances.__getitem__, sorted(self._index.multi_source))
            for channel in one.source_channels
            if channel.master_key == key != one.master_key
        )

    def instances_of(self, cluster: Cluster) -> tuple[Instance, ...]:
        """The instances of a cluster, sorted by key."""
        return tuple(map(self.instances.__getitem__, cluster.instance_keys))

    def after(self, changes: TopologyChanges) -> Topology:
        """The topology with these changes. What did not change is shared, and costs next to nothing."""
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
    """Dictionaries for the look-ups of a `Topology`; snapshots share those that did not change."""

    clusters: dict[str, Cluster]
    cluster_of: dict[InstanceKey, Cluster]
    replicas: _Keys
    """By source."""
    names: _Keys
    """By other name: the instances that have it."""
    multi_source: set[InstanceKey]

    def add(self, instances: Iterable[Instance], clusters: Iterable[Cluster]) -> None:
        """Complete an index that no snapshot has yet."""
        for instance in instances:
            if instance.master_key.hostname:
                _put(self.replicas, instance.master_key, instance.key)
            if len(instance.channels) > 1:
                self.multi_source.add(instance.key)
            for name in instance.also_known_as:
                _put(self.names, name, instance.key)
        for cluster in clusters:
            self.clusters[cluster.name] = cluster
            self.cluster_of.update(dict.fromkeys(cluster.instance_keys, cluster))

    def after(self, known: Mapping[InstanceKey, Instance], changes: TopologyChanges) -> _Index:
        linked = [
            instance
            for key, instance in changes.instances.items()
            if (before := known.get(key)) is None
            or before.master_key != instance.master_key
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
        for key in (*(one.key for one in linked if one.key in known), *changes.gone):
            before = known[key]
            index.multi_source.discard(key)
            if before.master_key.hostname:
                _take(index.replicas, before.master_key, key)
            for name in before.also_known_as:
                _take(index.names, name, key)
        for ended in changes.ended:
            del index.clusters[ended]
        for key in changes.gone:
            index.cluster_of.pop(key, None)
        index.add(linked, changes.clusters)
        return index


def _put(keys: _Keys, under: InstanceKey, key: InstanceKey) -> None:
    found = keys.get(under)
    keys[under] = (key,) if found is None else tuple(sorted((*found, key)))


def _take(keys: _Keys, under: InstanceKey, key: InstanceKey) -> None:
    left = tuple(one for one in keys[under] if one != key)
    if left:
        keys[under] = left
    else:
        del keys[under]
