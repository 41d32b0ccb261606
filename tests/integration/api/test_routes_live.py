"""The API of a live node with healthy real servers, compared with orchestrator's.

The other tests that share this node leave it unchanged.
"""

from __future__ import annotations

import gzip
import json

import pytest

from services.sandbox.server import MySQLServer
from tests.integration.api.registrations import check_all_registrations
from tests.support.nodes.live_routes import (
    JSON,
    NOT_FOUND,
    TEXT,
    Reply,
    assert_refused,
    get,
    get_bare,
    get_details,
    group_mismatches,
    key,
    run_client,
    sorted_keys,
)  # fmt: skip
from tests.support.nodes.node import WatchedCluster, key_of, keys_of
from tests.support.outside.orchestrator_routes import REFUSED, ROUTES, counts
from tests.support.outside.orchestrator_shapes import field_names
from tests.support.waiting import wait_until

# HTTP transport


def test_json_replies_are_compact_and_escape_html_characters(settled_cluster: WatchedCluster) -> None:
    """There is no trailing newline. A route also accepts a trailing slash and HEAD."""
    reply = get(settled_cluster, "clusters-info")
    assert reply.type == JSON
    assert reply.body == json.dumps(reply.json, separators=(",", ":"), ensure_ascii=False).encode()
    assert get(settled_cluster, "clusters-info/").body == reply.body
    reply = get(settled_cluster, "instance/<&>/1")
    assert rb"\u003c\u0026\u003e" in reply.body
    for word in (b"<", b">", b"&"):
        assert word not in reply.body
    head = Reply(settled_cluster.node, "/api/clusters-info", "HEAD")
    assert (head.status, head.type, head.body) == (200, JSON, b"")


def test_replies_are_compressed_only_if_the_client_accepts_gzip(settled_cluster: WatchedCluster) -> None:
    plain, packed = (
        get(settled_cluster, "all-instances"),
        get(settled_cluster, "all-instances", accept_encoding="gzip"),
    )
    assert "content-encoding" not in plain.headers
    assert packed.headers["content-encoding"] == "gzip"
    assert keys_of(json.loads(gzip.decompress(packed.body))) == keys_of(plain.json)


@pytest.mark.parametrize(
    ("method", "target"),
    [
        ("GET", "/api/no-such-route"), ("GET", "/api"), ("GET", "/api/instance/a"), ("GET", "/api/cluster"),
        ("GET", "/api/instance/a/1/2"), ("GET", "/api/clusters/x"), ("GET", "/api//clusters"),
        ("GET", "/api/cluster/a%2Fb/c"), ("GET", "/api/instance/a%23b/1"), ("GET", "/api/instance/a%3Fb/1"),
        ("GET", "/api/instance//3306"), ("GET", "/api/cluster/" + 100 * "a/"), ("GET", "/metrics-of-nobody"),
        ("GET", "/api/audit-recovery-steps"), ("GET", "/api/register-candidate/a/1"), ("HEAD", "/api"),
        ("GET", "/api/topology/a/1/2"), ("GET", "/api/ack-recovery"), ("GET", "/api/recover/a/1/b"),
        ("POST", "/api/clusters"), ("PUT", "/api/clusters"), ("DELETE", "/api/forget/a/1"),
        ("PATCH", "/api/clusters"), ("OPTIONS", "/api/clusters"), ("POST", "/api/no-such-route"),
    ],
)  # fmt: skip
def test_an_unknown_route_or_method_returns_404(
    settled_cluster: WatchedCluster, method: str, target: str
) -> None:
    reply = Reply(settled_cluster.node, target, method)
    assert (reply.status, reply.type) == (404, TEXT)
    assert reply.body == (b"" if method == "HEAD" else NOT_FOUND)


