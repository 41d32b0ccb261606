"""Routine jobs on a node that is slow, or that loses its actors."""

import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.routine.routine_jobs import SETTINGS, RunningJob, rolling_restart
from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        cluster.start_node(**SETTINGS).wait_settled()
        yield cluster


@pytest.mark.with_ray
def test_a_takeover_waits_for_a_busy_topology_actor(cluster):
    old, pid = cluster.master(), cluster.node.actor("topology").pid
    os.kill(pid, signal.SIGSTOP)
    (resume := threading.Timer(4, os.kill, (pid, signal.SIGCONT))).start()
    try:
        cluster.node.api(f"graceful-master-takeover-auto/{old.host}/{old.port}")
    finally:
        resume.join()
    assert cluster.master() is not old


@pytest.mark.with_ray
def test_a_retirement_that_loses_its_leader_is_completed_by_the_next_one(cluster):
    server, leader = cluster.servers[2], cluster.node.actor("leader").pid
    with ThreadPoolExecutor() as pool, server.root() as link:
        retiring = pool.submit(cluster.client, "retire", "-i", server.key)
        while link.cursor().execute("SHOW REPLICA STATUS") and not retiring.done():
            continue
        os.kill(leader, signal.SIGKILL)
    cluster.node.wait_for_log("retire of .* done in", 30)
    assert str(server.key) not in cluster.node.instances() and not cluster.node.api("downtimed")
    run_command(cluster, "discover", "-i", server.key)
    assert str(server.key) in cluster.client("tagged", "--tag", "retired").stdout


@pytest.mark.with_ray
def test_a_retirement_waits_for_a_topology_actor_that_stalls_at_its_end(cluster):
    server, pid = cluster.servers[2], cluster.node.actor("topology").pid
    with ThreadPoolExecutor() as pool, server.root() as link:
        retiring = pool.submit(cluster.client, "retire", "-i", server.key)
        while link.cursor().execute("SHOW REPLICA STATUS") and not retiring.done():
            continue
        os.kill(pid, signal.SIGSTOP)
        time.sleep(4)
        os.kill(pid, signal.SIGCONT)
    assert retiring.result().returncode == 0, retiring.result().stderr
    assert str(server.key) not in cluster.node.instances()


def test_a_rolling_restart_renews_a_downtime_that_has_ended_at_once(cluster, tmp_path):
    """The node ends an old master's downtime just after the takeover, and with it that of the job."""
    with RunningJob(cluster, tmp_path) as job:
        (downtime,) = cluster.until(lambda: cluster.node.api("downtimed"))
        cluster.node.api(f"end-downtime/{downtime['Key']['Hostname']}/{downtime['Key']['Port']}")
        assert job.server_at_gate().port == downtime["Key"]["Port"]
        assert cluster.node.api("downtimed")


def test_a_switch_back_to_a_banned_master_is_refused_at_the_start(cluster):
    run_command(cluster, "register-candidate", "-i", cluster.master().key, "-R", "must_not")
    assert "omit --switch-back" in rolling_restart(cluster, "--switch-back", command="false {port}").stderr
