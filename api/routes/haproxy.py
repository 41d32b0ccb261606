"""The facts that ``orchestray template haproxy --cluster`` fills in."""

from __future__ import annotations

from typing import TypedDict

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Parameter
from api.routes.routing import read_router, route
from services.analysis.families import family_of
from services.config import settings_for
from services.config.addresses import parse_listen_address
from services.model.advice import Command
from services.store.attribute_records import PROXIES

reads = read_router()
_ALL_INTERFACES = ("", "0.0.0.0", "::")  # noqa: S104


class RoutedCluster(TypedDict):
    Alias: str
    """The cluster's alias or, if it has none, its id."""
    Versions: dict[str, str]
    """The version of each server by host:port, including old masters that have not rejoined."""
    WriterPort: int
    """Its ``HAProxyWriterPort``."""
    Following: list[str]
    """The addresses of the proxies whose checks arrive."""


class AgentNodes(TypedDict):
    Hosts: dict[str, str]
    """The host of each node by its id. With a shared backend, only running nodes are known."""
    This: str
    AgentPort: int
    HTTPHost: str
    """Empty if the API listens on all interfaces."""
    HTTPPort: int
    """0 if the API listens on a Unix socket."""
    UseSSL: bool


@route(reads, "v2/haproxy/servers", reply=Bare(RoutedCluster), query={"cluster": Parameter("an alias")})
async def routed_servers(call: ToCall) -> Response:
    """List the servers that HAProxy needs for a cluster."""
    family = family_of(call.topology, call.cluster(call.query("cluster")).master_key)
    cluster = family.cluster
    if not (alias := cluster.id if cluster.alias in ("", cluster.name) else cluster.alias):
        raise BadRequestError(f"{cluster.name} has no alias: set one with {Command('set-cluster-alias')}")
    versions = {str(server.key): server.version for server in family.servers(call.topology)}
    proxies = (await PROXIES.read(call.node.store, cluster.id)).get(cluster.id, ())
    return json_reply(
        RoutedCluster(
            Alias=alias,
            Versions=versions,
            WriterPort=settings_for(call.settings, cluster.name, cluster.alias).HAProxyWriterPort,
            Following=[proxy.address for proxy in proxies if not proxy.silent_since],
        )
    )


@route(reads, "v2/haproxy/nodes", reply=Bare(AgentNodes))
async def agent_nodes(call: ToCall) -> Response:
    """List the nodes, and the ports on which this one answers HAProxy."""
    settings = call.settings
    if not settings.HAProxyAgentAddress or settings.ObserveOnly:
        raise BadRequestError(
            'the node does not answer HAProxy: set "HAProxyAgentAddress": ":3307" on every node, without '
            "ObserveOnly, and restart it"
        )
    agent_host, agent_port = parse_listen_address(settings.HAProxyAgentAddress)
    http_host, http_port = ("", 0) if settings.ListenSocket else settings.listen_endpoint
    this, hosts = _node_hosts(call)
    reply = AgentNodes(
        Hosts=hosts if agent_host in _ALL_INTERFACES else hosts | {this: agent_host},
        This=this,
        AgentPort=agent_port,
        HTTPHost="" if http_host in _ALL_INTERFACES else http_host,
        HTTPPort=http_port,
        UseSSL=settings.UseSSL,
    )
    return json_reply(reply)


def _node_hosts(call: Call) -> tuple[str, dict[str, str]]:
    status = call.node.status()
    if (raft := status.raft) is None:
        return status.token, {node.token: node.hostname for node in status.available_nodes}
    return raft.advertise, {peer: parse_listen_address(peer)[0] for peer in (*raft.peers, raft.advertise)}
