"""Commits wait because replicas cannot reach a master that is up, while clients give up and reconnect."""

import re
import threading
import time
from contextlib import ExitStack

import pymysql
import pytest

from services.mysql.dialect import modern_columns
from tests.support.changes.dba_actions import run_command
from tests.support.changes.firewalled import cut_off, dump_threads, firewalled_cluster, throttle
from tests.support.changes.healing import Writers
from tests.support.mysql.servers import connect
from tests.support.mysql.thread_pool import add_admin_port
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long

RESUME_SECONDS = 10  # the promise itself, so it gets no margin


def start_crowd(cluster, **settings):
    master = cluster.start_node(**settings).wait_settled()
    cluster.write(count=20, timeout=1)
    return master


def is_full(master, cluster):
    try:
        connect(master, cluster.topology.accounts.application).close()
    except pymysql.OperationalError as error:
        return error.args[0] == 1040
    return False


def channel(replica):
    return modern_columns(replica.query(replica.flavour.to_dialect("SHOW REPLICA STATUS"))[0])


def show(cluster):
    return orchestray("show", str(cluster.servers[0].key), "-U", cluster.node.url).stdout


def assert_resumes(cluster, master, max_connections="40"):
    cluster.wait_for_write(RESUME_SECONDS, margin=1)
    cluster.until(lambda: master.variable("max_connections") == max_connections)
    cluster.until(lambda: not cluster.client("tags", "-i", master.key).stdout.strip())
    cluster.writers.stop()
    for replica in cluster.servers[1:]:  # one for which no commit waits keeps its own interval
        replica.execute(
            *map(replica.flavour.to_dialect, ("STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD"))
        )
    assert cluster.master() is master
    cluster.assert_no_data_loss()


@pytest.mark.parametrize("how", ["reset", "drop", "drop replies"])
def test_replicas_get_into_a_full_master_once_the_fault_ends(server_binary, how):
    with firewalled_cluster(server_binary) as cluster:
        master = start_crowd(cluster)
        with cut_off(master, how):
            cluster.until(lambda: is_full(master, cluster))
            assert cluster.writers.are_blocked_for(14)  # longer than a poll's timeout
            assert int(cluster.until(lambda: master.variable("max_connections"))) <= 41
        assert_resumes(cluster, master)
        log = cluster.node.log_text
        assert log.count("is retried every few seconds") == 2, log
        # On MariaDB, old dump threads that exit as the fault ends can leave their places to the replicas.
        was_raised = "set max_connections" in log or int(master.status("Max_used_connections")) > 41
        if was_raised or not cluster.is_mariadb:
            cluster.node.wait_for_log("restored max_connections")


def test_a_new_leader_gets_into_a_full_master(server_binary):
    with firewalled_cluster(server_binary) as cluster:
        master = start_crowd(cluster, DetectClusterAliasQuery="SELECT 'shop'")
        with cluster.node_down(), cut_off(master):
            cluster.until(lambda: is_full(master, cluster))
        assert_resumes(cluster, master)


@pytest.mark.parametrize(("set_by_hand", "expected"), [(None, "40"), (300, "300")])
def test_a_new_leader_restores_the_limit_unless_a_person_has_changed_it(mariadbd, set_by_hand, expected):
    with firewalled_cluster(mariadbd) as cluster:
        master = start_crowd(cluster)
        with cut_off(master):
            with cluster.node_down():
                cluster.until(lambda: cluster.writers.are_blocked_for(2) and is_full(master, cluster))
            cluster.node.wait_for_log("set max_connections from 40")
            with cluster.node_down():
                if set_by_hand:
                    cluster.until(lambda: not master.execute(f"SET GLOBAL max_connections = {set_by_hand}"))
        assert_resumes(cluster, master, expected)


def test_the_leader_keeps_a_way_in_that_a_privileged_application_cannot_take(server_binary):
    with firewalled_cluster(server_binary) as cluster:
        master, account = cluster.servers[0], cluster.topology.accounts.application
        privilege = "CONNECTION ADMIN" if cluster.is_mariadb else "CONNECTION_ADMIN"
        master.execute(f"GRANT {privilege} ON *.* TO {account.user}")
        start_crowd(cluster)
        with cut_off(master):
            cluster.until(lambda: is_full(master, cluster))
            assert cluster.writers.are_blocked_for(12)
        cluster.wait_for_write(RESUME_SECONDS, margin=1)
        cluster.until(lambda: master.variable("max_connections") == "40")
        with cluster.node_down(), cut_off(master):
            cluster.until(lambda: cluster.writers.are_blocked_for(2) and is_full(master, cluster))
        cluster.until(
            lambda: re.search(r"reserved\s+for\s+administrators.*no\s+admin\s+port", show(cluster), re.S)
        )


