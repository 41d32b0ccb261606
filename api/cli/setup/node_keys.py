"""Chooses the keys that let this node monitor and recover a cluster, and answer HAProxy."""

from __future__ import annotations

import re
import socket
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_network
from urllib.parse import quote

from api.cli.own_node import ask_own_node
from api.cli.setup.api_tls import add_tls
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.discovery import FoundCluster
from api.cli.setup.options import Options
from services.config import Settings, cluster_matches, parse_listen_address, settings_for
from services.host.lookups import is_own_host
from services.model.addresses import is_address, is_loopback
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.setup.model import SetupError
from services.planning.setup.proxy_account import LOOPBACK_NETWORKS

_FIRST_ALIAS = "main"
_NODE_SECONDS = 5.0


def add_node(config: ConfigFile, options: Options) -> None:
    if not config.existed:
        config.add("ListenAddress", ":3000" if options.proxy else "127.0.0.1:3000")
    if not config.has("MySQLTopologyCredentialsConfigFile"):
        config.add("MySQLTopologyUser", options.account)
        if not config.has("MySQLTopologyPassword"):
            config.add_password("MySQLTopologyPassword", "ORCHESTRAY_PASSWORD")
    if options.proxy and not config.existed:
        config.add("AuthenticationMethod", "basic")
        config.add("HTTPAuthUser", "dba")
        config.add_password("HTTPAuthPassword", "ORCHESTRAY_API_PASSWORD")
    if options.tls or (options.proxy and not config.existed):
        add_tls(config)


def running_node(config: ConfigFile) -> Settings | None:
    """Return the settings with which a node answers. One that has not been restarted still lacks TLS."""
    settings = config.loaded().settings
    for candidate in dict.fromkeys((settings, replace(settings, UseSSL=False))) if config.existed else ():
        with suppress(OSError, ValueError):
            ask_own_node(candidate, "health/live", _NODE_SECONDS)
            return candidate
    return None


def is_api_local(settings: Settings) -> bool:
    return bool(settings.ListenSocket) or is_loopback(settings.listen_endpoint[0])


def is_agent_listening(settings: Settings) -> bool:
    host, port = parse_listen_address(settings.HAProxyAgentAddress)
    try:
        socket.create_connection((host or "127.0.0.1", port), _NODE_SECONDS).close()
    except OSError:
        return False
    return True


def choose_alias(found: FoundCluster, config: ConfigFile, options: Options, running: Settings | None) -> str:
    settings = config.loaded().settings
    current = (running and _alias_at_node(found, running)) or found.alias
    if current and options.alias not in ("", current):
        raise SetupError(f"the cluster of {found.master.key} has the alias {current}: omit --alias")
    alias = current or options.alias or _FIRST_ALIAS
    if not current and alias in settings.ClusterNameToAlias.values():
        raise SetupError(f"another cluster has the alias {alias}: choose one for this cluster with --alias")
    return alias


def add_cluster(config: ConfigFile, found: FoundCluster, alias: str, options: Options) -> None:
    settings, name = config.loaded().settings, found.cluster.name
    has_scripts = options.via or options.nodes  # they need to know every server's host
    if has_scripts or is_new_cluster(found, settings):
        config.add_items("DiscoverySeeds", (str(server.key) for server in found.servers))
    # The node would otherwise log in there.
    declined = (key for one in found.servers for key in one.replicas if key.hostname in options.not_a_server)
    config.add_items(
        "DiscoveryIgnoreReplicaHostnameFilters", {f"^{re.escape(str(key))}$" for key in declined}
    )
    if has_scripts or found.alias != alias:
        add_names(config, found.servers, alias)
    if not cluster_matches(settings.RecoverMasterClusterFilters, name, alias):
        config.add_items("RecoverMasterClusterFilters", [f"alias={alias}"])
    if not (options.no_haproxy or settings_for(settings, name, alias).ProxySQLAdminAddress):
        _add_agent(config, options, settings)


def keep_typed_names(config: ConfigFile, servers: Sequence[Instance], typed: Collection[InstanceKey]) -> bool:
    """Have the node call new servers as they were typed. Return whether that changes the configuration."""
    reported, before = [server.reported_hostname for server in servers], config.get("HostnameReplacements")
    for server in servers:
        names = (key.hostname for key in typed if key in (server.key, *server.also_known_as))
        name = next((name for name in names if not is_address(name) and not is_loopback(name)), "")
        if name not in ("", server.reported_hostname) and reported.count(server.reported_hostname) == 1:
            config.add_entries("HostnameReplacements", {server.reported_hostname: name})
    return bool(config.get("HostnameReplacements") != before)


def is_new_cluster(found: FoundCluster, settings: Settings) -> bool:
    seeds = {InstanceKey.parse(seed, settings.DefaultInstancePort) for seed in settings.DiscoverySeeds}
    return seeds.isdisjoint(key for server in found.servers for key in (server.key, *server.also_known_as))


def add_names(config: ConfigFile, servers: Iterable[Instance], alias: str) -> None:
    """A cluster is named after its master, which can be any of its servers when a node first sees it."""
    config.add_entries("ClusterNameToAlias", {f"^{re.escape(str(one.key))}$": alias for one in servers})


def _add_agent(config: ConfigFile, options: Options, settings: Settings) -> None:
    if is_api_local(settings) and not all(map(_is_own_address, options.proxy)):
        raise SetupError(
            f"an HAProxy on another host needs the API, but {config.path} keeps that on this host: set "
            '"ListenAddress": ":3000" with authentication, and any HAProxyAgentAddress to ":3307" '
            "(docs/deploy/routing.md)"
        )
    if options.proxy or (
        settings.RaftEnabled
        and not settings.HAProxyAgentAllowedNetworks
        and (options.nodes or not config.has("HAProxyAgentAddress"))
    ):
        own = () if settings.HAProxyAgentAllowedNetworks else LOOPBACK_NETWORKS
        config.add_items("HAProxyAgentAllowedNetworks", (*options.proxy, *own))
    is_shared = settings.RaftEnabled or (
        (options.proxy or settings.HAProxyHosts) and not is_api_local(settings)
    )
    config.add("HAProxyAgentAddress", ":3307" if is_shared else "127.0.0.1:3307")


def _is_own_address(network: str) -> bool:
    parsed = ip_network(network, strict=False)
    return parsed.num_addresses == 1 and is_own_host(str(parsed.network_address))


def _alias_at_node(found: FoundCluster, settings: Settings) -> str:
    """An alias that was set by a command is only in the store, and overrides the configuration."""
    key = found.master.key
    try:
        known = ask_own_node(settings, f"api/cluster-info/{quote(str(key), safe='')}", _NODE_SECONDS)
        return "" if known["ClusterAlias"] == known["ClusterName"] else str(known["ClusterAlias"])
    except OSError, ValueError, KeyError, TypeError:
        return ""
