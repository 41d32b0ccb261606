"""Finds a server or cluster by the name that a caller gives.

Read requests accept any part of a host name that matches only one server, because scripts rely on that.
Changes and discovery require a whole name: ``db1`` can match ``db1.example.com``, but never ``db10``.
"""

from __future__ import annotations

from collections.abc import Iterable

from services.model.addresses import is_address
from services.model.keys import InstanceKey, InvalidInstanceKeyError, same_host
from services.model.topology.tree import Cluster, Topology


def exact_key(topology: Topology, key: InstanceKey) -> InstanceKey:
    """Return the known key for any name of a server, ignoring case and IPv6 notation, or else ``key``."""
    if key in topology.instances:
        return key
    named = topology.named(key)
    if named != key:
        return named
    alike = (known for known in topology.instances if known.port == key.port)
    return next((known for known in alike if same_host(known.hostname, key.hostname)), key)


def short_name_key(topology: Topology, key: InstanceKey) -> InstanceKey:
    """Resolve a key like `exact_key`, but also accept an unambiguous host name without its domain."""
    exact = exact_key(topology, key)
    if exact in topology.instances or not key.hostname or is_address(key.hostname):
        return exact
    begins = f"{key.hostname.casefold()}."
    known = (server for server in topology.instances if server.hostname.casefold().startswith(begins))
    return _unique_match(key, (server for server in known if not is_address(server.hostname)))


def partial_name_key(topology: Topology, key: InstanceKey) -> InstanceKey:
    """Resolve a key like `short_name_key`, but also accept an unambiguous part of a host name.

    An IP address must match in full: ``10.0.0.1`` does not match ``10.0.0.11``.
    """
    whole = short_name_key(topology, key)
    if whole in topology.instances or not key.hostname or is_address(key.hostname):
        return whole
    part = key.hostname.casefold()
    return _unique_match(key, (known for known in topology.instances if part in known.hostname.casefold()))


def _unique_match(key: InstanceKey, known: Iterable[InstanceKey]) -> InstanceKey:
    """Return the only candidate with the same port as ``key``, or ``key`` if there are none or several."""
    matches = [candidate for candidate in known if candidate.port == key.port]
    return matches[0] if len(matches) == 1 else key


def find_cluster(
    topology: Topology, hint: str, default_port: int = 3306, *, exactly: bool = False
) -> Cluster | None:
    """Find a cluster by its name, alias or id, or by a member's ``host[:port]``. Exact matches come first.

    Unlike its name, a cluster's id survives a change of master. ``exactly`` disables partial matches.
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
    return _prefer_complete([cluster for cluster in topology.clusters if alias and cluster.alias == alias])


def _cluster_by_id(topology: Topology, cluster_id: str) -> Cluster | None:
    return _prefer_complete(
        [cluster for cluster in topology.clusters if cluster_id and cluster.id == cluster_id]
    )


def _prefer_complete(clusters: list[Cluster]) -> Cluster | None:
    """Return a complete cluster in preference to a fragment, which shares its id after a failover."""
    return min(clusters, key=lambda cluster: cluster.is_fragment, default=None)
