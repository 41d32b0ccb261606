"""Replicas that have lost their relay logs, for example in a restore."""

from __future__ import annotations

import pytest

from tests.support.changes.dba_actions import (
    commit,
    is_writable,
    rows_of,
    run_advised_command,
    run_command,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import UNMANAGED

pytestmark = pytest.mark.long


def test_a_replica_that_was_restored_without_its_relay_log_can_be_moved(server_binary):
    with self_healing_cluster(server_binary, 2) as cluster:
        master, sibling, replica = cluster.servers
        rows = commit(master)
        cluster.start_node(**UNMANAGED).await_record()
        replica.stop()
        relay_logs = list(replica.data_directory.glob("relay.*"))
        assert relay_logs
        for file in relay_logs:
            file.unlink()
        replica.start()
        rows |= commit(master)
        run_command(cluster, "relocate", "-i", replica.key, "-d", sibling.key)
        run_command(cluster, "start-replica", "-i", replica.key)
        cluster.until(lambda: cluster.source_of(replica) == sibling.port and rows_of(replica) == rows)


def test_a_downtimed_replica_that_has_lost_its_relay_log_is_reported(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master = cluster.start_node(InstancePollSeconds=1).wait_settled()
        replica = cluster.servers[-1]
        run_command(cluster, "begin-downtime", "-i", replica.key, "-u", "1h", "-r", "work")
        replica.stop()
        for file in replica.data_directory.glob("relay.*"):
            file.unlink()
        replica.start()

        assert "-c start-replica" in wait_for_finding(cluster, replica, "replication has not started")
        assert is_writable(master)


def test_start_replica_names_the_command_that_repairs_a_missing_relay_log(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node(**UNMANAGED).await_record()
        replica.stop()
        for file in replica.data_directory.glob("relay.*"):
            file.unlink()
        replica.start()

        run_advised_command(cluster, cluster.client("start-replica", "-i", replica.key).stderr, "relocate")
        run_command(cluster, "start-replica", "-i", replica.key)

        rows = commit(master)
        cluster.until(lambda: rows <= rows_of(replica))
