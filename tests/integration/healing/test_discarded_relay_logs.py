"""A reset or a restart discards a semi-sync replica's relay log just before the master fails."""

import os
import signal
from contextlib import contextmanager

import pytest

from tests.support.changes.dba_actions import (
    commit,
    detach,
    execute,
    is_writable,
    rows_of,
    run_advised_command,
    stays_read_only,
)
from tests.support.changes.unmanaged import (
    ENABLE_SEMI_SYNC_REPLICA,
    await_polls,
    semi_sync_cluster,
    wait_for_refusal,
    watch_lossless,
)

pytestmark = pytest.mark.long


@pytest.fixture(params=["mysqld", "mariadbd"])
def cluster(request):
    with semi_sync_cluster(request.getfixturevalue(request.param)) as cluster:
        watch_lossless(cluster, cluster.servers[0], InstancePollSeconds=300)
        yield cluster


@contextmanager
def paused_node(cluster):
    processes = list(cluster.node.tracker.processes())
    for pid in processes:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in processes:
            os.kill(pid, signal.SIGCONT)


def poll(cluster, *servers):
    for server in servers:
        cluster.node.api(f"refresh/{server.key.hostname}/{server.port}")


@pytest.mark.parametrize("failure", ["silence", "crash", "crash after a reset that keeps the source"])
def test_the_failover_is_refused_if_only_the_reset_replica_may_have_had_the_last_commits(cluster, failure):
    master, behind, reset = cluster.servers
    execute(reset, "STOP REPLICA SQL_THREAD")
    if failure != "silence":
        poll(cluster, reset)
    earlier = rows_of(master) | commit(master)
    cluster.until(lambda: rows_of(behind) == earlier)
    execute(behind, "STOP REPLICA IO_THREAD")
    commit(master)
    execute(reset, "STOP REPLICA", "RESET REPLICA" if "keeps" in failure else "RESET REPLICA ALL")
    master.pause() if failure == "silence" else master.kill()
    execute(behind, "START REPLICA IO_THREAD")

    advice = wait_for_refusal(cluster, "refused (rule 3)")
    master.kill()
    assert stays_read_only(behind)

    run_advised_command(cluster, advice, "force-master-failover")
    assert is_writable(behind) and rows_of(behind) == earlier


@pytest.mark.parametrize("failure", ["silence after a poll", "crash"])
def test_the_master_is_replaced_if_the_other_replica_stayed_connected(cluster, failure):
    master, other, reset = cluster.servers
    detach(reset)
    rows = rows_of(master) | commit(master)
    if failure == "crash":
        master.kill()
    else:
        poll(cluster, reset, master)
        master.pause()

    assert cluster.master([other]) is other and rows_of(other) == rows


def test_a_relay_log_counts_as_lost_if_an_absent_replica_returned_and_crashed_between_polls(mariadbd):
    with semi_sync_cluster(mariadbd) as cluster:
        master, behind, holder = cluster.servers
        rows = watch_lossless(cluster, master, AbsentReplicaSeconds=0)
        holder.kill()
        cluster.node.wait_for_log(f"{holder.key}: connection refused", 30)
        for _ in range(2):
            rows |= commit(master)
            await_polls(cluster, master)
        with paused_node(cluster):
            holder.start()
            execute(holder, *ENABLE_SEMI_SYNC_REPLICA)
            execute(behind, "STOP REPLICA IO_THREAD")
            rows |= commit(master)
            cluster.until(lambda: rows_of(holder) == rows)
            execute(holder, "STOP REPLICA SQL_THREAD")
            commit(master)
            master.kill()
            holder.kill()
            holder.start()
            execute(behind, "START REPLICA IO_THREAD")

        wait_for_refusal(cluster, f"{holder.key} discarded its relay log")
        assert not is_writable(holder) and not is_writable(behind)
