"""A node whose store was restored from a backup has the cluster record, but has never polled the master."""

import pytest

from tests.support.changes.by_hand import commit, rows_of
from tests.support.changes.healing import healing
from tests.support.nodes.routine import empty_disk, offline_command

pytestmark = [pytest.mark.timeout(180), pytest.mark.long]


def test_the_successor_of_a_master_that_died_during_the_restore_is_lossless(program, tmp_path):
    with healing(program, 3) as cluster:
        first = cluster.servers[0]
        node = cluster.watch(InstancePollSeconds=1, RejoinPolicy="none").node
        cluster.settled()
        cluster.until(lambda: node.instances()[str(first.key)]["SemiSyncMasterEnabled"])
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
        assert second.variable(second.flavour.semi_sync_source.replace("-", "_")) in ("1", "ON")
        assert rows <= rows_of(second)
        assert commit(second) <= rows_of(second)
