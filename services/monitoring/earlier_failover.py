"""Finds signs that a dead master was already replaced before orchestray was started.

A server that replaced it has its transactions, but does not replicate from it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster, Topology

__all__ = ["origins_of", "possible_successors"]

_NAMED_AT_MOST = 5
_NO_UUID = "No"  # the API's word for the UUID of a source that has none (MariaDB)


def origins_of(instances: Iterable[Instance]) -> dict[str, list[InstanceKey]]:
    """By mark of a server, as in GTID sets: the instances that have transactions of it."""
    found: defaultdict[str, list[InstanceKey]] = defaultdict(list)
    for instance in instances:
        for mark in set(_marks(instance)):
            found[mark].append(instance.key)
    return dict(found)


def possible_successors(
    cluster: Cluster, topology: Topology, origins: Mapping[str, Iterable[InstanceKey]]
) -> tuple[InstanceKey, ...]:
    """Servers outside the cluster that have transactions of its master and do not replicate from it.

    ``origins`` are those of all instances, and may be a little older. MariaDB identifies servers by
    ``server_id`` only. Unrelated clusters that use the same one are reported as well.
    """
    master = cluster.master_key
    marks = {mark for replica in topology.replicas_of(master) for mark in _marks_of_source(replica)}
    others = {key for mark in marks for key in origins.get(mark, ())}.difference(cluster.instance_keys)
    known = (topology.instances[key] for key in sorted(others) if key in topology.instances)
    found = [
        instance.key
        for instance in known
        if master not in {instance.master_key, *(channel.master_key for channel in instance.channels)}
    ]
    return tuple(found[:_NAMED_AT_MOST])


def _marks_of_source(replica: Instance) -> Iterable[str]:
    """What identifies the transactions of its source in GTID sets."""
    if replica.is_mariadb:
        number = str(replica.master_server_id)
        return [mark for mark in _marks(replica) if mark.partition("-")[2] == number]
    return [replica.master_uuid] if replica.master_uuid not in ("", _NO_UUID) else []


def _marks(instance: Instance) -> Iterable[str]:
    """The origins of all its transactions: UUIDs on MySQL, ``domain-server_id`` on MariaDB."""
    parts = (part.strip() for part in instance.executed.split(","))
    if instance.is_mariadb:
        return [part.rpartition("-")[0] for part in parts if part]
    return [part.partition(":")[0] for part in parts if part]
