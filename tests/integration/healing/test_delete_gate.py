"""The delete gate on real servers: which automatic rebuilds it refuses, postpones or allows."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace

import pymysql
import pytest

from services.sandbox.binaries import find_mysqld
from tests.support.changes.dba_actions import purge_logs, rows_of, run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long
WITH_PERFORMANCE_SCHEMA = {"performance-schema": "ON"}


def fail_over(cluster):
    """Crash the master with an extra transaction. Return the old master (still down) and the new one."""
    old = cluster.master()
    cluster.crash_with_unreplicated_commit(old)
    return old, cluster.master()


def assert_rebuild_refused(cluster, server, why):
    cluster.node.wait_for_log(
        f"{server.key} cannot rejoin automatically.*{why}.*-c rebuild -i {server.key}", 60
    )
    assert not cluster.operations("rebuild")


def execute_without_binlog(server, *statements):
    server.execute("SET sql_log_bin = 0", *statements)


@pytest.mark.essential_cases("mariadb")
def test_writes_after_the_failover_are_saved_and_shown_but_not_deleted(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        old = cluster.start_node(SavedTransactionsDirectory=str(tmp_path)).wait_settled()
        old.pause()
        cluster.master(cluster.servers[1:])
        cluster.node.wait_for_log("promoted .* in place of")
        with cluster.node_down():  # so that the node does not see semi-sync being disabled
            old.resume()
            old.execute(old.flavour.to_dialect("SET GLOBAL rpl_semi_sync_source_enabled = OFF"))
            old.execute("SET GLOBAL read_only = 0", "DO SLEEP(2)", "INSERT INTO app.written VALUES (1, 1)")
            old.kill()  # a shutdown would be a reason of its own
            old.start()
        assert_rebuild_refused(cluster, old, "s after the failover began")
        assert old.query("SELECT id FROM app.written")
        (file,) = tmp_path.glob("*.binlog")
        assert str(file) in str(cluster.node.api(f"audit/instance/{old.host}/{old.port}"))
        assert cluster.client("locate-gtid-errant", "-i", old.key).stdout.split() == ["binlog.000001"]
        page = cluster.node.api(f"v2/clusters/{cluster.master().key}/tree")
        assert [
            server["CountErrant"] for server in page["Servers"] if server["InstanceKey"]["Port"] == old.port
        ] == [1]
        assert "may have been acknowledged" in cluster.client("rebuild", "-i", old.key, "--dry-run").stdout


def test_each_master_in_turn_is_rebuilt_without_show_view(server_binary, tmp_path):
    """In the last round, every server is a rebuilt copy, and the old master has been the master before."""
    with self_healing_cluster(
        server_binary, options={} if server_binary.flavour.name == "mariadb" else WITH_PERFORMANCE_SCHEMA
    ) as cluster:
        cluster.topology.master.execute("REVOKE SHOW VIEW, REFERENCES ON *.* FROM orchestray")
        cluster.start_node(SavedTransactionsDirectory=str(tmp_path)).wait_settled()
        cluster.write()
        for number in range(1, 5):
            old, new = fail_over(cluster)
            supervisor = cluster.supervise(old)
            assert cluster.wait_settled(seconds=120) is new
            supervisor.stop()
            assert len(list(tmp_path.glob("*.binlog"))) >= number
        cluster.assert_no_data_loss()


def test_the_old_master_is_rebuilt_after_a_failover_that_was_interrupted(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old = cluster.start_node().wait_settled()
        cluster.write()
        with cluster.journal_fails_at("repoint", "done"):
            _, new = fail_over(cluster)
            cluster.node.wait_for_log(f"the recovery of {old.key} was interrupted, and will be resumed")
        cluster.supervise(old)
        assert cluster.wait_settled(seconds=60) is new
        assert cluster.operations("rebuild")
        cluster.assert_no_data_loss()


def test_a_replica_that_applied_unacknowledged_commits_of_two_clients_is_rebuilt(mysqld):
    """The replica's binary log shows only the applier's connection, as if the first commit had been
    confirmed.
    """
    with self_healing_cluster(mysqld, 3, options={"replica-parallel-workers": "1"}) as cluster:
        old, near, *far = cluster.servers
        cluster.start_node(DurabilityPolicy="cross-zone", **cluster.assign_zones("aabc")).wait_settled(far)
        for replica in far:
            replica.execute("STOP REPLICA IO_THREAD")
        with ThreadPoolExecutor() as clients:
            for row in (1, 2):
                clients.submit(old.execute, f"INSERT INTO app.written VALUES ({row}, 0)")
            cluster.until(lambda: len(near.query("SELECT id FROM app.written")) == 2)
            old.kill()
        near.kill()
        for replica in far:
            replica.execute("START REPLICA IO_THREAD")
        cluster.master(far)
        cluster.supervise(old, near)
        cluster.node.wait_for_log(f"rebuild of {near.key}, requested by RejoinPolicy", 60)


def test_the_old_master_is_not_rebuilt_after_a_power_cut_and_a_forced_failover(mysqld):
    with self_healing_cluster(mysqld, options={"relay-log-recovery": "ON"}) as cluster:
        old, *replicas = cluster.servers
        cluster.start_node().wait_settled()
        with cluster.node_down():
            for replica in replicas:
                replica.execute("STOP REPLICA SQL_THREAD")
            old.execute("INSERT INTO app.written VALUES (1, 1)")
            for server in cluster.servers:
                server.kill()
            for replica in replicas:
                replica.start()
        cluster.until(
            lambda: not cluster.client("force-master-failover", "-i", old.key, "--accept-loss").returncode
        )
        old.start()
        assert_rebuild_refused(cluster, old, "the failover was forced")
        assert old.query("SELECT id FROM app.written")


@pytest.mark.parametrize("sees_tables", [True, False])
def test_clone_does_not_empty_a_myisam_table_without_accept_loss(mysqld, sees_tables):
    with self_healing_cluster(mysqld, options=WITH_PERFORMANCE_SCHEMA) as cluster:
        cluster.topology.master.execute(
            "CREATE TABLE app.legacy (id INT) ENGINE = MyISAM",
            "INSERT INTO app.legacy VALUES (1)",
            "DO 1" if sees_tables else "REVOKE SHOW VIEW, REFERENCES ON *.* FROM orchestray",
        )
        cluster.start_node().wait_settled()
        old, new = fail_over(cluster)
        old.start()
        assert_rebuild_refused(cluster, old, r"non-InnoDB tables empty \(app.legacy\)")
        command = f"`orchestray -c rebuild -i {old.key} --confirm --accept-loss`"
        assert command in cluster.client("rebuild", "-i", old.key, "--confirm").stderr
        cluster.until(lambda: command in cluster.findings(old))
        assert old.query("SELECT id FROM app.legacy")

        cluster.supervise(old)
        assert "non-InnoDB" in cluster.client("rebuild", "-i", old.key, "--confirm", "--accept-loss").stdout
        cluster.node.wait_for_log(f"-c untag -i {old.key} --tag incomplete-copy", 90)
        (other,) = set(cluster.servers) - {old, new}
        assert (
            "incomplete copy" in cluster.client("rebuild", "-i", other.key, "-d", old.key, "--dry-run").stderr
        )
        takeover = "graceful-master-takeover-auto", "-i", new.key, "-d", old.key, "--dry-run"
        assert "incomplete copy" in cluster.client(*takeover).stderr
        cluster.client("untag", "-i", old.key, "--tag", "incomplete-copy")
        cluster.until(lambda: not cluster.client(*takeover).returncode)


@pytest.mark.long
@pytest.mark.parametrize("is_reloaded", [True, False])
def test_accept_loss_does_not_delete_the_last_copy_of_a_myisam_table(mysqld, is_reloaded):
    with self_healing_cluster(mysqld, 1) as cluster:
        master, target = cluster.servers
        row, disable_binlog = "INSERT INTO app.legacy VALUES (1)", "SET sql_log_bin = 0"
        master.execute("CREATE TABLE app.legacy (id INT) ENGINE = MyISAM", row)
        cluster.synchronise()
        cluster.start_node(DurabilityPolicy="unmanaged")
        rebuild = "rebuild", "-i", target.key, "--accept-loss"
        cluster.until(lambda: not cluster.client(*rebuild, "--dry-run").returncode)
        master.execute(disable_binlog, "DELETE FROM app.legacy")  # as an earlier clone would have left it

        refusal = cluster.client(*rebuild, "--confirm").stderr

        assert "empty on the donor (app.legacy)" in refusal and "--accept-loss" not in refusal
        assert target.query("SELECT id FROM app.legacy")
        if is_reloaded:
            master.execute(disable_binlog, row)
        else:
            target.execute(
                "SET GLOBAL read_only = 0", disable_binlog, "TRUNCATE app.legacy", "SET GLOBAL read_only = 1"
            )
        assert not cluster.client(*rebuild, "--dry-run").returncode


def test_clone_is_refused_while_the_storage_engines_are_unknown(mysqld):
    with self_healing_cluster(mysqld, options=WITH_PERFORMANCE_SCHEMA) as cluster:
        master, donor, target = cluster.servers
        master.execute("REVOKE SHOW VIEW, REFERENCES ON *.* FROM orchestray")
        cluster.synchronise()
        for server in (donor, master):
            server.restart()
        master.execute("SET GLOBAL read_only = 0")
        cluster.start_node().wait_settled()
        assert "GRANT SHOW VIEW" in cluster.client("rebuild", "-i", target.key, "--confirm").stderr
        assert "GRANT SHOW VIEW" in orchestray("check", "--config", str(cluster.node.config)).stdout
        master.execute("GRANT SHOW VIEW ON *.* TO orchestray")
        cluster.synchronise()
        assert cluster.client("rebuild", "-i", target.key, "--dry-run").stderr == ""


def test_cloning_an_encrypted_donor_requires_a_keyring_on_the_target(tmp_path):
    with self_healing_cluster(
        mysqld_with_local_keyring(tmp_path), 1, options=WITH_PERFORMANCE_SCHEMA
    ) as cluster:
        donor, target = cluster.servers
        (donor.data_directory / "mysqld.my").write_text('{"components": "file://component_keyring_file"}')
        donor.restart()
        donor.execute("SET GLOBAL read_only = 0", "CREATE TABLE app.secret (id INT) ENCRYPTION = 'Y'")
        cluster.start_node(DurabilityPolicy="unmanaged")
        cluster.await_record()
        assert "no writable keyring" in cluster.client("rebuild", "-i", target.key, "--confirm").stderr
        assert not cluster.operations("rebuild")


def mysqld_with_local_keyring(folder):
    """Return a MySQL 8.4 whose servers read a keyring manifest from their data directory."""
    shared = find_mysqld("8.4")
    prefix, plugins = shared.path.parents[1], folder / "plugin"
    (folder / "bin").mkdir()
    (folder / "lib").symlink_to(prefix / "lib")
    shutil.copy(shared.path, folder / "bin")
    (folder / "bin" / "mysqld.my").write_text('{"read_local_manifest": true}')
    plugins.mkdir()
    for name in ("component_keyring_file", "mysql_clone", "semisync_source", "semisync_replica"):
        shutil.copy(prefix / "lib" / "plugin" / f"{name}.so", plugins)
    (plugins / "component_keyring_file.cnf").write_text(
        json.dumps({"path": f"{folder}/keys", "read_only": False})
    )
    return replace(
        shared, path=folder / "bin" / "mysqld", settings={**shared.settings, "plugin-dir": str(plugins)}
    )


@pytest.mark.essential_cases("mariadb")
def test_the_old_master_is_not_rebuilt_if_it_has_a_table_that_the_donor_lacks(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        execute_without_binlog(cluster.topology.master, "CREATE TABLE app.notes (id INT)")
        cluster.start_node().wait_settled()
        old, _ = fail_over(cluster)
        old.start()
        assert_rebuild_refused(cluster, old, r"1 table that the donor lacks \(app.notes\)")


@pytest.mark.parametrize("brake", ["downtime", "switch"])
def test_downtime_or_disabling_recoveries_during_the_hook_postpones_the_rebuild(
    server_binary, tmp_path, brake
):
    with self_healing_cluster(server_binary) as cluster:
        hook = f"touch {tmp_path}/began; until [ -e {tmp_path}/go ]; do sleep 0.1; done"
        cluster.start_node(PreRebuildProcesses=[hook]).wait_settled()
        old, new = fail_over(cluster)
        cluster.supervise(old)
        cluster.until((tmp_path / "began").exists, 60)
        begin, end = {
            "downtime": (
                f"begin-downtime/{old.host}/{old.port}/dba/forensics/1h",
                f"end-downtime/{old.host}/{old.port}",
            ),
            "switch": ("disable-global-recoveries", "enable-global-recoveries"),
        }[brake]
        cluster.node.api(begin)
        (tmp_path / "go").touch()
        cluster.node.wait_for_log("(is downtimed|recoveries are disabled); its data is unchanged", 30)
        assert old.query("SELECT id FROM app.written")
        cluster.node.api(end)
        assert cluster.wait_settled(seconds=90) is new


def test_two_old_masters_are_rebuilt_one_after_the_other(server_binary, tmp_path):
    with self_healing_cluster(server_binary, 3) as cluster:
        hook = f"until [ -e {tmp_path}/go ]; do sleep 0.1; done"
        cluster.start_node(RebuildConcurrencyMax=1, PreRebuildProcesses=[hook]).wait_settled()
        first, second = fail_over(cluster)
        cluster.wait_settled(set(cluster.running) - {second})
        _, third = fail_over(cluster)
        cluster.supervise(first, second)
        cluster.node.wait_for_log(r"RebuildConcurrencyMax \(1\) is reached", 60)
        assert len(cluster.operations("rebuild")) == 1
        (tmp_path / "go").touch()
        assert cluster.wait_settled(seconds=150) is third


def test_a_donor_that_becomes_the_master_completes_the_clone(mysqld):
    with self_healing_cluster(mysqld, options=WITH_PERFORMANCE_SCHEMA) as cluster:
        master, donor, target = cluster.servers
        cluster.start_node().wait_settled()
        cluster.write()
        cluster.supervise(target)
        target.execute("SET GLOBAL clone_max_data_bandwidth = 1, GLOBAL clone_max_concurrency = 1")
        uid = cluster.client("rebuild", "-i", target.key, "-d", donor.key, "--confirm").stdout.split()[-1]
        cluster.until(lambda: "% of" in cluster.client("operation", "--uid", uid).stdout)
        master.kill()
        cluster.node.wait_for_log(f"promoted {donor.key}", 30)
        target.execute("SET GLOBAL clone_max_data_bandwidth = 0")
        cluster.wait_for_write(120)
        cluster.until(lambda: cluster.source_of(target) == donor.port)
        cluster.assert_no_data_loss()


def test_a_replica_rebuilt_from_the_master_has_all_databases_and_no_enabled_event(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, target = cluster.servers
        master.execute(
            "CREATE DATABASE backup_2025",
            "CREATE DATABASE old_backup_binlog_info",
            "CREATE EVENT app.nightly ON SCHEDULE EVERY 1 DAY DO DO 1",
            "DO 1" if cluster.is_mariadb else "GRANT EVENT, SET_ANY_DEFINER ON *.* TO orchestray",
        )
        cluster.synchronise()
        cluster.start_node(DurabilityPolicy="unmanaged").supervise(target)
        cluster.await_record()
        assert cluster.client("rebuild", "-i", target.key, "--confirm").stderr == ""
        cluster.node.wait_for_log(f"rebuild of {target.key} done", 120)
        assert target.query("SHOW DATABASES") == master.query("SHOW DATABASES")
        (event,) = target.query("SELECT STATUS FROM information_schema.EVENTS")
        assert event["STATUS"].endswith("SIDE_DISABLED")
        cluster.synchronise()


def test_a_replica_that_needs_purged_logs_is_rebuilt(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, _, absent = cluster.servers
        cluster.start_node().wait_settled()
        absent.kill()
        master.execute("INSERT INTO app.written VALUES (1, 1)")
        purge_logs(cluster, master)
        cluster.supervise(absent)
        cluster.node.wait_for_log(f"rebuild of {absent.key} done", 120)
        assert cluster.wait_settled() is master and absent.query("SELECT id FROM app.written")


def test_a_relay_log_is_saved_before_it_is_discarded(mysqld, tmp_path):
    with self_healing_cluster(mysqld, 3) as cluster:
        old, delayed, *others = cluster.servers
        delayed.execute("STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600", "START REPLICA")
        cluster.start_node(SavedTransactionsDirectory=str(tmp_path)).wait_settled(others)
        for replica in others:
            replica.execute("STOP REPLICA IO_THREAD")
        with suppress(pymysql.OperationalError):
            old.execute("INSERT INTO app.written VALUES (1, 1)", timeout_seconds=1)
        delayed.kill()
        old.kill()
        for replica in others:
            replica.execute("START REPLICA IO_THREAD")
        new = cluster.master(others)
        delayed.start()
        cluster.node.wait_for_log(f"{delayed.key} cannot rejoin automatically.*are not saved", 60)
        cluster.supervise(old)
        cluster.until(lambda: cluster.source_of(delayed) == new.port, 120)
        assert list(tmp_path.glob("*.binlog"))


def test_health_warns_about_a_missing_grant_that_a_rebuild_will_need(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master = cluster.topology.master
        master.execute("REVOKE SHOW VIEW, REFERENCES ON *.* FROM orchestray")
        cluster.synchronise()
        cluster.start_node()
        cluster.until(lambda: "GRANT SHOW VIEW ON *.*" in str(cluster.node.api("health")["Warnings"]))
        master.execute("GRANT SHOW VIEW ON *.* TO orchestray")
        cluster.until(lambda: "GRANT" not in str(cluster.node.api("health")["Warnings"]), 90)


def test_a_requested_rebuild_that_cannot_write_its_file_needs_accept_loss(mariadbd, tmp_path):
    (not_a_folder := tmp_path / "file").touch()
    with self_healing_cluster(mariadbd) as cluster:
        master, replica, _ = cluster.servers
        cluster.start_node(SavedTransactionsDirectory=str(not_a_folder)).wait_settled()
        replica.execute("SET gtid_domain_id = 9", "INSERT INTO app.written VALUES (-1, 0)")
        cluster.supervise(replica)

        refusal = cluster.client("rebuild", "-i", replica.key, "--confirm").stderr

        assert "are not saved" in refusal and rows_of(replica) == {-1}
        run_command(cluster, "rebuild", "-i", replica.key, "--confirm", "--accept-loss")
        cluster.until(lambda: cluster.source_of(replica) == master.port and not rows_of(replica), 90)
