"""Restores and reinstalls after which the topology looks healthy, or the wrong server looks like a master."""

import subprocess

import pymysql
import pytest

from services.sandbox.flavours import MARIADB
from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    detach,
    execute,
    follow,
    is_writable,
    purge_logs,
    reinstall,
    restore,
    rows_of,
    run_advised_command,
    run_command,
    stays_read_only,
    take_over,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import ENABLE_LOSSLESS_SEMI_SYNC, UNMANAGED

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


def test_an_empty_source_of_a_restored_master_is_not_proposed_as_master_or_donor(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        old, new = cluster.servers
        rows = commit(old)
        back_up_servers(cluster, [new])
        cluster.start_node(**UNMANAGED).await_record()
        take_over(cluster, old, new)
        with cluster.node_down():
            new.kill()
            reinstall(cluster, old, server_binary)
            restore(new)
            new.start()
        advice = wait_for_finding(cluster, old, f"which its replica {new.key} has")
        assert "set-writeable" not in advice
        assert (
            "overrides the write gate"
            in run_command(cluster, "set-writeable", "-i", old.key, "--dry-run").stdout
        )
        assert cluster.client("rebuild", "-i", new.key, "--confirm").returncode

        run_advised_command(cluster, advice, "reset-replica")
        run_advised_command(cluster, wait_for_finding(cluster, new, "set-writeable"), "set-writeable")
        assert is_writable(new) and not is_writable(old) and rows_of(new) == rows


def test_a_rebuild_from_an_empty_master_needs_accept_loss(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        rows = commit(master)
        cluster.synchronise()
        cluster.start_node(**UNMANAGED).await_record()
        with cluster.node_down():
            reinstall(cluster, master, server_binary)
            master.execute("SET GLOBAL read_only = 0", "CREATE USER provisioned")
        wait_for_finding(cluster, master, "was restored or reinstalled")
        refusal = cluster.client("rebuild", "-i", replica.key, "--confirm").stderr
        assert "may have the only copy of app.written" in refusal and rows_of(replica) == rows
        cluster.supervise(replica)
        run_advised_command(cluster, refusal, "rebuild")
        cluster.node.wait_for_log(f"rebuild of {replica.key} done", 180)


def test_a_restored_former_master_that_would_skip_its_own_transactions_needs_a_rebuild(mysqld):
    with self_healing_cluster(mysqld, 1) as cluster:
        old, new = cluster.servers
        back_up_servers(cluster, [old])
        cluster.start_node(**UNMANAGED).await_record()
        rows = commit(old)
        take_over(cluster, old, new)
        old.kill()
        restore(old, keeps_uuid=False)
        old.start()
        assert "-c rejoin" not in wait_for_finding(cluster, new, "would skip")
        assert "would skip" in cluster.client("rejoin", "-i", old.key).stderr

        follow(cluster, old, new)
        later = commit(new)
        cluster.until(lambda: rows_of(old) == later)
        advice = wait_for_finding(cluster, old, "its own server_id")
        assert "its own server_id" in str(cluster.rehearsal(new))
        cluster.supervise(old)
        run_advised_command(cluster, advice, "rebuild")
        cluster.node.wait_for_log(f"rebuild of {old.key} done", 180)
        new.kill()
        assert rows_of(cluster.master([old])) == rows | later


def test_a_writable_replica_that_has_skipped_its_own_transactions_is_not_promoted(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        old, new = cluster.servers
        back_up_servers(cluster, [old])
        cluster.start_node(**UNMANAGED).await_record()
        commit(old)
        take_over(cluster, old, new)
        old.kill()
        restore(old, keeps_uuid=False)
        old.start()
        if cluster.is_mariadb:
            old.execute("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
        follow(cluster, old, new)
        commit(new)
        wait_for_finding(cluster, old, "its own server_id")
        old.execute("SET GLOBAL read_only = 0")
        wait_for_finding(cluster, old, "is writable")
        new.kill()
        cluster.until(lambda: "its own server_id" in str(cluster.node.api("audit-recovery")))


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


def test_the_example_hook_copies_a_donor_whose_server_id_has_changed(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster:
        master, replica = cluster.servers
        rows = commit(master)
        master.execute("SET GLOBAL server_id = 4242")
        cluster.start_node(**UNMANAGED).supervise(replica)
        run_command(cluster, "rebuild", "-i", replica.key, "--confirm")
        cluster.node.wait_for_log(f"rebuild of {replica.key} done", 90)
        rows |= commit(master)
        cluster.until(lambda: rows_of(replica) == rows)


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


def test_a_rebuild_does_not_lose_rows_that_a_lagging_donor_has_not_applied(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old, new, lagging = cluster.servers
        old.execute("CREATE TABLE app.busy (id INT PRIMARY KEY)", "INSERT INTO app.busy VALUES (1)")
        cluster.synchronise()
        cluster.start_node(InstancePollSeconds=1).wait_settled()
        with lagging.root(200) as link:
            link.query("BEGIN")
            link.query("SELECT * FROM app.busy LOCK IN SHARE MODE")
            old.execute("UPDATE app.busy SET id = 2")
            rows = commit(old, 20)
            cluster.until(lambda: rows <= rows_of(new))
            cluster.crash_with_unreplicated_commit(old)
            cluster.master([new])
            cluster.supervise(old)
            cluster.until(lambda: cluster.source_of(old) == new.port, 100)

            assert rows <= rows_of(old)


def test_an_empty_root_is_not_made_writable_at_its_first_discovery(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        root, replica = cluster.servers
        rows = commit(root, 30)
        cluster.synchronise()
        reinstall(cluster, root, server_binary)
        seeds = [str(replica.key)]
        cluster.start_node(**UNMANAGED, RecoverNonWriteableMaster=True, DiscoverySeeds=seeds, waits=False)

        advice = wait_for_finding(cluster, root, f"which its replica {replica.key} has")

        assert stays_read_only(root)
        run_advised_command(cluster, advice, "reset-replica")
        run_command(cluster, "set-writeable", "-i", replica.key)
        assert rows | commit(replica) == rows_of(replica)


def test_a_replica_that_lacks_the_masters_tables_is_refused_as_donor(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, donor, target = cluster.servers
        cluster.synchronise()
        donor.execute("SET GLOBAL read_only = 0", "SET sql_log_bin = 0", "DROP TABLE app.written")
        cluster.start_node(**UNMANAGED).await_record()

        refusal = cluster.client("rebuild", "-i", target.key, "-d", donor.key, "--confirm").stderr

        assert f"(app.written): choose another donor, such as -d {master.key}" in refusal
        run_command(cluster, "rebuild", "-i", target.key, "-d", master.key, "--dry-run")


def test_a_restored_server_that_was_the_master_before_discovery_is_reported(mysqld):
    with self_healing_cluster(mysqld, 1) as cluster:
        old, new = cluster.servers
        back_up_servers(cluster, [old])
        commit(old, 20)
        cluster.synchronise()
        old.stop()
        detach(new)
        new.execute("SET GLOBAL read_only = 0")
        restore(old)
        old.start()
        follow(cluster, old, new)
        cluster.start_node(**UNMANAGED, DiscoverySeeds=[str(new.key)])

        wait_for_finding(cluster, old, "which it skips")
        new.kill()
        assert stays_read_only(old)


def test_a_former_master_that_was_loaded_from_a_dump_can_be_promoted(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster:
        old, new = cluster.servers
        rows = commit(old, 50)
        cluster.start_node(**UNMANAGED).await_record()
        take_over(cluster, old, new)
        rows |= commit(new)
        reinstall(cluster, old, mariadbd)
        login = "--no-defaults --user=root --socket"
        dump = f"mariadb-dump {login}={new.socket_path} --master-data --gtid --databases app"
        subprocess.run(["sh", "-c", f"{dump} | mariadb {login}={old.socket_path}"], check=True, timeout=60)
        follow(cluster, old, new)
        wait_for_finding(cluster, old, "run RESET MASTER there")

        old.execute("RESET MASTER")

        cluster.until(lambda: cluster.rehearsal(new)["SuccessorKey"]["Port"] == old.port)
        new.kill()
        assert rows == rows_of(cluster.master())


def test_a_master_with_only_the_schema_is_a_donor_only_if_the_loss_is_accepted(mysqld):
    with self_healing_cluster(mysqld, 1) as cluster:
        master, replica = cluster.servers
        commit(master, 30)
        cluster.synchronise()
        purge_logs(cluster, replica)
        cluster.start_node(**UNMANAGED).await_record()
        with cluster.node_down():
            reinstall(cluster, master, mysqld)
            table = "CREATE TABLE app.written (id BIGINT PRIMARY KEY, port INT)"
            master.execute("SET GLOBAL read_only = 0", "CREATE DATABASE IF NOT EXISTS app", table)
        wait_for_finding(cluster, master, "only if you want to keep the current data")

        assert "the only copy" in cluster.client("rebuild", "-i", replica.key, "--confirm").stderr
        run_command(cluster, "rebuild", "-i", replica.key, "--accept-loss", "--dry-run")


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


@pytest.mark.parametrize(
    ("flavour", "command"), [("mysqld", "rejoin"), ("mariadbd", "rejoin"), ("mysqld", "rebuild")]
)
def test_a_rejoin_or_rebuild_removes_the_channel_that_the_successor_has_kept(request, flavour, command):
    with self_healing_cluster(request.getfixturevalue(flavour), 1) as cluster:
        old, new = cluster.servers
        commit(old)
        cluster.synchronise()
        cluster.start_node(**UNMANAGED).await_record()
        old.kill()
        cluster.node.wait_for_log("promoted .* in place", 30)
        account = cluster.topology.accounts.replication
        channel = {"host": old.host, "port": old.port, "user": account.user, "password": account.password}
        new.execute(new.flavour.change_source.format(**channel))  # as if it had hung before the reset
        old.start()

        advice = wait_for_finding(cluster, old, "-c rejoin")
        run_command(cluster, "begin-maintenance", "-i", new.key, "--reason", "backup", "--owner", "dba")
        assert "is in maintenance" in cluster.client(command, "-i", old.key, "--dry-run").stderr
        run_command(cluster, "end-maintenance", "-i", new.key)
        assert (
            "remove the stopped channel" in run_command(cluster, command, "-i", old.key, "--dry-run").stdout
        )

        if command == "rejoin":
            run_advised_command(cluster, advice, "rejoin")
        else:
            cluster.supervise(old)
            run_command(cluster, "rebuild", "-i", old.key, "--confirm")
            cluster.node.wait_for_log(f"rebuild of {old.key} (done|was not done)", 120)

        assert cluster.source_of(old) == new.port
        assert not new.query(new.flavour.to_dialect("SHOW REPLICA STATUS"))


def test_the_incomplete_copy_tag_is_removed_after_a_reinstall_but_not_after_a_restore(mysqld):
    with self_healing_cluster(mysqld) as cluster:
        _, reinstalled, restored = cluster.servers
        back_up_servers(cluster, [restored])
        cluster.start_node(**UNMANAGED).await_record()
        for server in (reinstalled, restored):
            run_command(cluster, "tag", "-i", server.key, "--tag", "incomplete-copy")
        restored.kill()
        restore(restored, keeps_uuid=False)
        restored.start()
        detach(restored)
        restored.execute("RESET BINARY LOGS AND GTIDS")  # as before SET gtid_purged
        reinstall(cluster, reinstalled, mysqld)
        schema = MARIADB.account_table.partition(".")[0]
        reinstalled.execute("SET sql_log_bin = 0", f"DROP DATABASE {schema}")

        def tagged():
            return run_command(cluster, "tagged", "--tag", "incomplete-copy").stdout.split()

        cluster.until(lambda: str(reinstalled.key) not in tagged())
        assert tagged() == [str(restored.key)]