def use_thread_pool(cluster, max_threads):
    pool = {
        "thread-handling": "pool-of-threads",
        "thread-pool-size": "2",
        "thread-pool-max-threads": max_threads,
    }
    add_admin_port(cluster.topology, pool)
    cluster.servers[0].execute("SET GLOBAL read_only = 0")


def pool_limits(master):
    return [
        master.variable(f"thread_pool_{name}") for name in ("max_threads", "stall_limit", "oversubscribe")
    ]


@pytest.mark.parametrize(("max_threads", "patience"), [("65536", 3), ("12", 3), ("12", 1)])
def test_replicas_get_into_a_thread_pool(mariadbd, max_threads, patience):
    """The full pool makes the master silent, for longer than the shortest patience."""
    with firewalled_cluster(mariadbd, 1) as cluster:
        master = cluster.servers[0]
        use_thread_pool(cluster, max_threads)
        limits = pool_limits(master)
        start_crowd(cluster, UnresponsiveMasterSeconds=patience)
        with cut_off(master):
            time.sleep(1)
            assert cluster.writers.are_blocked_for(12)
        assert_resumes(cluster, master)
        assert pool_limits(master) == limits
        assert not cluster.node.api("audit-recovery")


def test_replicas_get_into_a_thread_pool_past_a_crowd_that_keeps_reconnecting(mariadbd):
    with firewalled_cluster(mariadbd, max_connections="500") as cluster:
        use_thread_pool(cluster, "65536")
        master = cluster.start_node().wait_settled()
        limits = pool_limits(master)
        cluster.write(count=100, pause=0.2, timeout=1)
        with cut_off(master):
            time.sleep(1)
            assert cluster.writers.are_blocked_for(7)
        assert_resumes(cluster, master, "500")
        assert pool_limits(master) == limits


def test_a_pool_is_widened_although_a_session_in_it_keeps_the_leaders_lock(mariadbd):
    """As after an attempt that was cancelled while the pool filled: that session needs a thread to exit."""
    with firewalled_cluster(mariadbd, 1) as cluster:
        use_thread_pool(cluster, "12")
        master = start_crowd(cluster)
        cluster.client("disable-global-recoveries")  # or the leader kills the holder before the pool is full
        with connect(master, cluster.topology.accounts.orchestray) as holder:
            holder.query("DO GET_LOCK('orchestray:orchestray', 5)")
            with cut_off(master):
                cluster.node.wait_for_log("MasterWithTooManyConnections")
                assert cluster.writers.are_blocked_for(8)
            cluster.client("enable-global-recoveries")
            assert_resumes(cluster, master)


def test_replicas_get_into_a_master_that_was_last_polled_while_read_only(mariadbd):
    """As after a failover that was rolled back: waiting commits block every poll once it is writable."""
    with firewalled_cluster(mariadbd, 1) as cluster:
        master = start_crowd(cluster)
        master.execute("SET GLOBAL read_only = 1")
        cluster.node.wait_for_log("NoWriteableMasterStructureWarning")
        with cut_off(master):
            master.execute("SET GLOBAL read_only = 0")
            cluster.node.wait_for_log("is retried every few seconds")
        assert_resumes(cluster, master)


def test_replicas_that_restart_get_into_a_full_master(server_binary):
    """They start without semi-sync, so they connect several times before they release a commit."""
    with firewalled_cluster(server_binary) as cluster:
        master = start_crowd(cluster)
        for replica in cluster.servers[1:]:
            replica.kill()
        cluster.until(lambda: is_full(master, cluster))
        for replica in cluster.servers[1:]:
            replica.start()
        assert_resumes(cluster, master)


def test_a_replica_that_cannot_reach_the_successor_at_first_is_kept(server_binary):
    with firewalled_cluster(server_binary) as cluster, ExitStack() as fault:
        old, *replicas = cluster.servers
        start_crowd(cluster)
        for replica in replicas:
            fault.enter_context(cut_off(replica))
        old.kill()
        new = cluster.master()
        cluster.until(lambda: is_full(new, cluster))
        cluster.until(lambda: cluster.node.api("audit-recovery")[0]["RecoveryEndTimestamp"])
        fault.close()
        cluster.wait_for_write(RESUME_SECONDS, margin=1)
        assert not cluster.node.api("audit-recovery")[0]["LostReplicas"]
        cluster.until(lambda: new.variable("max_connections") == "40")
        cluster.assert_no_data_loss()


