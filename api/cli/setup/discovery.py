"""Finds the cluster with the administrator's login, and asks before that goes to another host."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from api.cli.check_report import survey_all
from api.cli.setup.administrator import Administrator, addresses_of
from api.cli.setup.options import Options
from api.cli.setup.terminal import SetupError, confirm, has_terminal
from services.config import Settings
from services.model.addresses import is_allowed
from services.model.cluster import Cluster
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.monitoring.inventory import Inventory

__all__ = ["FoundCluster", "find_cluster", "typed_servers"]

_MAX_SURVEYS = 20
"""Each one reaches a level further into the tree."""


@dataclass(frozen=True, slots=True)
class FoundCluster:
    cluster: Cluster
    master: Instance
    servers: Sequence[Instance]

    @property
    def alias(self) -> str:
        return "" if self.cluster.alias == self.cluster.name else self.cluster.alias


def typed_servers(options: Options, settings: Settings) -> dict[InstanceKey, list[str]]:
    """Return the servers of the command line with their addresses."""
    typed = {}
    for text in options.hosts:
        key = InstanceKey.parse(text, settings.DefaultInstancePort)
        typed[key] = addresses_of(key)
        if not typed[key]:
            raise SetupError(f"the name {key.hostname} does not resolve: correct it, or the DNS")
        if not any(is_allowed(address, settings.MySQLTopologyAllowedNetworks) for address in typed[key]):
            raise SetupError(f"{key} is outside MySQLTopologyAllowedNetworks: add its network to that key")
    return typed


def find_cluster(
    seeds: Sequence[InstanceKey], admin: Administrator, options: Options, settings: Settings
) -> FoundCluster:
    for key in seeds:
        admin.read(key, "SELECT 1")  # its error says more than a poll's
    for _ in range(_MAX_SURVEYS):
        inventory = survey_all(admin.acting_in(settings), seeds)
        if not _confirm_hosts(dict(_unconfirmed(inventory, admin, options)), admin, options, settings):
            return _only_cluster(inventory, admin, options)
    raise SetupError("the servers keep reporting more hosts: name all servers on the command line")


def _unconfirmed(
    inventory: Inventory, admin: Administrator, options: Options
) -> Iterator[tuple[InstanceKey, str]]:
    policy = inventory.policy
    for server in inventory.topology(time.monotonic()).instances.values():
        named = {key: "replica" for key in server.replicas if not policy.ignores_replica(key)}
        if server.is_replica and not policy.ignores_master(server.master_key):
            named[server.master_key] = "source"
        for key, role in named.items():
            is_wanted = key.hostname not in options.not_a_server and not policy.ignores_host(key)
            if is_wanted and (addresses := addresses_of(key)) and not admin.trusts(addresses):
                yield key, f"{server.key} reports {key} as its {role}"


def _confirm_hosts(
    reported: dict[InstanceKey, str], admin: Administrator, options: Options, settings: Settings
) -> bool:
    """Return whether there is a newly confirmed host."""
    if reported and settings.MySQLTopologyAllowedNetworks:
        raise SetupError(
            f"{'; '.join(reported.values())}, which is outside MySQLTopologyAllowedNetworks: add its network "
            "to that key, or if it is no server, pass --not-a-server HOST"
        )
    if reported and not has_terminal():
        raise SetupError(
            f"{'; '.join(reported.values())}. The administrator's login goes only to hosts that you name: "
            f"add {' '.join(map(str, reported))} to the command, or for a reader that is no server, "
            "--not-a-server HOST"
        )
    is_extended = False
    for key, claim in reported.items():
        addresses = addresses_of(key)
        where = "" if addresses == [key.hostname] else f" ({', '.join(addresses)})"
        if confirm(f"{claim}{where}. Log in there as {admin.user}?"):
            admin.trust(addresses)
            options.hosts.append(str(key))
            is_extended = True
        else:
            options.not_a_server.append(key.hostname)
    return is_extended


def _only_cluster(inventory: Inventory, admin: Administrator, options: Options) -> FoundCluster:
    now = time.monotonic()
    topology = inventory.topology(now)
    if not topology.clusters:
        raise SetupError(f"a filter excludes {options.hosts[0]}: see DiscoveryIgnoreHostnameFilters")
    for server in topology.instances.values():
        if server.missing_grant:
            raise SetupError(
                f"{admin.user} lacks {server.lacking_privileges} on {server.key}: use an administrator with "
                "all privileges"
            )
        if not server.is_last_check_valid and server.key.hostname not in options.not_a_server:
            why = server.last_check_error or "it did not answer"
            raise SetupError(f"{server.key} cannot be read ({why}): setup needs all servers of the cluster")
    clusters = [
        cluster
        for cluster in topology.clusters
        if any(server.is_last_check_valid for server in topology.instances_of(cluster))
    ]
    if len(clusters) > 1:
        raise SetupError(
            f"{name_list([cluster.master_key for cluster in clusters])} head different clusters: run setup "
            "for each, with an alias of its own"
        )
    (cluster,) = clusters
    servers = [server for server in topology.instances_of(cluster) if server.is_last_check_valid]
    master = next((server for server in servers if server.key == cluster.master_key), None)
    if master is None or (master.is_replica and not master.is_co_master):
        source = master.master_key if master else cluster.master_key
        raise SetupError(f"the source {source} cannot be read: setup needs all servers of the cluster")
    return FoundCluster(cluster, master, servers)
