"""Checks of every route and command that registers something on a live node, such as a downtime or a tag.

Replies are compared with orchestrator's, and each registration must show in the other routes. Afterwards,
only a promotion rule and a host attribute remain registered.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from contextlib import closing
from typing import Any

from services.sandbox.server import MySQLServer
from tests.support.nodes.live_routes import get, get_bare, get_details, key, run_client
from tests.support.nodes.node import Node, WatchedCluster, keys_of
from tests.support.waiting import wait_until

_SHOWN_SECONDS = 10
_EXPIRED_SECONDS = 20


def check_all_registrations(watched_cluster: WatchedCluster) -> None:
    """Check every kind of registration. Needs a healthy master with two replicas."""
    replica = watched_cluster.topology.replicas[0]
    _check_downtime(watched_cluster, replica)
    _check_maintenance(watched_cluster, replica)
    _check_promotion_rules(watched_cluster, replica)
    _check_aliases_and_hostnames(watched_cluster, replica)
    _check_tags(watched_cluster, replica)
    _check_pools(watched_cluster, replica)


def _wait_for_fields(watched_cluster: WatchedCluster, server: MySQLServer, **fields: Any) -> None:
    """Wait until the server's instance has these field values."""

    def shows() -> bool:
        instance = get_bare(watched_cluster, f"instance/{server.host}/{server.port}", "Instance")
        return {name: instance[name] for name in fields} == fields

    wait_until(shows, _SHOWN_SECONDS, lambda: get_bare(watched_cluster, "instance/{one}", "Instance"))


def _run_client(watched_cluster: WatchedCluster, *arguments: str) -> list[str]:
    status, lines, stderr = run_client(watched_cluster, *arguments)
    assert (status, stderr) == (0, ""), (arguments, lines, stderr)
    return lines


def _check_downtime(watched_cluster: WatchedCluster, replica: MySQLServer) -> None:
    name = str(replica.key)
    assert get_details(watched_cluster, "begin-downtime/{one}/me/new%20disk/1h", "Key") == key(replica)
    _wait_for_fields(
        watched_cluster, replica, IsDowntimed=True, DowntimeOwner="me", DowntimeReason="new disk"
    )
    shown = get_bare(watched_cluster, "instance/{one}", "Instance")
    assert shown["DowntimeEndTimestamp"][10] == " " and shown["ElapsedDowntime"] >= 0
    for path in ("downtimed", "downtimed/{cluster}", f"downtimed/{name}"):
        assert keys_of(get_bare(watched_cluster, path, "[Instance]")) == [name]
    assert _run_client(watched_cluster, "downtimed") == [name]
    (line,) = (line for line in _run_client(watched_cluster, "topology", "-i", name) if name in line)
    assert line.endswith(",downtimed]")
    replica.execute("STOP REPLICA SQL_THREAD")  # the downtime must hide this problem
    wait_until(
        lambda: "not_replicating" in get_bare(watched_cluster, "instance/{one}", "Instance")["Problems"], 20
    )
    assert name not in keys_of(get_bare(watched_cluster, "problems", "[Instance]"))
    assert _run_client(watched_cluster, "end-downtime", "-i", name) == [name]
    _wait_for_fields(
        watched_cluster,
        replica,
        IsDowntimed=False,
        DowntimeOwner="",
        DowntimeReason="",
        DowntimeEndTimestamp="",
    )
    assert name in keys_of(get_bare(watched_cluster, "problems", "[Instance]"))
    replica.execute("START REPLICA SQL_THREAD")
    wait_until(lambda: get_bare(watched_cluster, "instance/{one}", "Instance")["Problems"] == [], 20)
    assert _run_client(watched_cluster, "begin-downtime", "-i", name, "-r", "soon over", "-u", "1s") == [name]
    wait_until(lambda: get_bare(watched_cluster, "downtimed", "[Instance]") == [], _EXPIRED_SECONDS)
    wait_until(
        lambda: _downtime_audit_types(watched_cluster, replica)[-1] == "expire-downtime", _EXPIRED_SECONDS
    )
    assert _downtime_audit_types(watched_cluster, replica) == [
        "begin-downtime",
        "end-downtime",
        "begin-downtime",
        "expire-downtime",
    ]
    assert get_details(watched_cluster, "end-downtime/{one}", "Key") == key(replica), "there is none"


def _downtime_audit_types(watched_cluster: WatchedCluster, server: MySQLServer) -> list[str]:
    """Return the types of the server's downtime entries in the node's audit log, oldest first."""
    rows = "SELECT type FROM audit_log WHERE host = ? AND port = ? AND type LIKE '%downtime' ORDER BY id"
    with closing(sqlite3.connect(f"file:{watched_cluster.node.database}?mode=ro", uri=True)) as store:
        return [kind for (kind,) in store.execute(rows, (server.host, server.port))]


