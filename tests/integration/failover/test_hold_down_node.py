"""A real node: the hold-down, locations detected by queries, and reloading the configuration."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.hosts.promises import check_speed
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.node import WatchedCluster, key_of, run_watched_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long
HOLD_SECONDS = 5


@pytest.fixture
def watched_cluster(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """The master and the last replica are in data center ``b1``, the first replica in ``b0``."""
    with run_watched_cluster(
        mysqld,
        TopologySpec(replicas=2),
        RecoverMasterClusterFilters=["no-such-cluster"],
        FailureHoldDownMilliseconds=HOLD_SECONDS * 1000,
        PreventCrossDataCenterMasterFailover=True,
        DetectRegionQuery="SELECT no_such_column",
        RegionPattern=r"^(\d+)",
        ReplicationLagQuery="SELECT 7.9",
        RestartLeaderAfterSeconds=60,
    ) as watched_cluster:
        watched_cluster.node.configure(
            DetectDataCenterQuery=f"SELECT IF(@@port = {_remote_replica(watched_cluster).port}, 'b0', 'b1')"
        )
        watched_cluster.node.api("reload-configuration")
        watched_cluster.node.wait_settled(watched_cluster.topology.master, watched_cluster.topology.replicas)
        yield watched_cluster


def _remote_replica(watched_cluster: WatchedCluster) -> MySQLServer:
    return watched_cluster.topology.replicas[0]


def _location(watched_cluster: WatchedCluster, server: Any) -> dict[str, Any]:
    instance = watched_cluster.node.instances().get(str(server.key), {})
    return {name: instance.get(name) for name in ("DataCenter", "Region", "PhysicalEnvironment")}


def test_queries_and_patterns_determine_server_location_and_lag(watched_cluster: WatchedCluster) -> None:
    for server in watched_cluster.topology.servers:
        wanted = {
            "DataCenter": "b0" if server is _remote_replica(watched_cluster) else "b1",
            "Region": "127",  # the query fails, so the pattern's value is used
            "PhysicalEnvironment": "",
        }
        wait_until(
            lambda server=server, wanted=wanted: _location(watched_cluster, server) == wanted, 20, str(wanted)
        )
    replica = watched_cluster.topology.replicas[0]

    def lag() -> object:
        return watched_cluster.node.instances()[str(replica.key)]["ReplicationLagSeconds"]

    wait_until(lambda: lag() == {"Int64": 7, "Valid": True}, 20, lag)


def test_a_master_that_restarts_within_the_hold_down_stays_the_master(
    watched_cluster: WatchedCluster,
) -> None:
    node, topology = watched_cluster.node, watched_cluster.topology
    # The hold-down outlasts the slowest restart, and is shortened once the master is back.
    node.configure(RecoverMasterClusterFilters=["*"], FailureHoldDownMilliseconds=600_000)
    node.api("reload-configuration")
    killed = time.monotonic()
    topology.master.kill()
    found = "DeadMaster: " + str(topology.master.key)
    wait_until(lambda: found in node.log_text, 10, lambda: node.log_text)
    topology.master.start()
    for server in topology.replicas:  # they retry only once a minute
        server.execute("STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
    node.wait_settled(topology.master, topology.replicas, 60)
    node.configure(FailureHoldDownMilliseconds=HOLD_SECONDS * 1000)
    node.api("reload-configuration")
    until = max(killed + HOLD_SECONDS, time.monotonic()) + 2
    wait_until(lambda: time.monotonic() > until, 20)
    assert ": recovering" not in node.log_text
    assert node.api("audit-recovery") == []
    assert topology.master.variable("read_only") == "0"


def test_a_master_that_stays_dead_is_failed_over_when_the_hold_down_is_over(
    watched_cluster: WatchedCluster,
) -> None:
    """The replica in the master's data center is promoted, although the remote one is preferred."""
    node, topology = watched_cluster.node, watched_cluster.topology
    node.configure(RecoverMasterClusterFilters=["*"])
    node.api("reload-configuration")
    far = _remote_replica(watched_cluster)
    (near,) = (replica for replica in topology.replicas if replica is not far)
    node.api(f"register-candidate/{far.host}/{far.port}/prefer")
    killed = time.monotonic()
    topology.master.kill()
    wait_until(lambda: near.variable("read_only") == "0", 60, lambda: node.log_text)
    took = time.monotonic() - killed
    assert took >= HOLD_SECONDS, node.log_text
    check_speed(took, 2 * HOLD_SECONDS, lambda: node.log_text)
    (recovery,) = wait_until(
        lambda: [entry for entry in node.api("audit-recovery") if entry["IsSuccessful"]], 20
    )
    assert key_of(recovery["SuccessorKey"]) == str(near.key)
    said = " ".join(step["Message"] for step in node.api(f"audit-recovery-steps/{recovery['UID']}"))
    assert f"candidate {far.key} may not be promoted: PreventCrossDataCenterMasterFailover" in said
    wait_until(lambda: replicates_from(far, near), 20)
    assert far.variable("read_only") == "1"
    wait_until(lambda: str(topology.master.key) in str(node.try_api("downtimed")), 20)
