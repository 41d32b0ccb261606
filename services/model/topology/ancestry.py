"""Builds replication trees and rings, and computes each server's ancestors and errant transactions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache

from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.instance import Instance
from services.model.keys import InstanceKey

_NEVER_READ = "Unknown"  # the version that the API shows for a server that was never polled successfully
NO_UUID = "No"  # the UUID that the API shows for a source without one (MariaDB)


@dataclass(frozen=True, slots=True)
class TreeNode:
    """The position of an instance in its replication tree."""

    instance: Instance
    source: Instance | None
    """The known server from which the instance inherits attributes: its source, or its group's primary."""
    depth: int
    is_co_master: bool
    """Whether the instance and its source replicate from each other."""

    @property
    def key(self) -> InstanceKey:
        return self.instance.key


def was_never_polled(instance: Instance) -> bool:
    """Return whether the server was never polled successfully. It may not exist, or may be a duplicate."""
    return instance.version == _NEVER_READ and not instance.seen_at


def build_trees(
    known: Mapping[InstanceKey, Instance], masters: Collection[InstanceKey]
) -> Iterator[list[TreeNode]]:
    """Yield the replication trees, listing sources before replicas. Each instance is in exactly one tree.

    A ring also counts as a tree. Its root is chosen by preferring a member of ``masters``, then a writable
    server, then the server that the cluster was named after, then the smallest key. A server that was never
    polled and has no replicas is attached to the server that lists it as a replica.
    """
    parents = {key: _parent(instance, known) for key, instance in known.items()}
    parents.update(_sources_of_unpolled(known, {*masters, *parents.values()}))
    children: defaultdict[InstanceKey | None, list[InstanceKey]] = defaultdict(list)
    for key, parent in parents.items():
        children[parent].append(key)
    placed: set[InstanceKey] = set()

    def place(key: InstanceKey, depth: int) -> TreeNode:
        placed.add(key)
        parent = parents[key]
        is_co_master = parent is not None and parents[parent] == key
        return TreeNode(known[key], known[parent] if parent else None, depth, is_co_master)

    def build_tree(top: InstanceKey) -> list[TreeNode]:
        tree = [place(top, 0)]
        for above in tree:  # the list grows during the iteration
            tree += [place(key, above.depth + 1) for key in children[above.key] if key not in placed]
        return tree

    for top in children[None]:
        yield build_tree(top)
    for key in known:
        if key not in placed:  # in a ring, or replicating from one
            yield build_tree(_ring_root(_find_ring(key, parents), known, masters))


def _parent(instance: Instance, known: Collection[InstanceKey]) -> InstanceKey | None:
    primary = instance.replication_group_primary_key
    has_source = instance.master_key in known and instance.replication_group_member_role == "PRIMARY"
    parent = (
        primary
        if instance.follows_group_primary and not has_source and primary in known
        else instance.master_key
    )
    return parent if parent in known and parent != instance.key else None


def _sources_of_unpolled(
    known: Mapping[InstanceKey, Instance], sources: Collection[InstanceKey | None]
) -> dict[InstanceKey, InstanceKey]:
    """Map each server that was never polled to a server that lists it as a replica."""
    unread = {
        key
        for key, instance in known.items()
        if was_never_polled(instance) and not instance.master_key.is_server_address and key not in sources
    }
    if not unread:
        return {}
    readable = [instance for instance in known.values() if not was_never_polled(instance)]
    return {key: source.key for source in readable for key in source.replicas if key in unread}


def _find_ring(
    key: InstanceKey, parents: Mapping[InstanceKey, InstanceKey | None]
) -> tuple[InstanceKey, ...]:
    path: dict[InstanceKey, None] = {}
    at: InstanceKey | None = key
    while at is not None and at not in path:
        path[at] = None
        at = parents[at]
    assert at is not None, "a server that descends from a root must already be in that root's tree"
    walked = list(path)
    return tuple(sorted(walked[walked.index(at) :]))


def _ring_root(
    ring: tuple[InstanceKey, ...], known: Mapping[InstanceKey, Instance], masters: Collection[InstanceKey]
) -> InstanceKey:
    names = {known[key].cluster_name for key in ring}
    return min(ring, key=lambda key: (key not in masters, known[key].read_only, str(key) not in names, key))


def ancestry_of(place: TreeNode, ancestries: Mapping[InstanceKey, tuple[str, ...]]) -> tuple[str, ...]:
    """Return the UUIDs from the root master down to this server, followed by its group name.

    ``ancestries`` holds the results for the servers that precede this one in its tree.
    """
    instance, source = place.instance, place.source
    if source is None:
        above: tuple[str, ...] = ()
    elif place.is_co_master:
        above = (source.server_uuid or instance.master_uuid,)
    else:
        above = ancestries.get(source.key, ())  # missing for the root of a ring, whose source comes later
    external = (uuid for channel in instance.external_channels for uuid in channel.origins)
    others = () if instance.is_mariadb else (instance.replication_group_name.rpartition("/")[2], *external)
    own = (*above, instance.server_uuid, *others)
    return tuple(part for part in own if part and part != NO_UUID)


def errant_transactions(
    executed: str, source_executed: str, ancestors: frozenset[str], source_uuid: str
) -> str:
    """Return the executed transactions that are neither from an ancestor nor on the source; "" if unknown.

    Only the transactions of other servers are parsed and compared. They rarely change, and usually are none.
    """
    if not executed or not source_executed:
        return ""
    own = _strip_uuids(executed, ancestors)
    return _errant_gtids(own, _strip_uuids(source_executed, ancestors), ancestors, source_uuid) if own else ""


def differ_only_in(executed: str, other: str, uuids: frozenset[str]) -> bool:
    """Return whether two known GTID sets are equal apart from the transactions of these servers."""
    return bool(executed and other) and _strip_uuids(executed, uuids) == _strip_uuids(other, uuids)


def _strip_uuids(executed: str, uuids: frozenset[str]) -> str:
    """Remove the entries of the given UUIDs from a GTID set, as far as possible without parsing it."""
    return ",".join([piece for piece in executed.split(",") if piece.partition(":")[0].strip() not in uuids])


@lru_cache(maxsize=4096)
def _errant_gtids(executed: str, source_executed: str, ancestors: frozenset[str], source_uuid: str) -> str:
    try:
        own = GtidSet.parse(executed).without(ancestors)
        return str(own - GtidSet.parse(source_executed).without((source_uuid,))) if own else ""
    except GtidSyntaxError:
        return ""
