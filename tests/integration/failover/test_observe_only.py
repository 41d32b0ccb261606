"""A node that runs beside another failover tool.

It changes nothing, logs what it would do, and follows the other tool's failovers.
"""

from __future__ import annotations

import re

import pytest
from sqlalchemy import NullPool, create_engine

from services.host.times import add_seconds, utc_now
from services.sandbox.topology import TopologySpec
from tests.support.mysql.replica_setup import replicate, stop_acknowledging
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import http_get, key_of, orchestray, settings_of
from tests.support.outside.key_value_servers import consul
from tests.support.outside.orchestrator_store import make_tables
from tests.support.outside.proxysql import ADMIN, WRITERS, ProxySQLStandIn
from tests.support.waiting import wait_until

ALL_RECOVERIES = {
    "RecoverIntermediateMasterClusterFilters": ["*"],
    "RecoverNonWriteableMaster": True,
    "RecoverLockedSemiSyncMaster": True,
    "OnLastReplicaLost": "continue",
    "RejoinPolicy": "rebuild",
}
READS = re.compile(
    r"\s*(/\*.*?\*/\s*|/\*!\d+ )?(SELECT|SHOW|DO 1$|SET (NAMES|SESSION|AUTOCOMMIT))\b", re.IGNORECASE
)


@pytest.fixture(params=["stage", "mariadb_stage"])
def any_stage(request) -> Stage:
    return request.getfixturevalue(request.param)


def logged_statements(server, user: str) -> set[str]:
    sql = "SELECT argument FROM mysql.general_log WHERE command_type = 'Query' AND user_host LIKE %s"
    texts = (row["argument"] for row in server.query(sql, (f"{user}[%",)))
    return {text.decode() if isinstance(text, bytes) else text for text in texts}


def promote_by_hand(topology, new, other) -> None:
    new.execute("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0")
    other.execute("STOP REPLICA")
    replicate(topology, other, new)


@pytest.mark.long
def test_an_observer_changes_nothing_and_follows_a_manual_failover(any_stage, make_node, tmp_path) -> None:
    topology = any_stage.topology(TopologySpec(replicas=2, below_last=1, semi_sync="lossless"))
    master, (new, middle), (leaf,) = topology.master, topology.replicas, topology.below
    account, hooked = topology.accounts.orchestray, tmp_path / "hooked"
    for server in topology.servers:
        server.execute("SET GLOBAL log_output = 'TABLE'", "SET GLOBAL general_log = 1")
        server.options |= {"log-output": "TABLE", "general-log": "ON"}
        server.write_configuration()
    with consul(tmp_path) as address, ProxySQLStandIn() as proxy:
        proxy.fill(master.key, new.key)
        outside = {
            "ReplicationCredentialsQuery": topology.account_query,
            "ConsulAddress": address,
            "ProxySQLAdminAddress": proxy.address,
            "ProxySQLAdminUser": ADMIN.user,
            "ProxySQLAdminPassword": ADMIN.password,
            "ProxySQLWriterHostgroup": WRITERS,
            "OnFailureDetectionProcesses": [f"touch {hooked}"],
        }
        node = make_node(settings_of(account, master, ObserveOnly=True, **ALL_RECOVERIES, **outside)).start()
        node.wait_instances(topology.servers)
        node.name_cluster(master.key, "orders")
        assert "ObserveOnly" in str(node.api("health")["Warnings"])
        for path in (
            f"set-read-only/{master.host}/{master.port}",
            f"relocate/{leaf.host}/{leaf.port}/{master.host}/{master.port}",
            "graceful-master-takeover-auto/orders",
            "force-master-failover/orders",
            "submit-masters-to-kv-stores",
        ):
            assert "ObserveOnly is set" in node.get(path)[1]["Message"], path

        master.execute("SET GLOBAL read_only = 1")
        node.wait_for_log(f"NoWriteableMaster.* of {master.key} .*would now", 30)
        master.execute("SET GLOBAL read_only = 0")
        node.configure(EnforceExactSemiSyncReplicas=True)
        node.api("reload-configuration")
        node.wait_for_log("MasterWithTooManySemiSyncReplicas", 30)
        node.configure(DurabilityPolicy="lossless")
        node.api("reload-configuration")
        node.wait_for_log("DurabilityPolicy: .*would now", 30)
        stop_acknowledging(middle)
        sent = logged_statements(middle, account.user)
        middle.kill()
        node.wait_for_log(f"DeadIntermediateMaster.* of {middle.key} .*would now", 30)
        middle.start()
        node.wait_settled(master, [new, middle])
        sent |= logged_statements(master, account.user)
        master.kill()
        node.wait_for_log(f"DeadMaster of {master.key} .*would now promote", 30)

        promote_by_hand(topology, new, middle)
        node.wait_for_log(f"{new.key} was promoted manually or by another tool", 30)
        assert key_of(node.api("master/orders")["Key"]) == str(new.key)
        master.start()
        node.wait_for_log(f"the deposed master {master.key} is back", 30)
        assert key_of(node.api("master/orders")["Key"]) == str(new.key)

        assert http_get(f"http://{address}/v1/kv/mysql?recurse")[0] == 404
        assert [statement for statement in proxy.statements if not statement.startswith("SELECT")] == []
    sent = sent.union(*(logged_statements(server, account.user) for server in topology.servers))
    statements = {statement for text in sent for statement in text.split(";") if statement.strip()}
    assert len(statements) > 3
    assert [
        statement for statement in statements if not READS.match(statement) or "GET_LOCK" in statement
    ] == []
    assert not hooked.exists()


