"""When a real node does not recover automatically, the command that it suggests ends the outage."""

from __future__ import annotations

import os
import re

import pytest

from tests.support.nodes.node import orchestray, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def topology(make_each_topology):
    return make_each_topology(replicas=2, semi_sync=None)


@pytest.fixture
def start_node(make_node, topology):
    def start(**settings):
        node = make_node(settings_of(topology.accounts.orchestray, topology.master, **settings)).start()
        node.wait_settled(topology.master, topology.replicas, 90)
        return node

    return start


def advice(node, after):
    return node.wait_for_log(rf"{re.escape(after)}[^`\n]*`orchestray ([^`]+)`", 40)[1].split()


def run(node, words):
    done = orchestray(*words, environment={**os.environ, "ORCHESTRATOR_API": f"{node.url}/api"})
    assert done.returncode == 0, done.stderr + node.log_text


def assert_single_writable_server_commits(servers):
    (writable,) = (server for server in servers if server.variable("read_only") == "0")
    writable.execute("CREATE DATABASE committed")


def test_the_advice_ends_the_outage_if_all_io_threads_were_stopped(topology, start_node):
    node = start_node()
    for replica in topology.replicas:
        replica.execute("STOP REPLICA IO_THREAD")
    topology.master.kill()
    run(node, advice(node, "if it is really down"))
    assert_single_writable_server_commits(topology.replicas)


def test_the_advice_ends_the_outage_if_an_orphaned_replica_is_downtimed(topology, start_node):
    node = start_node(RecoverIntermediateMasterClusterFilters=["*"])
    middle, leaf = topology.replicas
    node.api(f"relocate/{leaf.host}/{leaf.port}/{middle.host}/{middle.port}")
    node.api(f"begin-downtime/{leaf.host}/{leaf.port}/dba/upgrade/1h")
    middle.kill()
    run(node, advice(node, "end one of the downtimes"))
    assert_single_writable_server_commits([topology.master, leaf])
    wait_until(lambda: leaf.query("SHOW DATABASES LIKE 'committed'"))


def test_a_candidate_that_hangs_before_it_is_made_writable_needs_no_command(topology, start_node):
    hung, other = topology.replicas
    node = start_node(FenceProcesses=[f"kill -STOP {hung.pid}"])
    node.api(f"register-candidate/{hung.host}/{hung.port}/prefer")
    topology.master.kill()
    node.wait_for_log(f"promoted {other.key} in place of", 40)
    assert_single_writable_server_commits([other])


def test_the_advice_ends_the_outage_if_the_master_returns_with_purged_transactions(
    topology, start_node, tmp_path
):
    master, waiting = topology.master, tmp_path / "waiting"
    node = start_node(FenceProcesses=[f"touch {waiting}; while [ -e {waiting} ]; do sleep 0.1; done"])
    master.kill()
    wait_until(waiting.exists, 30, lambda: node.log_text)
    master.start()
    master.execute(
        "SET GLOBAL read_only = 0", "CREATE DATABASE purged", "FLUSH BINARY LOGS", "SET GLOBAL read_only = 1"
    )

    def purge():
        master.execute(f"PURGE BINARY LOGS TO '{master.query('SHOW BINARY LOGS')[-1]['Log_name']}'")
        return len(master.query("SHOW BINARY LOGS")) == 1

    wait_until(purge)
    waiting.unlink()
    run(node, advice(node, "could not be fetched"))
    assert master.variable("read_only") == "0"
    assert_single_writable_server_commits(topology.servers)
