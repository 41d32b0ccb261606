"""A node whose store was restored from a backup has the cluster record, but has never polled the master."""

import sqlite3
from contextlib import closing

import pytest

from services.cluster_record.stored_format import decode_record
from services.store.schema import SETTINGS
from tests.support.changes.dba_actions import commit, rows_of, run_command, stays_writable
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.routine import empty_disk, offline_command

pytestmark = pytest.mark.long


def is_recorded_with_semi_sync(node, master=None):
    with closing(sqlite3.connect(node.folder / "orchestray.db")) as store:
        rows = store.execute(f"SELECT value FROM {SETTINGS.name} WHERE name LIKE 'members:%'").fetchall()
    records = (decode_record(text) for (text,) in rows)
    return any(
        record.semi_sync[:1] == (True,) and (not master or record.master.port == master.port)
        for record in records
    )


def test_a_master_that_died_during_a_store_restore_gets_a_successor_with_semi_sync(server_binary, tmp_path):
    with self_healing_cluster(server_binary, 3) as cluster:
        first = cluster.servers[0]
        node = cluster.start_node(InstancePollSeconds=1, RejoinPolicy="none").node
        cluster.wait_settled()
        cluster.until(lambda: is_recorded_with_semi_sync(node))
        rows = commit(first)
        node.stop()
        offline_command(node, "backup", tmp_path / "backup")
        empty_disk(node)
        offline_command(node, "restore", tmp_path / "backup")
        first.kill()

        cluster.start_node(
            folder=node.folder, InstancePollSeconds=1, RejoinPolicy="none", DurabilityPolicy="unmanaged"
        )
        second = cluster.master()
        assert second.variable(second.flavour.semi_sync_source.replace("-", "_")) in ("1", "ON"), (
            cluster.node.log_text
        )
        assert rows <= rows_of(second)
        cluster.until(
            lambda: all(
                cluster.source_of(server) == second.port for server in set(cluster.running) - {second}
            )
        )
        assert commit(second) <= rows_of(second)


def restore_store(cluster, backup):
    cluster.node.stop()
    empty_disk(cluster.node)
    offline_command(cluster.node, "restore", backup)


def test_a_stale_deposed_record_does_not_fence_the_current_master(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        first, *replicas = cluster.servers
        node = cluster.start_node(InstancePollSeconds=1, RejoinPolicy="auto").node
        cluster.wait_settled()
        first.kill()
        second = cluster.master(replicas)
        (third,) = set(replicas) - {second}
        cluster.wait_settled({third})
        cluster.until(lambda: is_recorded_with_semi_sync(node, second))
        offline_command(node, "backup", tmp_path / "backup")
        first.start()
        cluster.wait_settled()
        run_command(cluster, "register-candidate", "-i", first.key, "-R", "prefer")
        second.kill()
        assert cluster.master([first, third]) is first
        cluster.wait_settled({third})

        restore_store(cluster, tmp_path / "backup")
        cluster.start_node(folder=node.folder, InstancePollSeconds=1, RejoinPolicy="auto")
        cluster.until(lambda: "no longer deposed" in cluster.node.log_text)
        assert stays_writable(first), cluster.diagnostics()
        second.start()
        assert cluster.wait_settled() is first


def test_a_master_that_an_old_store_knows_as_a_replica_is_failed_over(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        first, second, third = cluster.servers
        node = cluster.start_node(InstancePollSeconds=1, RejoinPolicy="none").node
        cluster.wait_settled()
        cluster.until(lambda: is_recorded_with_semi_sync(node))
        offline_command(node, "backup", tmp_path / "backup")
        run_command(cluster, "graceful-master-takeover-auto", "-i", first.key, "-d", second.key)
        cluster.wait_settled()
        rows = commit(second)
        restore_store(cluster, tmp_path / "backup")
        second.kill()

        cluster.start_node(folder=node.folder, InstancePollSeconds=1, RejoinPolicy="none")
        successor = cluster.master([first, third])
        assert rows | commit(successor) <= rows_of(successor)
