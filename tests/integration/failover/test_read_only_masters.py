"""Masters that a DBA has set read-only, or that restart read-only, under a real node."""

import pytest

from services.cluster_record.members import SETTLED_SECONDS
from tests.support.changes.dba_actions import commit, execute, is_writable, run_command, stays_read_only
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


def test_a_forced_failover_makes_a_long_read_only_cluster_writable(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        cluster.start_node().wait_settled()
        run_command(cluster, "disable-global-recoveries", "-r", "disk")
        master.execute("SET GLOBAL read_only = 1")
        cluster.until(lambda: "stays read-only" in str(cluster.rehearsal(master)), SETTLED_SECONDS + 40)
        master.stop()
        cluster.until(lambda: "DeadMaster" in cluster.findings(master))
        command = "force-master-failover", "-i", master.key
        assert "had been set read-only" in run_command(cluster, *command, "--dry-run").stdout
        assert "had been set read-only" in run_command(cluster, *command).stderr
        commit(cluster.master(replicas))


@pytest.mark.parametrize("command", ["force-master-failover", "recover"])
def test_the_reply_says_that_a_never_writable_cluster_stays_read_only(server_binary, command):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.synchronise()
        master.execute("SET GLOBAL read_only = 1")
        cluster.start_node(DurabilityPolicy="unmanaged", RecoverMasterClusterFilters=[])
        master.kill()
        cluster.until(lambda: "network error (" in cluster.findings(master))
        assert f"set-writeable -i {replica.key}" in run_command(cluster, command, "-i", master.key).stderr
        assert not is_writable(replica)


def test_set_read_only_keeps_the_policy_from_making_a_restarted_master_writable(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master = cluster.start_node().wait_settled()
        run_command(cluster, "disable-global-recoveries", "-r", "works")
        master.restart()
        run_command(cluster, "set-read-only", "-i", master.key)
        run_command(cluster, "enable-global-recoveries")
        cluster.until(lambda: len(cluster.semi_sync_replicas()) == 2)
        assert stays_read_only(master)


def test_a_restarted_master_is_made_writable_before_its_replicas_would_retry(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        retry = "CHANGE REPLICATION SOURCE TO SOURCE_CONNECT_RETRY = 600"
        for replica in replicas:
            execute(replica, "STOP REPLICA", retry, "START REPLICA")
        cluster.start_node(
            DurabilityPolicy="unmanaged", RecoverNonWriteableMaster=True, RecoverMasterClusterFilters=[]
        )
        cluster.await_record()
        master.kill()
        cluster.until(lambda: "2 cannot connect" in cluster.findings(master))
        master.start()
        cluster.until(lambda: is_writable(master))
        assert [cluster.source_of(replica) for replica in replicas] == [master.port] * 2
