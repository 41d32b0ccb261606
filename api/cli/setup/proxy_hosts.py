"""Gives each proxy the routes of all clusters, and verifies that its checks arrive."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from api.cli.haproxy_template import read_addresses
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.node_hosts import NodeHosts
from api.cli.setup.scripts import Scripts
from api.cli.setup.site_keys import network_addresses, writer_ports
from api.cli.setup.waits import WaitExpiredError, wait_until
from api.cli.template import TEMPLATES, read_file
from services.integrations.proxies.haproxy_configuration import routes_to_append
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.planning.setup.host_scripts import proxy_script
from services.planning.setup.model import SetupError

_DISCOVERY_SECONDS = 60.0
_CHECK_SECONDS = 45.0


class ProxyHosts:
    """Its methods raise SetupError."""

    def __init__(self, config: ConfigFile, scripts: Scripts, nodes: NodeHosts) -> None:
        self._config, self._scripts, self._nodes = config, scripts, nodes

    def install(self, alias: str, servers: Sequence[InstanceKey], neighbours: Sequence[str]) -> bool:
        """Return whether all proxies follow the cluster."""
        settings = self._config.loaded().settings
        if not settings.HAProxyHosts or alias not in (ports := writer_ports(settings)):
            return True
        wait_until(
            lambda: set(map(str, servers)) <= set(self._routed(alias).get("Versions", ())),
            f"the node to find all servers of {alias}",
            _DISCOVERY_SECONDS,
        )
        routes = self._routes([f"{name}={port}" for name, port in ports.items()], neighbours)
        reload, unit = (read_file(TEMPLATES[name].path) for name in ("haproxy-reload", "haproxy-systemd"))
        scripts = {host: proxy_script(host, routes, reload, unit) for host in settings.HAProxyHosts}
        if not self._scripts.install(list(scripts.values())):
            return False

        def silent() -> list[str]:
            heard = set(self._routed(alias).get("Following", ()))
            return [host for host in scripts if heard.isdisjoint(network_addresses(host, neighbours))]

        with suppress(WaitExpiredError):
            wait_until(lambda: not silent(), "the proxies' checks", _CHECK_SECONDS)
            return True
        agent_port = settings.HAProxyAgentAddress.rpartition(":")[2]
        raise SetupError(
            f"no checks of {name_list(silent())} arrive: start HAProxy there, and let it reach the "
            f"nodes' ports {settings.listen_endpoint[1]} and {agent_port}. "
            "If they come from another address, which `orchestray show` names, add it with --proxy"
        )

    def _routed(self, alias: str) -> Any:
        return self._nodes.read(f"v2/haproxy/servers?cluster={quote(alias, safe='')}") or {}

    def _routes(self, hints: Sequence[str], neighbours: Sequence[str]) -> str:
        words = ["--config", str(self._config.path)]
        try:
            clusters, nodes = read_addresses(hints, words, lambda _: None, tests_login=False)
            # A login that a server refuses could block the proxy's host, so only the ports are checked.
            clusters = [one._replace(servers=sorted(one.servers), checks_login=False) for one in clusters]
            routes = routes_to_append(read_file(TEMPLATES["haproxy"].path), clusters, nodes)
        except ValueError as error:
            raise SetupError(
                f"the proxies' routes cannot be written ({error}); to drop a cluster from them, delete its "
                "HAProxyWriterPort, and its sections on each proxy"
            ) from None
        hosts = {
            key.hostname
            for key in (*(node.agent for node in nodes), *(key for one in clusters for key in one.servers))
        }
        addresses = sorted({address for host in hosts for address in network_addresses(host, neighbours)})
        return f"# The names are resolved only at a reload. They stood for {' '.join(addresses)}\n{routes}"
