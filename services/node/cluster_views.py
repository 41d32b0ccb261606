"""Builds the views of clusters that the Leader decides on."""

from __future__ import annotations

import time
from dataclasses import replace

from services.analysis import ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.cluster_record.earlier_failover import possible_successors
from services.cluster_record.updates import stray_members
from services.model.keys import InstanceKey
from services.model.request_errors import UnknownInstanceError
from services.model.topology.tree import Cluster, Topology
from services.monitoring.inventory import Inventory


def view_of(inventory: Inventory, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
    """Return a server's cluster with its current findings. Raises UnknownInstanceError.

    If one of ``others`` is in a different cluster, the view includes all servers of that cluster.
    """
    now = time.monotonic()
    findings, topology = inventory.findings(now, [key, *others]), inventory.topology(now)
    cluster = topology.cluster_of(key)
    if cluster is None:
        raise UnknownInstanceError(f"Cannot read instance: {key}")
    view = build_view(inventory, topology, cluster, findings.of(cluster.name), now)
    for other in others:
        if view.instance(other) is None and (elsewhere := topology.cluster_of(other)) is not None:
            view = replace(view, instances=(*view.instances, *topology.instances_of(elsewhere)))
    return view


def build_view(
    inventory: Inventory,
    topology: Topology,
    cluster: Cluster,
    findings: tuple[ReplicationAnalysis, ...],
    now: float,
) -> ClusterView:
    return ClusterView(
        cluster=cluster,
        instances=topology.instances_of(cluster),
        side_replicas=topology.multi_source_replicas_of(cluster.master_key),
        strays=stray_members(cluster, topology),
        findings=findings,
        unread=inventory.polls.awaiting_first_poll(cluster, topology, now) if findings else (),
        relatives=possible_successors(cluster, topology, inventory.transaction_origins(now))
        if findings and not cluster.id
        else (),
    )
