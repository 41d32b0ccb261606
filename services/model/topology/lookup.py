"""Finds the server or cluster that a caller names.

To read, a part of a host name is enough if only one known server has it, as scripts rely on. To change or
discover something, names must be whole: ``db1`` may be ``db1.example.com``, and never ``db10``.
"""

from __future__ import annotations

from collections.abc import Iterable

from services.model.addresses import is_address
from services.model.keys import InstanceKey, InvalidInstanceKeyError, same_host
from services.model.topology.tree import Cluster, Topology

__all__ = ["cluster_by_alias", "exact_key", "find_cluster", "partial_name_key", "short_name_key"]


def exact_key(topology: Topology, key: InstanceKey) -> InstanceKey:
    """The known instance that has this name, as its own or as another one; else the key itself.

    Capital letters do not matter, nor how an IPv6 address is written.
    """
    if key in topology.instances:
        return key
    named = topology.named(key)
    if named != key:
        return named
    alike = (known for known in topology.instances if known.port == key.port)
    return next((known for known in alike if same_host(known.hostname, key.hostname)), key)


def short_name_key(topology: Topology, key: InstanceKey) -> InstanceKey:
    """As `exact_key`, else the one known instance of that port whose host name without domain is this one."""
    exact = exact_key(topology, key)
    if exact in topology.instances or not key.hostname or is_address(key.hostname):
        return exact
    begins = f"{key.hostname.casefold()}."
    known = (one for one in topology.instances if one.hostname.casefold().startswith(begins))
    return _only(key, (one for one in known if not is_address(one.hostname)))


def partial_name_key(topology: Topology, key: InstanceKey) -> InstanceKey:
    """As `short_name_key`, else the one known instance of that port whose host name contains this one.

    An address is complete as it is: ``10.0.0.1`` is no part of ``10.0.0.11``.
    """
    whole = short_name_key(topology, key)
    if whole in topology.instances or not key.hostname or is_address(key.hostname):
        return whole
    part = key.hostname.casefold()
    return _only(key, (known for known in topology.instances if part in known.hostname.casefold()))


def _only(key: InstanceKey, known: Iterable[InstanceKey]) -> InstanceKey:
    """The one of them that has the port of ``key``; if there are none or several, ``key``."""
    matches = [one for one in known if one.port == key.port]
    return matches[0] if len(matches) == 1 else key


def find_cluster(
    topology: Topology, hint: str, default_port: int = 3306, *, exactly: bool = False
) -> Cluster | None:
    """Find a cluster by its name, alias or id, or by a member's ``host[:port]``, exact, then partial.

    A cluster keeps its id when its master, and so its name, changes. ``exactly``: only whole names count.
    """
    cluster = (
        topology.cluster_by_name(hint) or cluster_by_alias(topology, hint) or _cluster_by_id(topology, hint)
    )
    if cluster is not None:
        return cluster
    try:
        key = InstanceKey.parse(hint, default_port)
    except InvalidInstanceKeyError:
        return None
    known = (short_name_key if exactly else partial_name_key)(topology, key)
    return topology.cluster_of(known) or topology.cluster_by_name(str(known))


def cluster_by_alias(topology: Topology, alias: str) -> Cluster | None:
    return _prefer_whole([cluster for cluster in topology.clusters if alias and cluster.alias == alias])


def _cluster_by_id(topology: Topology, cluster_id: str) -> Cluster | None:
    return _prefer_whole(
        [cluster for cluster in topology.clusters if cluster_id and cluster.id == cluster_id]
    )


def _prefer_whole(clusters: list[Cluster]) -> Cluster | None:
    """A fragment left by an earlier failover has the same id, and is not meant by it."""
    return min(clusters, key=lambda cluster: cluster.is_fragment, default=None)
