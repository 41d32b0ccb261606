"""Commands of the ``orchestrator`` binary that have no route of their own: they combine or filter replies."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Any
from urllib.parse import quote

from api.cli.client import printers
from api.cli.client.command import HINT, Get, composed
from api.cli.client.options import ClientError, Options

__all__ = ["COMPOSED"]

_DOMAIN_TAG = "heuristic-domain"


def _find(get: Get, options: Options) -> Iterable[str]:
    try:
        pattern = re.compile(options.pattern)
    except re.error as error:
        raise ClientError(f"--pattern is not a regular expression: {error}") from None
    return printers.keys([one for one in get("all-instances") if pattern.search(one["Key"]["Hostname"])])


def _lost(get: Get, _options: Options) -> Iterable[str]:
    return printers.keys([one for one in get("downtimed") if one["DowntimeReason"] == "lost-in-recovery"])


def _acknowledge(get: Get, _options: Options) -> Iterable[str]:
    message = get("ack-recovery/instance/{instance}?comment={reason}")["Message"]
    return [f"{re.findall('Acknowledged ([0-9]+)', message)[0]} recoveries acknowledged"]


def _nodes(get: Get, _options: Options) -> Iterable[str]:
    nodes = get("health")["Details"]["AvailableNodes"]
    return [f"{one['Hostname']} {one['Token']} {one['AppVersion']}".strip() for one in nodes]


def _configuration(_get: Get, options: Options) -> Iterable[str]:
    from pathlib import Path

    from services.config import KEYS, ConfigurationError, FrozenMap, load

    try:
        settings = load([Path(options.config)] if options.config else None).settings
    except ConfigurationError as error:
        raise ClientError(str(error)) from None

    def plain(value: Any) -> object:
        return dict(value) if isinstance(value, FrozenMap) else "***" if value else ""  # else it is a secret

    return [json.dumps({name: getattr(settings, name) for name in KEYS}, indent=2, default=plain)]


def _candidate(get: Get, _options: Options) -> Iterable[str]:
    server = get("instance/{instance}")
    if printers.key_text(server["Key"]) != server["ClusterName"]:
        return printers.details_successor(get("regroup-replicas/{instance}?dry-run=true"))
    rehearsal = get(f"v2/clusters/{quote(server['ClusterName'], safe=':')}/rehearsal")
    if not rehearsal["SuccessorKey"]["Hostname"]:
        raise ClientError(f"no replica would be promoted: see `orchestray rehearse {server['ClusterName']}`")
    return [printers.key_text(rehearsal["SuccessorKey"])]


def _lag(get: Get, _options: Options) -> Iterable[str]:
    lags = [one["ReplicationLagSeconds"] for one in get("cluster-osc-replicas/{hint}")]
    return [str(max((lag["Int64"] for lag in lags if lag["Valid"]), default=0))]


def _status(get: Get, _options: Options) -> Iterable[str]:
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
    found = list(printers.bare_keys(get(f"tagged?tag={_domain_tag(get)}")))
    if not found:
        raise ClientError("no server is recorded for this domain: run set-heuristic-domain-instance first")
    return found


def _resolves(get: Get, _options: Options) -> Iterable[str]:
    cache = get("hostname-resolve-cache")["Details"]
    return [f"{host} {one['Object']}" for host, one in sorted(cache.items())]


def _unresolves(get: Get, _options: Options) -> Iterable[str]:
    names = {one["Key"]["Hostname"]: one["UnresolvedHostname"] for one in get("all-instances")}
    return [f"{host} {name}" for host, name in sorted(names.items()) if name]


def _gh_ost_replicas(get: Get, _options: Options) -> Iterable[str]:
    def is_usable(one: Any) -> bool:
        is_replicating = (
            one["IsLastCheckValid"] and one["ReplicationSQLThreadRuning"] and one["ReplicationIOThreadRuning"]
        )
        logs_rows = (
            one["LogBinEnabled"] and one["LogReplicationUpdatesEnabled"] and one["Binlog_format"] == "ROW"
        )
        return bool(is_replicating and logs_rows and not one["SQLDelay"])

    return printers.keys([one for one in get("cluster/{hint}") if is_usable(one)])


def _pool_members(get: Get, _options: Options) -> Iterable[str]:
    for cluster in get("clusters-info"):
        name = cluster["ClusterName"]
        for pool, keys in get(f"cluster-pool-instances/{quote(name, safe=':')}")["Details"].items():
            yield from (
                f"{name}\t{cluster['ClusterAlias']}\t{pool}\t{printers.key_text(key)}" for key in keys
            )


def _rules(get: Get, _options: Options) -> Iterable[str]:
    return [f"{printers.key_text(one)} {one['PromotionRule']}" for one in get("bulk-promotion-rules")]


def _in_maintenance(get: Get, _options: Options) -> Iterable[str]:
    return filter(None, [get("in-maintenance/{instance}")["Details"]])


COMPOSED = (
    composed("find", _find, "pattern", "List the servers whose host name matches a regular expression"),
    composed("which-lost-in-recovery", _lost, "", "List the servers that are downtimed as lost-in-recovery"),
    composed(
        "ack-instance-recoveries",
        _acknowledge,
        "instance reason",
        "Acknowledge the recoveries of one server",
        changes=True,
    ),
    composed("active-nodes", _nodes, "", "List the running orchestray nodes"),
    composed(
        "dump-config", _configuration, "", "Print the settings of a local file (--config), secrets masked"
    ),
    composed(
        "get-candidate-replica", _candidate, "instance", "Print the replica that would replace a server"
    ),
    composed(
        "get-cluster-heuristic-lag", _lag, HINT, "Print the largest lag of a cluster's control replicas"
    ),
    composed("instance-status", _status, "instance", "Print the short description of a server"),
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
    composed("show-resolve-hosts", _resolves, "", "List host names and what they resolve to"),
    composed("show-unresolve-hosts", _unresolves, "", "List the names registered for replicas to connect to"),
    composed(
        "which-cluster-gh-ost-replicas", _gh_ost_replicas, HINT, "List the replicas that gh-ost can read from"
    ),
    composed(
        "cluster-pool-instances",
        _pool_members,
        "",
        "List cluster, alias, pool and server of all pool members",
    ),
    composed("bulk-promotion-rules", _rules, "", "List the registered promotion rules"),
    composed("in-maintenance", _in_maintenance, "instance", "Print the server if it is in maintenance"),
)