@pytest.mark.parametrize("learns_by", ["observing", pytest.param("import", marks=pytest.mark.long)])
@pytest.mark.long
def test_a_master_that_another_tool_replaced_is_fenced_and_never_published(
    mariadb_stage, make_node, tmp_path, learns_by: str
) -> None:
    topology = mariadb_stage.topology(TopologySpec(replicas=2))
    old, (new, other) = topology.master, topology.replicas
    with consul(tmp_path) as address:
        settings = settings_of(topology.accounts.orchestray, old, ConsulAddress=address)
        node = make_node({**settings, "RecoverMasterClusterFilters": []})
        if learns_by == "observing":
            node.start().wait_settled(old, [new, other])
            alias = f"set-cluster-alias/{old.key}?alias=shop"  # refused until the cluster has an ID
            wait_until(
                lambda: node.try_api(alias, 5) or node.try_api("master/shop", 5), 20, lambda: node.log_text
            )
        old.kill()
        promote_by_hand(topology, new, other)
        if learns_by == "import":
            _store_failover(node.database, old, new, other)
            node.start()
        node.wait_for_log(f"the old master {old.key} is deposed", 30)
        old.start()
        wait_until(lambda: old.variable("read_only") in ("1", "ON"), 30, lambda: node.log_text)
        published = f"http://{address}/v1/kv/mysql/master/shop?raw"
        wait_until(lambda: http_get(published)[1] == str(new.key), 30, lambda: node.log_text)
        assert orchestray("-U", node.url, "-c", "which-cluster-master", "-a", "shop").stdout == f"{new.key}\n"
        assert "SAWarning" not in node.log_text


def _store_failover(database, old, new, other) -> None:
    """Create orchestrator's tables as they are after a failover that an operator has acknowledged."""
    now, later = (
        timestamp.replace("T", " ").removesuffix("Z")[:19]
        for timestamp in (utc_now(), add_seconds(utc_now(), 9000))
    )
    with create_engine(f"sqlite:///{database}", poolclass=NullPool).begin() as connection:
        make_tables(connection, (new.host, new.port), (other.host, other.port))
        for statement in (
            f"UPDATE topology_recovery SET hostname = '{old.host}', port = {old.port}, acknowledged = 1",
            "DELETE FROM topology_recovery WHERE recovery_id = 2",
            "INSERT INTO database_instance_downtime VALUES "
            f"('{old.host}', {old.port}, 1, '{now}', '{later}', 'orchestrator', 'lost-in-recovery')",
        ):
            connection.exec_driver_sql(statement)