def test_the_root_redirects_to_the_web_page(settled_cluster: WatchedCluster) -> None:
    """orchestrator-client first sends HEAD to its endpoint, and continues on any status but 401."""
    assert Reply(settled_cluster.node, "/", "HEAD").status == 302
    root = Reply(settled_cluster.node, "/")
    assert (root.status, root.headers["location"]) == (302, "/web/clusters")
    assert Reply(settled_cluster.node, "/web/").headers["location"] == "/web/clusters"


# Instances and clusters

MEMBERS = ["all-instances", "cluster/{cluster}", "cluster/alias/{cluster}", "cluster/instance/{leaf}"]


@pytest.mark.parametrize("path", [*MEMBERS, "search?s=", "search/127.0.0"])
def test_instance_lists_have_every_server_in_the_expected_order(
    settled_cluster: WatchedCluster, path: str
) -> None:
    found = get_bare(settled_cluster, path, "[Instance]")
    assert sorted(keys_of(found)) == sorted_keys(settled_cluster.topology.servers)
    for instance in found:
        assert list(instance) == field_names("Instance")
    if path in MEMBERS:
        assert keys_of(found) == sorted_keys(settled_cluster.topology.servers), "by host, then port"
    else:
        assert [instance["ReplicationDepth"] for instance in found] == [0, 1, 1, 2]
        assert keys_of(found)[1] == str(settled_cluster.topology.replicas[1].key), "more replicas, earlier"


@pytest.mark.parametrize("hint", ["{cluster}", "{alone}", "{other}"])
def test_a_cluster_is_found_by_its_name_or_a_member(settled_cluster: WatchedCluster, hint: str) -> None:
    leaf = settled_cluster.topology.below[0]
    path = "cluster/" + hint.replace("{alone}", str(leaf.key)).replace("{other}", f"0.0.1:{leaf.port}")
    assert len(get_bare(settled_cluster, path, "[Instance]")) == 4


def test_instance_fields_match_the_real_servers(settled_cluster: WatchedCluster) -> None:
    """This covers both the stored instance and a freshly probed one."""
    master, (first, second), leaf = (
        settled_cluster.topology.master,
        settled_cluster.topology.replicas,
        settled_cluster.topology.below[0],
    )
    top = get_bare(settled_cluster, "instance/{master}", "Instance")
    assert top["Key"] == key(master)
    assert top["MasterKey"] == {"Hostname": "", "Port": 0}
    assert (
        top["SlaveHosts"]
        == top["Replicas"]
        == sorted((key(first), key(second)), key=lambda replica_key: replica_key["Port"])
    )
    assert (top["ReplicationSQLThreadState"], top["ReplicationIOThreadState"]) == (-1, -1)
    assert top["SecondsBehindMaster"] == {"Int64": 0, "Valid": False}
    assert (top["Version"], top["FlavorName"]) == (master.variable("version"), "MySQL")
    assert (top["ServerUUID"], top["ReadOnly"]) == (master.variable("server_uuid"), False)
    assert top["SemiSyncMasterEnabled"] and top["SemiSyncMasterClients"] == 2
    assert top["Problems"] == []
    below = get_bare(settled_cluster, "instance/{leaf}/", "Instance")
    assert below["MasterKey"] == key(second)
    assert below["ReplicationDepth"] == 2
    assert below["LastSQLError"] == below["LastIOError"] == ""
    assert below["SecondsSinceLastSeen"]["Valid"]
    for twins in (
        "Slave_IO_Running ReplicationIOThreadRuning",
        "Slave_SQL_Running ReplicationSQLThreadRuning",
    ):
        assert [below[name] for name in twins.split()] == [True, True]
    uuids = [server.variable("server_uuid") for server in (master, second, leaf)]
    assert below["AncestryUUID"] == ",".join(uuids)
    assert keys_of(get_bare(settled_cluster, "instance-replicas/{master}", "[Instance]")) == sorted_keys(
        (first, second)
    )
    assert get_bare(settled_cluster, "instance-replicas/{leaf}", "[Instance]") == []
    probed = get_details(settled_cluster, "discover/{leaf}", "Instance")
    assert probed["Key"] == key(leaf)
    assert get_details(settled_cluster, "async-discover/{leaf}", "null") is None
    assert get_details(settled_cluster, "refresh/{leaf}", "Key") == key(leaf)
    assert get_details(settled_cluster, "resolve/{leaf}", "Key") == key(leaf)


