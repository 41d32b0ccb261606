"""A real node with MariaDB servers: discovery, the API, and a failover under load."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.integration.api.registrations import check_all_registrations
from tests.support.mysql.writing_client import MasterWriter
from tests.support.nodes.live_client import read_command_mismatches, refusal_mismatches
from tests.support.nodes.live_routes import group_mismatches
from tests.support.nodes.node import WatchedCluster, key_of, orchestray, run_watched_cluster
from tests.support.outside.orchestrator_routes import ROUTES
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def watched_cluster(mariadbd: Mysqld) -> Iterator[WatchedCluster]:
    spec = TopologySpec(semi_sync="lossless")
    with run_watched_cluster(mariadbd, spec, seed=lambda topology: topology.replicas[0]) as watched_cluster:
        yield watched_cluster


def _writable(servers: tuple[MySQLServer, ...]) -> list[MySQLServer]:
    return [server for server in servers if server.variable("read_only") == "0"]


def test_all_servers_are_discovered_from_a_replica_and_shown_as_orchestrator_does(
    watched_cluster: WatchedCluster, tmp_path: Path
) -> None:
    topology = watched_cluster.topology
    watched_cluster.node.wait_settled(topology.master, topology.replicas)
    instances = watched_cluster.node.instances()
    assert set(instances) == {str(server.key) for server in topology.servers}
    for server in topology.replicas:
        instance = instances[str(server.key)]
        assert (instance["FlavorName"], instance["UsingMariaDBGTID"], instance["UsingOracleGTID"]) == (
            "MariaDB",
            True,
            False,
        )
        assert (instance["GTIDMode"], instance["ExecutedGtidSet"], instance["ServerUUID"]) == ("", "", "")
        assert (
            instance["MasterUUID"],
            instance["SupportsOracleGTID"],
            instance["SlaveLagSeconds"]["Int64"],
        ) == (
            "No",
            False,
            0,
        )
        assert (instance["SemiSyncReplicaEnabled"], instance["SemiSyncReplicaStatus"]) == (True, True)
    master = instances[str(topology.master.key)]
    assert (master["SemiSyncMasterEnabled"], master["SemiSyncMasterWaitForReplicaCount"]) == (True, 0)

    file = tmp_path / "instances.json"
    status, body = watched_cluster.node.get("all-instances")
    assert status == 200
    dead = [
        {**instance, "IsLastCheckValid": False, "LastCheckOutcome": "refused"}
        if key_of(instance["Key"]) == str(topology.master.key)
        else {
            **instance,
            "ReplicationIOThreadState": 2, "ReplicationIOThreadRuning": False, "Slave_IO_Running": False,
            "LastIOError": '"error reconnecting to master \'repl@127.0.0.1\' - retry-time: 1"',
        }
        for instance in body
    ]  # fmt: skip
    file.write_text(json.dumps(dead))
    analysed = orchestray("analyze", str(file))
    assert "DeadMaster" in analysed.stdout, analysed.stdout + analysed.stderr


@pytest.mark.parametrize("group", dict.fromkeys(route.group for route in ROUTES))
def test_every_orchestrator_route_responds_as_expected_on_mariadb(
    watched_cluster: WatchedCluster, group: str
) -> None:
    wait_until(lambda: watched_cluster.node.leads, 60)
    assert group_mismatches(watched_cluster, group) == []


def test_every_read_only_client_command_works_on_mariadb(watched_cluster: WatchedCluster) -> None:
    watched_cluster.node.wait_settled(watched_cluster.topology.master, watched_cluster.topology.replicas)
    assert read_command_mismatches(watched_cluster) == []
    assert refusal_mismatches(watched_cluster) == []


def test_registrations_work_on_mariadb(watched_cluster: WatchedCluster) -> None:
    check_all_registrations(watched_cluster)


@pytest.fixture
def expendable(mariadbd: Mysqld) -> Iterator[WatchedCluster]:
    with run_watched_cluster(mariadbd, TopologySpec(semi_sync="lossless")) as watched_cluster:
        yield watched_cluster


def test_a_killed_master_is_replaced_without_losing_acknowledged_writes(expendable: WatchedCluster) -> None:
    node, topology = expendable.node, expendable.topology
    topology.master.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
    node.wait_settled(topology.master, topology.replicas)
    writer = MasterWriter(topology)
    writer.start()
    wait_until(lambda: len(writer.acknowledged) > 200, 30)
    topology.master.kill()
    writer.join(20)
    acknowledged = set(writer.acknowledged)
    (promoted,) = wait_until(lambda: _writable(topology.replicas), 60, lambda: node.log_text)
    others = [server for server in topology.replicas if server is not promoted]
    node.wait_settled(promoted, others)
    promoted.execute("INSERT INTO app.t VALUES (0)")  # waits for an acknowledgement
    for server in (promoted, *others):
        wait_until(lambda server=server: server.query("SELECT 1 AS one FROM app.t WHERE id = 0"))
        rows = {row["id"] for row in server.query("SELECT id FROM app.t")}
        assert acknowledged <= rows, f"{len(acknowledged - rows)} are missing on {server}"
    assert promoted.variable("rpl_semi_sync_master_enabled") == "1"
    assert promoted.variable("rpl_semi_sync_master_wait_point") == "AFTER_SYNC"
    recovery = node.api("audit-recovery")[0]
    assert (recovery["IsSuccessful"], recovery["LostReplicas"]) == (True, [])
    assert key_of(recovery["SuccessorKey"]) == str(promoted.key)

    topology.master.start()  # it is configured to start writable
    wait_until(lambda: topology.master.variable("read_only") == "1", 30, lambda: node.log_text)
    node.wait_for_log(rf"{topology.master.key} is deposed and reachable again: it is now read-only")
    assert _writable(topology.servers) == [promoted]