def test_the_printed_command_does_the_same_without_a_policy(server_binary):
    with firewalled_cluster(server_binary) as cluster:
        master = start_crowd(cluster)
        cluster.reload(DurabilityPolicy="unmanaged")
        with cut_off(master):
            cluster.until(lambda: is_full(master, cluster))
            assert cluster.client("reconnect-replicas", "-i", master.key).returncode
        assert cluster.writers.are_blocked_for(12)
        first = re.search(r"orchestray\s+-c\s+(\S+)\s+-i\s+([\d.:]+)", shown := show(cluster))
        assert first and first[1] == "reconnect-replicas", shown
        run_command(cluster, first[1], "-i", first[2])
        assert_resumes(cluster, master)


def lose_acknowledgements(cluster):
    master, *replicas = cluster.servers
    for replica in replicas:
        replica.pause()
    time.sleep(0.3)  # the waiting commits reach their sockets
    with cut_off(master):
        for replica in replicas:
            replica.resume()
        cluster.until(lambda: is_full(master, cluster))
        cluster.until(lambda: all(channel(peer)["Last_IO_Errno"] == 2003 for peer in replicas))


@pytest.mark.parametrize(("policy", "count"), [("lossless", 1), ("lossless", 2), ("unmanaged", 2)])
def test_commits_resume_although_the_replicas_have_received_them_all(server_binary, policy, count):
    """Only their acknowledgements were lost, so a reconnect brings them no event to acknowledge."""
    with firewalled_cluster(server_binary, count) as cluster:
        master, *replicas = cluster.servers
        start_crowd(cluster)
        cluster.reload(DurabilityPolicy=policy)
        time.sleep(3 * (count > 1))  # replicas at one address have their young dump threads spared
        lose_acknowledgements(cluster)
        if policy == "unmanaged":
            cluster.until(lambda: "reconnect-replicas" in show(cluster))
            run_command(cluster, "reconnect-replicas", "-i", master.key)
        assert_resumes(cluster, master)
        assert all(channel(peer).get("Using_Gtid") != "No" for peer in replicas)


@pytest.mark.parametrize("policy", ["lossless", "unmanaged"])
def test_a_release_that_is_impossible_names_a_way_out_and_leaves_it_open(mariadbd, policy):
    """A statement that queued for the binary log would keep the leader's locks from every later command."""
    with firewalled_cluster(mariadbd, 1) as cluster:
        master, replica = cluster.servers
        replica.execute("STOP SLAVE", "CHANGE MASTER TO MASTER_USE_GTID = current_pos", "START SLAVE")
        start_crowd(cluster)
        cluster.reload(DurabilityPolicy=policy)
        lose_acknowledgements(cluster)
        if policy == "unmanaged":
            cluster.until(lambda: "reconnect-replicas" in show(cluster))
            assert cluster.client("reconnect-replicas", "-i", master.key).returncode
        cluster.node.wait_for_log("they lock its binary log")
        run_command(cluster, "disable-semi-sync-master", "-i", master.key)
        assert_resumes(cluster, master)


def test_stopped_threads_refused_passwords_and_pauses_are_left_alone(server_binary):
    with firewalled_cluster(server_binary) as cluster:
        master, stopped, refused = cluster.servers
        start_crowd(cluster)
        cluster.writers.stop()
        user = cluster.topology.accounts.replication.user
        master.execute(f"ALTER USER {user} IDENTIFIED BY 'changed'")
        cluster.synchronise()
        run_command(cluster, "disable-global-recoveries")
        with cut_off(master):
            cluster.writers = Writers(
                [master], cluster.topology.accounts.application, 2, pause=0.1, timeout=25
            )
            cluster.until(lambda: all(channel(peer)["Last_IO_Errno"] == 2003 for peer in (stopped, refused)))
        stopped.execute(stopped.flavour.to_dialect("STOP REPLICA IO_THREAD"))
        assert cluster.writers.are_blocked_for(5)
        assert channel(refused)["Last_IO_Errno"] == 2003
        run_command(cluster, "enable-global-recoveries")
        cluster.until(lambda: channel(refused)["Last_IO_Errno"] == 1045)
        attempts = master.status("Aborted_connects")
        assert cluster.writers.are_blocked_for(8)
        assert master.status("Aborted_connects") == attempts
        assert channel(stopped)["Replica_IO_Running"] == "No"
        cluster.writers.stop()


