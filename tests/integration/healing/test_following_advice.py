"""The commands that the node advises repair a cluster that a DBA has changed by hand."""

from __future__ import annotations

import pytest

from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    execute,
    follow,
    is_writable,
    reinstall,
    restore,
    rows_of,
    run_advised_command,
    run_command,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import (
    UNMANAGED,
    await_polls,
    wait_for_refusal,
)

pytestmark = pytest.mark.long


def test_the_advice_for_a_stopped_replica_and_for_a_failed_rebuild_works(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster:
        master, replica = cluster.servers
        cluster.start_node(**UNMANAGED, RebuildProcesses=["false"]).await_record(*cluster.servers)
        execute(replica, "STOP REPLICA")
        rows = commit(master)
        run_advised_command(cluster, wait_for_finding(cluster, master, "-c start-replica"), "start-replica")
        cluster.until(lambda: rows_of(replica) == rows)

        run_command(cluster, "rebuild", "-i", replica.key, "--confirm")
        cluster.node.wait_for_log(f"rebuild of {replica.key} was not done", 90)
        follow(cluster, replica, master)
        cluster.until(lambda: "-c end-downtime" in cluster.rehearsal(master).get("Refusal", ""))
        master.kill()
        advice = wait_for_refusal(cluster, "has an incomplete copy")

        run_advised_command(cluster, advice, "untag")
        run_advised_command(cluster, advice, "end-downtime")
        assert rows_of(cluster.master()) == rows


def test_the_advice_for_a_reinstalled_replica_works_with_a_myisam_table(mysqld):
    with self_healing_cluster(mysqld, 1) as cluster:
        master, replica = cluster.servers
        master.execute("CREATE TABLE app.legacy (id INT) ENGINE = MyISAM")
        rows = commit(master)
        cluster.start_node(InstancePollSeconds=1).wait_settled()
        cluster.await_record(*cluster.servers)
        with cluster.node_down():
            master.restart()
            reinstall(cluster, replica, mysqld)
            replica.execute(
                "SET GLOBAL read_only = 0", "SET sql_log_bin = 0", "DROP DATABASE IF EXISTS sandbox"
            )
        await_polls(cluster, master, replica)
        replica.execute("SET GLOBAL read_only = 1")
        assert "-c set-writeable" not in wait_for_finding(cluster, replica, "stays read-only")
        cluster.supervise(replica)
        with pytest.raises(AssertionError, match="non-InnoDB"):
            run_advised_command(cluster, wait_for_finding(cluster, master, "has a new identity"), "rebuild")

        run_advised_command(cluster, wait_for_finding(cluster, master, "--accept-loss"), "rebuild")

        cluster.until(lambda: is_writable(master) and rows_of(replica) == rows, 100)


@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_the_advice_for_a_co_master_that_was_replaced_and_then_restored_works(request, flavour):
    with self_healing_cluster(request.getfixturevalue(flavour), 1) as cluster:
        master, other = cluster.servers
        back_up_servers(cluster, [master])
        follow(cluster, master, other)
        other.execute("SET GLOBAL read_only = 0")
        rows = commit(other)  # the restore loses none of the old master's own transactions
        other.execute("SET GLOBAL read_only = 1")
        master.execute("SET GLOBAL read_only = 0")
        cluster.until(lambda: rows_of(master) == rows)
        cluster.start_node(**UNMANAGED).await_record(*cluster.servers)
        master.kill()
        assert cluster.master([other]) is other
        await_polls(cluster, other)
        restore(master)
        cluster.supervise(master)

        advice = wait_for_finding(cluster, master, "its data was replaced")
        run_advised_command(cluster, advice, "rebuild")  # the copy is older than the failover

        cluster.until(lambda: cluster.source_of(master) == other.port and rows_of(master) == rows, 100)


def test_the_advice_for_a_reinstalled_intermediate_master_moves_its_replica_first(mysqld):
    with self_healing_cluster(mysqld, 1, below_last=1) as cluster:
        master, middle, leaf = cluster.servers
        rows = commit(master)
        cluster.synchronise()
        cluster.start_node(**UNMANAGED, RecoverIntermediateMasterClusterFilters=[]).await_record(
            *cluster.servers
        )
        reinstall(cluster, middle, mysqld)
        middle.execute("SET GLOBAL read_only = 0", "SET sql_log_bin = 0", "DROP DATABASE IF EXISTS sandbox")
        middle.execute("SET GLOBAL read_only = 1")
        await_polls(cluster, master, middle, leaf)
        cluster.supervise(middle)
        advice = wait_for_finding(cluster, master, "has a new identity")

        run_advised_command(cluster, advice, "relocate-replicas")
        run_advised_command(cluster, advice, "rebuild")

        rows |= commit(master)
        cluster.until(lambda: rows_of(middle) == rows_of(leaf) == rows, 100)
