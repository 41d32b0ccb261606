"""A busy host slows a failover, but does not prevent it."""

import shutil
import time
from contextlib import ExitStack

import pytest

from services.sandbox.topology import TopologySpec
from tests.support.changes.dba_actions import is_writable
from tests.support.folders import short_directory
from tests.support.hosts.busy import busy_machine
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import settings_of
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.with_ray]


@pytest.mark.parametrize("has_raft", [False, True], ids=["one node", "three nodes"])
def test_a_killed_master_is_replaced_beside_25_busy_loops_for_each_core(mariadbd, make_node, has_raft):
    stage, folder = Stage(mariadbd), short_directory()
    with ExitStack() as cleanups:
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        cleanups.callback(stage.clear)
        topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
        if has_raft:
            (raft := RaftNodes(folder, topology, cleanups)).start()
            nodes = raft.nodes
        else:
            nodes = [make_node(settings_of(topology.accounts.orchestray, topology.master)).start()]
        for node in nodes:
            node.wait_settled(topology.master, topology.replicas)

        with busy_machine(25):
            time.sleep(10)  # the load is older than the failure
            topology.master.kill()
            wait_until(
                lambda: time.sleep(1) or any(map(is_writable, topology.replicas)),
                60,
                lambda: "\n".join(node.log_text[-3000:] for node in nodes),
                margin=1,
            )
        assert sum(map(is_writable, topology.replicas)) == 1