def _check_maintenance(watched_cluster: WatchedCluster, replica: MySQLServer) -> None:
    name = str(replica.key)
    assert get_bare(watched_cluster, "maintenance", "[Maintenance]") == []
    assert get_details(watched_cluster, "begin-maintenance/{one}/me/disk", "Key") == key(replica)
    assert get_details(watched_cluster, "begin-maintenance/{one}/you/disk", "0", "ERROR") == 0
    (listed,) = get_bare(watched_cluster, "maintenance", "[Maintenance]")
    assert (listed["Key"], listed["Owner"], listed["Reason"]) == (key(replica), "me", "disk")
    assert get_details(watched_cluster, "in-maintenance/{one}", "str") == name
    number = listed["MaintenanceId"]
    assert get_details(watched_cluster, f"end-maintenance/{number}", "id") == number
    assert get(watched_cluster, "in-maintenance/{one}").json == {
        "Code": "OK",
        "Message": "false",
        "Details": "",
    }
    assert _run_client(watched_cluster, "begin-maintenance", "-i", name, "-r", "disk", "-o", "me") == [name]
    assert _run_client(watched_cluster, "end-maintenance", "-i", name) == [name]
    assert get_bare(watched_cluster, "maintenance", "[Maintenance]") == []


def _check_promotion_rules(watched_cluster: WatchedCluster, replica: MySQLServer) -> None:
    name = str(replica.key)
    assert get_details(watched_cluster, "register-candidate/{one}/must_not", "Key") == key(replica)
    _wait_for_fields(watched_cluster, replica, PromotionRule="must_not", IsCandidate=False)
    rules = get_bare(watched_cluster, "bulk-promotion-rules", "[CandidateDatabaseInstance]")
    assert [rule["PromotionRule"] for rule in rules if rule["Port"] == replica.port] == ["must_not"]
    assert _run_client(watched_cluster, "register-candidate", "-i", name, "-R", "prefer") == [name]
    _wait_for_fields(watched_cluster, replica, PromotionRule="prefer", IsCandidate=True)


def _check_aliases_and_hostnames(watched_cluster: WatchedCluster, replica: MySQLServer) -> None:
    name, cluster = str(replica.key), watched_cluster.node.api("clusters")[0]
    assert get_details(watched_cluster, "set-cluster-alias/{cluster}?alias=b%C3%B6se", "null") is None
    wait_until(
        lambda: _run_client(watched_cluster, "which-cluster-alias", "-i", name) == ["böse"], _SHOWN_SECONDS
    )
    assert len(get_bare(watched_cluster, "cluster/alias/b%C3%B6se", "[Instance]")) == len(
        watched_cluster.topology.servers
    )
    assert get_details(watched_cluster, "set-cluster-alias/{cluster}?alias=", "null") is None
    wait_until(
        lambda: _run_client(watched_cluster, "which-cluster-alias", "-i", name) == [cluster], _SHOWN_SECONDS
    )
    assert get_details(watched_cluster, "register-hostname-unresolve/{one}/vip", "Key") == key(replica)
    _wait_for_fields(watched_cluster, replica, UnresolvedHostname="vip")
    assert _run_client(watched_cluster, "deregister-hostname-unresolve", "-i", name) == [name]
    _wait_for_fields(watched_cluster, replica, UnresolvedHostname="")
    status, lines, warning = run_client(
        watched_cluster, "register-hostname-unresolve", "-i", name, "-H", "vip2"
    )
    assert (status, lines) == (0, [name])
    assert "vip2 does not resolve on this node" in warning
    _wait_for_fields(watched_cluster, replica, UnresolvedHostname="vip2")
    assert get_details(watched_cluster, "deregister-hostname-unresolve/{one}", "Key") == key(replica)
    assert get_bare(watched_cluster, f"host-attribute/{replica.host}/rack/7", "true") is True
    (attribute,) = get_bare(watched_cluster, "host-attribute/attr/rack?valueMatch=7", "[HostAttributes]")
    assert (attribute["Hostname"], attribute["AttributeValue"]) == (replica.host, "7")


