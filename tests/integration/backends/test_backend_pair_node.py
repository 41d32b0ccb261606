"""Two nodes on an active-active MariaDB pair behind HAProxy, set up as documented, survive the loss of the
database in use.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.backends.pairs import Pair
from tests.support.folders import short_directory
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.nodes.node import Node, key_of, keys_of, settings_of
from tests.support.outside.documented_haproxy import HAProxy
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

PROPAGATION_SECONDS = 20
FAILOVER_SECONDS = 40
"""HAProxy's checks, the lease and the polls of the lease, plus a margin for a busy machine."""


_EMPTIED_TABLES = ("known_instances", "clusters", "deposed_masters", "nodes", "shared_secrets")


@dataclass
class PairSetup:
    pair: Pair
    proxy: HAProxy
    topology: MySQLTopology
    nodes: list[Node]

    @property
    def current_leader(self) -> Node | None:
        found = [node for node in self.nodes if node.leads]
        return found[0] if len(found) == 1 else None

    def leader(self) -> Node:
        return wait_until(lambda: self.current_leader, FAILOVER_SECONDS, self.logs)

    def other(self) -> Node:
        leader = self.leader()
        return next(node for node in self.nodes if node is not leader)

    def database_in_use(self) -> StandaloneServer:
        """Return the database server to which the nodes are connected."""
        (found,) = [
            server
            for server in self.pair.servers
            if server.is_running
            and server.query(
                "SELECT 1 FROM information_schema.processlist WHERE user = %s", (self.pair.account,)
            )
        ]
        return found

    def logs(self) -> str:
        return self.proxy.log_text + "".join(f"\n--- {node.url}\n{node.log_text}" for node in self.nodes)


@pytest.fixture(scope="module")
def setup(mysqld: Mysqld, mariadbd: Mysqld) -> Iterator[PairSetup]:
    databases, servers, folder = Stage(mariadbd), Stage(mysqld), short_directory()
    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        cleanup.callback(servers.clear)
        cleanup.callback(databases.clear)
        pair = Pair(databases)
        proxy = HAProxy(folder, "orchestray-db", "bind :3306", pair.proxy_addresses)
        cleanup.callback(proxy.stop)
        topology = servers.topology(TopologySpec(replicas=2, semi_sync="lossless"))
        nodes = []
        for number in (1, 2):
            own = folder / str(number)
            own.mkdir()
            began = own / "began"
            settings = settings_of(
                topology.accounts.orchestray,
                topology.master,
                BackendDB="mysql",
                MySQLOrchestratorHost="127.0.0.1",
                MySQLOrchestratorPort=proxy.port,
                MySQLOrchestratorDatabase="orchestray",
                MySQLOrchestratorUser=pair.account,
                MySQLOrchestratorPassword=pair.password,
                NodeDirectory=str(own / "node"),
                PreFailoverProcesses=[f"touch {began}; sleep 3"],
            )
            node = Node(own, settings)
            cleanup.callback(node.destroy)
            node.start()
            node.wait_instances(topology.servers)
            nodes.append(node)
        yield PairSetup(pair, proxy, topology, nodes)


def _check_a_change_reaches_both_databases(setup: PairSetup) -> None:
    preferred = setup.topology.replicas[1]
    assert setup.database_in_use() is setup.pair.first
    # Simulate a store that has been in use for a while, so that a few new writes do not hide many missing
    # ones.
    setup.pair.first.execute("UPDATE orchestray.orchestray_writes SET writes = writes + 1000")
    other, rules = setup.other(), "SELECT host, port FROM orchestray.promotion_rules"
    status, reply = other.get(f"register-candidate/127.0.0.1/{preferred.port}/prefer")
    assert (status, reply["Code"]) == (200, "OK"), reply
    wait_until(lambda: len(other.api("health")["AvailableNodes"]) == 2, PROPAGATION_SECONDS, setup.logs)
    for server in setup.pair.servers:
        wait_until(lambda server=server: [r["port"] for r in server.query(rules)] == [preferred.port], 10)
    assert setup.pair.replication_errors() == []