def test_cluster_routes_describe_the_healthy_cluster(settled_cluster: WatchedCluster) -> None:
    name = str(settled_cluster.topology.master.key)
    assert get_bare(settled_cluster, "clusters", "[str]") == [name]
    (info,) = get_bare(settled_cluster, "clusters-info", "[ClusterInfo]")
    assert (info["ClusterName"], info["ClusterAlias"], info["CountInstances"]) == (name, name, 4)
    assert (info["HasAutomatedMasterRecovery"], info["HasAutomatedIntermediateMasterRecovery"]) == (
        True,
        False,
    )
    for path in ("cluster-info/{cluster}", "cluster-info/alias/{cluster}", f"cluster-info/{name}"):
        assert get_bare(settled_cluster, path, "ClusterInfo") == info
    assert keys_of(get_bare(settled_cluster, "masters", "[Instance]")) == [name]
    for hint in ("{cluster}", str(settled_cluster.topology.below[0].key)):
        assert key_of(get_bare(settled_cluster, f"master/{hint}", "Instance")["Key"]) == name
    for path in (
        "problems",
        "problems/{cluster}",
        "downtimed",
        "downtimed/{cluster}",
        "search/nothing-like-it",
    ):
        assert get_bare(settled_cluster, path, "[Instance]") == []


def expected_topology_lines(watched_cluster: WatchedCluster) -> list[tuple[str, list[str]]]:
    """Return the name and the six tokens expected on each topology line, read from the servers."""
    master, (first, second), leaf = (
        watched_cluster.topology.master,
        watched_cluster.topology.replicas,
        watched_cluster.topology.below[0],
    )
    version = master.variable("version")

    def line(prefix: str, server: MySQLServer, mode: str, extra: str) -> tuple[str, list[str]]:
        tokens = ["0s", "ok", version, mode, "ROW", f">>,GTID{extra}"]
        return f"{prefix}{server.key}", tokens

    def semi(server: MySQLServer) -> str:
        return ",semi:replica" if server.status("Rpl_semi_sync_replica_status") == "ON" else ""

    branches = {first: [line("+ ", first, "ro", semi(first))]}
    branches[second] = [line("+ ", second, "ro", semi(second)), line("  + ", leaf, "ro", semi(leaf))]
    lines = [line("", master, "rw", ",semi:master")]
    for replica in sorted(branches, key=lambda server: server.key):
        lines += branches[replica]
    return lines


def test_topology_text_and_table_match_exactly(settled_cluster: WatchedCluster) -> None:
    """The comparison covers the prefix, order, tokens and padding of both forms."""
    lines = expected_topology_lines(settled_cluster)
    widest = max(len(name) for name, _ in lines)
    tree = "\n".join(f"{name:{widest}} [{','.join(tokens)}]" for name, tokens in lines)
    for path in ("topology/{cluster}", "topology/{leaf}", "topology/{cluster}/"):
        assert get_details(settled_cluster, path, "str") == tree
    rows = [[name, *tokens] for name, tokens in lines]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    table = "\n".join(
        "|".join(f"{cell:{'>' if at == 1 else '<'}{widths[at]}}" for at, cell in enumerate(row))
        for row in rows
    )
    for path in ("topology-tabulated/{cluster}", "topology-tabulated/{leaf}"):
        assert get_details(settled_cluster, path, "str") == table
    for command, text in (("topology", tree), ("topology-tabulated", table)):
        for hint in (
            ["-a", settled_cluster.node.api("clusters")[0]],
            ["-i", str(settled_cluster.topology.below[0].key)],
        ):
            assert run_client(settled_cluster, command, *hint) == (0, text.splitlines(), "")


