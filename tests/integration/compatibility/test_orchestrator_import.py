"""A node that is started with orchestrator's configuration and backend database."""

from __future__ import annotations

import json

import pytest
from sqlalchemy import NullPool, create_engine

from services.host.ports import free_port
from services.sandbox.topology import TopologySpec
from tests.integration.conftest import MakeNode
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import orchestray, settings_of
from tests.support.nodes.raft_nodes import raft_settings
from tests.support.outside.orchestrator_store import content, make_tables
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    "backend", ["sqlite", *(pytest.param(backend, marks=pytest.mark.long) for backend in ("mysql", "raft"))]
)
def test_a_node_imports_orchestrators_tables_at_its_first_start(
    backend: str, stage: Stage, make_node: MakeNode
) -> None:
    topology = stage.topology(TopologySpec(replicas=1))
    master, replica = topology.servers
    node = make_node(settings_of(topology.accounts.orchestray))
    node.configure(DiscoverySeeds=None)
    address = f"sqlite:///{node.database}"
    if backend == "mysql":
        server = stage.server()
        server.execute("CREATE DATABASE orchestrator")
        account = f"{server.user}:{server.password}"
        address = f"mysql+pymysql://{account}@{server.host}:{server.port}/orchestrator"
        node.configure(
            BackendDB="mysql",
            MySQLOrchestratorHost=server.host,
            MySQLOrchestratorPort=server.port,
            MySQLOrchestratorDatabase="orchestrator",
            MySQLOrchestratorUser=server.user,
            MySQLOrchestratorPassword=server.password,
            NodeDirectory=str(node.folder / "node"),
        )
    if backend == "raft":
        raft = f"127.0.0.1:{free_port()}"
        node.configure(
            RaftEnabled=True, RaftDataDir=str(node.folder / "raft"), RaftBind=raft, RaftNodes=[raft]
        )
    store = create_engine(address, poolclass=NullPool)
    with store.begin() as connection:
        make_tables(connection, (master.key.hostname, master.port), (replica.key.hostname, replica.port))
        before = content(connection)

    node.start()
    node.wait_for_log("store: imported from orchestrator's tables: 2 servers, 1 promotion rules, 1 downtimes")
    node.wait_for_log("store: not imported from orchestrator's tables: 1 acknowledged recoveries")
    known = node.wait_instances(topology.servers)
    seen = known[str(replica.key)]
    assert (seen["IsDowntimed"], seen["DowntimeOwner"], seen["PromotionRule"]) == (True, "ann", "must_not")
    assert node.api(f"tags/{replica.key.hostname}/{replica.port}") == ["role=backup"]
    assert node.api("check-global-recoveries") == "disabled"
    wait_until(lambda: node.api("clusters-info")[0]["ClusterAlias"] == "shop", 20)
    assert "2 servers" in str(node.api("audit")), "also without AuditToBackendDB"
    with store.begin() as connection:
        assert content(connection) == before

    assert node.stop() == 0
    node.start()
    assert "imported" not in node.log_text
    node.wait_instances(topology.servers)


def test_orchestrators_data_can_be_imported_into_a_running_node(
    mariadb_stage: Stage, make_node: MakeNode
) -> None:
    """The node uses raft, so that the whole import goes through the raft log."""
    topology = mariadb_stage.topology(TopologySpec(replicas=1))
    master, replica = topology.servers
    node = make_node(settings_of(topology.accounts.orchestray, master, RecoveryPeriodBlockSeconds=3600))
    node.configure(**raft_settings(node.folder, [free_port()], 0))
    theirs, configuration = node.folder / "orchestrator.db", node.folder / "orchestrator.json"
    configuration.write_text(json.dumps({"BackendDB": "sqlite", "SQLite3DataFile": str(theirs)}))
    with create_engine(f"sqlite:///{theirs}", poolclass=NullPool).begin() as connection:
        make_tables(connection, (master.host, master.port), (replica.host, replica.port))
        many = [(f"db{number}.example",) for number in range(3000)]
        connection.exec_driver_sql("INSERT INTO database_instance_tags VALUES (?, 3306, 'a', 'é', '')", many)
    before = theirs.read_bytes()
    node.start().wait_settled(master, [replica])
    node.api(f"tag/{replica.host}/{replica.port}/role/ours")

    def run(*words: object) -> str:
        done = orchestray("import", "-U", node.url, "--from", *map(str, words))
        assert (done.returncode, done.stderr) == (0, "")
        return done.stdout

    assert "3001 tags" in run(theirs, "--dry-run")
    assert node.api("downtimed") == []
    assert "1 downtimes, 1 maintenances, 3000 tags, 1 members of pools, 1 cluster aliases" in run(
        configuration
    )
    seen = node.instances()[str(replica.key)]
    assert (seen["DowntimeOwner"], seen["PromotionRule"]) == ("ann", "must_not")
    assert node.api(f"tags/{replica.host}/{replica.port}") == ["role=ours"]
    assert [entry["Reason"] for entry in node.api("maintenance")] == ["a/b"]
    assert node.api("check-global-recoveries") == "disabled"
    wait_until(lambda: [entry["ClusterAlias"] for entry in node.api("clusters-info")] == ["shop"], 20)
    assert "2:b" in str(node.api("v2/recoveries?cluster=shop"))
    assert "2:b" in str(node.api("v2/recoveries/2:b"))
    assert [entry["IsActive"] for entry in node.api("audit-recovery")] == [True]
    node.api("ack-recovery/cluster/shop?comment=seen")
    assert "no new registrations" in run(configuration)
    assert node.api("audit-recovery?unacknowledged=true") == []
    assert theirs.read_bytes() == before
    wrong = orchestray("import", "-U", node.url, "--from", str(node.config))
    assert wrong.returncode == 1
    assert "has no table database_instance: use orchestrator's backend" in wrong.stderr
