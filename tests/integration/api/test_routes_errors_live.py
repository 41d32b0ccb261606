"""Invalid requests to a live node: the reply is an error with the reason, or an empty list."""

from __future__ import annotations

import json
import re
from contextlib import suppress

import pytest

from tests.support.nodes.live_routes import (
    Reply,
    assert_refused,
    get,
    get_bare,
    get_details,
    run_client,
    sorted_keys,
)  # fmt: skip
from tests.support.nodes.node import WatchedCluster
from tests.support.waiting import wait_until

# Invalid requests

_LONG = "x" * 3000
_DIGITS = "9" * 6000


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("instance/{nobody}", "Cannot read instance: 127.0.0.1:1"),
        ("instance/no.such.host/3306", "Cannot read instance: no.such.host:3306"),
        *((f"instance/127.0.0.1/{port}", f"Invalid port: {port}") for port in ("0", "65536", "70000", "x")),
        (f"instance/127.0.0.1/{_DIGITS}", "Invalid port"),
        ("instance-replicas/127.0.0.1/0", "Invalid port"),
        (f"instance/{_LONG}/3306", "Cannot read instance"),
        ("instance/a%00b/3306", "Cannot read instance"),
        ("instance/%FF%FE/3306", "Cannot read instance"),
        *(
            (f"{route}/no-such-cluster", "Unable to determine cluster name by hint: no-such-cluster")
            for route in (
                "cluster", "cluster-info", "master", "topology", "topology-tabulated", "downtimed",
                "forget-cluster",
            )
        ),
        ("cluster/alias/nobody", "No cluster has the alias nobody"),
        ("cluster-info/alias/nobody", "No cluster has the alias nobody"),
        ("ack-recovery/cluster/alias/nobody?comment=x", "No cluster has the alias nobody"),
        ("cluster/instance/{nobody}", "Unable to determine cluster name by hint: 127.0.0.1:1"),
        ("topology/{nobody}", "Unable to determine cluster name by hint: 127.0.0.1:1"),
        ("topology-tabulated/{nobody}", "Unable to determine cluster name by hint: 127.0.0.1:1"),
        (f"cluster/127.0.0.1:{_DIGITS}", "Unable to determine cluster name by hint"),
        ("cluster/:3306", "Unable to determine cluster name by hint"),
        ("cluster/127.0.0.1:0", "Unable to determine cluster name by hint"),
        ("cluster/%20", "Unable to determine cluster name by hint"),
        ("discover/127.0.0.1/0", "Invalid port: 0"),
        ("async-discover/127.0.0.1/70000", "Invalid port: 70000"),
        ("forget/127.0.0.1/x", "Invalid port: x"),
        ("forget/{nobody}", "127.0.0.1:1"),
        ("refresh/{nobody}", "127.0.0.1:1"),
        ("register-candidate/{leaf}/must", "must is unsupported"),
        ("register-candidate/{leaf}/perfer", "Invalid CandidatePromotionRule: perfer"),
        ("register-candidate/127.0.0.1/0/prefer", "Invalid port: 0"),
        ("recover/127.0.0.1/0", "Invalid port: 0"),
        ("recover/{leaf}/127.0.0.1/70000", "Invalid port: 70000"),
        ("recover-lite/127.0.0.1/x", "Invalid port: x"),
        ("ack-all-recoveries", "No acknowledge comment given"),
        ("ack-all-recoveries?comment=%20", "No acknowledge comment given"),
        ("ack-all-recoveries?coment=typo", "No acknowledge comment given"),
        ("ack-recovery/1", "No acknowledge comment given"),
        ("ack-recovery/uid/1", "No acknowledge comment given"),
        ("ack-recovery/cluster/{cluster}", "No acknowledge comment given"),
        ("ack-recovery/instance/{leaf}?comment=", "No acknowledge comment given"),
        ("ack-recovery/x?comment=x", "Not a recovery id: x"),
        (f"ack-recovery/{_DIGITS}?comment=x", "Not a recovery id"),
        ("ack-recovery/cluster/nobody?comment=x", "Unable to determine cluster name by hint"),
        ("audit-recovery/id/x", "Not an id: x"),
        (f"audit-recovery/id/{_DIGITS}", "Not an id"),
        ("audit-failure-detection/id/-1", "Not an id: -1"),
        ("recently-active-instance-recovery/a/0", "Invalid port: 0"),
        ("replication-analysis/instance/a/0", "Invalid port: 0"),
        ("events?since=x", "since must be an event sequence number"),
        ("discover/x..y/3306", "no such host"),
        ("stop-replica/{master}", "it is not a replica"),
        ("stop-replica/{nobody}", "127.0.0.1:1"),
        ("set-writeable/127.0.0.1/0", "Invalid port: 0"),
        ("relocate/{leaf}/{leaf}", "or one of its replicas"),
        ("relocate/{two}/{leaf}", "or one of its replicas"),
        ("relocate/{leaf}/{nobody}", "Cannot read instance: 127.0.0.1:1"),
        ("relocate-replicas/{two}/{master}?pattern=(", "is not a regular expression"),
        ("move-up/{one}", "master is not a replica itself"),
        ("move-below/{leaf}/{one}", "instances are not siblings"),
        ("graceful-master-takeover/{cluster}", "name the one to promote"),
        ("graceful-master-takeover-auto/{cluster}/{leaf}", "must be directly replicating from the master"),
        ("graceful-master-takeover-auto/nobody", "Unable to determine cluster name by hint: nobody"),
        ("operations/nobody", "No operation has the uid nobody"),
        ("cancel-operation/nobody", "no running operation has the uid nobody"),
    ],
)  # fmt: skip
def test_an_invalid_request_returns_an_error_envelope_with_the_reason(
    settled_cluster: WatchedCluster, path: str, text: str
) -> None:
    assert_refused(settled_cluster, path, text)


