"""Routine jobs on a node that is slow, or that loses its actors."""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.routine.routine_jobs import SETTINGS, rolling_restart
from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        cluster.start_node(**SETTINGS).wait_settled()
        yield cluster


def test_a_takeover_waits_for_a_busy_topology_actor(cluster):
    old, pid = cluster.master(), cluster.node.actor("topology").pid
    os.kill(pid, signal.SIGSTOP)
    (resume := threading.Timer(4, os.kill, (pid, signal.SIGCONT))).start()
    try:
        cluster.node.api(f"graceful-master-takeover-auto/{old.host}/{old.port}")
    finally:
        resume.join()
    assert cluster.master() is not old


def test_a_retirement_that_loses_its_leader_still_tags_the_server(cluster):
    server, leader = cluster.servers[2], cluster.node.actor("leader").pid
    with ThreadPoolExecutor() as pool, server.root() as link:
        retiring = pool.submit(cluster.client, "retire", "-i", server.key)
        while link.cursor().execute("SHOW REPLICA STATUS") and not retiring.done():
            continue
        os.kill(leader, signal.SIGKILL)
    cluster.until(lambda: str(server.key) in cluster.client("tagged", "--tag", "retired").stdout, 15)


def test_a_switch_back_to_a_banned_master_is_refused_at_the_start(cluster):
    run_command(cluster, "register-candidate", "-i", cluster.master().key, "-R", "must_not")
    assert "omit --switch-back" in rolling_restart(cluster, "--switch-back", command="false {port}").stderr
