"""A real node with MariaDB servers: discovery, the API, and a failover under load."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from pathlib import Path

import pymysql
import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.integration.api.registrations import what_is_registered
from tests.support.mysql.servers import connect, wait_until
from tests.support.nodes.live_client import wrong_of_readers, wrong_of_refused
from tests.support.nodes.live_routes import misfits_of_group
from tests.support.nodes.node import Watched, key_of, orchestray, watching
from tests.support.outside.orchestrator_routes import ROUTES

pytestmark = [pytest.mark.long, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def watched(mariadbd: Mysqld) -> Iterator[Watched]:
    spec = TopologySpec(semi_sync="lossless")
    with watching(mariadbd, spec, seed=lambda topology: topology.replicas[0]) as watched:
        yield watched


class Writer(threading.Thread):
    """A client that inserts rows until it fails. ``acknowledged`` lists the rows whose commit returned."""

    def __init__(self, topology: MySQLTopology) -> None:
        super().__init__(daemon=True)
        self._topology = topology
        self.acknowledged: list[int] = []

    def run(self) -> None:
        try:
            account = self._topology.accounts.application
            with connect(self._topology.master, account) as session, session.cursor() as cursor:
                for row in range(1, 1_000_000):
                    cursor.execute(f"INSERT INTO app.t VALUES ({row})")
                    self.acknowledged.append(row)
        except (pymysql.MySQLError, OSError):
            return  # the master is dead


def _writable(servers: tuple[MySQLServer, ...]) -> list[MySQLServer]:
    return [server for server in servers if server.variable("read_only") == "0"]


def test_all_servers_are_discovered_from_a_replica_and_shown_as_orchestrator_does(
    watched: Watched, tmp_path: Path
) -> None:
    topology = watched.topology
    watched.node.wait_settled(topology.master, topology.replicas)
    instances = watched.node.instances()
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
    status, body = watched.node.get("all-instances")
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
def test_every_orchestrator_route_responds_as_expected_on_mariadb(watched: Watched, group: str) -> None:
    wait_until(lambda: watched.node.leads, 60)
    assert misfits_of_group(watched, group) == []


def test_every_read_only_client_command_works_on_mariadb(watched: Watched) -> None:
    watched.node.wait_settled(watched.topology.master, watched.topology.replicas)
    assert wrong_of_readers(watched) == []
    assert wrong_of_refused(watched) == []


def test_registrations_work_on_mariadb(watched: Watched) -> None:
    what_is_registered(watched)


@pytest.fixture
def expendable(mariadbd: Mysqld) -> Iterator[Watched]:
    with watching(mariadbd, TopologySpec(semi_sync="lossless")) as watched:
        yield watched


def test_a_killed_master_is_replaced_without_losing_acknowledged_writes(expendable: Watched) -> None:
    node, topology = expendable.node, expendable.topology
    topology.master.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
    node.wait_settled(topology.master, topology.replicas)
    writer = Writer(topology)
    writer.start()
    wait_until(lambda: len(writer.acknowledged) > 200, 30)
    topology.master.kill()
    writer.join(20)
    acknowledged = set(writer.acknowledged)
    (promoted,) = wait_until(lambda: _writable(topology.replicas), 60, lambda: node.said)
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
    wait_until(lambda: topology.master.variable("read_only") == "1", 30, lambda: node.said)
    node.wait_said(rf"{topology.master.key} is deposed and reachable again: it is now read-only")
    assert _writable(topology.servers) == [promoted]
