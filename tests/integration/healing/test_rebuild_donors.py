"""Rebuilds from donors that are empty, incomplete, lagging or reconfigured."""

from __future__ import annotations

import pytest

from services.sandbox.flavours import MARIADB
from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    detach,
    purge_logs,
    reinstall,
    restore,
    rows_of,
    run_advised_command,
    run_command,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import UNMANAGED

pytestmark = pytest.mark.long


def test_a_rebuild_from_an_empty_master_needs_accept_loss(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        rows = commit(master)
        cluster.synchronise()
        cluster.start_node(**UNMANAGED).await_record()
        with cluster.node_down():
            reinstall(cluster, master, server_binary)
            master.execute("SET GLOBAL read_only = 0", "CREATE USER provisioned")
        wait_for_finding(cluster, master, "lacks transactions that are still on")
        refusal = cluster.client("rebuild", "-i", replica.key, "--confirm").stderr
        assert "may have the only copy of app.written" in refusal and rows_of(replica) == rows
        cluster.supervise(replica)
        run_advised_command(cluster, refusal, "rebuild")
        cluster.node.wait_for_log(f"rebuild of {replica.key} done", 180)


def test_the_example_hook_copies_a_donor_whose_server_id_has_changed(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster:
        master, replica = cluster.servers
        rows = commit(master)
        master.execute("SET GLOBAL server_id = 4242")
        cluster.start_node(**UNMANAGED).supervise(replica)
        cluster.await_record()
        run_command(cluster, "rebuild", "-i", replica.key, "--confirm")
        cluster.node.wait_for_log(f"rebuild of {replica.key} done", 90)
        rows |= commit(master)
        cluster.until(lambda: rows_of(replica) == rows)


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


def test_a_replica_that_lacks_the_masters_tables_is_refused_as_donor(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, donor, target = cluster.servers
        cluster.synchronise()
        donor.execute("SET GLOBAL read_only = 0", "SET sql_log_bin = 0", "DROP TABLE app.written")
        cluster.start_node(**UNMANAGED).await_record()

        refusal = cluster.client("rebuild", "-i", target.key, "-d", donor.key, "--confirm").stderr

        assert f"(app.written): choose another donor, such as -d {master.key}" in refusal
        run_command(cluster, "rebuild", "-i", target.key, "-d", master.key, "--dry-run")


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
