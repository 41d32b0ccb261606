"""Chooses the keys for several nodes, and for the proxies that setup configures."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_network
from itertools import count

from api.cli.client.endpoint import PACKAGED_CONFIG
from api.cli.setup.api_tls import add_tls
from api.cli.setup.authority import CA, CERTIFICATE, KEY
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.discovery import FoundCluster
from api.cli.setup.options import Options
from services.config import Settings, parse_listen_address, settings_for
from services.config.raft_rules import raft_members
from services.host.lookups import addresses_of, is_own_host, own_address_towards
from services.integrations.proxies.haproxy_configuration import PORTS_PER_CLUSTER, WRITER_PORT
from services.model.addresses import is_allowed, is_loopback
from services.planning.setup.model import SetupError
from services.planning.setup.proxy_account import LOOPBACK_NETWORKS

_OWN_KEYS = ("RaftAdvertise", "HTTPAdvertise", "ListenSocket")
_ALL_INTERFACES = ("", "0.0.0.0", "::")  # noqa: S104


def node_hosts(config: ConfigFile) -> list[str]:
    """Return the hosts that get this configuration, or none if each node needs its own."""
    settings = config.loaded().settings
    if why_not_shared(config):
        return []
    return [key.hostname for key in raft_members(settings)] if settings.RaftEnabled else ["localhost"]


def why_not_shared(config: ConfigFile) -> str:
    settings = config.loaded().settings
    if config.path != PACKAGED_CONFIG:
        return f"the service reads {PACKAGED_CONFIG}: move the configuration there, and omit --config"
    if not settings.uses_sqlite:
        return "the nodes have a MySQL backend: see docs/deploy/backend.md"
    own = [name for name in _OWN_KEYS if config.get(name)]
    own += [] if settings.RaftBind.startswith(("0.0.0.0", "::", "[::]")) else ["RaftBind"]  # noqa: S104
    is_shared = not (own and settings.RaftEnabled)
    return (
        ""
        if is_shared
        else f"all nodes get the same file, but {', '.join(own)} can differ: see docs/deploy/raft.md"
    )


def add_site(config: ConfigFile, options: Options) -> None:
    """Add the keys that --nodes and --proxies call for, which do not depend on a cluster."""
    for host in (*options.nodes, *options.proxies):
        if not addresses_of(host):
            raise SetupError(f"the name {host} does not resolve: correct it, or the DNS")
    if options.nodes and sum(map(is_own_host, options.nodes)) != 1:
        raise SetupError("--nodes must name this host, once: run setup on one of the nodes")
    if len(options.nodes) > 1:
        _add_raft(config, options.nodes)
    elif options.nodes and config.loaded().settings.RaftEnabled:
        raise SetupError(
            "--nodes must list all raft members: see docs/operate/backup.md to continue with one"
        )
    if options.proxies:
        config.replace("HAProxyHosts", options.proxies)
    if len(options.nodes) > 1 or not all(map(is_own_host, options.proxies)):
        _open_api(config)
    needs_scripts = options.nodes or options.proxies or options.rotate_passwords or options.new_ca
    if (needs_scripts or options.add_server) and (why := why_not_shared(config)):
        raise SetupError(f"setup cannot configure the nodes' hosts, because {why}")


def _add_raft(config: ConfigFile, nodes: list[str]) -> None:
    settings, folder = config.loaded().settings, config.path.parent
    if not settings.RaftEnabled:
        config.replace("RaftDataDir", settings.RaftDataDir or "/var/lib/orchestray/raft")
        config.replace("RaftBind", "0.0.0.0")  # noqa: S104
        config.add_password("RaftSecret", "ORCHESTRAY_RAFT_SECRET")
        if not settings.SSLCertFile or settings.SSLCertFile == str(folder / CERTIFICATE):
            for name, file in {"Cert": CERTIFICATE, "PrivateKey": KEY, "CA": CA}.items():
                config.add(f"RaftSSL{name}File", str(folder / file))
        config.replace("RaftEnabled", True)
    if not settings.RaftEnabled or {key.hostname for key in raft_members(settings)} != set(nodes):
        config.replace("RaftNodes", nodes)


def _open_api(config: ConfigFile) -> None:
    settings = config.loaded().settings
    for name in ("ListenAddress", "HAProxyAgentAddress"):
        if address := getattr(settings, name):
            host, port = parse_listen_address(address)
            if host not in _ALL_INTERFACES and (is_loopback(host) or settings.RaftEnabled):
                config.replace(name, f":{port}")
    if not (settings.has_authentication or settings.UseMutualTLS):
        config.replace("AuthenticationMethod", "basic")
        config.replace("HTTPAuthUser", settings.HTTPAuthUser or "dba")
        config.remove("HTTPAuthPassword")
        config.add_password("HTTPAuthPassword", "ORCHESTRAY_API_PASSWORD")
    if not settings.UseSSL:
        add_tls(config)


def network_addresses(host: str, neighbours: Iterable[str]) -> list[str]:
    """Return the addresses by which others know a host. Debian resolves a host's own name to loopback."""
    if found := [address for address in addresses_of(host) if not is_loopback(address)]:
        return found
    own = map(own_address_towards, (address for one in neighbours for address in addresses_of(one)))
    return list(dict.fromkeys(address for address in own if address and not is_loopback(address)))


