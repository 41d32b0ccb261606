"""The topology at one moment, derived from instances as polled and the identities that the store keeps.

``derive`` is pure: instances, identities, settings and the time in; a `Topology` out. It computes everything;
`services.model.topology.live_topology` computes again only what has changed, with the same result.

Names, depths, aliases, ancestry and problems are those of orchestrator, except for this:

* The whole tree is computed at once; in orchestrator a change moves down one level with each poll.
* In a ring of any length the top is the server that an identity names as master, else a writable one: the
  one that the ring was named after before, else the smallest key.
* Several replicas of one unknown master are one cluster, named after that master.
* A cluster has an identity that it keeps when its master changes. The servers that stay below a deposed
  master are a *fragment*: a cluster of its own, with the same id.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from services.model.cluster import Cluster, ClusterIdentity
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.aliases import LOST_IN_RECOVERY, suggested_alias, with_aliases
from services.model.topology.places import TreePolicy, place, shown
from services.model.topology.snapshot import Topology

__all__ = [
    "LOST_IN_RECOVERY",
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
    """Compute the place and the health of each instance, and the clusters.

    Of two instances with one key the last counts. A cluster without an identity has the id "": see
    `roots_without_identity`.
    """
    known = {instance.key: instance for instance in instances}
    linked = place(known.values(), identities, policy)
    found = {key: shown(known[key], place, known, policy, now) for key, place in linked.places.items()}
    return Topology(found, with_aliases(linked.claims), now)


def roots_without_identity(topology: Topology) -> tuple[InstanceKey, ...]:
    """The masters of clusters that need an identity: make one for each and derive again."""
    return tuple(cluster.master_key for cluster in topology.clusters if not cluster.id)
