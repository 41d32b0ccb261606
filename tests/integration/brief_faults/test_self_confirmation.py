"""A lossless master confirms waiting commits by itself: MariaDB at a KILL, and MySQL at a shutdown."""

import pytest

from tests.support.changes.dba_actions import rows_of, wait_for_finding
from tests.support.changes.firewalled import cut_off, firewalled_cluster
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import wait_for_refusal

pytestmark = pytest.mark.long


def waiting_commits(master):
    return [row["Id"] for row in master.query("SHOW PROCESSLIST") if "semi-sync ACK" in (row["State"] or "")]


def confirm_by_kill(cluster, master):
    (session, *_) = cluster.until(lambda: waiting_commits(master))
    confirmed = len(cluster.writers.acknowledged)
    master.execute(f"KILL QUERY {session}")
    cluster.until(lambda: len(cluster.writers.acknowledged) > confirmed)
    wait_for_finding(cluster, master, "has confirmed commits that no replica has")


def assert_returns_as_master_without_loss(cluster, master):
    master.start()
    cluster.wait_for_write(60)
    assert cluster.master() is master
    cluster.writers.stop()
    assert {row for row, _, _ in cluster.writers.acknowledged} <= rows_of(master)


def test_a_mariadb_master_is_not_replaced_after_a_kill_has_confirmed_commits(mariadbd):
    with firewalled_cluster(mariadbd) as cluster:
        master = cluster.start_node().wait_settled()
        cluster.write(count=4, timeout=60)
        with cut_off(master, "drop"):
            cluster.node.wait_for_log("is retried every few seconds")
            confirm_by_kill(cluster, master)
            master.kill()
            wait_for_refusal(cluster, "has confirmed commits without a replica")
        assert_returns_as_master_without_loss(cluster, master)


def test_that_master_is_replaced_again_once_a_replica_has_them(mariadbd):
    with firewalled_cluster(mariadbd) as cluster:
        master = cluster.start_node().wait_settled()
        cluster.write(count=4, timeout=60)
        with cut_off(master, "drop"):
            cluster.node.wait_for_log("is retried every few seconds")
            confirm_by_kill(cluster, master)
        cluster.until(lambda: "has confirmed commits" not in cluster.findings(master), 60)
        master.kill()
        cluster.wait_for_write()
        assert {row for row, _, _ in cluster.writers.acknowledged} <= rows_of(cluster.master())


def test_a_mysql_master_that_is_shut_down_just_after_a_partition_is_not_replaced(mysqld):
    with firewalled_cluster(mysqld) as cluster:
        master = cluster.start_node().wait_settled()
        cluster.write(count=3, timeout=60)
        with cut_off(master, "drop"):
            cluster.until(lambda: waiting_commits(master))
            master.stop()
        wait_for_refusal(cluster, "no semi-sync replica saw it close")
        assert_returns_as_master_without_loss(cluster, master)


def test_commits_that_a_shutdown_confirms_after_the_failover_are_not_deleted(mysqld):
    with firewalled_cluster(mysqld) as cluster:
        old = cluster.start_node(RejoinByRewind=True).wait_settled()
        cluster.write(count=3, timeout=120)
        with cut_off(old, "drop"):
            cluster.until(lambda: waiting_commits(old))
            old.pause()
            new = cluster.master(cluster.servers[1:])
            with cluster.node_down():
                old.resume()
                old.stop()
        old.start()
        cluster.node.wait_for_log(
            "RejoinPolicy has declined: .* may have been acknowledged .it was shut down"
        )
        assert rows_of(old) - rows_of(new)


def test_a_master_that_reboots_under_load_is_replaced_and_rejoins(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old = cluster.start_node().wait_settled()
        cluster.write(count=8, pause=0.01)
        old.stop()
        new = cluster.master()
        cluster.wait_for_write()
        cluster.writers.stop()
        cluster.supervise(old)
        assert cluster.wait_settled() is new
        assert "refused" not in str(cluster.node.api("audit-recovery")).replace("connection refused", "")
        cluster.assert_no_data_loss()
