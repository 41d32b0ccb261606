"""Replicas that share a ``server_id``, as they do after cloning."""

from __future__ import annotations

import pytest

from tests.support.changes.dba_actions import execute, run_command, wait_for_finding
from tests.support.changes.healing import self_healing_cluster

long = pytest.mark.long
UNMANAGED = {"InstancePollSeconds": 1, "DurabilityPolicy": "unmanaged"}


@long
def test_replicas_that_share_a_server_id_are_reported(mysqld):
    with self_healing_cluster(mysqld) as cluster:
        master, first, second = cluster.servers
        cluster.start_node(**UNMANAGED)
        execute(
            second, "STOP REPLICA", f"SET GLOBAL server_id = {first.variable('server_id')}", "START REPLICA"
        )
        wait_for_finding(cluster, master, "share server_id")
        run_command(cluster, "forget", "-i", first.key)
        wait_for_finding(cluster, master, "omits 1 connected replica")
        execute(first, "STOP REPLICA", "SET GLOBAL server_id = 4242", "START REPLICA")
        execute(second, "STOP REPLICA", "START REPLICA")
        cluster.until(lambda: "server_id" not in cluster.findings(master))


@long
def test_a_failover_reports_a_replica_that_a_duplicate_server_id_hides(mysqld):
    with self_healing_cluster(mysqld) as cluster:
        master, hidden, listed = cluster.servers
        execute(
            listed, "STOP REPLICA", f"SET GLOBAL server_id = {hidden.variable('server_id')}", "START REPLICA"
        )
        cluster.until(lambda: [row["Port"] for row in master.query("SHOW REPLICAS")] == [listed.port])
        cluster.start_node(**UNMANAGED, waits=False)
        wait_for_finding(cluster, master, "omits 1 connected replica")
        master.kill()
        cluster.node.wait_for_log(f"promoted {listed.key} .* had 1 replica that SHOW REPLICAS omitted", 30)
