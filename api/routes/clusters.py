"""Routes for clusters, their masters, and text renderings of their topologies."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from functools import partial

from starlette.responses import Response

from api.replies import JsonText, json_reply
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Enveloped, list_of
from api.routes.routing import change_router, read_router, route
from api.wire.clusters import cluster_to_wire
from api.wire.instances import INSTANCE_TYPE
from api.wire.json_types import ClusterInfo
from services.config import endpoint_matches
from services.model.instance import Instance
from services.model.topology.control_replicas import control_replicas
from services.model.topology.render import RenderPolicy, topology_tabulated, topology_text
from services.model.topology.tree import Cluster
from services.policies.analysis import render_policy
from services.registrations.topology_snapshots import snapshot_requests

reads = read_router()
changes = change_router()


Render = Callable[[Iterable[Instance], RenderPolicy], str]


@route(reads, "clusters", reply=Bare(list[str]))
async def clusters(call: ToCall) -> Response:
    """List the names of all clusters."""
    return call.cached("clusters", lambda: [cluster.name for cluster in call.topology.clusters])


@route(reads, "clusters-info", reply=Bare(list[ClusterInfo]))
async def clusters_info(call: ToCall) -> Response:
    """Return summary information for all clusters."""
    return call.cached(
        "clusters-info",
        lambda: [cluster_to_wire(cluster, call.settings) for cluster in call.topology.clusters],
    )


@route(reads, "cluster-info/:hint", reply=Bare(ClusterInfo))
async def cluster_info(call: ToCall, hint: str) -> Response:
    """Return summary information for a cluster."""
    return json_reply(cluster_to_wire(call.cluster(hint), call.settings))


@route(reads, "cluster-info/alias/:alias", reply=Bare(ClusterInfo))
async def cluster_info_by_alias(call: ToCall, alias: str) -> Response:
    """Return summary information for the cluster with this alias."""
    return json_reply(cluster_to_wire(call.cluster_by_alias(alias), call.settings))


@route(reads, "cluster/:hint", reply=Bare(list_of(INSTANCE_TYPE)))
async def cluster_by_hint(call: ToCall, hint: str) -> Response:
    """List the instances of a cluster."""
    return _members_reply(call, call.cluster(hint))


@route(reads, "cluster/alias/:alias", reply=Bare(list_of(INSTANCE_TYPE)))
async def cluster_by_alias(call: ToCall, alias: str) -> Response:
    """List the instances of the cluster with this alias."""
    return _members_reply(call, call.cluster_by_alias(alias))


@route(reads, "cluster/instance/:host/:port", reply=Bare(list_of(INSTANCE_TYPE)))
async def cluster_by_instance(call: ToCall, host: str, port: str) -> Response:
    """List all instances in the same cluster as the given instance."""
    return _members_reply(call, call.cluster_of(host, port))


@route(reads, "masters", reply=Bare(list_of(INSTANCE_TYPE)))
async def masters(call: ToCall) -> Response:
    """List one writable master for each cluster that has one, sorted by cluster name."""

    def build() -> JsonText:
        by_name = sorted(call.topology.clusters, key=lambda cluster: cluster.name)
        writable = (_writable_master(call, cluster) for cluster in by_name)
        return call.instances(master for master in writable if master is not None)

    return call.cached("masters", build)


@route(reads, "master/:hint", reply=Bare(INSTANCE_TYPE))
async def master(call: ToCall, hint: str) -> Response:
    """Return the master of a cluster."""
    cluster = call.cluster(hint)
    instance = call.topology.instances.get(cluster.master_key)
    if instance is None:
        raise BadRequestError(f"No masters found for cluster {cluster.name}")
    return json_reply(call.instance(instance))


@route(reads, "cluster-osc-replicas/:hint", "cluster-osc-slaves/:hint", reply=Bare(list_of(INSTANCE_TYPE)))
async def osc_replicas(call: ToCall, hint: str) -> Response:
    """List the control replicas whose lag should throttle an online schema change."""
    ignored = call.settings.OSCIgnoreHostnameFilters
    members = call.topology.instances_of(call.cluster(hint))
    replicas = control_replicas(members, partial(endpoint_matches, ignored))
    return json_reply(call.instances(replicas))


@route(reads, "topology/:hint", reply=Enveloped(str))
async def topology(call: ToCall, hint: str) -> Response:
    """Show a cluster as a text tree."""
    return _topology_reply(call, call.cluster(hint), topology_text)


@route(reads, "topology/:host/:port", reply=Enveloped(str))
async def topology_of_instance(call: ToCall, host: str, port: str) -> Response:
    """Show an instance's cluster as a text tree."""
    return _topology_reply(call, call.cluster_of(host, port), topology_text)


@route(reads, "topology-tabulated/:hint", reply=Enveloped(str))
async def tabulated(call: ToCall, hint: str) -> Response:
    """Show a cluster as a text tree with aligned columns."""
    return _topology_reply(call, call.cluster(hint), topology_tabulated)


@route(reads, "topology-tabulated/:host/:port", reply=Enveloped(str))
async def tabulated_of_instance(call: ToCall, host: str, port: str) -> Response:
    """Show an instance's cluster as a text tree with aligned columns."""
    return _topology_reply(call, call.cluster_of(host, port), topology_tabulated)


@route(changes, "snapshot-topologies", reply=Enveloped(str))
async def snapshot(call: ToCall) -> Response:
    """Write the current topology of every cluster to the audit log, and return the elapsed time."""
    began = time.monotonic()
    for request in snapshot_requests(call.topology, call.settings, by=call.by):
        await call.node.register(request)
    took = f"{(time.monotonic() - began) * 1000:.3f}ms"
    return call.ok(f"Topology snapshot of {len(call.topology.clusters)} clusters taken", took)


@route(changes, "forget-cluster/:hint", reply=Enveloped(None))
async def forget_cluster(call: ToCall, hint: str) -> Response:
    """Forget all instances of a cluster."""
    cluster = call.cluster(hint)
    await call.node.forget_cluster(cluster)
    return call.ok(f"Cluster forgotten: {cluster.name}")


def _members_reply(call: Call, cluster: Cluster) -> Response:
    return call.cached(("cluster", cluster.name), lambda: call.instances(call.topology.instances_of(cluster)))


def _topology_reply(call: Call, cluster: Cluster, render: Render) -> Response:
    policy = render_policy(call.settings)
    return call.cached_ok(
        (render.__name__, cluster.name),
        f"Topology for cluster {cluster.name}",
        lambda: render(call.topology.instances_of(cluster), policy),
    )


def _writable_master(call: Call, cluster: Cluster) -> Instance | None:
    """Return the cluster's top-level server if it is writable, or else a writable co-master."""
    members = call.topology.instances_of(cluster)
    tops = [member for member in members if member.replication_depth == 0 or member.is_co_master]
    tops.sort(key=lambda member: (member.key != cluster.master_key, member.replication_depth, member.key))
    return next((member for member in tops if not member.read_only), None)
