"""A requested rebuild or rewind that cannot save what it removes needs --accept-loss, and no other does."""

import pytest

from tests.integration.rewind.crashes import await_rejoin, crash, rewindable_cluster, shown
from tests.support.changes.dba_actions import (
    execute,
    purge_logs,
    reinstall,
    rows_of,
    run_advised_command,
    run_command,
)
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


def await_warning(cluster, master, why):
    """Wait until ``show`` says what the advised rebuild cannot save, and return its output."""
    return cluster.until(lambda: f"deletes, because {why}" in (text := shown(cluster, master)) and text, 60)


def assert_needs_accept_loss(cluster, server, why):
    """Return the refusal, which the dry run must predict."""
    for flag in ("--dry-run", "--confirm"):
        refused = cluster.client("rebuild", "-i", server.key, flag)
        assert refused.returncode and why in refused.stderr and "add --accept-loss" in refused.stderr
    assert not cluster.operations("rebuild")
    return refused.stderr


def write_errant(server, *statements):
    domain = ["SET gtid_domain_id = 9"] if server.flavour.name == "mariadb" else []
    server.execute("SET GLOBAL read_only = 0", *domain, *statements, "SET GLOBAL read_only = 1")


@pytest.mark.essential_cases("mariadb")
def test_rows_whose_binary_logs_have_expired_need_accept_loss(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old = cluster.start_node(RejoinPolicy="none", InstancePollSeconds=1).wait_settled()
        new = crash(cluster, old)
        cluster.until(lambda: f"rebuild -i {old.key}" in shown(cluster, new))
        assert "--accept-loss" not in shown(cluster, new)
        only_copy = rows_of(old) - rows_of(new)
        purge_logs(cluster, old)

        advice = await_warning(cluster, new, "its binary logs no longer contain")

        assert "then add --accept-loss" in advice and "--confirm --accept-loss" not in advice
        refusal = assert_needs_accept_loss(cluster, old, "are not saved")
        assert only_copy and only_copy <= rows_of(old)
        cluster.supervise(old)
        assert "are not saved" in run_advised_command(cluster, refusal, "rebuild").stdout
        await_rejoin(cluster, old, new)


def test_show_names_a_table_that_only_the_old_master_has(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        cluster.topology.master.execute("SET sql_log_bin = 0", "CREATE TABLE app.notes (id INT)")
        old = cluster.start_node(RejoinPolicy="report").wait_settled()
        new = crash(cluster, old)

        await_warning(cluster, new, "it has 1 table that the donor lacks (app.notes)")

        assert_needs_accept_loss(cluster, old, "app.notes")
        with cluster.node_down():  # the leader keeps a deposed MariaDB server locked
            write_errant(old, "SET sql_log_bin = 0", "DROP TABLE app.notes")
        cluster.until(lambda: cluster.client("rebuild", "-i", old.key, "--dry-run").returncode == 0)


def test_a_table_whose_creation_is_saved_needs_no_flag(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        replica = cluster.servers[1]
        cluster.start_node().wait_settled()
        write_errant(replica, "USE app", "create table `a b`(id INT)", "CREATE TABLE app.c LIKE app.written")
        run_command(cluster, "rebuild", "-i", replica.key, "--dry-run")

        write_errant(replica, "SET sql_log_bin = 0", "CREATE TABLE app.notes (id INT)")
        write_errant(replica, "CREATE TABLE IF NOT EXISTS app.notes (id INT)")

        assert_needs_accept_loss(cluster, replica, "1 table that the donor lacks (app.notes)")


def test_a_broken_replica_that_still_receives_needs_no_flag(server_binary):
    """Its relay log is often newer than the master's poll."""
    with self_healing_cluster(server_binary) as cluster:
        replica = cluster.servers[1]
        cluster.start_node().wait_settled()
        cluster.write(count=4, pause=0)
        execute(replica, "STOP REPLICA SQL_THREAD")
        for _ in range(10):
            run_command(cluster, "rebuild", "-i", replica.key, "--dry-run")
        cluster.supervise(replica)
        run_command(cluster, "rebuild", "-i", replica.key, "--confirm", "--wait")


def test_an_empty_server_needs_no_flag_although_its_binary_logs_are_gone(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, empty = cluster.start_node(RejoinPolicy="none").wait_settled(), cluster.servers[2]
        reinstall(cluster, empty, server_binary)
        write_errant(empty, "DROP DATABASE sandbox")
        purge_logs(cluster, empty)
        cluster.supervise(empty)
        cluster.until(lambda: f"rebuild -i {empty.key}" in shown(cluster, master))
        assert "--accept-loss" not in shown(cluster, master)

        run_command(cluster, "rebuild", "-i", empty.key, "-a", master.key, "--confirm", "--wait")


def test_a_rewind_that_cannot_write_its_file_needs_accept_loss(server_binary, tmp_path):
    (not_a_folder := tmp_path / "file").touch()
    with rewindable_cluster(server_binary) as cluster:
        settings = {"RejoinPolicy": "none", "SavedTransactionsDirectory": str(not_a_folder)}
        old = cluster.start_node(InstancePollSeconds=1, **settings).wait_settled()
        new = crash(cluster, old)
        cluster.until(lambda: cluster.client("rewind", "-i", old.key, "--dry-run").returncode == 0)

        refusal = cluster.client("rewind", "-i", old.key, "--confirm").stderr

        assert "are not saved" in refusal and rows_of(old) - rows_of(new)
        assert "are not saved" in run_advised_command(cluster, refusal, "rewind").stdout
        await_rejoin(cluster, old, new)
        assert rows_of(old) == rows_of(new)
