"""A node whose store is on a MySQL server works as on SQLite, and survives the loss of that server."""

from __future__ import annotations

import pytest

from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.integration.conftest import MakeNode
from tests.support.hosts.promises import Promise
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.nodes.node import Node, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

LEASE_SECONDS = 3.0
SLACK = 3.0


@pytest.mark.essential
def test_a_node_keeps_monitoring_without_its_backend_and_fails_over_when_it_returns(
    stage: Stage, make_node: MakeNode
) -> None:
    backend = stage.server()
    topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
    node = _make_node_on(backend, topology, make_node)
    node.start()
    node.wait_instances(topology.servers)
    node.wait_settled(topology.master, topology.replicas)
    wait_until(lambda: node.leads, 10)
    health = node.api("health")
    assert (health["Healthy"], health["AvailableNodes"][0]["DBBackend"]) == (
        True,
        f"{backend.host}:{backend.port}",
    )

    # After a restart without seeds, the node knows the servers from the store.
    assert node.stop() == 0
    node.configure(DiscoverySeeds=None)
    node.start()
    node.wait_instances(topology.servers)
    wait_until(lambda: node.leads, 10)

    # Without its backend, the node keeps monitoring but performs no failover.
    backend.kill()
    wait_until(lambda: not node.leads, LEASE_SECONDS + SLACK)

    def health_error() -> str | None:
        status, reply = node.get("health")
        return str(reply) if status == 500 else None

    error = wait_until(health_error, 10)
    assert f"{backend.port}/orchestray is unreachable" in error
    topology.replicas[1].execute("STOP REPLICA")
    stopped = str(topology.replicas[1].key)
    wait_until(lambda: not node.instances()[stopped]["ReplicationSQLThreadRuning"], 10)
    topology.replicas[1].execute("START REPLICA")
    wait_until(lambda: node.instances()[stopped]["ReplicationSQLThreadRuning"], 10)
    topology.master.kill()
    wait_until(lambda: "DeadMaster" in _analysis_of(node), 15, lambda: node.api("replication-analysis"))
    assert [server.variable("read_only") for server in topology.replicas] == ["1", "1"]

    # When the backend returns, the node performs the failover.
    backend.start()
    wait_until(
        lambda: "0" in [server.variable("read_only") for server in topology.replicas],
        20,
        lambda: node.log_text,
    )
    assert node.leads
    wait_until(lambda: node.try_api("health"), 10)
    wait_until(lambda: node.api("audit-recovery")[0]["IsSuccessful"], 20, lambda: node.log_text)
    assert backend.password not in node.log_text


def test_two_nodes_share_a_backend_and_the_standby_takes_over(stage: Stage, make_node: MakeNode) -> None:
    """Either node accepts a change, and the standby takes over within the lease plus one second."""
    backend = stage.server()
    topology = stage.topology(TopologySpec(replicas=1, semi_sync="lossless"))
    nodes = [_make_node_on(backend, topology, make_node) for _ in range(2)]
    for node in nodes:
        node.start()
        node.wait_instances(topology.servers)
    leader, standby = sorted(nodes, key=lambda node: not node.leads)
    assert [node.leads for node in (leader, standby)] == [True, False]
    (replica,) = topology.replicas
    status, reply = standby.get(f"register-candidate/127.0.0.1/{replica.port}/prefer")
    assert (status, reply["Code"]) == (200, "OK"), reply
    assert standby.instances()[str(replica.key)]["PromotionRule"] == "prefer"
    for node in nodes:
        wait_until(lambda node=node: len(node.api("health")["AvailableNodes"]) == 2, 10)
        assert node.get("routed-leader-check") == (200, "OK")
    secret = backend.query("SELECT secret FROM orchestray.shared_secrets")[0]["secret"]
    assert len(secret) == 64

    leader.tracker.kill_all()
    promise = Promise(LEASE_SECONDS * 1.1 + 1)
    promise.wait_for(lambda: standby.leads, lambda: standby.log_text)
    assert standby.get("disable-global-recoveries")[0] == 200
    wait_until(lambda: len(standby.api("health")["AvailableNodes"]) == 1, 10)
    assert all(secret not in node.log_text + str(node.get("health")) for node in (standby,))


def _make_node_on(backend: StandaloneServer, topology: MySQLTopology, make_node: MakeNode) -> Node:
    settings = settings_of(topology.accounts.orchestray, topology.master)
    settings |= {
        "BackendDB": "mysql",
        "MySQLOrchestratorHost": backend.host,
        "MySQLOrchestratorPort": backend.port,
        "MySQLOrchestratorDatabase": "orchestray",
        "MySQLOrchestratorUser": backend.user,
        "MySQLOrchestratorPassword": backend.password,
    }
    node = make_node(settings)
    node.configure(NodeDirectory=str(node.folder / "node"))
    return node


def _analysis_of(node: Node) -> set[str]:
    return {entry["Analysis"] for entry in node.api("replication-analysis")}
