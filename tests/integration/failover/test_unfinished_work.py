"""A DBA promotes or restores a server only partly, or takes a long time to do it."""

import time

import pytest

from services.cluster_record.members import SETTLED_SECONDS
from tests.support.changes.dba_actions import (
    WATCH_SECONDS,
    back_up_servers,
    commit,
    detach,
    follow,
    is_writable,
    purge_logs,
    restore,
    rows_of,
    run_command,
    stays_read_only,
)
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


def test_no_other_replica_is_promoted_if_one_was_manually_made_writable(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old, *replicas = cluster.servers
        cluster.start_node().wait_settled()
        usual = cluster.rehearsal(old)["SuccessorKey"]["Port"]
        other, new = sorted(replicas, key=lambda replica: replica.port != usual)
        run_command(cluster, "begin-downtime", "-i", old.key, "-r", "disk")
        old.kill()
        new.execute("SET GLOBAL read_only = 0")  # its IO thread keeps reconnecting
        commit(new)
        run_command(cluster, "end-downtime", "-i", old.key)
        cluster.until(lambda: "promoted by hand" in cluster.node.log_text)
        assert stays_read_only(other)


def test_the_old_master_stays_read_only_when_a_replica_promoted_in_place_restarts(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old, new, _ = cluster.servers
        cluster.start_node().wait_settled()
        run_command(cluster, "disable-global-recoveries")
        old.kill()
        new.execute(new.flavour.to_dialect("STOP REPLICA"), "SET GLOBAL read_only = 0")
        commit(new)
        old.start()
        cluster.until(lambda: f"{new.key} is writable, and may have been promoted" in cluster.findings(old))
        new.restart()
        run_command(cluster, "enable-global-recoveries")
        cluster.until(lambda: f"{new.key} has written" in cluster.findings(old))
        assert stays_read_only(old)


def test_a_diverged_replica_is_not_promoted_after_start_replica(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        back_up_servers(cluster, [master])
        cluster.start_node(OnLastReplicaLost="continue").wait_settled()
        commit(master)
        cluster.synchronise()
        run_command(cluster, "begin-downtime", "-i", master.key, "-r", "restore")
        master.stop()
        restore(master)
        master.start()
        cluster.until(lambda: "has lost data" in cluster.findings(master))
        run_command(cluster, "set-writeable", "-i", master.key)
        run_command(cluster, "end-downtime", "-i", master.key)
        time.sleep(WATCH_SECONDS)
        commit(master, 20)  # reuses the GTIDs of the rows that the replicas have
        for replica in replicas:
            replica.execute(*map(replica.flavour.to_dialect, ("STOP REPLICA", "START REPLICA")))
        time.sleep(WATCH_SECONDS)
        assert "lacks transactions that are still on" in cluster.findings(master)
        master.kill()
        assert stays_read_only(replicas[0]) and not is_writable(replicas[1])


def test_a_replica_that_was_restored_to_recover_rows_is_not_rebuilt(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, _, spare = cluster.servers
        rows = commit(master)
        back_up_servers(cluster, [spare])
        cluster.start_node().wait_settled()
        master.execute("DELETE FROM app.written")
        cluster.synchronise()
        purge_logs(cluster, master)
        cluster.node.api(f"refresh/{spare.host}/{spare.port}")
        spare.stop()
        restore(spare)
        spare.start()
        cluster.until(lambda: "no record of which cluster member" in cluster.node.log_text)
        assert rows <= rows_of(spare)


def test_the_idle_old_master_of_a_slow_migration_is_not_made_writable_again(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old, new, other = cluster.servers
        cluster.start_node(OnLastReplicaLost="continue").wait_settled()
        cluster.node.api(f"set-cluster-alias/{old.key}?alias=shop")
        detach(new)
        new.execute("SET GLOBAL read_only = 0")
        follow(cluster, other, new)
        commit(new)
        time.sleep(SETTLED_SECONDS + 2 * WATCH_SECONDS)
        old.stop()
        cluster.until(lambda: cluster.node.api("master/shop")["Key"]["Port"] == new.port)
        old.start()
        assert stays_read_only(old)


def test_a_promotion_that_a_replica_missed_is_followed_on_request(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old, new, absent = cluster.servers
        cluster.start_node().wait_settled()
        run_command(cluster, "disable-global-recoveries")
        cluster.synchronise()
        old.kill()
        old.start()
        cluster.until(lambda: cluster.source_of(absent))
        for server in (old, absent):  # while the old master seems dead, the promotion needs no request
            run_command(cluster, "discover", "-i", server.key)
        detach(new)
        new.execute("SET GLOBAL read_only = 0")
        rows = commit(new)
        command = f"follow-promotion -i {old.key} -d {new.key}"
        cluster.until(lambda: command in cluster.findings(old))
        assert "is a replica" in cluster.client("follow-promotion", "-i", old.key, "-d", absent.key).stderr
        run_command(cluster, *command.split())
        run_command(cluster, "rejoin", "-i", absent.key)  # else it may stay a replica of the old master
        run_command(cluster, "enable-global-recoveries")
        assert cluster.wait_settled() is new
        cluster.until(lambda: rows <= rows_of(old) & rows_of(absent))


def test_moving_a_replica_back_from_a_detached_server_keeps_the_clusters_master(server_binary):
    with self_healing_cluster(server_binary, 3) as cluster:
        master, _, split, below = cluster.servers
        follow(cluster, below, split)
        cluster.start_node().until(lambda: len(cluster.semi_sync_replicas()) == 2)
        cluster.node.api(f"set-cluster-alias/{master.key}?alias=shop")
        detach(split)
        cluster.until(lambda: len(cluster.node.api("clusters")) == 2)
        time.sleep(WATCH_SECONDS)
        follow(cluster, below, master)
        time.sleep(WATCH_SECONDS)
        assert cluster.node.api("master/shop")["Key"]["Port"] == master.port
        assert "is deposed" not in cluster.node.log_text


@pytest.mark.parametrize("keeps_uuid", [True, False], ids=["snapshot", "backup"])
def test_a_restored_master_does_not_rejoin_without_its_own_transactions(server_binary, keeps_uuid):
    with self_healing_cluster(server_binary) as cluster:
        old, *replicas = cluster.servers
        back_up_servers(cluster, [old])
        cluster.start_node(InstancePollSeconds=1).wait_settled()
        rows = commit(old)
        cluster.synchronise()
        run_command(cluster, "begin-downtime", "-i", old.key, "-r", "disk")
        old.stop()
        restore(old, keeps_uuid=keeps_uuid)
        old.start()
        cluster.until(lambda: "has lost data" in cluster.findings(old))
        run_command(cluster, "end-downtime", "-i", old.key)
        cluster.master(replicas)
        cluster.until(lambda: f"rebuild -i {old.key} --confirm" in cluster.node.log_text)
        time.sleep(WATCH_SECONDS)
        assert not cluster.source_of(old)
        cluster.supervise(old)
        run_command(cluster, "rebuild", "-i", old.key, "--confirm")
        cluster.until(lambda: cluster.source_of(old) and rows <= rows_of(old), 90)


def test_a_manual_failback_while_the_node_is_down_is_followed(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old = cluster.servers[0]
        cluster.start_node(RejoinPolicy="none").wait_settled()
        old.kill()
        new = cluster.master()
        cluster.until(lambda: "promoted" in cluster.node.log_text)
        others = [server for server in cluster.servers if server is not old]
        with cluster.node_down():
            old.start()
            new.execute("SET GLOBAL read_only = 1", f"SET GLOBAL rpl_semi_sync_{cluster.source}_enabled = 0")
            for server in (old, new) if cluster.is_mariadb else ():
                server.execute("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
            old.execute("SET GLOBAL read_only = 0")
            for server in others:
                follow(cluster, server, old)
            commit(old)
        assert cluster.wait_settled() is old
        old.kill()
        assert cluster.master() in others


def test_a_deposed_master_is_no_longer_fenced_after_its_cluster_is_forgotten(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old = cluster.servers[0]
        cluster.start_node().wait_settled()
        old.kill()
        new = cluster.master()
        cluster.until(lambda: "promoted" in cluster.node.log_text)
        run_command(cluster, "forget", "-i", old.key)
        run_command(cluster, "forget-cluster", "-i", new.key)
        old.start()
        old.execute("SET GLOBAL read_only = 0")
        run_command(cluster, "discover", "-i", old.key)
        time.sleep(WATCH_SECONDS)
        assert is_writable(old)