def neighbours_of(found: FoundCluster, settings: Settings) -> list[str]:
    nodes = (key.hostname for key in raft_members(settings)) if settings.RaftEnabled else ()
    return [*(server.key.hostname for server in found.servers), *nodes]


def add_proxies(config: ConfigFile, found: FoundCluster, alias: str, options: Options) -> None:
    """Admit the proxies' checks, and give each cluster its port. Earlier clusters get the lower ones."""
    settings = config.loaded().settings
    if not settings.HAProxyHosts or options.no_haproxy:
        return
    neighbours = neighbours_of(found, settings)
    addresses = (address for host in settings.HAProxyHosts for address in network_addresses(host, neighbours))
    allowed = settings.HAProxyAgentAllowedNetworks
    missing = [address for address in addresses if not (allowed and is_allowed(address, allowed))]
    config.add_items("HAProxyAgentAllowedNetworks", (*missing, *(() if allowed else LOOPBACK_NETWORKS)))
    if options.port:
        config.set_for_cluster(alias, {"HAProxyWriterPort": options.port})
    is_first = not writer_ports(settings)
    for name in (*(routed_aliases(settings) if is_first else ()), alias):
        if name not in (ports := writer_ports(config.loaded().settings)):
            free = (one for one in count(WRITER_PORT, PORTS_PER_CLUSTER) if one not in ports.values())
            config.set_for_cluster(name, {"HAProxyWriterPort": next(free)})
    port = writer_ports(config.loaded().settings)[alias]
    for host in settings.HAProxyHosts:
        own = set(network_addresses(host, neighbours))
        for server in (one for one in found.servers if one.key.port == port):
            if own & set(network_addresses(server.key.hostname, neighbours)):
                raise SetupError(
                    f"the proxy on {host} cannot have the port of {server.key}: pass --port {port + 10}"
                )


def routed_aliases(settings: Settings) -> list[str]:
    """Return the clusters that setup has added and that HAProxy routes, in that order."""
    aliases = dict.fromkeys(settings.ClusterNameToAlias.values())
    return [alias for alias in aliases if not settings_for(settings, "", alias).ProxySQLAdminAddress]


def writer_ports(settings: Settings) -> dict[str, int]:
    ports = {name: own.get("HAProxyWriterPort") for name, own in settings.ClusterSettings.items()}
    return {name.removeprefix("alias="): port for name, port in ports.items() if port}


def admit_servers(config: ConfigFile, hosts: Iterable[str], neighbours: Iterable[str]) -> None:
    """Let the nodes log in within these hosts' subnets. A node on one of them may reach it over loopback."""
    allowed, others = config.loaded().settings.MySQLTopologyAllowedNetworks, list(neighbours)
    addresses = (address for host in hosts for address in network_addresses(host, others))
    missing = (address for address in addresses if not (allowed and is_allowed(address, allowed)))
    subnets = dict.fromkeys(str(ip_network((one, 64 if ":" in one else 24), strict=False)) for one in missing)
    config.add_items("MySQLTopologyAllowedNetworks", (*subnets, *(() if allowed else LOOPBACK_NETWORKS)))
