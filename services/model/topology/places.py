"""The places of linked servers: trees, clusters, depths, ancestry.

What one server shows can change the place of another only if they are linked (`services.model.topology.links`), so
this is computed for linked servers alone. It does not depend on the time, nor on what moves while a server
merely works: `shown` adds that.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any

from services.model.cluster import Cluster, ClusterIdentity
from services.model.gtid import GtidSet
from services.model.instance import CheckOutcome, Instance
from services.model.instance_fields import with_fields
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.aliases import ClusterClaim, claims, suggestions
from services.model.topology.ancestry import TreePlace, ancestry_of, errant_transactions, is_unread, trees
from services.model.topology.duplicate_names import without_duplicates

__all__ = ["LinkedServers", "Place", "TreePolicy", "errant_of", "next_change", "place", "shown", "state_of"]

_DUPLICATE = "duplicate_server_uuid"
"""A problem that orchestrator does not have: another endpoint answers with the same uuid."""

_RECENT_POLLS = 5  # "recently checked" means within so many poll intervals
_RENAMED = ("master_key", "replicas", "also_known_as", "replication_group_primary_key")

_state = attrgetter(
    "key", "master_key", "master_uuid", "server_uuid", "server_id", "version", "replicas",
    "registered_replicas", "also_known_as", "replication_group_name", "replication_group_member_role",
    "replication_group_member_state", "replication_group_primary_key", "cluster_name",
    "suggested_cluster_alias", "detected_cluster_domain", "last_check_outcome", "is_last_check_valid",
    "read_only", "is_downtimed", "downtime_reason",
)  # fmt: skip


def state_of(instance: Instance) -> tuple[Any, ...]:
    """All of an instance that `place` depends on."""
    return *_state(instance), is_unread(instance)


@dataclass(frozen=True, slots=True, kw_only=True)
class TreePolicy:
    """What the topology takes from the configuration."""

    instance_poll_seconds: int = 5
    reasonable_replication_lag_seconds: int = 10
    aliases_by_name: tuple[tuple[str, str], ...] = ()
    """Regular expressions on a cluster's name, each with its alias."""


@dataclass(frozen=True, slots=True)
class Place:
    """What follows for a server from its links."""

    source: InstanceKey | None
    """The known server that it takes its transactions from."""
    ancestors: frozenset[str]
    """Servers whose transactions it should have."""
    source_uuid: str
    is_doubled: bool
    """Another one has the same uuid."""
    fields: Mapping[str, Any]
    """Fields of the instance as they are shown."""


@dataclass(frozen=True, slots=True)
class LinkedServers:
    """Linked servers, or all. One that is another name of another one is in ``keys``, and has no place."""

    keys: frozenset[InstanceKey]
    places: Mapping[InstanceKey, Place]
    below: Mapping[InstanceKey, tuple[InstanceKey, ...]]
    """By source."""
    claims: tuple[ClusterClaim, ...]
    """Their clusters, each with the alias that it should have."""


def place(
    instances: Iterable[Instance], identities: Sequence[ClusterIdentity], policy: TreePolicy
) -> LinkedServers:
    """``identities``: at least those of which the master or a deposed one is named by these instances."""
    polled = {instance.key: instance for instance in sorted(instances, key=lambda instance: instance.key)}
    identities = sorted(identities, key=lambda identity: identity.id)
    known = _with_primaries(polled)
    masters = {key for identity in identities for key in (identity.master_key, *identity.deposed)}
    known = without_duplicates(known, masters)
    grown = list(trees(known, {identity.master_key for identity in identities}))
    clusters = [_cluster(head, places, identities, known) for head, places in _heads(grown)]
    suggested = suggestions(grown, clusters, identities, policy.aliases_by_name)
    cluster_of = {key: cluster for cluster in clusters for key in cluster.instance_keys}
    uuids = Counter(instance.server_uuid for instance in known.values() if instance.server_uuid)
    ancestries: dict[InstanceKey, tuple[str, ...]] = {}
    places: dict[InstanceKey, Place] = {}
    below: defaultdict[InstanceKey, list[InstanceKey]] = defaultdict(list)
    for one in (one for tree in grown for one in tree):
        key, cluster = one.key, cluster_of[one.key]
        ancestry = ancestries[key] = ancestry_of(one, ancestries)
        if one.source is not None:
            below[one.source.key].append(key)
        fields = {
            "cluster_name": cluster.name,
            "cluster_id": cluster.id,
            "replication_depth": one.depth,
            "is_co_master": one.is_co_master,
            "ancestry_uuid": ",".join(ancestry),
            "suggested_cluster_alias": suggested[key],
        }
        if one.instance is not polled[key]:
            fields |= {name: getattr(one.instance, name) for name in _RENAMED}
        # a co-master's own writes are its job
        kept = "" if one.is_co_master else one.instance.server_uuid
        places[key] = Place(
            source=one.source.key if one.source is not None else None,
            ancestors=frozenset(uuid for uuid in ancestry if uuid != kept),
            source_uuid=one.source.server_uuid if one.source is not None else "",
            is_doubled=uuids[one.instance.server_uuid] > 1,
            fields=fields,
        )
    return LinkedServers(
        keys=frozenset(polled),
        places={key: places[key] for key in known},
        below={source: tuple(keys) for source, keys in below.items()},
        claims=claims(clusters, known, suggested, identities),
    )


