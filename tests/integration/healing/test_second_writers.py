"""A DBA promotes a member that was unreachable when the restarted master became writable again."""

import time

import pytest

from tests.support.changes.dba_actions import (
    commit,
    detach,
    is_writable,
    run_advised_command,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import UNMANAGED, await_polls

pytestmark = pytest.mark.long


@pytest.fixture(params=["mysqld", "mariadbd"])
def cluster(request):
    """Yield a pair whose master has restarted and accepted writes while its replica was down."""
    with self_healing_cluster(request.getfixturevalue(request.param), 1) as cluster:
        master, rival = cluster.servers
        cluster.start_node(**UNMANAGED, RecoverMasterClusterFilters=[]).await_record(*cluster.servers)
        rival.kill()
        cluster.node.wait_for_log(f"{rival.key}: connection refused", 30)
        master.restart()
        run_advised_command(cluster, wait_for_finding(cluster, master, "-c set-writeable"), "set-writeable")
        commit(master)
        await_polls(cluster, master)
        yield cluster


def start_and_promote(server, *, keeps_channel=False):
    server.start()
    if not keeps_channel:
        detach(server)
    server.execute("SET GLOBAL read_only = 0")
    commit(server)


@pytest.mark.parametrize("keeps_channel", [False, True])
def test_a_manually_promoted_replica_replaces_a_diverged_dead_master_only_on_request(cluster, keeps_channel):
    master, rival = cluster.servers
    with cluster.node_down():
        master.kill()
        start_and_promote(rival, keeps_channel=keeps_channel)
    advice = wait_for_finding(cluster, master, "writes that the other lacks")
    await_polls(cluster, rival)
    assert "was promoted manually" not in str(cluster.node.api("audit"))

    if keeps_channel:
        run_advised_command(cluster, advice, "reset-replica")
    run_advised_command(cluster, advice, "follow-promotion")

    master.start()
    wait_for_finding(cluster, master, f"that {rival.key} lacks")
    assert is_writable(rival) and not is_writable(master)


def test_the_old_master_is_fenced_if_its_successor_was_started_after_its_death(cluster):
    master, rival = cluster.servers
    master.kill()
    wait_for_finding(cluster, master, "Dead")
    time.sleep(1.5)  # uptimes are whole seconds, so an earlier start may have preceded the death
    start_and_promote(rival)
    cluster.until(lambda: "was promoted manually" in str(cluster.node.api("audit")))
    with cluster.node_down():
        master.start()
        master.execute("SET GLOBAL read_only = 0")

    cluster.until(lambda: not is_writable(master))
    assert is_writable(rival)
