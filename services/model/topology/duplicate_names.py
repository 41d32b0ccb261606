"""Finds servers that are known under two names, one of which this node cannot reach, as with containers.

A replica is known by the name under which it was discovered, but its source lists the name that it reports.
If that name cannot be polled, only the source can show that both are the same server: it lists its replicas
by id and UUID, and keeps one connection for each.

A reported name is valid only in the network of the server that uses it. Two networks may use the same name
for different servers, so a name applies only to the servers that report it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.reported_replica import ReportedReplica
from services.model.topology.ancestry import was_never_polled

_STARTED_WITHIN_SECONDS = 3.0

_Names = defaultdict[InstanceKey, dict[InstanceKey, InstanceKey]]
"""For each server, a mapping from the names that it uses to the known servers that they refer to."""


def without_duplicates(
    known: Mapping[InstanceKey, Instance], masters: Collection[InstanceKey]
) -> dict[InstanceKey, Instance]:
    """Remove instances that are only other names of known servers, and add those names to `also_known_as`.

    The keys in ``masters`` are never removed.
    """
    unread = {key for key, instance in known.items() if was_never_polled(instance)}
    if not unread:
        return dict(known)
    readable = {key: instance for key, instance in known.items() if key not in unread}
    resolved: _Names = defaultdict(dict)
    for replica, source in _match_sources(readable, unread):
        resolved[replica.key][replica.master_key] = source
        readable[replica.key] = replace(replica, master_key=source)
    for source_key, name, key in _match_replicas(readable, unread):
        resolved[source_key][name] = key
    if not resolved:
        return dict(known)
    names: defaultdict[InstanceKey, set[InstanceKey]] = defaultdict(set)
    for used in resolved.values():
        for name, key in used.items():
            names[key].add(name)
    renamed = {
        key: _apply_names(instance, resolved.get(key, {}), names.get(key, ()))
        if key in resolved or key in names
        else instance
        for key, instance in readable.items()
    }
    referenced = {name for instance in renamed.values() for name in (instance.master_key, *instance.replicas)}
    hidden = {name for other_names in names.values() for name in other_names} - referenced - set(masters)
    return {key: renamed.get(key, instance) for key, instance in known.items() if key not in hidden}


def _apply_names(
    instance: Instance, resolved: Mapping[InstanceKey, InstanceKey], names: Collection[InstanceKey]
) -> Instance:
    replicas = tuple(sorted({resolved.get(key, key) for key in instance.replicas}))
    also_known_as = tuple(sorted({*instance.also_known_as, *names}))
    if replicas == instance.replicas and also_known_as == instance.also_known_as:
        return instance
    return replace(instance, replicas=replicas, also_known_as=also_known_as)


def _match_sources(
    readable: Mapping[InstanceKey, Instance], unread: AbstractSet[InstanceKey]
) -> Iterator[tuple[Instance, InstanceKey]]:
    """Yield each replica whose source address is unreachable, with the key of its actual source.

    Both sides must agree: the replica reports the source's UUID, and the source lists the replica's UUID.
    """
    by_uuid: defaultdict[str, list[Instance]] = defaultdict(list)
    for instance in readable.values():
        by_uuid[instance.server_uuid].append(instance)
    for replica in list(readable.values()):
        sources = by_uuid.get(replica.master_uuid, []) if replica.server_uuid else []
        if replica.master_key not in unread or len(sources) != 1 or len(by_uuid[replica.server_uuid]) != 1:
            continue
        listed = {entry.server_uuid for entry in sources[0].registered_replicas}
        if replica.server_uuid in listed and sources[0] is not replica:
            yield replica, sources[0].key


def _match_replicas(
    readable: Mapping[InstanceKey, Instance], unread: AbstractSet[InstanceKey]
) -> Iterator[tuple[InstanceKey, InstanceKey, InstanceKey]]:
    """Yield (source, unreachable name, known key) for each replica that a source lists under such a name."""
    by_source: defaultdict[InstanceKey, list[Instance]] = defaultdict(list)
    for instance in readable.values():
        by_source[instance.master_key].append(instance)
    for source in readable.values():
        if unread.isdisjoint(source.replicas):
            continue
        for name, registered in _unreachable_registrations(source, unread):
            matches = [replica for replica in by_source[source.key] if _is_same_server(replica, registered)]
            # A replica that is already listed under its own address needs no guessed one: that is a reader's.
            if len(matches) == 1 and (registered.hostname or matches[0].key not in source.replicas):
                yield source.key, name, matches[0].key


def _unreachable_registrations(
    source: Instance, unread: AbstractSet[InstanceKey]
) -> Iterator[tuple[InstanceKey, ReportedReplica]]:
    """Yield each unreachable replica name, with the replica that registered under it.

    A replica may report no host. If exactly one such replica and one name remain, they are paired.
    """
    named = {
        InstanceKey(entry.hostname, entry.port): entry
        for entry in source.registered_replicas
        if entry.hostname
    }
    unnamed = [entry for entry in source.registered_replicas if not entry.hostname]
    rest = [key for key in source.replicas if key in unread and key not in named]
    yield from ((key, named[key]) for key in source.replicas if key in unread and key in named)
    if len(unnamed) == len(rest) == 1:
        yield rest[0], unnamed[0]


def _is_same_server(replica: Instance, registered: ReportedReplica) -> bool:
    if registered.server_uuid:
        return replica.server_uuid == registered.server_uuid
    return bool(registered.server_id) and replica.server_id == registered.server_id


def possible_duplicates(instances: Iterable[Instance]) -> tuple[tuple[Instance, ...], ...]:
    """Return groups of instances that may be one server, because they share a UUID and a start time.

    Clones can match too, and only connecting to both can tell them apart. MariaDB has no UUID, so the server
    id, host name and version are compared instead.
    """
    groups: defaultdict[tuple[object, ...], list[Instance]] = defaultdict(list)
    for server in instances:
        if server.last_check_outcome is CheckOutcome.OK and server.uptime_seconds:
            identity = (
                (server.server_uuid,)
                if server.server_uuid
                else (server.server_id, server.reported_hostname, server.version)
            )
            groups[identity].append(server)
    return tuple(
        alike
        for group in groups.values()
        if len(group) > 1
        for alike in _group_by_start_time(sorted(group, key=_started_at))
    )


def _started_at(instance: Instance) -> float:
    return instance.seen_at - instance.uptime_seconds


def _group_by_start_time(group: list[Instance]) -> Iterator[tuple[Instance, ...]]:
    alike = group[:1]
    for server in group[1:]:
        if _started_at(server) - _started_at(alike[-1]) > _STARTED_WITHIN_SECONDS:
            yield from [tuple(alike)] if len(alike) > 1 else []
            alike = []
        alike.append(server)
    yield from [tuple(alike)] if len(alike) > 1 else []
