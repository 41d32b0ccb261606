"""Finds the cluster with the administrator's login, and asks before that goes to another host."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from api.cli.check_report import survey_all
from api.cli.setup.administrator import Administrator
from api.cli.setup.options import Options
from api.cli.setup.terminal import confirm, has_terminal
from services.config import Settings
from services.host.lookups import addresses_of
from services.model.addresses import endpoint_matches, is_allowed
from services.model.cluster import Cluster
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.model.reported_replica import ReportedReplica
from services.monitoring.inventory import Inventory
from services.planning.setup.model import SetupError

_NEEDS_ALL = "setup needs all servers of the cluster"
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

    @property
    def unseen(self) -> list[ReportedReplica]:
        """Return the connected replicas and readers that are none of the servers."""
        seen = {server.server_id for server in self.servers}
        return [row for one in self.servers for row in one.registered_replicas if row.server_id not in seen]


def typed_servers(options: Options, settings: Settings, *, may_admit: bool) -> dict[InstanceKey, list[str]]:
    """Return the servers of the command line with their addresses."""
    typed = {}
    for text in (*options.hosts, *options.add_server):
        key = InstanceKey.parse(text, settings.DefaultInstancePort)
        typed[key] = addresses_of(key.hostname)
        if not typed[key]:
            raise SetupError(f"the name {key.hostname} does not resolve: correct it, or the DNS")
        if not (
            may_admit or any(is_allowed(one, settings.MySQLTopologyAllowedNetworks) for one in typed[key])
        ):
            raise SetupError(f"{key} is outside MySQLTopologyAllowedNetworks: add its network to that key")
    return typed


def find_cluster(
    seeds: Sequence[InstanceKey], admin: Administrator, options: Options, settings: Settings
) -> FoundCluster:
    for key in seeds:
        admin.read(key, "SELECT 1")  # its error says more than a poll's
    remembered = remembered_servers(seeds, settings)
    for _ in range(_MAX_SURVEYS):
        inventory = survey_all(admin.acting_in(settings), [*seeds, *remembered])
        claims = {key: f"DiscoverySeeds has {key}" for key in remembered} | dict(_reported(inventory))
        unconfirmed = {
            key: claim
            for key, claim in claims.items()
            if key.hostname not in options.not_a_server
            and not inventory.policy.ignores_host(key)
            and (addresses := addresses_of(key.hostname))
            and not admin.trusts(addresses)
        }
        if not _confirm_hosts(unconfirmed, admin, options, settings):
            found = _only_cluster(inventory, seeds, admin, options)
            _refuse_unseen_replicas(found, options, settings)
            return found
    raise SetupError("the servers keep reporting more hosts: name all servers on the command line")


def remembered_servers(typed: Sequence[InstanceKey], settings: Settings) -> list[InstanceKey]:
    """Return the seeds with the same alias. No master lists a replica that a killed run has left stopped."""

    def aliases(key: InstanceKey) -> set[str]:
        return {
            alias for pattern, alias in settings.ClusterNameToAlias.items() if re.search(pattern, str(key))
        }

    own = {alias for key in typed for alias in aliases(key)}
    seeds = (InstanceKey.parse(seed, settings.DefaultInstancePort) for seed in settings.DiscoverySeeds)
    return [key for key in seeds if key not in typed and own & aliases(key)]


def _reported(inventory: Inventory) -> Iterator[tuple[InstanceKey, str]]:
    policy = inventory.policy
    for server in inventory.topology(time.monotonic()).instances.values():
        for key in server.replicas:
            if not policy.ignores_replica(key):
                yield key, f"{server.key} reports {key} as its replica"
        if server.is_replica and not policy.ignores_master(server.master_key):
            yield server.master_key, f"{server.key} reports {server.master_key} as its source"


def _confirm_hosts(
    reported: dict[InstanceKey, str], admin: Administrator, options: Options, settings: Settings
) -> bool:
    """Return whether there is a newly confirmed host."""
    if reported and settings.MySQLTopologyAllowedNetworks and not options.via:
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
        addresses = addresses_of(key.hostname)
        where = "" if addresses == [key.hostname] else f" ({', '.join(addresses)})"
        if confirm(f"{claim}{where}. Log in there as {admin.user}?"):
            admin.trust(addresses)
            options.hosts.append(str(key))
            is_extended = True
        else:
            options.not_a_server.append(key.hostname)
    return is_extended


def _is_outside(host: str, options: Options) -> bool:
    """A master lists a replica whose host has died until a write to it fails, also once that is replaced."""
    return host in (
        *options.not_a_server,
        *(InstanceKey.parse(text, 1).hostname for text in options.add_server),
    )


def _only_cluster(
    inventory: Inventory, typed: Sequence[InstanceKey], admin: Administrator, options: Options
) -> FoundCluster:
    topology = inventory.topology(time.monotonic())
    found = (topology.cluster_of(inventory.names.resolve(key)) for key in typed)
    clusters = {cluster.master_key: cluster for cluster in found if cluster is not None}
    if not clusters:
        raise SetupError(f"a filter excludes {typed[0]}: see DiscoveryIgnoreHostnameFilters")
    members = [server for cluster in clusters.values() for server in topology.instances_of(cluster)]
    for server in members:
        if server.missing_grant:
            raise SetupError(
                f"{admin.user} lacks {server.lacking_privileges} on {server.key}: use an administrator with "
                "all privileges"
            )
        if not server.is_last_check_valid and not _is_outside(server.key.hostname, options):
            why = server.last_check_error or "it did not answer"
            raise SetupError(f"{server.key} cannot be read ({why}): {_NEEDS_ALL}")
    if len(clusters) > 1:
        raise SetupError(
            f"{name_list(list(clusters))} head different clusters: run setup for each, with its own alias"
        )
    (cluster,), servers = clusters.values(), [server for server in members if server.is_last_check_valid]
    master = next((server for server in servers if server.key == cluster.master_key), None)
    if master is None or (master.is_replica and not master.is_co_master):
        source = master.master_key if master else cluster.master_key
        raise SetupError(f"the source {source} cannot be read: {_NEEDS_ALL}")
    return FoundCluster(cluster, master, servers)


def _refuse_unseen_replicas(found: FoundCluster, options: Options, settings: Settings) -> None:
    """A reader without a report_host cannot be matched to its host, so those are only counted."""
    filters = (*settings.DiscoveryIgnoreReplicaHostnameFilters, *settings.DiscoveryIgnoreHostnameFilters)
    unseen = [
        row
        for row in found.unseen
        if not _is_outside(row.hostname, options)
        and not (row.hostname and endpoint_matches(filters, InstanceKey(row.hostname, row.port)))
    ]
    if any(row.hostname for row in unseen) or len(unseen) > max(len(options.not_a_server), len(filters)):
        raise SetupError(
            f"the replica with the server_id {unseen[0].server_id} cannot be read, and {_NEEDS_ALL}: make it "
            "listen on the network (bind_address), let the administrator log in there, and name it on the "
            "command line. For a reader that is no server, pass --not-a-server HOST"
        )
