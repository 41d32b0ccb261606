"""The recommended setup does not sync relay logs. That blocks a failover only after a shared power loss."""

import pytest

from tests.support.changes.dba_actions import commit, rows_of, run_advised_command, stays_read_only
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


def cut_power(cluster, replica, *also):
    """Commit rows that the replica receives but cannot apply, and drop them from its relay log in a crash."""
    master, log = cluster.servers[0], max(replica.data_directory.glob("relay.0*"))
    assert replica.variable("sync_relay_log") != "1"
    with replica.root() as lock:
        lock.query("LOCK TABLES app.written READ")
        synced = log.stat().st_size
        rows = commit(master)
        # One acknowledgement completes a commit, so another replica may not have the last row yet.
        logs = [max(server.data_directory.glob("relay.0*")) for server in cluster.servers[1:]]
        cluster.until(lambda: all(max(rows).to_bytes(8, "little") in file.read_bytes() for file in logs))
        for server in (replica, *also):
            server.signal_kill()
    for server in (replica, *also):
        server.kill()
    with log.open("r+b") as file:
        file.truncate(synced)
    replica.start()
    return rows


@pytest.mark.parametrize("remedy", ["start the master", "--accept-loss"])
def test_after_a_shared_power_loss_the_refusal_names_a_remedy_that_works(server_binary, remedy):
    with self_healing_cluster(server_binary) as cluster:
        master, replica, other = cluster.servers
        cluster.start_node(RejoinPolicy="none").wait_settled()
        rows = cut_power(cluster, replica, master)

        refusal = cluster.node.wait_for_log(r".*discarded its relay log.*", 60)[0]
        assert remedy in refusal and stays_read_only(replica) and stays_read_only(other)
        if remedy == "--accept-loss":
            run_advised_command(cluster, refusal, "force-master-failover")
        else:
            master.start()
        cluster.write_everywhere()
        cluster.wait_for_write(60)
        assert rows <= rows_of(cluster.master())


@pytest.mark.parametrize("replicas", [1, 2])
def test_a_replica_that_lost_power_alone_does_not_block_a_later_failover(server_binary, replicas):
    with self_healing_cluster(server_binary, replicas) as cluster:
        master, replica = cluster.servers[:2]
        cluster.start_node(RejoinPolicy="none", OnLastReplicaLost="continue").wait_settled()
        rows = cut_power(cluster, replica)
        cluster.write()
        cluster.wait_settled()

        master.kill()
        cluster.wait_for_write()
        assert rows <= rows_of(cluster.master())
        cluster.assert_no_data_loss()
