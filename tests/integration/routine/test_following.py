"""The client reports how a job has ended, also across a change of leader."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.chaos.actor_helpers import kill
from tests.integration.routine.routine_jobs import SETTINGS
from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long


@pytest.mark.with_ray
def test_an_interrupted_takeover_reports_how_it_ended(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster, ThreadPoolExecutor(1) as pool:
        reached = tmp_path / "reached"
        hook = {"PreGracefulTakeoverProcesses": [f"touch {reached}; sleep 5"]}
        old = cluster.start_node(**SETTINGS | hook).wait_settled()
        takeover = "graceful-master-takeover-auto", "-a", "shop"
        running = pool.submit(cluster.client, *takeover)
        cluster.until(reached.exists)
        kill(cluster.node.actor("leader"))
        done = running.result()
        assert done.returncode == 1 and f"the takeover from {old.key} has failed" in done.stderr, done.stderr
        assert cluster.wait_settled() is old

        reached.unlink()
        after = [f"touch {reached}; sleep 5"]
        cluster.reload(PreGracefulTakeoverProcesses=[], PostGracefulTakeoverProcesses=after)
        running = pool.submit(cluster.client, *takeover)
        cluster.until(reached.exists)
        kill(cluster.node.actor("leader"))
        done, new = running.result(), cluster.master()
        assert (done.returncode, done.stdout) == (0, f"{new.key}\n") and new is not old, done.stderr
        assert "the takeover was completed" in done.stderr


def test_wait_exits_with_the_result_and_uids_may_be_left_out_or_abbreviated(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, replica, _ = cluster.servers
        cluster.start_node(InstancePollSeconds=1, PreRebuildProcesses=["sleep 1; exit 1"]).wait_settled()
        assert "No recovery is on record" in orchestray("explain", "-U", cluster.node.url).stderr
        done = cluster.client("rebuild", "-i", replica.key, "--confirm", "--wait")
        assert done.returncode == 1 and f"the rebuild of {replica.key} has failed" in done.stderr

        run_command(cluster, "set-cluster-alias", "-i", replica.key, "-a", "eu shop")
        new = run_command(cluster, "graceful-master-takeover-auto", "-a", "eu shop").stdout.strip()
        (recovery,) = cluster.node.api("audit-recovery")
        uid = recovery["UID"]
        whole = run_command(cluster, "explain", "--uid", uid).stdout
        assert new in whole and str(master.key) in whole
        for words in ((), (uid[:17],), (uid.partition(":")[2][:7],)):
            assert orchestray("explain", *words, "-U", cluster.node.url).stdout == whole
        assert uid in run_command(cluster, "operation", "--uid", uid[:17]).stdout
        assert "Several UIDs" in cluster.client("operation", "--uid", uid[:2]).stderr
