"""``orchestray template haproxy --cluster``: asks the nodes for the addresses that the template needs."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from api.cli.client.endpoint import find_api
from api.cli.client.http import Api, NoSuchRouteError, mask_credentials, parse_endpoint
from api.cli.client.options import ClientError, Options, parse
from api.cli.client.profile import environment_with_profile
from services.integrations.proxies.haproxy_configuration import (
    PORTS_PER_CLUSTER,
    WRITER_PORT,
    AgentNode,
    ProxiedCluster,
)
from services.integrations.proxies.login_check import why_check_fails
from services.model.keys import InstanceKey
from services.planning.setup.proxy_account import CHECK_USER, uses_sha2_check

_PARALLEL_LOGINS = 16
_LOOPBACK = ("127.0.0.1", "::1", "localhost")
_Warn = Callable[[str], None]


def read_addresses(
    hints: Sequence[str], client_words: Sequence[str], warn: _Warn, *, tests_login: bool = True
) -> tuple[list[ProxiedCluster], list[AgentNode]]:
    """Return the named clusters and all nodes. Raises ValueError."""
    try:
        options = parse(client_words, environment_with_profile(os.environ))
        api = find_api(options, changes=False)
        nodes = _read_nodes(api, options, warn)
        clusters = [_read_cluster(api, hint, index) for index, hint in enumerate(hints)]
    except NoSuchRouteError, KeyError, TypeError:
        raise ValueError("the node cannot fill in this template: check -U, or upgrade all nodes") from None
    except ClientError as error:
        raise ValueError(str(error)) from None
    if not tests_login:
        return clusters, nodes
    with ThreadPoolExecutor(_PARALLEL_LOGINS) as pool:
        return list(pool.map(lambda cluster: _with_tested_login(cluster, warn), clusters)), nodes


def _read_cluster(api: Api, hint: str, index: int) -> ProxiedCluster:
    alias, _, port = hint.rpartition("=")
    if not (alias and port.isdecimal()):
        alias, port = hint, "0"
    reply = _get(api, f"v2/haproxy/servers?cluster={quote(alias, safe='')}")
    servers = [InstanceKey.parse(name, WRITER_PORT) for name in reply["Versions"]]
    first = int(port) or reply.get("WriterPort") or WRITER_PORT + index * PORTS_PER_CLUSTER
    return ProxiedCluster(reply["Alias"], servers, first, uses_sha2_check(reply["Versions"].values()))


def _read_nodes(api: Api, options: Options, warn: _Warn) -> list[AgentNode]:
    """Ask each listed node for its own ports. The others are assumed to use those of ``api``."""
    replies = [first := _get(api, "v2/haproxy/nodes")]
    for endpoint in options.api.split():
        other = parse_endpoint(endpoint, auth=options.auth, header=options.headers_auth)
        if other != api and other.status_of("lb-check") == HTTPStatus.OK:
            replies.append(_get(other, "v2/haproxy/nodes"))
        elif other != api:
            warn(f"{mask_credentials(endpoint)} is unreachable: check that acting-agent lists that node")
    nodes = {name: _node(first, host, "") for name, host in first["Hosts"].items()}
    for reply in replies:
        nodes[reply["This"]] = _node(reply, reply["Hosts"][reply["This"]], reply["HTTPHost"])
    if len({node.agent for node in nodes.values()}) < len(nodes):
        raise ClientError("several nodes share a host, so their ports are unknown: list all of them in -U")
    if len(nodes) > 1 and not first["HTTPPort"]:
        raise ClientError("HAProxy finds the leader by HTTP over TCP: use ListenAddress, not ListenSocket")
    if any(node.http_host in _LOOPBACK and node.agent.hostname not in _LOOPBACK for node in nodes.values()):
        warn(
            "ListenAddress is a loopback address, so only an HAProxy on the node's host finds the leader: "
            'for another host, set it to ":3000" and enable authentication (docs/deploy/routing.md)'
        )
    return sorted(nodes.values())


def _node(reply: Any, host: str, http_host: str) -> AgentNode:
    return AgentNode(InstanceKey(host, reply["AgentPort"]), reply["HTTPPort"], http_host, reply["UseSSL"])


def _with_tested_login(cluster: ProxiedCluster, warn: _Warn) -> ProxiedCluster:
    """Keep the login check only if it works: a server can block or delay a host whose logins fail."""
    if not (why := _why_no_login(cluster, warn)):
        return cluster
    warn(
        f"HAProxy will check only the ports of {cluster.alias}, because {why}. `orchestray setup --proxy` "
        "creates that account if the servers allow it; if only the proxies can log in, add --login-check"
    )
    return cluster._replace(checks_login=False)


def _why_no_login(cluster: ProxiedCluster, warn: _Warn) -> str:
    is_tested = False
    for key in cluster.servers:
        try:
            if why := why_check_fails(key, uses_sha2=cluster.uses_sha2):
                return f"the account {CHECK_USER} cannot log in to {key} from this host ({why})"
            is_tested = True
        except OSError as error:
            warn(f"the login of {CHECK_USER} on {key} could not be tested from this host: {error}")
    return "" if is_tested else f"the account {CHECK_USER} could not be tested on any server"


def _get(api: Api, path: str) -> Any:
    reply = api.get(path, may_be_missing=True)
    if isinstance(reply, dict) and reply.get("Code") == "ERROR":
        raise ClientError(str(reply.get("Message")))
    return reply