# The node itself


def test_health_and_status_report_the_node_as_active(settled_cluster: WatchedCluster) -> None:
    wait_until(lambda: settled_cluster.node.leads, 30)
    health = get_details(settled_cluster, "health", "HealthStatus")
    status = get_details(settled_cluster, "status", "HealthStatus")
    assert health["Healthy"] and health["IsActiveNode"]
    assert health["ActiveNode"]["Token"] == health["Token"] == status["Token"]
    assert [node["Hostname"] for node in health["AvailableNodes"]] == [health["Hostname"]]
    assert health["ActiveNode"]["DBBackend"] == str(settled_cluster.node.database)


def test_check_routes_reply_ok_raft_routes_fail_and_headers_hide_secrets(
    settled_cluster: WatchedCluster,
) -> None:
    wait_until(lambda: settled_cluster.node.leads, 30)
    ok = ("lb-check", "_ping", "leader-check", "leader-check/503", "leader-check/abc", "routed-leader-check")
    for path in ok:
        wait_until(lambda: settled_cluster.node.leads, 30)
        reply = get(settled_cluster, path)
        assert (reply.status, reply.type, reply.body) == (200, JSON, b'"OK"')
        assert Reply(settled_cluster.node, f"/api/{path}", "HEAD").status == 200
    for route in ("raft-state", "raft-leader", "raft-peers", "raft-health", "raft-status", "raft-snapshot"):
        assert_refused(settled_cluster, route, f"{route}: not running with raft setup")
    shown = get(settled_cluster, "headers", x_Test="a", Authorization="Basic c2VjcmV0").json
    assert shown["X-Test"] == ["a"]
    assert shown["Authorization"] == ["***"], "no secret is shown"


def test_reload_configuration_applies_a_valid_file_and_rejects_an_invalid_one(
    settled_cluster: WatchedCluster,
) -> None:
    """A reload is all or nothing, and its error names the key and the value."""
    assert get_details(settled_cluster, "reload-configuration", "empty") == ""
    extra = settled_cluster.node.folder / "extra.json"
    extra.write_text('{"RecoveryIgnoreHostnameFilters": ["nobody"]}')
    assert get_details(settled_cluster, f"reload-configuration?config={extra}", "str") == str(extra)
    filters = get_details(settled_cluster, "automated-recovery-filters", "Filters")
    assert filters["RecoveryIgnoreHostnameFilters"] == ["nobody"]
    extra.write_text('{"InstancePollSeconds": "often"}')
    assert_refused(
        settled_cluster, f"reload-configuration?config={extra}", 'InstancePollSeconds: "often" is a string'
    )
    assert_refused(settled_cluster, "reload-configuration?config=/no/such/file", "/no/such/file")
    extra.write_text("{}")  # the node rereads this file on every later reload
    get_details(settled_cluster, "reload-configuration", "empty")
    assert (
        get_details(settled_cluster, "automated-recovery-filters", "Filters")["RecoveryIgnoreHostnameFilters"]
        == []
    )


# Registrations, and all of orchestrator's routes


@pytest.mark.long
def test_every_registration_route_and_command_works(settled_cluster: WatchedCluster) -> None:
    """test_mariadb_node runs the same checks on MariaDB."""
    check_all_registrations(settled_cluster)


@pytest.mark.parametrize("group", dict.fromkeys(route.group for route in ROUTES))
def test_every_orchestrator_route_replies_in_orchestrators_format(
    settled_cluster: WatchedCluster, group: str
) -> None:
    """The status, envelope and shape are checked, also against the OpenAPI document."""
    wait_until(lambda: settled_cluster.node.leads, 60)
    assert group_mismatches(settled_cluster, group) == []


def test_the_number_of_supported_orchestrator_routes_does_not_drop(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The counts are also printed for the test log."""
    with capsys.disabled():
        print("", *counts(), sep="\n")
    assert sum(route.state != REFUSED for route in ROUTES) >= 210
