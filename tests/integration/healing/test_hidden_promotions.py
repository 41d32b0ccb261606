"""A member is promoted or detached by hand, and then a restart, restore or reinstall hides the signs."""

import pytest

from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    detach,
    execute,
    is_writable,
    reinstall,
    restore,
    rows_of,
    run_advised_command,
    stays_read_only,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import (
    ENABLE_LOSSLESS_SEMI_SYNC,
    ENABLE_SEMI_SYNC_REPLICA,
    UNMANAGED,
    await_polls,
    detach_replica_with_last_commits,
    semi_sync_cluster,
    wait_for_refusal,
    watch_lossless,
)

pytestmark = pytest.mark.long


@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_the_advice_to_start_the_only_replica_with_the_last_commits_works(request, flavour):
    with semi_sync_cluster(request.getfixturevalue(flavour), 1, below_last=1) as cluster:
        master, behind, holder = cluster.servers
        with detach_replica_with_last_commits(cluster) as (_, rows):
            assert rows_of(behind) < rows
        await_polls(cluster, master, holder)
        holder.kill()
        cluster.node.wait_for_log(f"{holder.key}: connection refused", 30)
        master.kill()
        execute(behind, "START REPLICA IO_THREAD")
        advice = wait_for_refusal(cluster, "start it and run")

        holder.start()

        assert stays_read_only(behind)
        run_advised_command(cluster, advice, "follow-promotion")
        run_advised_command(cluster, wait_for_finding(cluster, holder, "-c set-writeable"), "set-writeable")
        assert cluster.master() is holder and rows_of(holder) == rows


def test_an_old_errant_write_does_not_hide_a_later_promotion(mysqld):
    with self_healing_cluster(mysqld, 2, below_last=1) as cluster:
        master, intact, middle, leaf = cluster.servers
        for replica in (intact, leaf):
            execute(replica, *ENABLE_SEMI_SYNC_REPLICA)
        rows = watch_lossless(cluster, master)
        middle.execute("SET GLOBAL super_read_only = 0", "CREATE DATABASE errant")
        await_polls(cluster, master, middle, leaf)
        with cluster.node_down():
            master.kill()
            detach(middle)
            execute(middle, *ENABLE_LOSSLESS_SEMI_SYNC, "SET GLOBAL read_only = 0")
            execute(leaf, *ENABLE_SEMI_SYNC_REPLICA)
            rows |= commit(middle)
            cluster.until(lambda: rows_of(leaf) == rows)
            reinstall(cluster, middle, mysqld)

        wait_for_refusal(cluster, "may have been promoted by hand")
        assert not is_writable(intact)


def test_an_old_orphaned_write_does_not_hide_a_later_promotion(mariadbd):
    with self_healing_cluster(mariadbd, 2, below_last=1) as cluster:
        master, intact, middle, leaf = cluster.servers

        def restore_middle():
            middle.stop()
            restore(middle)
            middle.start()

        back_up_servers(cluster, [middle])
        cluster.start_node(**UNMANAGED).await_record(*cluster.servers)
        middle.execute("SET SESSION gtid_domain_id = 9", "CREATE DATABASE errant")
        cluster.until(lambda: leaf.query("SHOW DATABASES LIKE 'errant'"))
        restore_middle()
        execute(leaf, "STOP REPLICA", "START REPLICA")
        rows = commit(master)
        cluster.until(lambda: rows_of(middle) == rows_of(intact) == rows_of(leaf) == rows)
        await_polls(cluster, master, middle, leaf)
        with cluster.node_down():
            master.kill()
            detach(middle)
            middle.execute("SET GLOBAL read_only = 0")
            rows |= commit(middle)
            cluster.until(lambda: rows_of(leaf) == rows)
            restore_middle()

        wait_for_refusal(cluster, "may have been promoted by hand")
        assert not is_writable(intact) and not is_writable(middle)
