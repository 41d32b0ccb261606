"""The precautions in the plan of ``orchestray check``, followed on servers that replicate under load."""

import json

import pytest

from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.integration.api.check_command import add_options, check
from tests.support.changes.dba_actions import execute, is_writable, run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.sick_replicas import channel_of

pytestmark = pytest.mark.long


def use_stock_settings(cluster):
    """Undo the sandbox's short interval."""
    for replica in cluster.servers[1:]:
        count = "" if cluster.is_mariadb else ", SOURCE_RETRY_COUNT = 10"
        change = f"CHANGE REPLICATION SOURCE TO SOURCE_CONNECT_RETRY = 60{count}"
        execute(replica, "STOP REPLICA", change, "START REPLICA")


def report_of(cluster, folder):
    settings = cluster.settings(
        OnLastReplicaLost="continue", RejoinByRewind=True, CloseConnectionsAfterTakeover=True
    )
    status, text = check(folder, settings, "--json")
    (report,) = json.loads(text)["Clusters"]
    return status, report, [step for step in report["Plan"] if step["IsOptional"]]


def follow(cluster, steps):
    servers = {str(server.key): server for server in cluster.servers}
    for step, server in ((one, servers[name]) for one in steps for name in one["Servers"]):
        if step["Action"] == "options":
            add_options(server, step["Lines"])
        elif step["Action"] == "await-replication":
            cluster.until(lambda server=server: cluster.source_of(server))
        elif step["Action"] == "manual":

            def is_applied(server=server, step=step):
                (status,), (own,) = map(server.query, step["Lines"])
                return own["@@gtid_slave_pos"] == status["Gtid_IO_Pos"]

            cluster.until(is_applied)
        else:
            server.execute(*step["Lines"])
        cluster.wait_for_write(2)


def assert_retries_soon_and_for_days(replica):
    channel = channel_of(replica)
    assert channel["Connect_Retry"] <= 3
    assert channel["Connect_Retry"] * channel.get("Source_Retry_Count", 100_000) >= 3 * 86_400


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("find", [find_mysqld, find_mariadbd], ids=["mysql", "mariadb"])
def test_they_are_advice_block_no_commit_and_survive_a_failover(find, replicas, tmp_path):
    with self_healing_cluster(find(), replicas, options={"skip-name-resolve": "OFF"}) as cluster:
        use_stock_settings(cluster)
        master = cluster.start_node(OnLastReplicaLost="continue").wait_settled()
        master.execute("SET GLOBAL read_only = OFF")  # or it would look as if it started writable
        cluster.write(pause=0.002)
        status, report, steps = report_of(cluster, tmp_path)
        assert (status, report["Problems"]) == (0, [])
        follow(cluster, steps)
        if cluster.is_mariadb and replicas == 1:
            assert "STOP" not in str(steps) and "reconnects only every 60 s" in str(report["Notes"])
            run_command(cluster, "disable-recoveries", "-i", master.key, "-r", "test")
            run_command(cluster, "disable-semi-sync-master", "-i", master.key)
            follow(cluster, report_of(cluster, tmp_path)[2])
            run_command(cluster, "enable-recoveries", "-i", master.key)
        cluster.wait_settled()
        assert report_of(cluster, tmp_path)[2] == []

        master.kill()
        cluster.until(lambda: any(map(is_writable, cluster.running)))
        master.start()
        cluster.supervise()  # a rebuild restarts the server
        successor = cluster.wait_settled()
        for server in cluster.servers:
            assert server.variable("max_connect_errors") == "1000000"
            if server is not successor:
                assert_retries_soon_and_for_days(server)
        cluster.assert_no_data_loss()
