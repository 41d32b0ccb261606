"""A replica that is moved while its master hangs has lost nothing, so it must not block the failover."""

import pymysql
import pytest

from tests.support.changes.dba_actions import commit, execute, rows_of, run_command, wait_for_finding
from tests.support.changes.unmanaged import await_polls, semi_sync_cluster, watch_lossless

pytestmark = pytest.mark.long


@pytest.fixture(params=["mysqld", "mariadbd"])
def cluster(request):
    with semi_sync_cluster(request.getfixturevalue(request.param)) as cluster:
        yield cluster


def test_the_master_is_replaced_after_an_operator_has_regrouped_its_replicas(cluster):
    master, upper, lower = cluster.servers
    rows = watch_lossless(cluster, master)
    run_command(cluster, "disable-global-recoveries")
    master.pause()
    wait_for_finding(cluster, master, "sent nothing")
    run_command(cluster, "relocate", "-i", lower.key, "-d", upper.key)
    await_polls(cluster, lower)

    run_command(cluster, "enable-global-recoveries")

    assert rows_of(cluster.master([upper, lower])) == rows


@pytest.mark.parametrize("interruption", ["failed hook", "node restart"])
def test_a_failover_that_is_rolled_back_after_a_move_succeeds_when_retried(cluster, interruption, tmp_path):
    master, preferred, sibling = cluster.servers
    fails_once = f"test -e {tmp_path}/once || {{ touch {tmp_path}/once; exit 1; }}"
    hooks = [fails_once] if interruption == "failed hook" else []
    rows = watch_lossless(cluster, master, InstancePollSeconds=2, FenceProcesses=hooks)
    run_command(cluster, "register-candidate", "-i", preferred.key, "--promotion-rule", "prefer")
    # The lock keeps the preferred replica replicating from its sibling until a poll has seen that.
    with pymysql.connect(unix_socket=str(preferred.socket_path), user="root", ssl_disabled=True) as lock:
        lock.cursor().execute("LOCK TABLES app.written READ")
        await_polls(cluster, master)
        execute(preferred, "STOP REPLICA IO_THREAD")
        rows |= commit(master)
        master.pause()
        execute(preferred, "START REPLICA IO_THREAD")
        route = f"instance/{preferred.key.hostname}/{preferred.port}"
        cluster.until(lambda: cluster.node.api(route)["MasterKey"]["Port"] == sibling.port)
        if interruption == "node restart":
            await_polls(cluster, preferred)  # so that the next leader starts from a poll after the move
            with cluster.node_down():
                lock.cursor().execute("UNLOCK TABLES")

    assert rows_of(cluster.master([preferred, sibling])) == rows
