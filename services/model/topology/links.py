"""Finds linked servers: those for which the state of one can change another's position in the topology.

Links exist between a replica and its source, replicas of the same source, members of a group, servers with
the same UUID, and a never-polled server and the servers that list it. `services.model.topology.places`
depends on no other relation between servers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.ancestry import NO_UUID, was_never_polled

_Link = InstanceKey | str
"""The value that linked servers share: a source key, or the UUID of a server or group."""


class Links:
    """An index of the links in the caller's live mapping of instances. Call ``put`` when one changes."""

    def __init__(self, instances: Mapping[InstanceKey, Instance]) -> None:
        self._instances = instances
        self._links: dict[InstanceKey, tuple[_Link, ...]] = {}
        self._linked: dict[_Link, tuple[InstanceKey, ...]] = {}
        self._listed: dict[InstanceKey, tuple[InstanceKey, ...]] = {}
        """The replicas that each server lists."""
        self._listed_by: dict[InstanceKey, tuple[InstanceKey, ...]] = {}

    def put(self, instance: Instance) -> None:
        key, links = instance.key, tuple(_links_of(instance))
        if self._links.get(key) != links:
            _remove(self._linked, self._links.get(key, ()), key)
            _add(self._linked, links, key)
            self._links[key] = links
        if self._listed.get(key, ()) != instance.replicas:
            _remove(self._listed_by, self._listed.get(key, ()), key)
            _add(self._listed_by, instance.replicas, key)
            self._listed[key] = instance.replicas

    def remove(self, key: InstanceKey) -> None:
        _remove(self._linked, self._links.pop(key, ()), key)
        _remove(self._listed_by, self._listed.pop(key, ()), key)

    def replicas_of(self, key: InstanceKey) -> tuple[InstanceKey, ...]:
        """Return the servers that have the given server as their source or group primary."""
        return self._linked.get(key, ())

    def listing(self, key: InstanceKey) -> tuple[InstanceKey, ...]:
        """Return the servers that list the given address among their replicas."""
        return self._listed_by.get(key, ())

    def linked_with(self, key: InstanceKey) -> set[InstanceKey]:
        """Return a known server and all servers that are directly or indirectly linked to it."""
        visited, pending = {key}, [key]
        while pending:
            for neighbour in self._neighbours(pending.pop()):
                if neighbour not in visited:
                    visited.add(neighbour)
                    pending.append(neighbour)
        return visited

    def _neighbours(self, key: InstanceKey) -> Iterator[InstanceKey]:
        yield from self._linked.get(key, ())
        for link in self._links[key]:
            if link in self._instances:
                yield link  # type: ignore[misc] # only keys are known instances
            yield from self._linked[link]
        if was_never_polled(self._instances[key]):
            yield from self._listed_by.get(key, ())
        for listed in self._listed.get(key, ()):
            known = self._instances.get(listed)
            if known is not None and was_never_polled(known):
                yield listed


def _links_of(instance: Instance) -> Iterator[_Link]:
    for key in {instance.master_key, instance.replication_group_primary_key}:
        if key.is_server_address:
            yield key
    uuids = {
        instance.server_uuid,
        instance.master_uuid,
        instance.replication_group_name or instance.configured_group,
    }
    yield from uuids - {"", NO_UUID}


def _add[L](index: dict[L, tuple[InstanceKey, ...]], links: tuple[L, ...], key: InstanceKey) -> None:
    for link in links:
        index[link] = (*index.get(link, ()), key)


def _remove[L](index: dict[L, tuple[InstanceKey, ...]], links: tuple[L, ...], key: InstanceKey) -> None:
    for link in links:
        remaining = tuple(other for other in index.get(link, ()) if other != key)
        if remaining:
            index[link] = remaining
        else:
            index.pop(link, None)
