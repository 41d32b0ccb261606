"""Finds which servers are linked: what one of them shows can change the place of the others.

Linked are a replica and its source, replicas of one source, members of a group, servers with one uuid, and a
server that was never read with those that list it. `services.model.topology.places` uses nothing else of other
servers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TypeVar

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.ancestry import NO_UUID, is_unread

__all__ = ["Links"]

L = TypeVar("L")
_Link = InstanceKey | str
"""What linked servers have in common: a source, or the uuid of a server or a group."""


class Links:
    """``instances`` are those of the caller, as they are at each call. ``put`` each that has changed."""

    def __init__(self, instances: Mapping[InstanceKey, Instance]) -> None:
        self._instances = instances
        self._links: dict[InstanceKey, tuple[_Link, ...]] = {}
        self._linked: dict[_Link, tuple[InstanceKey, ...]] = {}
        self._listed: dict[InstanceKey, tuple[InstanceKey, ...]] = {}
        """What each server lists as its replicas."""
        self._listing: dict[InstanceKey, tuple[InstanceKey, ...]] = {}

    def put(self, instance: Instance) -> None:
        key, links = instance.key, tuple(_links_of(instance))
        if self._links.get(key) != links:
            _remove(self._linked, self._links.get(key, ()), key)
            _add(self._linked, links, key)
            self._links[key] = links
        if self._listed.get(key, ()) != instance.replicas:
            _remove(self._listing, self._listed.get(key, ()), key)
            _add(self._listing, instance.replicas, key)
            self._listed[key] = instance.replicas

    def remove(self, key: InstanceKey) -> None:
        _remove(self._linked, self._links.pop(key, ()), key)
        _remove(self._listing, self._listed.pop(key, ()), key)

    def replicas_of(self, key: InstanceKey) -> tuple[InstanceKey, ...]:
        """Servers that have this one as their source, or as the primary of their group."""
        return self._linked.get(key, ())

    def linked_with(self, key: InstanceKey) -> set[InstanceKey]:
        """All servers that are linked with a known one, directly or not, and itself."""
        found, open_ends = {key}, [key]
        while open_ends:
            for near in self._near(open_ends.pop()):
                if near not in found:
                    found.add(near)
                    open_ends.append(near)
        return found

    def _near(self, key: InstanceKey) -> Iterator[InstanceKey]:
        yield from self._linked.get(key, ())
        for link in self._links[key]:
            if link in self._instances:
                yield link  # type: ignore[misc] # only keys are known instances
            yield from self._linked[link]
        if is_unread(self._instances[key]):
            yield from self._listing.get(key, ())
        for listed in self._listed.get(key, ()):
            known = self._instances.get(listed)
            if known is not None and is_unread(known):
                yield listed


def _links_of(instance: Instance) -> Iterator[_Link]:
    for key in {instance.master_key, instance.replication_group_primary_key}:
        if key.names_a_server:
            yield key
    uuids = {instance.server_uuid, instance.master_uuid, instance.replication_group_name}
    yield from uuids - {"", NO_UUID}


def _add(index: dict[L, tuple[InstanceKey, ...]], links: tuple[L, ...], key: InstanceKey) -> None:
    for link in links:
        index[link] = (*index.get(link, ()), key)


def _remove(index: dict[L, tuple[InstanceKey, ...]], links: tuple[L, ...], key: InstanceKey) -> None:
    for link in links:
        left = tuple(one for one in index.get(link, ()) if one != key)
        if left:
            index[link] = left
        else:
            index.pop(link, None)
