"""Runs each procedure in docs/operate/procedures.md as it is written, under a durability policy."""

from __future__ import annotations

import shutil

import pytest

from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    detach,
    is_writable,
    restore,
    rows_of,
    run_command,
)
from tests.support.changes.healing import self_healing_cluster
from tests.trials.walks.procedures import PROMOTE, RESEED, RESTORE, SPLIT, ManualAction, lines_of

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(server_binary):
    with self_healing_cluster(server_binary, 2) as cluster:
        back_up_servers(cluster, cluster.servers[:1])
        # The recommended setup of MySQL has no such query: the account is read from a replica's channel.
        account = {} if cluster.is_mariadb else {"ReplicationCredentialsQuery": ""}
        cluster.start_node(InstancePollSeconds=1, **account).wait_settled()
        cluster.await_record(*cluster.servers)
        yield cluster


def follow_procedure(cluster, name):
    first, second, _ = cluster.servers
    for line in lines_of(name, [server.key for server in cluster.servers]):
        if line is ManualAction.STOP_MASTER:
            cluster.synchronise()
            first.kill()
        elif line is ManualAction.RESTORE_MASTER:
            first.stop()
            restore(first, keeps_uuid=False)
            first.start()
            detach(first)
        elif line is ManualAction.RESEED_REPLICA:
            reseed(second, first)
        elif line is ManualAction.AWAIT_REBUILDS:
            cluster.until(lambda: all(entry["State"] != "running" for entry in cluster.operations()), 120)
        else:
            run_command(cluster, *line.split())


def reseed(server, master):
    """Give the server a current copy of the master's files, taken while the master is paused."""
    server.stop()
    shutil.rmtree(server.data_directory)
    master.pause()
    shutil.copytree(master.data_directory, server.data_directory)
    master.resume()
    (server.data_directory / "auto.cnf").unlink(missing_ok=True)
    server.start()
    if server.flavour.name == "mariadb":
        server.execute("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")


def assert_matches_record(cluster, master, replicas):
    def matches():
        record = cluster.record(master)
        following = {
            m["InstanceKey"]["Port"] for m in record.get("Members", ()) if m["Summary"] == "following"
        }
        return following == {replica.port for replica in replicas} and not record["Differences"]

    cluster.until(matches)
    shown = run_command(cluster, "cluster-record", "-i", master.key).stdout
    assert f"Master: {master.key}, last seen writable" in shown


def assert_fails_over(cluster, master, rows):
    """The procedure must leave nothing behind that holds back the next failover."""
    rows = rows | commit(master)
    master.kill()
    assert rows_of(cluster.master()) == rows


def test_a_replica_is_promoted_by_hand(cluster):
    old, new, other = cluster.servers
    rows = commit(old)

    follow_procedure(cluster, PROMOTE)

    assert cluster.wait_settled([other]) is new
    old.start()
    assert cluster.wait_settled() is new
    assert_matches_record(cluster, new, [old, other])
    assert_fails_over(cluster, new, rows)


def test_a_cluster_is_restored(cluster):
    master, *replicas = cluster.servers
    commit(master)
    cluster.synchronise()
    cluster.supervise(*replicas)

    follow_procedure(cluster, RESTORE)

    assert cluster.wait_settled() is master
    assert [rows_of(server) for server in cluster.servers] == [set()] * 3
    assert_matches_record(cluster, master, replicas)
    assert_fails_over(cluster, master, set())


def test_a_replica_is_reseeded(cluster):
    master, *replicas = cluster.servers
    rows = commit(master)

    follow_procedure(cluster, RESEED)

    assert cluster.wait_settled() is master
    assert_matches_record(cluster, master, replicas)
    assert_fails_over(cluster, master, rows)


def test_a_replica_is_split_off(cluster):
    master, separate, other = cluster.servers
    rows = commit(master)
    cluster.synchronise()

    follow_procedure(cluster, SPLIT)

    own = commit(separate)
    cluster.until(lambda: cluster.semi_sync_replicas() == {other})
    assert_matches_record(cluster, master, [other])
    master.kill()
    assert rows_of(cluster.master([other])) == rows
    assert is_writable(separate) and rows_of(separate) == rows | own


def test_a_master_is_replaced_while_a_replica_loads_a_dump(cluster):
    master, loading, other = cluster.servers
    rows = commit(master)
    cluster.synchronise()
    run_command(cluster, "begin-downtime", "-i", loading.key, "-r", "reseed", "-u", "1h")
    detach(loading)
    if not cluster.is_mariadb:
        loading.execute("SET GLOBAL super_read_only = 0")
    loading.execute("CREATE TABLE app.loaded (id SERIAL)")
    cluster.until(lambda: "detached" in {member["Place"] for member in cluster.record(master)["Members"]})

    loading.execute("INSERT INTO app.loaded VALUES ()")
    master.kill()

    def is_replaced():
        loading.execute("INSERT INTO app.loaded VALUES ()")
        return is_writable(other)

    cluster.until(is_replaced)
    assert rows_of(other) == rows


def test_a_rejoin_keeps_the_position_of_a_dump_that_was_loaded_over_older_binary_logs(mariadbd):
    with self_healing_cluster(mariadbd, 2) as cluster:
        master, reseeded, _ = cluster.servers
        cluster.start_node(InstancePollSeconds=1, RejoinPolicy="report").wait_settled()
        rows = commit(master)
        cluster.synchronise()
        cluster.await_record(*cluster.servers)
        detach(reseeded)
        master.execute("CREATE TABLE app.later (id INT)")
        position = f"SET GLOBAL gtid_slave_pos = '{master.variable('gtid_binlog_pos')}'"
        reseeded.execute("SET sql_log_bin = 0", "CREATE TABLE app.later (id INT)", position)

        run_command(cluster, "rejoin", "-i", reseeded.key)

        rows |= commit(master)
        cluster.until(lambda: rows_of(reseeded) == rows)


def test_a_rejoin_does_not_skip_what_an_older_dump_lacks(mariadbd):
    with self_healing_cluster(mariadbd, 2) as cluster:
        master, reseeded, _ = cluster.servers
        cluster.start_node(InstancePollSeconds=1, RejoinPolicy="report").wait_settled()
        position = f"SET GLOBAL gtid_slave_pos = '{master.variable('gtid_binlog_pos')}'"
        rows = commit(master)
        cluster.synchronise()
        cluster.await_record(*cluster.servers)
        detach(reseeded)
        reseeded.execute(
            "SET sql_log_bin = 0", "DELETE FROM app.written", "SET GLOBAL gtid_strict_mode = 0", position
        )

        assert "if a dump was loaded, run RESET MASTER" in cluster.client("rejoin", "-i", reseeded.key).stderr
        reseeded.execute("RESET MASTER")
        run_command(cluster, "rejoin", "-i", reseeded.key)

        cluster.until(lambda: rows_of(reseeded) == rows)
