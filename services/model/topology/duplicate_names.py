"""Finds servers that are known under two names, of which one cannot be reached from here, as with containers.

A replica is known under the name by which it was discovered, and its source lists it under the name that it
reports. If that name can never be polled, only the sources show that both are one server: a source lists its
replicas by id and uuid, and keeps one connection for each.

Such names are valid in the network of the server that uses them. Two networks may use one name for two
servers, so a name counts only for the servers that report it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.reported_replica import ReportedReplica
from services.model.topology.ancestry import is_unread

__all__ = ["possible_duplicates", "without_duplicates"]

_STARTED_WITHIN_SECONDS = 3.0

_Names = defaultdict[InstanceKey, dict[InstanceKey, InstanceKey]]
"""By server that uses them: names, each with the known server to which it leads."""


def without_duplicates(
    known: Mapping[InstanceKey, Instance], masters: Collection[InstanceKey]
) -> dict[InstanceKey, Instance]:
    """The instances without those that are other names of known ones, which get them in `also_known_as`.

    ``masters`` stay in any case.
    """
    unread = {key for key, instance in known.items() if is_unread(instance)}
    if not unread:
        return dict(known)
    readable = {key: instance for key, instance in known.items() if key not in unread}
    meant: _Names = defaultdict(dict)
    for replica, source in _sources(readable, unread):
        meant[replica.key][replica.master_key] = source
        readable[replica.key] = replace(replica, master_key=source)
    for source_key, name, key in _replicas(readable, unread):
        meant[source_key][name] = key
    if not meant:
        return dict(known)
    names: defaultdict[InstanceKey, set[InstanceKey]] = defaultdict(set)
    for used in meant.values():
        for name, key in used.items():
            names[key].add(name)
    renamed = {
        key: _renamed(one, meant.get(key, {}), names.get(key, ())) if key in meant or key in names else one
        for key, one in readable.items()
    }
    still_meant = {name for one in renamed.values() for name in (one.master_key, *one.replicas)}
    hidden = {name for found in names.values() for name in found} - still_meant - set(masters)
    return {key: renamed.get(key, one) for key, one in known.items() if key not in hidden}


def _renamed(
    instance: Instance, meant: Mapping[InstanceKey, InstanceKey], names: Collection[InstanceKey]
) -> Instance:
    replicas = tuple(sorted({meant.get(key, key) for key in instance.replicas}))
    also_known_as = tuple(sorted({*instance.also_known_as, *names}))
    if replicas == instance.replicas and also_known_as == instance.also_known_as:
        return instance
    return replace(instance, replicas=replicas, also_known_as=also_known_as)


def _sources(
    readable: Mapping[InstanceKey, Instance], unread: AbstractSet[InstanceKey]
) -> Iterator[tuple[Instance, InstanceKey]]:
    """Replicas whose source has an unreachable name, with the known server that it is.

    Both sides must show it: the replica by the uuid of its source, the source by that of its replica.
    """
    by_uuid: defaultdict[str, list[Instance]] = defaultdict(list)
    for instance in readable.values():
        by_uuid[instance.server_uuid].append(instance)
    for replica in list(readable.values()):
        sources = by_uuid.get(replica.master_uuid, []) if replica.server_uuid else []
        if replica.master_key not in unread or len(sources) != 1 or len(by_uuid[replica.server_uuid]) != 1:
            continue
        listed = {one.server_uuid for one in sources[0].registered_replicas}
        if replica.server_uuid in listed and sources[0] is not replica:
            yield replica, sources[0].key


def _replicas(
    readable: Mapping[InstanceKey, Instance], unread: AbstractSet[InstanceKey]
) -> Iterator[tuple[InstanceKey, InstanceKey, InstanceKey]]:
    """Sources with unreachable names of replicas, each with the known replica that it is."""
    below: defaultdict[InstanceKey, list[Instance]] = defaultdict(list)
    for instance in readable.values():
        below[instance.master_key].append(instance)
    for source in readable.values():
        if unread.isdisjoint(source.replicas):
            continue
        for name, registered in _listed(source, unread):
            found = [one for one in below[source.key] if _is_same_server(one, registered)]
            if len(found) == 1:
                yield source.key, name, found[0].key


def _listed(
    source: Instance, unread: AbstractSet[InstanceKey]
) -> Iterator[tuple[InstanceKey, ReportedReplica]]:
    """Unreachable names, each with the replica that registered under it.

    A replica may report no host. If one such replica and one name are left, they belong together.
    """
    named = {InstanceKey(one.hostname, one.port): one for one in source.registered_replicas if one.hostname}
    unnamed = [one for one in source.registered_replicas if not one.hostname]
    rest = [key for key in source.replicas if key in unread and key not in named]
    yield from ((key, named[key]) for key in source.replicas if key in unread and key in named)
    if len(unnamed) == len(rest) == 1:
        yield rest[0], unnamed[0]


def _is_same_server(replica: Instance, registered: ReportedReplica) -> bool:
    if registered.server_uuid:
        return replica.server_uuid == registered.server_uuid
    return bool(registered.server_id) and replica.server_id == registered.server_id


def possible_duplicates(instances: Iterable[Instance]) -> tuple[tuple[Instance, ...], ...]:
    """Instances that may be one server under several names: of one uuid, and started at one time.

    Clones may be alike too; only connections to both show whether they are one. MariaDB has no uuid: there
    the server id, host name and version are compared.
    """
    groups: defaultdict[tuple[object, ...], list[Instance]] = defaultdict(list)
    for one in instances:
        if one.last_check_outcome is CheckOutcome.OK and one.uptime_seconds:
            identity = (
                (one.server_uuid,) if one.server_uuid else (one.server_id, one.reported_hostname, one.version)
            )
            groups[identity].append(one)
    return tuple(
        alike
        for group in groups.values()
        if len(group) > 1
        for alike in _started_together(sorted(group, key=_started_at))
    )


def _started_at(instance: Instance) -> float:
    return instance.seen_at - instance.uptime_seconds


def _started_together(group: list[Instance]) -> Iterator[tuple[Instance, ...]]:
    alike = group[:1]
    for one in group[1:]:
        if _started_at(one) - _started_at(alike[-1]) > _STARTED_WITHIN_SECONDS:
            yield from [tuple(alike)] if len(alike) > 1 else []
            alike = []
        alike.append(one)
    yield from [tuple(alike)] if len(alike) > 1 else []