def _with_primaries(known: dict[InstanceKey, Instance]) -> dict[InstanceKey, Instance]:
    """A member that was expelled from its group reports no primary: it gets the one of the other members."""
    members = [instance for instance in known.values() if instance.is_group_member]
    primaries = {
        member.replication_group_name: member.key
        for member in members
        if member.replication_group_member_role == "PRIMARY"
    }
    lost = {
        member.key: replace(
            member, replication_group_primary_key=primaries.get(member.replication_group_name, NO_KEY)
        )
        for member in members
        if member.replication_group_primary_key == NO_KEY
    }
    return {**known, **lost} if lost else known


@dataclass(frozen=True, slots=True)
class _Head:
    """The top of a cluster: the key it is named after, and the servers that replicate from no known one."""

    key: InstanceKey
    tops: tuple[InstanceKey, ...]


def _heads(grown: Iterable[list[TreePlace]]) -> Iterator[tuple[_Head, list[TreePlace]]]:
    """One cluster per tree, but one for all trees whose tops replicate from the same unknown server."""
    orphaned: defaultdict[InstanceKey, list[list[TreePlace]]] = defaultdict(list)
    for tree in grown:
        top, master = tree[0], tree[0].instance.master_key
        if top.source is None and master.names_a_server and master != top.key:
            orphaned[master].append(tree)
        else:
            yield _Head(top.key, (top.key,)), tree
    for master, siblings in orphaned.items():
        tops = tuple(tree[0].key for tree in siblings)
        head = _Head(master if len(tops) > 1 else tops[0], tops)
        yield head, [place for tree in siblings for place in tree]


def _cluster(
    head: _Head,
    places: list[TreePlace],
    identities: Sequence[ClusterIdentity],
    known: Mapping[InstanceKey, Instance],
) -> Cluster:
    identity, is_fragment = _identity(head, places, identities)
    detected = known[head.key].detected_cluster_domain if head.key in known else ""
    return Cluster(
        id=identity.id if identity else "",
        name=str(head.key),
        alias=str(head.key),
        domain=(identity.domain if identity else "") or detected,
        master_key=head.key,
        instance_keys=tuple(sorted(place.key for place in places)),
        is_fragment=is_fragment,
    )


def _identity(
    head: _Head, places: list[TreePlace], identities: Sequence[ClusterIdentity]
) -> tuple[ClusterIdentity | None, bool]:
    """The identity of a cluster, and whether this is a fragment of it.

    A master that was made a replica by other means takes its identity along, unless its new source is
    deposed: then this is a fragment, and stays one until a person decides.
    """
    heads = (head.key, *head.tops)
    for identity in identities:
        if identity.master_key in heads:
            return identity, False
    for identity in identities:
        if not identity.deposed.isdisjoint(heads):
            return identity, True
    by_master = {identity.master_key: identity for identity in identities}
    return next((by_master[place.key] for place in places if place.key in by_master), None), False


def shown(
    instance: Instance, place: Place, known: Mapping[InstanceKey, Instance], policy: TreePolicy, now: float
) -> Instance:
    """The instance with its last group of fields filled in. ``known`` has its source.

    ``is_last_check_valid`` is about the last finished poll; the analysis notices one that hangs.
    """
    # Whole seconds, as in orchestrator: a check that began 5.9 s ago is within the last 5 s.
    checked_ago = int(now - instance.checked_at) if instance.checked_at else None
    is_valid = instance.last_check_outcome is CheckOutcome.OK
    is_recent = checked_ago is not None and checked_ago <= _RECENT_POLLS * policy.instance_poll_seconds
    errant = errant_of(instance, place, known)
    problems = (
        _first_problem(instance, is_valid, is_recent, policy),
        errant and "errant_gtid",
        _group_problem(instance),
        _DUPLICATE if place.is_doubled else "",
    )
    return with_fields(
        instance,
        {
            **place.fields,
            "gtid_errant": errant,
            "is_last_check_valid": is_valid,
            "is_up_to_date": checked_ago is not None and checked_ago <= policy.instance_poll_seconds,
            "is_recently_checked": is_recent,
            "problems": tuple(filter(None, problems)) if any(problems) else (),
        },
    )


def errant_of(instance: Instance, place: Place, known: Mapping[InstanceKey, Instance]) -> str:
    """Its errant transactions. ``known`` has its source."""
    if place.source is None:
        return ""
    executed = known[place.source].executed_gtid_set
    errant = errant_transactions(instance.executed_gtid_set, executed, place.ancestors, place.source_uuid)
    if errant and instance.has_several_sources:  # the others may have come from any of its sources
        return str(GtidSet.parse(errant).only([instance.server_uuid]))
    return errant


def next_change(instance: Instance, policy: TreePolicy, now: float) -> float | None:
    """When it will be `shown` otherwise, if it is not polled until then."""
    if not instance.checked_at:
        return None
    limits = (policy.instance_poll_seconds + 1, _RECENT_POLLS * policy.instance_poll_seconds + 1)
    return next((instance.checked_at + limit for limit in limits if now - instance.checked_at < limit), None)


def _first_problem(instance: Instance, is_valid: bool, is_recent: bool, policy: TreePolicy) -> str:
    """The API's name of it; "" if there is none."""
    if not is_valid:
        return "last_check_invalid"
    if not is_recent:
        return "not_recently_checked"
    if instance.replication_threads_exist and not instance.replication_running:
        return "not_replicating"
    lag_seconds = instance.replication_lag_seconds
    if lag_seconds is None:
        return ""
    off_by_seconds = abs(lag_seconds - instance.sql_delay_seconds)
    return "replication_lag" if off_by_seconds > policy.reasonable_replication_lag_seconds else ""


def _group_problem(instance: Instance) -> str:
    is_offline = instance.replication_group_name and instance.replication_group_member_state != "ONLINE"
    return "group_replication_member_not_online" if is_offline else ""
