"""Follows replicas to their sources: replication trees and rings, ancestors, errant transactions.

`services.model.topology.tree` makes clusters of it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache

from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.instance import Instance
from services.model.keys import InstanceKey

__all__ = ["NO_UUID", "TreePlace", "ancestry_of", "errant_transactions", "is_unread", "trees"]

_NEVER_READ = "Unknown"  # the API's word for the version of a server that was never polled with success
NO_UUID = "No"  # the API's word for the UUID of a source that has none (MariaDB)


@dataclass(frozen=True, slots=True)
class TreePlace:
    """An instance in its tree."""

    instance: Instance
    source: Instance | None
    """The known server that it takes its attributes from: its source, or the primary of its group."""
    depth: int
    is_co_master: bool
    """It and its source replicate from each other."""

    @property
    def key(self) -> InstanceKey:
        return self.instance.key


def is_unread(instance: Instance) -> bool:
    """Another server names it, and no poll of it ever succeeded: it may not exist, or be a known server."""
    return instance.version == _NEVER_READ and not instance.seen_at


def trees(
    known: Mapping[InstanceKey, Instance], masters: Collection[InstanceKey]
) -> Iterator[list[TreePlace]]:
    """Each known instance in exactly one tree; the top first, sources before those below them.

    A ring is a tree too. Its top is the first of it that is one of ``masters``, else a writable one: the
    one that it was named after before, else the smallest key. An unread server that no server replicates from
    is below the one that lists it among its replicas.
    """
    parents = {key: _parent(instance, known) for key, instance in known.items()}
    parents.update(_listed(known, {*masters, *parents.values()}))
    children: defaultdict[InstanceKey | None, list[InstanceKey]] = defaultdict(list)
    for key, parent in parents.items():
        children[parent].append(key)
    placed: set[InstanceKey] = set()

    def place(key: InstanceKey, depth: int) -> TreePlace:
        placed.add(key)
        parent = parents[key]
        is_co_master = parent is not None and parents[parent] == key
        return TreePlace(known[key], known[parent] if parent else None, depth, is_co_master)

    def grow(top: InstanceKey) -> list[TreePlace]:
        tree = [place(top, 0)]
        for above in tree:  # grows while it is walked
            tree += [place(key, above.depth + 1) for key in children[above.key] if key not in placed]
        return tree

    for top in children[None]:
        yield grow(top)
    for key in known:
        if key not in placed:  # in a ring, or below one
            yield grow(_top_of_ring(_ring_above(key, parents), known, masters))


def _parent(instance: Instance, known: Collection[InstanceKey]) -> InstanceKey | None:
    primary = instance.replication_group_primary_key
    is_secondary = instance.is_group_member and instance.replication_group_member_role != "PRIMARY"
    parent = primary if is_secondary and primary in known else instance.master_key
    return parent if parent in known and parent != instance.key else None


def _listed(
    known: Mapping[InstanceKey, Instance], sources: Collection[InstanceKey | None]
) -> dict[InstanceKey, InstanceKey]:
    """Unread servers, each with one that has it among its replicas."""
    unread = {
        key
        for key, instance in known.items()
        if is_unread(instance) and not instance.master_key.names_a_server and key not in sources
    }
    if not unread:
        return {}
    readable = [instance for instance in known.values() if not is_unread(instance)]
    return {key: source.key for source in readable for key in source.replicas if key in unread}


def _ring_above(
    key: InstanceKey, parents: Mapping[InstanceKey, InstanceKey | None]
) -> tuple[InstanceKey, ...]:
    path: dict[InstanceKey, None] = {}
    at: InstanceKey | None = key
    while at is not None and at not in path:
        path[at] = None
        at = parents[at]
    assert at is not None, "what is below a server without a source was placed with it"
    walked = list(path)
    return tuple(sorted(walked[walked.index(at) :]))


def _top_of_ring(
    ring: tuple[InstanceKey, ...], known: Mapping[InstanceKey, Instance], masters: Collection[InstanceKey]
) -> InstanceKey:
    names = {known[key].cluster_name for key in ring}
    return min(ring, key=lambda key: (key not in masters, known[key].read_only, str(key) not in names, key))


def ancestry_of(place: TreePlace, ancestries: Mapping[InstanceKey, tuple[str, ...]]) -> tuple[str, ...]:
    """UUIDs from the top master down to this server, then the name of its group.

    ``ancestries`` are those of the places before this one in its tree.
    """
    instance, source = place.instance, place.source
    if source is None:
        above: tuple[str, ...] = ()
    elif place.is_co_master:
        above = (source.server_uuid or instance.master_uuid,)
    else:
        above = ancestries.get(source.key, ())  # none: the top of a ring, whose source comes later
    own = (*above, instance.server_uuid, instance.replication_group_name)
    return tuple(part for part in own if part and part != NO_UUID)


def errant_transactions(
    executed: str, source_executed: str, ancestors: frozenset[str], source_uuid: str
) -> str:
    """What a server executed that neither came from an ancestor nor is on its source; "" if unknown.

    Only what other servers wrote is read and compared: that hardly ever changes, and is mostly nothing.
    """
    if not executed or not source_executed:
        return ""
    own = _without(executed, ancestors)
    return _errant(own, _without(source_executed, ancestors), ancestors, source_uuid) if own else ""


def _without(executed: str, uuids: frozenset[str]) -> str:
    """The GTID set without the transactions of these servers, as far as that shows without reading it."""
    return ",".join([piece for piece in executed.split(",") if piece.partition(":")[0].strip() not in uuids])


@lru_cache(maxsize=4096)
def _errant(executed: str, source_executed: str, ancestors: frozenset[str], source_uuid: str) -> str:
    try:
        own = GtidSet.parse(executed).without(ancestors)
        return str(own - GtidSet.parse(source_executed).without((source_uuid,))) if own else ""
    except GtidSyntaxError:
        return ""
