"""Derives a topology snapshot from the polled instances and the stored cluster identities.

``derive`` is a pure function that computes the whole `Topology`. `services.model.topology.live_topology`
produces the same result incrementally.

Names, depths, aliases, ancestry and problems are the same as in orchestrator, with these exceptions:

* The whole tree is computed at once, whereas orchestrator propagates a change by one level per poll.
* The root of a ring of any length is the master that an identity names. Otherwise a writable server is
  preferred, then the server that the ring was named after, then the smallest key.
* Several replicas of the same unknown master form one cluster, which is named after that master.
* A cluster keeps its identity when its master changes. Servers that still replicate from a deposed master
  form a *fragment*, which is a separate cluster with the same id.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from services.model.cluster import Cluster, ClusterIdentity
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.aliases import suggested_alias, with_aliases
from services.model.topology.places import TreePolicy, compute_placements, with_derived_fields
from services.model.topology.snapshot import Topology

__all__ = [
    "Cluster",
    "ClusterIdentity",
    "Topology",
    "TreePolicy",
    "derive",
    "roots_without_identity",
    "suggested_alias",
]


def derive(
    instances: Iterable[Instance], identities: Sequence[ClusterIdentity], policy: TreePolicy, now: float
) -> Topology:
    """Compute the clusters, and the placement and health of each instance.

    If two instances have the same key, the last one is used. A cluster without an identity has the id ""
    (see `roots_without_identity`).
    """
    known = {instance.key: instance for instance in instances}
    linked = compute_placements(known.values(), identities, policy)
    derived = {
        key: with_derived_fields(known[key], place, known, policy, now)
        for key, place in linked.places.items()
    }
    return Topology(derived, with_aliases(linked.claims), now)


def roots_without_identity(topology: Topology) -> tuple[InstanceKey, ...]:
    """Return the masters of clusters without an identity. The caller creates these and derives again."""
    return tuple(cluster.master_key for cluster in topology.clusters if not cluster.id)
