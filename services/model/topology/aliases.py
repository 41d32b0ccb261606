"""The aliases of clusters: which each suggests, and which cluster has an alias that several suggest.

An alias stays with the cluster that has it, whichever master that cluster gets. Between several claims to one
alias the first difference decides:

1. An alias set by a person goes before a suggested one.
2. A fragment left by an earlier failover has no claim beside a whole cluster.
3. A cluster whose top server suggests the alias goes before one in which only replicas do: a replica of two
   sources repeats the alias of the one in the tree of the other.
4. The cluster that has the alias keeps it.
5. The cluster with the best suggesting server gets it: reachable, writable, with most replicas.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from services.model.cluster import Cluster, ClusterIdentity
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.topology.ancestry import TreePlace

__all__ = [
    "LOST_IN_RECOVERY",
    "REBUILDING",
    "AliasContest",
    "AliasesByName",
    "ClusterClaim",
    "claims",
    "suggested_alias",
    "suggestions",
    "with_aliases",
]

LOST_IN_RECOVERY = "lost-in-recovery"
"""Downtime reason of servers that a recovery left behind; they suggest no alias."""
REBUILDING = "rebuild-incomplete"
"""The same for a server from the start of its rebuild until that has succeeded."""

AliasesByName = tuple[tuple[str, str], ...]
"""Regular expressions on a cluster's name, each with its alias (`ClusterNameToAlias`)."""

_Rank = tuple[bool, bool, int]  # reachable, writable, replicas


@dataclass(frozen=True, slots=True, order=True)
class _Claim:
    """Compared field by field; see the head of this module."""

    is_given: bool
    is_whole: bool
    by_top: bool
    has_it: bool
    rank: _Rank


@dataclass(frozen=True, slots=True)
class ClusterClaim:
    """A cluster, the alias that it should have, "" for none, and what speaks for it."""

    cluster: Cluster
    alias: str
    strength: _Claim


def suggestions(
    grown: Iterable[list[TreePlace]],
    clusters: Sequence[Cluster],
    identities: Iterable[ClusterIdentity],
    by_name: AliasesByName,
) -> dict[InstanceKey, str]:
    """The alias that each instance suggests for its cluster.

    What a person set, else what its source suggests, else what a query returned there, else by name.
    """
    of_id = {identity.id: identity for identity in identities}
    cluster_of = {key: cluster for cluster in clusters for key in cluster.instance_keys}
    named = {cluster.name: _by_name(cluster, of_id, by_name) for cluster in clusters}
    suggested: dict[InstanceKey, str] = {}
    for place in (place for tree in grown for place in tree):
        cluster = cluster_of[place.key]
        suggested[place.key] = (
            _alias_by_person(cluster, of_id)
            or (suggested.get(place.source.key, "") if place.source else "")
            or place.instance.suggested_cluster_alias
            or named[cluster.name]
        )
    return suggested


def claims(
    clusters: Iterable[Cluster],
    known: Mapping[InstanceKey, Instance],
    suggested: Mapping[InstanceKey, str],
    identities: Iterable[ClusterIdentity],
) -> tuple[ClusterClaim, ...]:
    """``suggested``: by each instance, as `suggestions` gives it."""
    counts: Mapping[InstanceKey, int] = Counter(instance.master_key for instance in known.values())
    of_id = {identity.id: identity for identity in identities}
    return tuple(_claim(cluster, known, suggested, of_id, counts) for cluster in clusters)


def with_aliases(claims: Iterable[ClusterClaim]) -> tuple[Cluster, ...]:
    """The clusters with their aliases, sorted by master. One that gets none is called by its name."""
    clusters = AliasContest().replace((), claims).values()
    return tuple(sorted(clusters, key=lambda cluster: cluster.master_key))


