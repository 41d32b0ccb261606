"""Computes the placement of linked servers: their trees, clusters, depths and ancestry.

A server can affect the placement of another only if they are linked (`services.model.topology.links`), so
each set of linked servers is computed separately. Placement does not depend on the time or on routine
progress, such as log positions. `with_derived_fields` adds the fields that do.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any

from services.model.cluster import Cluster, ClusterIdentity
from services.model.gtid import GtidSet
from services.model.instance import CheckOutcome, Instance
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.topology.aliases import ClusterClaim, alias_claims, suggest_aliases
from services.model.topology.ancestry import (
    TreeNode,
    ancestry_of,
    build_trees,
    errant_transactions,
    was_never_polled,
)
from services.model.topology.binlog_readers import without_binlog_readers
from services.model.topology.duplicate_names import without_duplicates
from services.model.topology.groups import GROUP_FIELDS, with_primaries

_DUPLICATE_UUID = "duplicate_server_uuid"
"""The problem code for a UUID that another endpoint also reports. orchestrator has no such code."""

_RECENT_POLLS = 5  # "recently checked" means within this many poll intervals
_READER_FIELDS = ("binlog_readers", "unlisted_replicas")
_ADDRESS_FIELDS = ("master_key", "replicas", "also_known_as", *_READER_FIELDS, *GROUP_FIELDS)

_state = attrgetter(
    "key", "master_key", "master_uuid", "server_uuid", "server_id", "version", "replicas",
    "registered_replicas", "also_known_as", "replication_group_name", "replication_group_member_role",
    "replication_group_member_state", "replication_group_primary_key", "cluster_name",
    "suggested_cluster_alias", "detected_cluster_domain", "last_check_outcome", "is_last_check_valid",
    "read_only", "is_downtimed", "downtime_reason", "downtime_kind", "configured_group", "has_group_quorum",
    "is_desynced",
    "external_channels", "dump_threads", "unlisted_replicas", "replication_user",
    "leftover_source",
)  # fmt: skip


def placement_inputs(instance: Instance) -> tuple[Any, ...]:
    return *_state(instance), was_never_polled(instance)


@dataclass(frozen=True, slots=True, kw_only=True)
class TreePolicy:
    instance_poll_seconds: int = 5
    reasonable_replication_lag_seconds: int = 10
    aliases_by_name: tuple[tuple[str, str], ...] = ()
    """Pairs of a cluster name pattern and the alias for matching clusters."""


@dataclass(frozen=True, slots=True)
class Placement:
    source: InstanceKey | None
    """The known server from which this server replicates."""
    ancestors: frozenset[str]
    """The UUIDs of the servers whose transactions this server is expected to have."""
    source_uuid: str
    is_doubled: bool
    """Whether another server has the same UUID."""
    fields: Mapping[str, Any]
    """The derived field values to set on the instance."""


@dataclass(frozen=True, slots=True)
class LinkedServers:
    """The placements of a set of servers. Duplicate names and readers are only in ``keys``."""

    keys: frozenset[InstanceKey]
    places: Mapping[InstanceKey, Placement]
    below: Mapping[InstanceKey, tuple[InstanceKey, ...]]
    """The replicas of each source."""
    claims: tuple[ClusterClaim, ...]
    """The clusters of these servers, each with the alias that it claims."""


def compute_placements(
    instances: Iterable[Instance], identities: Sequence[ClusterIdentity], policy: TreePolicy
) -> LinkedServers:
    """Compute placements. ``identities`` must cover each current or deposed master that the servers name."""
    polled = {instance.key: instance for instance in sorted(instances, key=lambda instance: instance.key)}
    identities = sorted(identities, key=lambda identity: identity.id)
    known = with_primaries(polled, {identity.master_key for identity in identities})
    masters = {key for identity in identities for key in (identity.master_key, *identity.deposed)}
    known = without_binlog_readers(without_duplicates(known, masters), masters)
    forest = list(build_trees(known, {identity.master_key for identity in identities}))
    clusters = [_build_cluster(head, places, identities, known) for head, places in _cluster_roots(forest)]
    suggested = suggest_aliases(forest, clusters, identities, policy.aliases_by_name)
    cluster_of = {key: cluster for cluster in clusters for key in cluster.instance_keys}
    uuids = Counter(instance.server_uuid for instance in known.values() if instance.server_uuid)
    ancestries: dict[InstanceKey, tuple[str, ...]] = {}
    places: dict[InstanceKey, Placement] = {}
    below: defaultdict[InstanceKey, list[InstanceKey]] = defaultdict(list)
    for node in (node for tree in forest for node in tree):
        key, cluster = node.key, cluster_of[node.key]
        ancestry = ancestries[key] = ancestry_of(node, ancestries)
        if node.source is not None:
            below[node.source.key].append(key)
        fields = {
            "cluster_name": cluster.name,
            "cluster_id": cluster.id,
            "replication_depth": node.depth,
            "is_co_master": node.is_co_master,
            "ancestry_uuid": ",".join(ancestry),
            "suggested_cluster_alias": suggested[key],
        }
        if node.instance is not polled[key]:
            fields |= {name: getattr(node.instance, name) for name in _ADDRESS_FIELDS}
        # A co-master's own writes are not errant.
        kept = "" if node.is_co_master else node.instance.server_uuid
        places[key] = Placement(
            source=node.source.key if node.source is not None else None,
            ancestors=frozenset(uuid for uuid in ancestry if uuid != kept),
            source_uuid=node.source.server_uuid if node.source is not None else "",
            is_doubled=uuids[node.instance.server_uuid] > 1,
            fields=fields,
        )
    return LinkedServers(
        keys=frozenset(polled),
        places={key: places[key] for key in known},
        below={source: tuple(keys) for source, keys in below.items()},
        claims=alias_claims(clusters, known, suggested, identities),
    )


@dataclass(frozen=True, slots=True)
class _ClusterRoot:
    """The root of a cluster: the key that it is named after, and the servers without a known source."""

    key: InstanceKey
    tops: tuple[InstanceKey, ...]


def _cluster_roots(forest: Iterable[list[TreeNode]]) -> Iterator[tuple[_ClusterRoot, list[TreeNode]]]:
    """Yield one cluster per tree, merging the trees whose roots replicate from the same unknown server."""
    orphaned: defaultdict[InstanceKey, list[list[TreeNode]]] = defaultdict(list)
    for tree in forest:
        top, master = tree[0], tree[0].instance.master_key
        if top.source is None and master.is_server_address and master != top.key:
            orphaned[master].append(tree)
        else:
            yield _ClusterRoot(top.key, (top.key,)), tree
    for master, siblings in orphaned.items():
        tops = tuple(tree[0].key for tree in siblings)
        head = _ClusterRoot(master if len(tops) > 1 else tops[0], tops)
        yield head, [place for tree in siblings for place in tree]


def _build_cluster(
    head: _ClusterRoot,
    places: list[TreeNode],
    identities: Sequence[ClusterIdentity],
    known: Mapping[InstanceKey, Instance],
) -> Cluster:
    identity, is_fragment = _find_identity(head, places, identities)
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


def _find_identity(
    head: _ClusterRoot, places: list[TreeNode], identities: Sequence[ClusterIdentity]
) -> tuple[ClusterIdentity | None, bool]:
    """Return the identity of a cluster, and whether the cluster is only a fragment.

    A master that was made a replica outside orchestray passes its identity to its new tree. If its new source
    is a deposed master, the tree is a fragment instead, and remains one until an operator intervenes.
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


