"""Manual switchovers, reloads and clean-ups by a DBA, which leave traces that could mislead the node."""

import pytest

from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    detach,
    execute,
    follow,
    is_writable,
    purge_logs,
    restore,
    rows_of,
    run_command,
    stays_read_only,
    stays_writable,
)
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long

QUICK = {"InstancePollSeconds": 1, "RejoinPolicy": "report"}


def reset_binary_logs(cluster, server):
    server.execute("RESET MASTER" if cluster.is_mariadb else "RESET BINARY LOGS AND GTIDS")


def poll(cluster, *servers):
    for server in servers:
        run_command(cluster, "discover", "-i", server.key)


def master_port(cluster, member):
    return cluster.node.api(f"master/{member.key}")["Key"]["Port"]


def test_a_replica_that_is_being_reloaded_does_not_replace_its_read_only_master(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        commit(master)
        cluster.synchronise()
        cluster.start_node(**QUICK, DurabilityPolicy="unmanaged")
        cluster.until(lambda: cluster.rehearsal(master).get("Survival"))
        master.execute("SET GLOBAL read_only = 1")  # for a consistent dump
        detach(replica)
        poll(cluster, master, replica)
        reset_binary_logs(cluster, replica)
        if cluster.is_mariadb:
            replica.execute("SET GLOBAL gtid_slave_pos = ''")
        poll(cluster, replica)
        replica.execute("SET GLOBAL read_only = 0", "SET sql_log_bin = 0", "DROP DATABASE app")
        assert stays_writable(replica)
        master.execute("SET GLOBAL read_only = 0")
        assert stays_writable(master), cluster.diagnostics()


def test_a_master_is_replaced_soon_after_the_binary_logs_of_all_servers_were_reset(server_binary):
    with self_healing_cluster(server_binary, 2, semi_sync="lossless") as cluster:
        master, *replicas = cluster.servers
        rows = commit(master, 50)
        cluster.synchronise()
        cluster.start_node(InstancePollSeconds=60, DurabilityPolicy="unmanaged")
        required = cluster.until(lambda: cluster.record(master).get("RequiredGtids"))
        for replica in replicas:
            execute(replica, "STOP REPLICA", "RESET REPLICA")
        for server in cluster.servers:
            reset_binary_logs(cluster, server)
        for replica in replicas:
            if cluster.is_mariadb:
                replica.execute("SET GLOBAL gtid_slave_pos = ''")
            execute(replica, "START REPLICA")
        rows |= commit(master)
        poll(cluster, *cluster.servers * 2)
        cluster.until(lambda: cluster.record(master)["RequiredGtids"] != required, 10)

        master.kill()

        assert rows_of(cluster.master()) == rows


@pytest.mark.parametrize("has_crashed", [False, True])
def test_a_promotion_that_leaves_a_stopped_channel_is_followed(server_binary, has_crashed):
    with self_healing_cluster(server_binary, 3) as cluster:
        old, new, *others = cluster.servers
        cluster.start_node(**QUICK).wait_settled()
        cluster.synchronise()
        cluster.node.api("disable-global-recoveries")
        old.kill() if has_crashed else old.execute("SET GLOBAL read_only = 1")
        execute(new, "STOP REPLICA", "RESET REPLICA", "SET GLOBAL read_only = 0")
        for replica in others:
            follow(cluster, replica, new)
        rows = commit(new)
        cluster.until(lambda: master_port(cluster, new) == new.port)
        cluster.node.api("enable-global-recoveries")
        assert cluster.wait_settled(others) is new
        rows |= commit(new)

        new.kill()
        assert rows <= rows_of(cluster.master(others))


def test_a_manually_promoted_server_keeps_its_semi_sync_replica(server_binary):
    with self_healing_cluster(server_binary, 3) as cluster:
        old, new, moved, _ = cluster.servers
        cluster.start_node(**QUICK).wait_settled()
        cluster.synchronise()
        old.execute("SET GLOBAL read_only = 1")
        execute(new, "STOP REPLICA", "SET GLOBAL read_only = 0")
        execute(
            new,
            "SET GLOBAL rpl_semi_sync_source_timeout = 1000000000",
            "SET GLOBAL rpl_semi_sync_source_enabled = 1",
        )
        follow(cluster, moved, new)
        assert stays_read_only(old)
        assert moved in cluster.semi_sync_replicas() and commit(new) <= rows_of(new)


def test_a_master_restarted_with_recoveries_disabled_gets_semi_sync_before_replicas_retry(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        change = "MASTER TO MASTER" if cluster.is_mariadb else "REPLICATION SOURCE TO SOURCE"
        for replica in replicas:
            execute(replica, "STOP REPLICA", f"CHANGE {change}_CONNECT_RETRY = 60", "START REPLICA")
        cluster.start_node(**QUICK).wait_settled()
        run_command(cluster, "disable-recoveries", "-i", master.key, "-r", "upgrade")
        master.restart()
        cluster.until(lambda: cluster.is_semi_sync_source(master), 25)
        assert not is_writable(master)
        assert not run_command(cluster, "set-writeable", "-i", master.key).stderr
        assert cluster.is_semi_sync_source(master) and commit(master) <= rows_of(master)


def test_replicas_that_were_reloaded_without_a_restart_can_be_promoted(mariadbd):
    with self_healing_cluster(mariadbd) as cluster:
        master, *replicas = cluster.servers
        back_up_servers(cluster, [master])
        cluster.start_node(**QUICK, DurabilityPolicy="unmanaged")
        commit(master, 20)
        cluster.synchronise()
        poll(cluster, *cluster.servers)
        run_command(cluster, "begin-downtime", "-i", master.key, "-r", "restore")
        for replica in replicas:
            execute(replica, "STOP REPLICA")
        master.stop()
        restore(master)
        master.start()
        cluster.until(lambda: "has lost data" in cluster.findings(master))
        run_command(cluster, "set-writeable", "-i", master.key)
        cluster.until(lambda: "MasterLostData" in cluster.findings(master))
        for replica in replicas:
            detach(replica)
            poll(cluster, replica)
            position = f"SET GLOBAL gtid_slave_pos = '{master.variable('gtid_binlog_pos')}'"
            replica.execute("RESET MASTER", "SET sql_log_bin = 0", "DELETE FROM app.written", position)
            poll(cluster, replica)
            follow(cluster, replica, master)
        rows = commit(master)
        cluster.synchronise()
        run_command(cluster, "end-downtime", "-i", master.key)
        cluster.until(lambda: cluster.survival(master).get(str(master.key)) == "automatic-failover")

        master.kill()
        assert rows_of(cluster.master(replicas)) == rows


def test_a_deleted_gtid_domain_does_not_count_as_lost_data(mariadbd):
    with self_healing_cluster(mariadbd) as cluster:
        master = cluster.servers[0]
        master.execute("SET gtid_domain_id = 5", "INSERT INTO app.written VALUES (5, 0)")
        commit(master)
        cluster.synchronise()
        for server in cluster.servers:
            purge_logs(cluster, server)
            server.execute("FLUSH LOCAL BINARY LOGS DELETE_DOMAIN_ID = (5)")
        cluster.start_node(**QUICK).wait_settled()
        run_command(cluster, "begin-downtime", "-i", master.key, "-r", "upgrade")
        master.restart()
        cluster.until(
            lambda: "started read-only" in cluster.findings(master) or cluster.is_semi_sync_source(master)
        )
        run_command(cluster, "end-downtime", "-i", master.key)
        assert cluster.master() is master


def test_the_old_master_rejoins_a_successor_whose_binary_logs_were_reset(mariadbd):
    with self_healing_cluster(mariadbd) as cluster:
        first, second, seeded = cluster.servers
        cluster.start_node(InstancePollSeconds=1, RejoinPolicy="auto").wait_settled()
        run_command(cluster, "graceful-master-takeover-auto", "-i", first.key, "-d", second.key)
        cluster.wait_settled()
        commit(second)
        cluster.synchronise()
        seeded.execute("STOP SLAVE", "RESET MASTER", "START SLAVE")  # as after mariadb-backup
        rows = commit(second)
        cluster.synchronise()
        run_command(cluster, "register-candidate", "-i", seeded.key, "-R", "prefer")
        cluster.wait_settled()

        second.kill()
        assert cluster.master([first, seeded]) is seeded
        second.start()
        assert cluster.wait_settled() is seeded
        rows |= commit(seeded)
        cluster.until(lambda: rows <= rows_of(second))


def test_enable_recoveries_on_a_detached_server_names_its_former_cluster(mariadbd):
    with self_healing_cluster(mariadbd) as cluster:
        master, replica = cluster.start_node().wait_settled(), cluster.servers[1]
        run_command(cluster, "disable-recoveries", "-i", replica.key, "-r", "upgrade")
        detach(replica)
        cluster.until(lambda: len(cluster.node.api("clusters")) == 2)
        command = f"enable-recoveries -i {master.key}"
        cluster.until(lambda: command in cluster.client("enable-recoveries", "-i", replica.key).stderr)
        run_command(cluster, *command.split())
        run_command(cluster, "enable-recoveries", "-i", replica.key)