class AliasContest:
    """Remembers which clusters claim each alias, so that few have to be compared after a change."""

    def __init__(self) -> None:
        self._rivals: defaultdict[str, dict[str, ClusterClaim]] = defaultdict(dict)
        """By alias and name of the cluster."""

    def replace(self, ended: Iterable[ClusterClaim], new: Iterable[ClusterClaim]) -> dict[str, Cluster]:
        """Returns the new clusters, and others that may have got or lost an alias by this, by name."""
        contested: set[str] = set()
        found: dict[str, Cluster] = {}
        for one in ended:
            if one.alias:
                contested.add(one.alias)
                del self._rivals[one.alias][one.cluster.name]
        for one in new:
            found[one.cluster.name] = one.cluster
            if one.alias:
                contested.add(one.alias)
                self._rivals[one.alias][one.cluster.name] = one
        for alias in contested:
            rivals = self._rivals[alias]
            found |= {cluster.name: cluster for cluster in _settled(alias, rivals.values())}
            if not rivals:
                del self._rivals[alias]
        return found


def _settled(alias: str, rivals: Iterable[ClusterClaim]) -> Iterator[Cluster]:
    """The clusters of these claims: one has the alias, the others are called by their names."""
    ordered = sorted(rivals, key=lambda rival: rival.cluster.master_key)
    winner = max(ordered, key=lambda rival: rival.strength, default=None)
    for one in ordered:
        is_contesting = one is not winner and one.strength.is_whole and one.strength.by_top
        yield replace(
            one.cluster,
            alias=alias if one is winner else one.cluster.name,
            contested_alias=alias if is_contesting else "",
        )


def suggested_alias(instances: Iterable[Instance], replica_counts: Mapping[InstanceKey, int]) -> str:
    """The alias that the servers of one cluster suggest; "" if none does.

    Of several suggestions that of the valid, writeable server with most replicas counts.
    """
    known = tuple(instances)
    suggested = {one.key: one.suggested_cluster_alias for one in known}
    best = _best_suggesting(known, suggested, replica_counts)
    return suggested[best.key] if best else ""


def _best_suggesting(
    instances: Iterable[Instance],
    suggested: Mapping[InstanceKey, str],
    replica_counts: Mapping[InstanceKey, int],
) -> Instance | None:
    suggesting = [one for one in instances if suggested[one.key] and not _is_lost(one)]
    return max(suggesting, key=lambda one: _rank(one, replica_counts), default=None)


def _claim(
    cluster: Cluster,
    known: Mapping[InstanceKey, Instance],
    suggested: Mapping[InstanceKey, str],
    of_id: Mapping[str, ClusterIdentity],
    counts: Mapping[InstanceKey, int],
) -> ClusterClaim:
    best = _best_suggesting((known[key] for key in cluster.instance_keys), suggested, counts)
    given, current = _alias_by_person(cluster, of_id), _current_alias(cluster, of_id)
    alias = given or (suggested[best.key] if best else "")
    top = known.get(cluster.master_key)
    if not alias and (top is None or not _is_reachable(top)):
        alias = current  # no server suggests another
    strength = _Claim(
        is_given=bool(given),
        is_whole=not cluster.is_fragment,
        by_top=top is None or best is None or suggested[top.key] == alias,
        has_it=alias == current != "",
        rank=_rank(best, counts) if best else (False, False, 0),
    )
    return ClusterClaim(cluster, alias, strength)


def _alias_by_person(cluster: Cluster, of_id: Mapping[str, ClusterIdentity]) -> str:
    return "" if cluster.is_fragment or cluster.id not in of_id else of_id[cluster.id].alias


def _current_alias(cluster: Cluster, of_id: Mapping[str, ClusterIdentity]) -> str:
    return "" if cluster.is_fragment or cluster.id not in of_id else of_id[cluster.id].current_alias


def _by_name(cluster: Cluster, of_id: Mapping[str, ClusterIdentity], by_name: AliasesByName) -> str:
    """By the name that the cluster had when it got its alias: a failover changes the name alone."""
    current = _current_alias(cluster, of_id)
    if any(alias == current for _, alias in by_name):
        return current
    return next((alias for pattern, alias in by_name if re.search(pattern, cluster.name)), "")


def _is_lost(instance: Instance) -> bool:
    return instance.is_downtimed and instance.downtime_reason in (LOST_IN_RECOVERY, REBUILDING)


def _is_reachable(instance: Instance) -> bool:
    return instance.last_check_outcome is CheckOutcome.OK or instance.is_last_check_valid


def _rank(instance: Instance, replica_counts: Mapping[InstanceKey, int]) -> _Rank:
    return _is_reachable(instance), not instance.read_only, replica_counts.get(instance.key, 0)