@pytest.mark.parametrize(
    "path",
    [
        "recover/{nobody}", "recover/{master}", "recover/{leaf}/{two}", "recover-lite/{master}",
        "recover/a%00b/1",
    ],
)  # fmt: skip
def test_a_recovery_that_cannot_be_done_names_the_server(settled_cluster: WatchedCluster, path: str) -> None:
    """The error carries the key of the server concerned, and nothing changes."""
    get_details(settled_cluster, path, "Key", "ERROR")
    assert sorted(settled_cluster.node.instances()) == sorted_keys(settled_cluster.topology.servers)
    assert get_bare(settled_cluster, "audit-recovery", "[Recovery]") == []


@pytest.mark.parametrize(
    "server", ["{nobody}", f"{_LONG}/3306", "a%00b/3306", "%20/3306", "%FF/3306", "x..y/3306"]
)
def test_an_unreachable_server_is_not_added_by_discovery(
    settled_cluster: WatchedCluster, server: str
) -> None:
    """As in orchestrator, this also holds for asynchronous discovery: no cluster appears without a server."""
    since = max((event["Seq"] for event in settled_cluster.node.api("events")), default=0)
    get_details(settled_cluster, f"async-discover/{server}", "null")

    def rejections() -> list[str]:
        later = settled_cluster.node.api(f"events?since={since}")
        return [event["Message"] for event in later if event["Message"].startswith("not added: ")]

    wait_until(lambda: len(rejections()) == 1, 30, rejections)
    get_details(settled_cluster, f"discover/{server}", "null", "ERROR")
    assert sorted(settled_cluster.node.instances()) == sorted_keys(settled_cluster.topology.servers)


@pytest.mark.parametrize(
    ("path", "kind"),
    [
        ("resolve/{nobody}", "null"), ("resolve/a%00b/1", "null"), (f"resolve/{_LONG}/1", "null"),
        ("resolve/x..y/1", "null"),
    ],
)  # fmt: skip
def test_resolve_returns_an_error_for_an_invalid_or_unreachable_address(
    settled_cluster: WatchedCluster, path: str, kind: str
) -> None:
    get_details(settled_cluster, path, kind, "ERROR")


@pytest.mark.parametrize(
    ("path", "kind"),
    [
        *(
            (f"{route}{page}", "none")
            for route in ("audit-recovery", "audit-failure-detection")
            for page in (
                "", "/0", "/7", "/x", f"/{'9' * 18}", f"/{_DIGITS}", "/id/7", "/id/" + "9" * 18,
                "/alias/nobody", "/alias/nobody/1",
            )
        ),
        ("audit-recovery/uid/nobody", "none"), ("audit-recovery/cluster/nobody", "none"),
        ("audit-recovery/cluster/{cluster}/3", "none"), ("audit-recovery?unacknowledged=true", "none"),
        ("audit-recovery?unacknowledged=maybe&page=x", "none"), ("audit-recovery-steps/nobody", "none"),
        (f"audit-recovery-steps/{_LONG}", "none"), ("blocked-recoveries", "none"),
        ("blocked-recoveries/cluster/nobody", "none"), ("active-cluster-recovery/{cluster}", "none"),
        ("recently-active-cluster-recovery/nobody", "none"),
        ("recently-active-instance-recovery/{leaf}", "none"),
        ("instance-replicas/{nobody}", "none"),
    ],
)  # fmt: skip
def test_list_routes_return_an_empty_list_if_nothing_matches(
    settled_cluster: WatchedCluster, path: str, kind: str
) -> None:
    get_bare(settled_cluster, path, kind)


def test_very_long_paths_are_refused_and_the_node_keeps_serving(settled_cluster: WatchedCluster) -> None:
    """A path within the HTTP server's limit gets a normal reply. A longer one only fails its own request."""
    assert_refused(settled_cluster, "cluster/" + "a" * 30_000, "Unable to determine cluster name by hint")
    with suppress(ConnectionError):
        assert 400 <= Reply(settled_cluster.node, "/api/cluster/" + "a" * 1_000_000).status < 500
    assert get(settled_cluster, "lb-check").body == b'"OK"'


def test_the_client_prints_the_reason_for_an_error(settled_cluster: WatchedCluster) -> None:
    unknown_server = ["-i", "127.0.0.1:1"]
    status, lines, complaint = run_client(settled_cluster, "which-master", *unknown_server)
    assert (status, lines, complaint) == (1, [], "Cannot read instance: 127.0.0.1:1\n")
    status, lines, complaint = run_client(settled_cluster, "recover", *unknown_server)
    assert (status, lines) == (1, ['{ "Hostname": "127.0.0.1", "Port": 1 }'])
    assert complaint.startswith("Recovery not attempted")
    for arguments in (
        ["forget", *unknown_server],
        ["discover", *unknown_server],
        ["topology", *unknown_server],
    ):
        status, lines, complaint = run_client(settled_cluster, *arguments)
        assert status == 1
        assert complaint.count("\n") == 1
    status, lines, complaint = run_client(settled_cluster, "api", "-P", "instance/127.0.0.1/0")
    assert (status, complaint) == (1, "")
    assert json.loads(lines[0]) == {"Code": "ERROR", "Message": "Invalid port: 0", "Details": None}
    for arguments, complaint in (
        (["discover"], "instance must be provided"),
        (["ack-all-recoveries"], "reason must be provided"),
        (["api"], "path must be provided"),
        (["no-such"], "Unsupported command no-such"),
    ):
        status, lines, stderr = run_client(settled_cluster, *arguments)
        assert (status, lines) == (1, [])
        assert re.fullmatch(rf"\S+\[\d+\]: {re.escape(complaint)}\n", stderr)
