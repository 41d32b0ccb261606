"""A DBA changes semi-sync or detaches a replica while the node is running."""

from __future__ import annotations

import pymysql
import pytest

from tests.support.changes.dba_actions import (
    commit,
    execute,
    follow,
    is_writable,
    rows_of,
    run_advised_command,
    run_command,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import ENABLE_LOSSLESS_SEMI_SYNC, UNMANAGED

pytestmark = pytest.mark.long


def test_writes_from_before_semi_sync_was_disabled_stay_protected(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, ahead, behind = cluster.servers
        execute(ahead, "SET GLOBAL rpl_semi_sync_replica_enabled = 1", "STOP REPLICA", "START REPLICA")
        execute(master, *ENABLE_LOSSLESS_SEMI_SYNC)
        cluster.start_node(**UNMANAGED, AheadReplicaWaitSeconds=1).await_record()
        execute(behind, "STOP REPLICA IO_THREAD")
        rows = commit(master)
        cluster.until(lambda: rows_of(ahead) == rows)
        ahead.stop()
        run_command(cluster, "disable-semi-sync-master", "-i", master.key)
        wait_for_finding(cluster, master, "enabled is OFF")
        master.kill()
        execute(behind, "START REPLICA IO_THREAD")
        cluster.node.wait_for_log("before lossless semi-sync ended", 30)
        assert not is_writable(behind)
        ahead.start()
        assert rows_of(cluster.master()) == rows


@pytest.mark.parametrize("command", ["reset-replica", "stop-replica"])
def test_stop_and_reset_report_an_sql_thread_blocked_by_semi_sync_instead_of_hanging(server_binary, command):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.synchronise()
        cluster.start_node(**UNMANAGED)
        execute(replica, *ENABLE_LOSSLESS_SEMI_SYNC)
        if (
            command == "reset-replica" and not cluster.is_mariadb
        ):  # the SQL thread then queues behind this commit
            with pytest.raises(pymysql.OperationalError):
                replica.execute("SET GLOBAL read_only = 0", "CREATE DATABASE waits", timeout_seconds=1)
        rows = commit(master)
        cluster.until(lambda: "semi-sync ACK" in str(replica.query("SHOW PROCESSLIST")))
        run_advised_command(
            cluster, cluster.client(command, "-i", replica.key).stderr, "disable-semi-sync-master"
        )
        cluster.until(lambda: rows_of(replica) == rows)
        run_command(cluster, command, "-i", replica.key)
        assert not cluster.source_of(replica)


def test_no_finding_advises_making_a_detached_replica_writable(server_binary):
    with self_healing_cluster(server_binary, 2) as cluster:
        master, _, replica = cluster.servers
        cluster.start_node(**UNMANAGED | {"DurabilityPolicy": "lossless"}).await_record()
        execute(replica, "STOP REPLICA", "RESET REPLICA ALL")
        assert "-c set-writeable" not in wait_for_finding(
            cluster, replica, f"{master.key} is still the master"
        )


def test_a_manual_promotion_deposes_the_master_even_with_a_previously_detached_replica(server_binary):
    with self_healing_cluster(server_binary, 2) as cluster:
        old, new, detached = cluster.servers
        commit(old)
        cluster.start_node(**UNMANAGED | {"DurabilityPolicy": "lossless"}).await_record()
        execute(detached, "STOP REPLICA", "RESET REPLICA ALL")
        wait_for_finding(cluster, detached, "is still the master")
        with cluster.node_down():
            execute(old, "SET GLOBAL read_only = 1")
            execute(new, "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0")
            follow(cluster, detached, new)
        run_advised_command(cluster, wait_for_finding(cluster, old, "-c rejoin"), "rejoin")
        assert cluster.source_of(old) == new.port
