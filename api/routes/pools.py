"""Routes for server pools. Those inherited from orchestrator require write permission, as they do there."""

from __future__ import annotations

from collections.abc import Iterable

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Enveloped, Parameter, list_of
from api.routes.routing import change_router, read_router, route
from api.wire.codecs import key_to_wire
from api.wire.instances import INSTANCE_TYPE
from api.wire.json_types import Key
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey, InvalidInstanceKeyError
from services.model.records.registrations import PoolMember
from services.model.topology.lookup import exact_key, short_name_key
from services.model.topology.tree import Cluster
from services.registrations.tags_and_pools import SubmitPool

reads = read_router()
changes = change_router(audits=False)
here = change_router(here=True, audits=False)


@route(
    changes,
    "submit-pool-instances/:pool",
    reply=Enveloped(str),
    query={"instances": Parameter("comma-separated host:port of all pool members")},
)
async def submit(call: ToCall, pool: str) -> Response:
    """Replace the member list of a pool."""
    texts = [text for text in call.query("instances").split(",") if text.strip()]
    members = tuple(_parse_member(call, text) for text in texts)
    await call.node.register(SubmitPool(pool=pool, members=members, by=call.by))
    return call.ok(f"Applied {pool} pool instances", pool)


@route(
    here,
    "cluster-pool-instances/:cluster_name",
    "cluster-pool-instances/:cluster_name/:pool",
    reply=Enveloped(dict[str, list[Key]]),
)
async def of_cluster(call: ToCall, cluster_name: str) -> Response:
    """List the pool members in a cluster, grouped by pool."""
    cluster = call.topology.cluster_by_name(cluster_name)
    pools = _keys_by_pool(await _pool_members(call, cluster)) if cluster else {}
    return call.ok(f"Cluster pool instances for {cluster_name}", pools)


@route(
    here,
    "heuristic-cluster-pool-instances/:hint",
    "heuristic-cluster-pool-instances/:hint/:pool",
    reply=Enveloped(list_of(INSTANCE_TYPE)),
)
async def heuristic_instances(call: ToCall, hint: str) -> Response:
    """List a cluster's reachable instances that are in the given pool, or in any pool."""
    cluster = call.cluster(hint)
    instances = await _reachable_members(call, cluster)
    return call.ok(f"Heuristic pool instances for cluster {cluster.name}", call.instances(instances))


@route(
    here, "heuristic-cluster-pool-lag/:hint", "heuristic-cluster-pool-lag/:hint/:pool", reply=Enveloped(int)
)
async def heuristic_lag(call: ToCall, hint: str) -> Response:
    """Return the maximum lag of a cluster's reachable pool members, in seconds. Unknown lag counts as 0."""
    cluster = call.cluster(hint)
    instances = await _reachable_members(call, cluster)
    if not instances:
        raise BadRequestError(f"No instances found in the pools of cluster {cluster.name}")
    lag_seconds = max(instance.replication_lag_seconds or 0 for instance in instances)
    return call.ok(f"Heuristic pool lag for cluster {cluster.name}: {lag_seconds}", lag_seconds)


@route(reads, "v2/pools", reply=Bare(dict[str, list[Key]]))
async def every(call: ToCall) -> Response:
    """List all pools and their members."""
    return json_reply(_keys_by_pool(await call.node.store.pools.members(utc_now())))


def _keys_by_pool(members: Iterable[PoolMember]) -> dict[str, list[Key]]:
    pools: dict[str, list[Key]] = {}
    for member in members:
        pools.setdefault(member.pool, []).append(key_to_wire(member.key))
    return pools


def _parse_member(call: Call, text: str) -> InstanceKey:
    try:
        key = InstanceKey.parse(text, call.settings.DefaultInstancePort)
    except InvalidInstanceKeyError as error:
        raise BadRequestError(str(error)) from None
    find_key = short_name_key if call.settings.SupportFuzzyPoolHostnames else exact_key
    return find_key(call.topology, key)


async def _pool_members(call: Call, cluster: Cluster) -> list[PoolMember]:
    """Return the cluster's pool members, sorted by pool and server. A pool in the path limits the result."""
    members = await call.node.store.pools.members(utc_now(), call.param("pool"))
    known = frozenset(cluster.instance_keys)
    return [member for member in members if member.key in known]


async def _reachable_members(call: Call, cluster: Cluster) -> list[Instance]:
    """Return the pooled instances whose last poll succeeded, except binlog servers, sorted by name."""
    pooled = {member.key for member in await _pool_members(call, cluster)}
    return [
        instance
        for instance in call.topology.instances_of(cluster)
        if instance.key in pooled and instance.is_last_check_valid and not instance.is_binlog_server
    ]
