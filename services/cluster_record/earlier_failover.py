"""Finds signs that a dead master was already replaced before orchestray was started.

A replacement has the dead master's transactions but does not replicate from it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster, Topology

_MAX_LISTED = 5
_NO_UUID = "No"  # the API's value for a source without a UUID (MariaDB)


def index_by_gtid_origin(instances: Iterable[Instance]) -> dict[str, list[InstanceKey]]:
    """Map each GTID origin to the instances that have executed transactions from that origin."""
    holders: defaultdict[str, list[InstanceKey]] = defaultdict(list)
    for instance in instances:
        for origin in set(_gtid_origins(instance)):
            holders[origin].append(instance.key)
    return dict(holders)


def possible_successors(
    cluster: Cluster, topology: Topology, origins: Mapping[str, Iterable[InstanceKey]]
) -> tuple[InstanceKey, ...]:
    """Return servers outside the cluster that have its master's transactions but do not replicate from it.

    ``origins`` covers all instances and may be slightly stale. MariaDB identifies servers only by
    ``server_id``, so unrelated clusters that use the same id are also reported.
    """
    master = cluster.master_key
    wanted = {origin for replica in topology.replicas_of(master) for origin in _source_origins(replica)}
    others = {key for origin in wanted for key in origins.get(origin, ())}.difference(cluster.instance_keys)
    known = (topology.instances[key] for key in sorted(others) if key in topology.instances)
    successors = [instance.key for instance in known if master not in instance.source_keys]
    return tuple(successors[:_MAX_LISTED])


def _source_origins(replica: Instance) -> Iterable[str]:
    """Return the GTID origins that identify transactions from the replica's source."""
    if replica.is_mariadb:
        number = str(replica.master_server_id)
        return [origin for origin in _gtid_origins(replica) if origin.partition("-")[2] == number]
    return [replica.master_uuid] if replica.master_uuid not in ("", _NO_UUID) else []


def _gtid_origins(instance: Instance) -> Iterable[str]:
    """Return the origins in a server's executed GTID set: UUIDs on MySQL, ``domain-server_id`` on MariaDB."""
    parts = (part.strip() for part in instance.executed.split(","))
    if instance.is_mariadb:
        return [part.rpartition("-")[0] for part in parts if part]
    return [part.partition(":")[0] for part in parts if part]
