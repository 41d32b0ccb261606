"""Derives the alias of each cluster, and resolves conflicts between clusters that claim the same alias.

A cluster keeps its alias when its master changes. In a conflict, the first applicable rule decides:

1. An alias set by an operator takes precedence over a suggested one.
2. A complete cluster takes precedence over a fragment left by an earlier failover.
3. A cluster whose root server suggests the alias takes precedence over one in which only replicas do, because
   a multi-source replica can report the alias of one source while it is in the tree of another.
4. The cluster that already has the alias keeps it.
5. The cluster with the best suggesting server wins: reachable, then writable, then with the most replicas.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from services.model.cluster import Cluster, ClusterIdentity
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.topology.ancestry import TreeNode

AliasesByName = tuple[tuple[str, str], ...]
"""Pairs of a cluster name pattern and the alias for matching clusters (`ClusterNameToAlias`)."""

_Rank = tuple[bool, bool, int]  # reachable, writable, replicas


@dataclass(frozen=True, slots=True, order=True)
class _ClaimStrength:
    """The strength of a claim to an alias. The fields are compared in order, as the module docstring says."""

    is_given: bool
    is_whole: bool
    by_top: bool
    is_current: bool
    rank: _Rank


@dataclass(frozen=True, slots=True)
class ClusterClaim:
    """A cluster's claim to an alias, and the strength of that claim. The alias is "" if it claims none."""

    cluster: Cluster
    alias: str
    strength: _ClaimStrength


def suggest_aliases(
    grown: Iterable[list[TreeNode]],
    clusters: Sequence[Cluster],
    identities: Iterable[ClusterIdentity],
    by_name: AliasesByName,
) -> dict[InstanceKey, str]:
    """Return the alias that each instance suggests for its cluster.

    The order of precedence is the operator's alias, the source's suggestion, the query, and the name pattern.
    """
    by_id = {identity.id: identity for identity in identities}
    cluster_of = {key: cluster for cluster in clusters for key in cluster.instance_keys}
    named = {cluster.name: _pattern_alias(cluster, by_id, by_name) for cluster in clusters}
    suggested: dict[InstanceKey, str] = {}
    for place in (place for tree in grown for place in tree):
        cluster = cluster_of[place.key]
        suggested[place.key] = (
            _manual_alias(cluster, by_id)
            or (suggested.get(place.source.key, "") if place.source else "")
            or place.instance.suggested_cluster_alias
            or named[cluster.name]
        )
    return suggested


def alias_claims(
    clusters: Iterable[Cluster],
    known: Mapping[InstanceKey, Instance],
    suggested: Mapping[InstanceKey, str],
    identities: Iterable[ClusterIdentity],
) -> tuple[ClusterClaim, ...]:
    counts: Mapping[InstanceKey, int] = Counter(instance.master_key for instance in known.values())
    by_id = {identity.id: identity for identity in identities}
    return tuple(_build_claim(cluster, known, suggested, by_id, counts) for cluster in clusters)


def with_aliases(claims: Iterable[ClusterClaim]) -> tuple[Cluster, ...]:
    """Return the clusters with their aliases, sorted by master. A cluster without an alias uses its name."""
    clusters = AliasResolver().replace((), claims).values()
    return tuple(sorted(clusters, key=lambda cluster: cluster.master_key))


class AliasResolver:
    """Tracks which clusters claim each alias, so that a change requires comparing only a few of them."""

    def __init__(self) -> None:
        self._claims_by_alias: defaultdict[str, dict[str, ClusterClaim]] = defaultdict(dict)
        """The claims, indexed by alias and then by cluster name."""

    def replace(self, ended: Iterable[ClusterClaim], new: Iterable[ClusterClaim]) -> dict[str, Cluster]:
        """Replace claims, and return by name the new clusters and those whose alias may have changed."""
        contested: set[str] = set()
        affected: dict[str, Cluster] = {}
        for claim in ended:
            if claim.alias:
                contested.add(claim.alias)
                del self._claims_by_alias[claim.alias][claim.cluster.name]
        for claim in new:
            affected[claim.cluster.name] = claim.cluster
            if claim.alias:
                contested.add(claim.alias)
                self._claims_by_alias[claim.alias][claim.cluster.name] = claim
        for alias in contested:
            rivals = self._claims_by_alias[alias]
            affected |= {cluster.name: cluster for cluster in _resolve_conflict(alias, rivals.values())}
            if not rivals:
                del self._claims_by_alias[alias]
        return affected


