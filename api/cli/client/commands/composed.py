"""Commands of the ``orchestrator`` binary that have no API route, and combine or filter other responses."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Any
from urllib.parse import quote

from api.cli.client import printers
from api.cli.client.command import HINT, Get, composed
from api.cli.client.options import ClientError, Options

_DOMAIN_TAG = "heuristic-domain"


def _find_servers(get: Get, options: Options) -> Iterable[str]:
    try:
        pattern = re.compile(options.pattern)
    except re.error as error:
        raise ClientError(f"--pattern is not a regular expression: {error}") from None
    return printers.keys([row for row in get("all-instances") if pattern.search(row["Key"]["Hostname"])])


def _lost_in_recovery(get: Get, _options: Options) -> Iterable[str]:
    return printers.keys([row for row in get("downtimed") if row["DowntimeReason"] == "lost-in-recovery"])


def _ack_recoveries(get: Get, _options: Options) -> Iterable[str]:
    message = get("ack-recovery/instance/{instance}?comment={reason}")["Message"]
    return [f"{re.findall('Acknowledged ([0-9]+)', message)[0]} recoveries acknowledged"]


def _active_nodes(get: Get, _options: Options) -> Iterable[str]:
    nodes = get("health")["Details"]["AvailableNodes"]
    return [f"{node['Hostname']} {node['Token']} {node['AppVersion']}".strip() for node in nodes]


def _dump_config(_get: Get, options: Options) -> Iterable[str]:
    from pathlib import Path

    from services.config import KEYS, ConfigurationError, FrozenMap, load

    try:
        settings = load([Path(options.config)] if options.config else None).settings
    except ConfigurationError as error:
        raise ClientError(str(error)) from None

    def to_json(value: Any) -> object:  # any value other than a FrozenMap is a secret
        return dict(value) if isinstance(value, FrozenMap) else "***" if value else ""

    return json.dumps(
        {name: getattr(settings, name) for name in KEYS}, indent=2, default=to_json
    ).splitlines()


def _candidate_replica(get: Get, _options: Options) -> Iterable[str]:
    server = get("instance/{instance}")
    if printers.key_text(server["Key"]) != server["ClusterName"]:
        return printers.details_successor(get("regroup-replicas/{instance}?dry-run=true"))
    rehearsal = get(f"v2/clusters/{quote(server['ClusterName'], safe=':')}/rehearsal")
    if not rehearsal["SuccessorKey"]["Hostname"]:
        raise ClientError(f"no replica would be promoted: see `orchestray rehearse {server['ClusterName']}`")
    return [printers.key_text(rehearsal["SuccessorKey"])]


def _heuristic_lag(get: Get, _options: Options) -> Iterable[str]:
    lags = [replica["ReplicationLagSeconds"] for replica in get("cluster-osc-replicas/{hint}")]
    return [str(max((lag["Int64"] for lag in lags if lag["Valid"]), default=0))]


def _instance_status(get: Get, _options: Options) -> Iterable[str]:
    name = printers.key_text(get("instance/{instance}")["Key"])
    line = rf"(?:^|[ +-]){re.escape(name)} +(\[.*\])$"
    return re.findall(line, get("topology/{instance}")["Details"], re.MULTILINE)[:1]


def _domain_tag(get: Get) -> str:
    cluster = get("cluster-info/{hint}")
    if not cluster["ClusterDomain"]:
        raise ClientError(f"{cluster['ClusterName']} has no domain: set DetectClusterDomainQuery")
    return quote(f"{_DOMAIN_TAG}={cluster['ClusterDomain']}", safe="")


def _set_domain_instance(get: Get, _options: Options) -> Iterable[str]:
    tag, master = _domain_tag(get), get("master/{hint}")["Key"]
    get(f"untag-all?tag={tag}")
    get(f"tag/{quote(master['Hostname'], safe=':')}/{master['Port']}?tag={tag}")
    return [printers.key_text(master)]


def _domain_instance(get: Get, _options: Options) -> Iterable[str]:
    servers = list(printers.bare_keys(get(f"tagged?tag={_domain_tag(get)}")))
    if not servers:
        raise ClientError("no server is recorded for this domain: run set-heuristic-domain-instance first")
    return servers


def _resolved_hosts(get: Get, _options: Options) -> Iterable[str]:
    cache = get("hostname-resolve-cache")["Details"]
    return [f"{host} {entry['Object']}" for host, entry in sorted(cache.items())]


def _unresolved_hosts(get: Get, _options: Options) -> Iterable[str]:
    names = {server["Key"]["Hostname"]: server["UnresolvedHostname"] for server in get("all-instances")}
    return [f"{host} {name}" for host, name in sorted(names.items()) if name]


def _gh_ost_replicas(get: Get, _options: Options) -> Iterable[str]:
    def is_usable(row: Any) -> bool:
        is_replicating = (
            row["IsLastCheckValid"] and row["ReplicationSQLThreadRuning"] and row["ReplicationIOThreadRuning"]
        )
        logs_rows = (
            row["LogBinEnabled"] and row["LogReplicationUpdatesEnabled"] and row["Binlog_format"] == "ROW"
        )
        return bool(is_replicating and logs_rows and not row["SQLDelay"])

    return printers.keys([server for server in get("cluster/{hint}") if is_usable(server)])


def _pool_members(get: Get, _options: Options) -> Iterable[str]:
    for cluster in get("clusters-info"):
        name = cluster["ClusterName"]
        for pool, keys in get(f"cluster-pool-instances/{quote(name, safe=':')}")["Details"].items():
            yield from (
                f"{name}\t{cluster['ClusterAlias']}\t{pool}\t{printers.key_text(key)}" for key in keys
            )


def _promotion_rules(get: Get, _options: Options) -> Iterable[str]:
    return [f"{printers.key_text(rule)} {rule['PromotionRule']}" for rule in get("bulk-promotion-rules")]


def _in_maintenance(get: Get, _options: Options) -> Iterable[str]:
    return filter(None, [get("in-maintenance/{instance}")["Details"]])


def _set_cluster_alias(get: Get, _options: Options) -> Iterable[str]:
    name = quote(get("cluster-info/{text}")["ClusterName"], safe=":")
    return printers.message(get(f"set-cluster-alias/{name}?alias={{alias}}"))


COMPOSED = (
    composed(
        "set-cluster-alias",
        _set_cluster_alias,
        "instance alias",
        "Give the cluster of a server (-i) an alias (-a)",
        changes=True,
    ),
    composed("find", _find_servers, "pattern", "List the servers whose host name matches --pattern"),
    composed("which-lost-in-recovery", _lost_in_recovery, "", "List servers downtimed as lost-in-recovery"),
    composed(
        "ack-instance-recoveries",
        _ack_recoveries,
        "instance reason",
        "Acknowledge the recoveries of one server",
        changes=True,
    ),
    composed("active-nodes", _active_nodes, "", "List the running orchestray nodes"),
    composed("dump-config", _dump_config, "", "Print the local configuration (--config), masking secrets"),
    composed(
        "get-candidate-replica", _candidate_replica, "instance", "Print a server's best replacement replica"
    ),
    composed(
        "get-cluster-heuristic-lag",
        _heuristic_lag,
        HINT,
        "Print the highest lag of a cluster's control replicas",
    ),
    composed("instance-status", _instance_status, "instance", "Print a one-line status of a server"),
    composed(
        "set-heuristic-domain-instance",
        _set_domain_instance,
        HINT,
        "Record the master under its cluster's domain",
        changes=True,
    ),
    composed(
        "which-heuristic-domain-instance",
        _domain_instance,
        HINT,
        "Print the server recorded under a cluster's domain",
    ),
    composed("show-resolve-hosts", _resolved_hosts, "", "List host names and what they resolve to"),
    composed(
        "show-unresolve-hosts", _unresolved_hosts, "", "List the host names registered for replicas to use"
    ),
    composed(
        "which-cluster-gh-ost-replicas", _gh_ost_replicas, HINT, "List the replicas that gh-ost can read from"
    ),
    composed(
        "cluster-pool-instances", _pool_members, "", "List all pool members: cluster, alias, pool and server"
    ),
    composed("bulk-promotion-rules", _promotion_rules, "", "List the registered promotion rules"),
    composed("in-maintenance", _in_maintenance, "instance", "Print the server if it is in maintenance"),
)