def _check_losing_the_database_during_a_recovery(setup: PairSetup) -> None:
    """Check that the recovery is resumed or restarted on the second database, and succeeds exactly once."""
    topology, pair = setup.topology, setup.pair
    leader, preferred = setup.leader(), topology.replicas[1]
    began = leader.folder / "began"
    pair.await_caught_up()
    topology.master.kill()
    wait_until(began.exists, 30, setup.logs)
    pair.first.kill()
    wait_until(lambda: preferred.variable("read_only") == "0", 2 * FAILOVER_SECONDS, setup.logs)
    current_leader = setup.leader()
    current_leader.wait_settled(preferred, [topology.replicas[0]])
    wait_until(
        lambda: current_leader.get("health")[0] == 200,
        PROPAGATION_SECONDS,
        lambda: current_leader.get("health"),
    )
    recoveries = current_leader.api("audit-recovery")
    assert [recovery["IsSuccessful"] for recovery in recoveries].count(True) == 1, recoveries
    assert key_of(
        next(recovery for recovery in recoveries if recovery["IsSuccessful"])["SuccessorKey"]
    ) == str(preferred.key)
    assert topology.replicas[0].variable("read_only") == "1"
    wait_until(lambda: "promoted " in setup.logs(), PROPAGATION_SECONDS, setup.logs)
    assert sum(node.log_text.count("promoted ") for node in setup.nodes) == 1, setup.logs()
    assert setup.database_in_use() is pair.second


def _check_the_restarted_database_stays_unused(setup: PairSetup) -> None:
    pair = setup.pair
    pair.first.start()
    wait_until(pair.replicates, PROPAGATION_SECONDS, pair.replication_errors)
    leader = setup.leader()
    leader.api("disable-global-recoveries")
    pair.await_caught_up()
    assert setup.database_in_use() is pair.second
    assert leader.leads
    assert pair.replication_errors() == []
    assert pair.differences() == []
    leader.api("enable-global-recoveries")


def _check_missing_rows_are_rewritten(setup: PairSetup) -> None:
    """Switch to a database that lists no servers. The nodes must rewrite them, not forget them."""
    topology, pair = setup.topology, setup.pair
    running = {str(server.key) for server in topology.servers if server.is_running}
    cluster, known = str(topology.replicas[1].key), {str(server.key) for server in topology.servers}
    pair.await_caught_up()
    pair.first.execute("STOP SLAVE")
    pair.first.execute(
        "SET SESSION sql_log_bin = 0",
        "SET SESSION foreign_key_checks = 0",
        *(f"DELETE FROM orchestray.{name}" for name in _EMPTIED_TABLES),
        "UPDATE orchestray.orchestray_writes SET writes = 1",
    )
    pair.second.kill()
    message = "rewriting missing data"
    wait_until(lambda: all(message in node.log_text for node in setup.nodes), FAILOVER_SECONDS, setup.logs)
    leader = setup.leader()
    rows = "SELECT CONCAT(host, ':', port) AS name FROM orchestray.known_instances"
    wait_until(lambda: running <= {row["name"] for row in pair.first.query(rows)}, 90, setup.logs)
    for node in setup.nodes:
        assert set(keys_of(node.api("all-instances"))) == known
        assert "forgot" not in node.log_text
    wait_until(lambda: cluster in leader.api("clusters"), PROPAGATION_SECONDS, lambda: leader.api("clusters"))
    masters = "SELECT CONCAT(master_host, ':', master_port) AS name FROM orchestray.clusters"
    wait_until(lambda: cluster in {row["name"] for row in pair.first.query(masters)}, PROPAGATION_SECONDS)
    path = f"register-candidate/127.0.0.1/{topology.replicas[1].port}/neutral"
    other = setup.other()
    wait_until(lambda: other.get(path)[0] == 200, PROPAGATION_SECONDS, lambda: other.get(path))


def test_nodes_survive_the_loss_of_each_backend_in_turn(setup: PairSetup) -> None:
    _check_a_change_reaches_both_databases(setup)
    _check_losing_the_database_during_a_recovery(setup)
    _check_the_restarted_database_stays_unused(setup)
    _check_missing_rows_are_rewritten(setup)