def _resolve_conflict(alias: str, rivals: Iterable[ClusterClaim]) -> Iterator[Cluster]:
    """Yield the claiming clusters. The winner gets the alias, and the others use their names."""
    ordered = sorted(rivals, key=lambda rival: rival.cluster.master_key)
    winner = max(ordered, key=lambda rival: rival.strength, default=None)
    for claim in ordered:
        is_contesting = claim is not winner and claim.strength.is_whole and claim.strength.by_top
        yield replace(
            claim.cluster,
            alias=alias if claim is winner else claim.cluster.name,
            contested_alias=alias if is_contesting else "",
        )


def suggested_alias(instances: Iterable[Instance], replica_counts: Mapping[InstanceKey, int]) -> str:
    """Return the alias from the best suggesting server (reachable, writable, most replicas), or ""."""
    known = tuple(instances)
    suggested = {instance.key: instance.suggested_cluster_alias for instance in known}
    best = _best_alias_source(known, suggested, replica_counts)
    return suggested[best.key] if best else ""


def _best_alias_source(
    instances: Iterable[Instance],
    suggested: Mapping[InstanceKey, str],
    replica_counts: Mapping[InstanceKey, int],
) -> Instance | None:
    suggesting = [
        server for server in instances if suggested[server.key] and not is_lost_or_rebuilding(server)
    ]
    return max(suggesting, key=lambda instance: _rank(instance, replica_counts), default=None)


def _build_claim(
    cluster: Cluster,
    known: Mapping[InstanceKey, Instance],
    suggested: Mapping[InstanceKey, str],
    by_id: Mapping[str, ClusterIdentity],
    counts: Mapping[InstanceKey, int],
) -> ClusterClaim:
    best = _best_alias_source((known[key] for key in cluster.instance_keys), suggested, counts)
    given, current = _manual_alias(cluster, by_id), _current_alias(cluster, by_id)
    alias = given or (suggested[best.key] if best else "")
    top = known.get(cluster.master_key)
    if not alias and (top is None or not _is_reachable(top)):
        alias = current  # no server suggests another
    strength = _ClaimStrength(
        is_given=bool(given),
        is_whole=not cluster.is_fragment,
        by_top=top is None or best is None or suggested[top.key] == alias,
        is_current=alias == current != "",
        rank=_rank(best, counts) if best else (False, False, 0),
    )
    return ClusterClaim(cluster, alias, strength)


def _manual_alias(cluster: Cluster, by_id: Mapping[str, ClusterIdentity]) -> str:
    return "" if cluster.is_fragment or cluster.id not in by_id else by_id[cluster.id].alias


def _current_alias(cluster: Cluster, by_id: Mapping[str, ClusterIdentity]) -> str:
    return "" if cluster.is_fragment or cluster.id not in by_id else by_id[cluster.id].current_alias


def _pattern_alias(cluster: Cluster, by_id: Mapping[str, ClusterIdentity], by_name: AliasesByName) -> str:
    """Return the alias from the name patterns. The current one wins, because a failover changes the name."""
    current = _current_alias(cluster, by_id)
    if any(alias == current for _, alias in by_name):
        return current
    return next((alias for pattern, alias in by_name if re.search(pattern, cluster.name)), "")


def is_lost_or_rebuilding(instance: Instance) -> bool:
    return instance.is_lost_in_recovery or instance.is_being_rebuilt


def _is_reachable(instance: Instance) -> bool:
    return instance.last_check_outcome is CheckOutcome.OK or instance.is_last_check_valid


def _rank(instance: Instance, replica_counts: Mapping[InstanceKey, int]) -> _Rank:
    return _is_reachable(instance), not instance.read_only, replica_counts.get(instance.key, 0)
