"""The web page's API on real servers streams failures as they happen, and follows a failover to its end."""

from __future__ import annotations

import json
import os
import signal
import urllib.error
import urllib.request
from typing import Any

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.hosts.promises import check_speed
from tests.support.nodes.event_stream import EventStream
from tests.support.nodes.node import Node, run_watched_cluster
from tests.support.waiting import wait_until


def post(node: Node, path: str, **headers: str) -> dict[str, Any]:
    """Send a POST request and return the JSON envelope, even for an error status."""
    request = urllib.request.Request(f"{node.url}/api/{path}", method="POST", headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=60) as reply:
            found = json.loads(reply.read())
    except urllib.error.HTTPError as error:
        with error:
            found = json.loads(error.read())
    assert isinstance(found, dict)
    return found


def cluster_states(data: Any) -> list[str]:
    return [cluster["State"] for cluster in data["Clusters"]]


@pytest.mark.long
@pytest.mark.with_ray
def test_the_page_api_follows_a_replica_error_a_move_a_failover_and_a_gateway_restart(mysqld: Mysqld) -> None:
    spec = TopologySpec(replicas=3, below_last=1, semi_sync="lossless")
    with run_watched_cluster(mysqld, spec, DetectClusterAliasQuery="SELECT 'orders'") as watched:
        node, topology = watched.node, watched.topology
        node.wait_settled(topology.master, topology.replicas)
        stream = EventStream(node.port, "/api/v2/stream?cluster=orders")
        assert cluster_states(stream.wait("clusters", lambda data: data["IsComplete"])) == ["Healthy"]

        # a replica stops on an error
        leaf = topology.below[0]
        topology.master.execute("CREATE DATABASE shop", "CREATE TABLE shop.line_items (id INT PRIMARY KEY)")
        wait_until(lambda: leaf.query("SHOW TABLES IN shop"), 20)
        leaf.execute(
            "SET GLOBAL super_read_only = OFF",
            "SET sql_log_bin = 0",
            "INSERT INTO shop.line_items VALUES (7)",
        )
        topology.master.execute("INSERT INTO shop.line_items VALUES (7)")
        broken = stream.wait("clusters", lambda data: "Degraded" in cluster_states(data))
        assert ": duplicate key in line_items" in broken["Clusters"][0]["Sentence"]

        leaf.execute("SET sql_log_bin = 0", "DELETE FROM shop.line_items", "START REPLICA")
        wait_until(lambda: cluster_states(stream.of("clusters")[-1]) == ["Healthy"], 30)

        # a move with its plan; a request without the page's header is refused
        moved, target = leaf.key, topology.replicas[0].key
        path = f"relocate/{moved.hostname}/{moved.port}/{target.hostname}/{target.port}"
        assert post(node, path)["Message"].startswith("Unauthorized")
        plan = post(node, f"{path}?dry-run=true", **{"X-Orchestray": "page"})["Details"]
        done = post(node, f"{path}?plan={plan['Id']}", **{"X-Orchestray": "page"})
        assert done["Code"] == "OK", done
        stale = post(node, f"{path}?plan={plan['Id']}x", **{"X-Orchestray": "page"})
        assert stale["Message"].startswith("the topology has changed"), stale

        # the master dies
        topology.master.kill()
        recovered = stream.wait("clusters", lambda data: "Recovered" in cluster_states(data))
        uid = recovered["Clusters"][0]["RecoveryUID"]
        ended = stream.wait(
            "recovery", lambda data: data["UID"] == uid and data["Timeline"]["State"] == "done"
        )
        assert ended["Timeline"]["Lost"] == "None"
        timeline = node.api(f"v2/recoveries/{uid}")["Timeline"]
        assert {"Freeze", "Rank", "Open"} <= {step["Phase"] for step in timeline["Steps"]}
        assert timeline["NoWritesMs"] > 0
        check_speed(timeline["NoWritesMs"] / 1000, 10)
        (listed,) = (
            recovery for recovery in node.api("v2/recoveries")["Recoveries"] if recovery["UID"] == uid
        )
        assert (listed["NoWritesMs"], listed["Acknowledgement"]) == (timeline["NoWritesMs"], None)

        # the gateway is restarted: the page reads everything again
        os.kill(node.actor("gateway").pid, signal.SIGKILL)
        wait_until(lambda: stream.has_ended, 10)
        stream.close()

        def reconnect() -> EventStream | None:
            try:
                return EventStream(node.port, headers={"Last-Event-ID": stream.last_id})
            except OSError:
                return None

        second = wait_until(reconnect, 30)
        # So soon after the failover, the complete list may still show a passing finding.
        second.wait("clusters", lambda data: "Recovered" in cluster_states(data))
        first = second.of("clusters")[0]
        assert first["IsComplete"] and len(first["Clusters"]) == 1
        assert second.events[0][0] == "reset"
        second.close()