@pytest.mark.parametrize("has_readers", [False, True])
def test_a_replica_that_needs_a_minute_for_one_event_gets_it(server_binary, has_readers):
    with firewalled_cluster(server_binary, 1, max_allowed_packet="64M", performance_schema="ON") as cluster:
        master, replica = cluster.servers
        master.execute("CREATE TABLE app.large (id INT PRIMARY KEY, payload LONGBLOB)")
        cluster.start_node().wait_settled()
        threads, done = dump_threads(master), threading.Event()
        throttle(master, "2mbit")

        def read():
            with connect(replica, cluster.topology.accounts.application) as link:
                while has_readers and not done.wait(0.0005):
                    link.query("DO 1")

        reader = threading.Thread(target=read)
        reader.start()
        began = time.monotonic()
        try:
            master.execute("INSERT INTO app.large VALUES (1, REPEAT('x', 15000000))", timeout_seconds=120)
        finally:
            done.set()
            reader.join()
        assert dump_threads(master) == threads, cluster.diagnostics()
        assert time.monotonic() - began > 55


def test_a_mysql_master_that_is_shut_down_while_commits_wait_is_not_replaced(mysqld):
    """The shutdown confirms those commits to their clients."""
    with firewalled_cluster(mysqld) as cluster:
        master = cluster.start_node().wait_settled()
        cluster.write(count=3, timeout=60)
        with cut_off(master):
            cluster.node.wait_for_log("is retried every few seconds")
            confirmed = len(cluster.writers.acknowledged)
            master.stop()
            assert len(cluster.writers.acknowledged) > confirmed
            cluster.node.wait_for_log("may have confirmed commits that no replica has")
        master.start()
        assert_resumes(cluster, master)


def test_a_wait_is_noticed_although_mysql_keeps_logging_new_commits(mysqld):
    with firewalled_cluster(mysqld, max_connections="500") as cluster:
        master = cluster.start_node().wait_settled()
        cluster.write(count=1, timeout=0.2)
        with cut_off(master):
            cluster.node.wait_for_log("is retried every few seconds", 5)
        assert_resumes(cluster, master, "500")


def test_a_mysql_master_without_gtids_that_keeps_logging_is_not_replaced_after_a_shutdown(mysqld):
    """Each new commit moves its position, although none is confirmed until the shutdown."""
    with firewalled_cluster(mysqld, max_connections="500") as cluster:
        master, *replicas = cluster.servers
        cluster.synchronise()
        for replica in replicas:
            by_position = "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0"
            replica.execute(*map(replica.flavour.to_dialect, ("STOP REPLICA", by_position, "START REPLICA")))
        for mode in ("ON_PERMISSIVE", "OFF_PERMISSIVE", "OFF"):
            for server in cluster.servers:
                server.execute(f"SET GLOBAL gtid_mode = {mode}")
        cluster.start_node().wait_settled()
        cluster.write(count=3, timeout=0.1)
        with cut_off(master, "drop"):
            cluster.node.wait_for_log("is retried every few seconds", 3)
            master.stop()
            cluster.node.wait_for_log("may have confirmed commits that no replica has")
        assert [replica.variable("read_only") for replica in replicas] == ["1", "1"]


def test_a_stop_that_overlaps_with_the_policys_own_is_not_undone(mysqld):
    with firewalled_cluster(mysqld, 1) as cluster:
        master, replica = cluster.servers
        start_crowd(cluster)
        with cut_off(master, "drop"):
            cluster.node.wait_for_log("is retried every few seconds")
            cluster.until(
                lambda: any("IO_THREAD" in str(row["Info"]) for row in replica.query("SHOW PROCESSLIST"))
            )
            replica.execute("STOP REPLICA IO_THREAD")
        assert cluster.writers.are_blocked_for(8)
        assert channel(replica)["Replica_IO_Running"] == "No"


def test_a_replica_whose_sql_thread_waits_for_a_lock_is_reconnected(server_binary):
    with firewalled_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        start_crowd(cluster)
        with replica.root(120) as dump:
            dump.query("LOCK TABLES app.written READ")
            cluster.wait_for_write()
            with cut_off(master, "drop"):
                assert cluster.writers.are_blocked_for(16)
            cluster.wait_for_write(RESUME_SECONDS, margin=1)
            assert not (cluster.is_mariadb and cluster.operations("release-commits"))
        assert_resumes(cluster, master)


def test_mariadbs_old_dump_threads_are_gone_before_the_replicas_return(mariadbd):
    """A new dump thread would wait for its predecessor, and that for TCP's next retransmission."""
    with firewalled_cluster(mariadbd) as cluster:
        master = cluster.start_node().wait_settled()
        cluster.write(count=3, timeout=60)
        time.sleep(3)  # a younger dump thread might have connected since the fault, so it is spared
        with cut_off(master, "drop"):
            cluster.until(lambda: not dump_threads(master), 5)
        assert_resumes(cluster, master)