def with_derived_fields(
    instance: Instance,
    place: Placement,
    known: Mapping[InstanceKey, Instance],
    policy: TreePolicy,
    now: float,
) -> Instance:
    """Return the instance with its derived fields filled in. ``known`` must contain its source.

    ``is_last_check_valid`` refers to the last completed poll. The analysis detects a poll that hangs.
    """
    # Whole seconds, as in orchestrator: a check that began 5.9 s ago is within the last 5 s.
    checked_ago = int(now - instance.checked_at) if instance.checked_at else None
    is_valid = instance.last_check_outcome is CheckOutcome.OK
    is_recent = checked_ago is not None and checked_ago <= _RECENT_POLLS * policy.instance_poll_seconds
    errant = errant_gtids_of(instance, place, known)
    problems = (
        _first_problem(instance, is_valid, is_recent, policy),
        errant and "errant_gtid",
        _group_problem(instance),
        _DUPLICATE_UUID if place.is_doubled else "",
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


def errant_gtids_of(instance: Instance, place: Placement, known: Mapping[InstanceKey, Instance]) -> str:
    """Return the errant transactions of an instance. ``known`` must contain its source."""
    if place.source is None or instance.is_galera_node:
        return ""
    executed = known[place.source].executed_gtid_set
    errant = errant_transactions(instance.executed_gtid_set, executed, place.ancestors, place.source_uuid)
    if errant and instance.has_several_sources:  # other UUIDs may have come from any of its sources
        return str(GtidSet.parse(errant).only([instance.server_uuid]))
    return errant


def next_change(instance: Instance, policy: TreePolicy, now: float) -> float | None:
    """Return the time at which the derived fields of an instance will next change if it is not polled."""
    if not instance.checked_at:
        return None
    limits = (policy.instance_poll_seconds + 1, _RECENT_POLLS * policy.instance_poll_seconds + 1)
    return next((instance.checked_at + limit for limit in limits if now - instance.checked_at < limit), None)


def _first_problem(instance: Instance, is_valid: bool, is_recent: bool, policy: TreePolicy) -> str:
    """Return the API code of the first check or replication problem, or "" if there is none."""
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
