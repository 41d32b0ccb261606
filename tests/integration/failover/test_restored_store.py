"""A node whose store was restored from a backup has the cluster record, but has never polled the master."""

import sqlite3
from contextlib import closing

import pytest

from services.model.records.cluster_record import Membership
from services.store.schema import SETTINGS
from tests.support.changes.by_hand import commit, rows_of
from tests.support.changes.healing import healing
from tests.support.nodes.routine import empty_disk, offline_command

pytestmark = [pytest.mark.timeout(300), pytest.mark.long]


def is_recorded_with_semi_sync(node):
    with closing(sqlite3.connect(node.folder / "orchestray.db")) as store:
        rows = store.execute(f"SELECT value FROM {SETTINGS.name} WHERE name LIKE 'members:%'").fetchall()
    return any(Membership.from_json(text).semi_sync[:1] == (True,) for (text,) in rows)


def test_the_successor_of_a_master_that_died_during_the_restore_is_lossless(program, tmp_path):
    with healing(program, 3) as cluster:
        first = cluster.servers[0]
        node = cluster.watch(InstancePollSeconds=1, RejoinPolicy="none").node
        cluster.settled()
        cluster.until(lambda: is_recorded_with_semi_sync(node))
        rows = commit(first)
        node.stop()
        offline_command(node, "backup", tmp_path / "backup")
        empty_disk(node)
        offline_command(node, "restore", tmp_path / "backup")
        first.kill()

        cluster.watch(
            folder=node.folder, InstancePollSeconds=1, RejoinPolicy="none", DurabilityPolicy="unmanaged"
        )
        second = cluster.master()
        assert second.variable(second.flavour.semi_sync_source.replace("-", "_")) in ("1", "ON"), (
            cluster.node.said
        )
        assert rows <= rows_of(second)
        cluster.until(
            lambda: all(cluster.source_of(one) == second.port for one in set(cluster.running) - {second})
        )
        assert commit(second) <= rows_of(second)
