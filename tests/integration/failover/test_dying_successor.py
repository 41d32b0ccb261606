"""The successor dies after it was made writable, and before its lagging replicas are pointed to it."""

import pytest

from tests.support.changes.dba_actions import (
    commit,
    execute,
    is_writable,
    rows_of,
    run_advised_command,
    run_command,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.changes.unmanaged import UNMANAGED, await_polls, wait_for_refusal
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def watch_with_replicas_paused_at_fencing(cluster, folder):
    """Start a node whose fence hook pauses the other replicas.

    The hook runs just before the successor is made writable, so it delays only the re-pointing.
    """
    pids = " ".join(str(server.pid) for server in cluster.servers[2:])
    cluster.synchronise()
    cluster.start_node(**UNMANAGED, FenceProcesses=[f"if mkdir {folder}/once; then kill -STOP {pids}; fi"])
    cluster.await_record(*cluster.servers)


def lagging(replica):
    return RecoveryHarness.block_applier(replica, "LOCK TABLES app.written READ")


def await_retrieved(cluster, replica):
    def has_all():
        (end,) = cluster.servers[0].query("SHOW MASTER STATUS")
        return replica.query("SHOW SLAVE STATUS")[0]["Read_Master_Log_Pos"] == end["Position"]

    cluster.until(has_all)


def kill_master_and_successor(cluster, rows):
    old, successor, *others = cluster.servers
    cluster.until(lambda: rows_of(successor) == rows)
    old.kill()
    wait_until(lambda: is_writable(successor), 30, cluster.diagnostics)
    successor.kill()
    for replica in others:
        replica.resume()


@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_a_lagging_replica_replaces_the_dead_successor(request, flavour, tmp_path):
    with self_healing_cluster(request.getfixturevalue(flavour)) as cluster:
        old, successor, replica = cluster.servers
        watch_with_replicas_paused_at_fencing(cluster, tmp_path)
        with lagging(replica):
            rows = commit(old)
            kill_master_and_successor(cluster, rows)
            cluster.node.wait_for_log(f"still waiting .*replicate from|promoted {successor.key}", 30)

        assert cluster.master() is replica
        assert rows_of(replica) == rows


def test_a_large_backlog_on_a_replica_that_was_left_behind_blocks_the_next_failover(mariadbd, tmp_path):
    with self_healing_cluster(mariadbd, 3) as cluster:
        old, _, holder, behind = cluster.servers
        watch_with_replicas_paused_at_fencing(cluster, tmp_path)
        with lagging(holder):
            execute(behind, "STOP REPLICA IO_THREAD")
            rows = commit(old, 1500)
            await_retrieved(cluster, holder)
            await_polls(cluster, old)  # so that the dead master is known to have the rows, too
            kill_master_and_successor(cluster, rows)
            text = wait_for_refusal(cluster, f"to continue with {holder.key}")
        assert not is_writable(behind)

        cluster.until(lambda: rows_of(holder) == rows)
        run_advised_command(cluster, text, "reset-replica")
        run_advised_command(cluster, text, "follow-promotion")
        run_command(cluster, "set-writeable", "-i", holder.key)
        assert cluster.master() is holder


def test_the_advice_names_the_replica_with_the_most_complete_relay_log(mariadbd, tmp_path):
    with self_healing_cluster(mariadbd, 3) as cluster:
        old, successor, holder, behind = cluster.servers
        watch_with_replicas_paused_at_fencing(cluster, tmp_path)
        with lagging(holder):
            rows = commit(old)
            cluster.until(lambda: rows_of(behind) == rows)
            with lagging(behind):
                rows |= commit(old)
                await_retrieved(cluster, behind)
                execute(behind, "STOP REPLICA IO_THREAD")
                rows |= commit(old)
                await_retrieved(cluster, holder)
                kill_master_and_successor(cluster, rows)
                cluster.node.wait_for_log(f"promoted {successor.key}", 40)

                assert f"to continue with {holder.key}" in wait_for_finding(
                    cluster, successor, "to continue with"
                )
