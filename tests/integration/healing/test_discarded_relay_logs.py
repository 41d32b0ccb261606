"""A DBA resets a semi-sync replica, which discards its relay log, just before the master fails."""

import pytest

from tests.integration.healing.test_unpolled_changes import refusal, watch_lossless
from tests.support.changes.by_hand import commit, detach, execute, is_writable, rows_of, run_advice
from tests.support.changes.healing import healing

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@pytest.fixture(params=["mysqld", "mariadbd"])
def cluster(request):
    with healing(request.getfixturevalue(request.param)) as cluster:
        for replica in cluster.servers[1:]:
            execute(replica, "SET GLOBAL rpl_semi_sync_replica_enabled = 1", "STOP REPLICA", "START REPLICA")
        watch_lossless(cluster, cluster.servers[0], InstancePollSeconds=300)
        yield cluster


def poll(cluster, *servers):
    for server in servers:
        cluster.node.api(f"refresh/{server.key.hostname}/{server.port}")


@pytest.mark.parametrize("failure", ["silence", "crash with a known backlog"])
def test_the_failover_is_refused_if_only_the_reset_replica_may_have_had_the_last_commits(cluster, failure):
    master, behind, reset = cluster.servers
    earlier = rows_of(master)
    execute(reset, "STOP REPLICA SQL_THREAD")
    if failure != "silence":
        poll(cluster, reset)
    execute(behind, "STOP REPLICA IO_THREAD")
    commit(master)
    detach(reset)
    master.pause() if failure == "silence" else master.kill()
    execute(behind, "START REPLICA IO_THREAD")

    advice = refusal(cluster, "refused (rule 3)")
    assert not is_writable(behind)

    run_advice(cluster, advice, "force-master-failover")
    assert is_writable(behind) and rows_of(behind) == earlier


@pytest.mark.parametrize("failure", ["silence after more writes", "silence after a poll", "crash"])
def test_the_master_is_replaced_if_the_other_replica_stayed_connected(cluster, failure):
    master, other, reset = cluster.servers
    rows = rows_of(master)
    detach(reset)
    if failure == "silence after more writes":
        rows |= commit(master)
    elif failure == "silence after a poll":
        poll(cluster, reset, master)
    master.kill() if failure == "crash" else master.pause()

    assert cluster.master([other]) is other and rows_of(other) == rows