def _check_tags(watched_cluster: WatchedCluster, replica: MySQLServer) -> None:
    name, master = str(replica.key), str(watched_cluster.topology.master.key)
    assert get_details(watched_cluster, "tag/{one}?tag=role%3Dbackup", "Key") == key(replica)
    assert get_details(watched_cluster, "tag/{master}/role/main", "Key") == key(
        watched_cluster.topology.master
    )
    assert _run_client(watched_cluster, "tag", "-i", name, "-t", "new") == [name]
    assert get_bare(watched_cluster, "tags/{one}", "[str]") == ["new=", "role=backup"]
    assert _run_client(watched_cluster, "tags", "-i", name) == ["new=", "role=backup"]
    (line,) = (
        line
        for line in get_details(watched_cluster, "topology-tags/{cluster}", "str").splitlines()
        if name in line
    )
    assert line.endswith("] [new,role=backup]")
    assert get_bare(watched_cluster, "tag-value/{one}?tag=role", "str") == "backup"
    assert _run_client(watched_cluster, "tag-value", "-i", name, "-t", "role") == ["backup"]
    assert get_bare(watched_cluster, "tagged?tag=role,~new", "[Key]") == [
        key(watched_cluster.topology.master)
    ]
    assert _run_client(watched_cluster, "tagged", "-t", "role=backup") == [name]
    assert get_details(watched_cluster, "untag/{one}?tag=role=other", "[Key]") == []
    assert _run_client(watched_cluster, "untag", "-i", name, "-t", "role") == [name]
    assert get_details(watched_cluster, "untag/{one}/new", "[Key]") == [key(replica)]
    assert _run_client(watched_cluster, "untag-all", "-t", "role=main") == [master]
    assert get_details(watched_cluster, "untag-all?tag=role=main", "[Key]") == []
    assert get_bare(watched_cluster, "tagged?tag=role", "[Key]") == []


def _check_pools(watched_cluster: WatchedCluster, replica: MySQLServer) -> None:
    name, cluster, master = (
        str(replica.key),
        watched_cluster.node.api("clusters")[0],
        watched_cluster.topology.master,
    )
    both = sorted((str(master.key), name))
    assert (
        get_details(watched_cluster, f"submit-pool-instances/web?instances={','.join(both)}", "str") == "web"
    )
    pools = get(watched_cluster, "cluster-pool-instances/{cluster}").json["Details"]
    assert pools == {
        "web": [key(server) for server in sorted((master, replica), key=lambda member: member.key)]
    }
    for hint in ("{cluster}", f"{name}/web"):
        found = get_details(watched_cluster, f"heuristic-cluster-pool-instances/{hint}", "[Instance]")
        assert keys_of(found) == both
    assert get_details(watched_cluster, "heuristic-cluster-pool-lag/{cluster}/web", "uint") >= 0
    get_details(watched_cluster, "heuristic-cluster-pool-lag/{cluster}/nobody", "null", "ERROR")
    assert _run_client(watched_cluster, "submit-pool-instances", "-i", name, "-l", "web") == ["web"]
    arguments = ["which-heuristic-cluster-pool-instances", "-a", cluster]
    assert (
        _run_client(watched_cluster, *arguments)
        == _run_client(watched_cluster, *arguments, "-l", "web")
        == [name]
    )
    assert get_details(watched_cluster, "submit-pool-instances/web?instances=", "str") == "web"
    assert get(watched_cluster, "cluster-pool-instances/{cluster}").json["Details"] == {}


def check_registrations_reach_all_nodes(acting: Node, nodes: Sequence[Node], replica: MySQLServer) -> None:
    """Check that every node shows the registrations made on one node, and then their removal."""
    server, cluster, shown = f"{replica.host}/{replica.port}", acting.api("clusters")[0], {}
    acting.name_cluster(cluster, "shop")
    for path in (
        f"begin-downtime/{server}/me/disk/1h",
        f"begin-maintenance/{server}/me/disk",
        f"register-hostname-unresolve/{server}/vip",
        f"tag/{server}?tag=role=backup",
        f"submit-pool-instances/web?instances={replica.key}",
        f"host-attribute/{replica.host}/rack/7",
    ):
        acting.api(path)

    def shows(node: Node) -> list[Any]:
        instance = node.instances().get(str(replica.key), {})
        shown[node.port] = [
            instance.get("IsDowntimed"),
            instance.get("UnresolvedHostname"),
            [(entry["Key"], entry["Owner"]) for entry in node.api("maintenance")],
            [entry["ClusterAlias"] for entry in node.api("clusters-info")],
            node.api(f"tags/{server}"),
            node.api("tagged?tag=role"),
            node.api(f"cluster-pool-instances/{cluster}"),
            [entry["AttributeValue"] for entry in node.api("host-attribute/attr/rack")],
        ]
        return shown[node.port]

    name = key(replica)
    registered = [True, "vip", [(name, "me")], ["shop"], ["role=backup"], [name], {"web": [name]}, ["7"]]
    removed = [False, "", [], [cluster], [], [], {}, ["7"]]
    for node in nodes:
        wait_until(lambda node=node: shows(node) == registered, _EXPIRED_SECONDS, lambda: shown)
    for path in (
        f"end-downtime/{server}",
        f"end-maintenance/{server}",
        f"deregister-hostname-unresolve/{server}",
        f"set-cluster-alias/{cluster}?alias=",
        "untag-all?tag=role=backup",
        "submit-pool-instances/web?instances=",
    ):
        acting.api(path)
    for node in nodes:
        wait_until(lambda node=node: shows(node) == removed, _EXPIRED_SECONDS, lambda: shown)
