"""Five real raft nodes: a master is still recovered after two are lost, and no node leads after three are."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from services.sandbox.binaries import Mysqld
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def setup(mysqld: Mysqld) -> Iterator[RaftNodes]:
    with RaftNodes.started(mysqld, size=5, ProbeActorsMax=1) as setup:
        yield setup


@pytest.mark.essential
def test_failover_works_with_two_nodes_down_but_not_with_three(setup: RaftNodes) -> None:
    topology = setup.topology
    leader = setup.leader()
    for node in setup.nodes:
        wait_until(lambda node=node: node.try_api("raft-health") == "healthy", 60, setup.diagnostics)
        node.wait_settled(topology.master, topology.replicas)
    setup.kill(leader)
    setup.kill(setup.others(leader)[0])
    new_leader = setup.leader(30)
    for node in setup.running:
        wait_until(lambda node=node: node.try_api("raft-health") == "healthy", 30, setup.diagnostics)
    topology.master.kill()
    promoted = wait_until(
        lambda: next((server for server in topology.replicas if server.variable("read_only") == "0"), None),
        20,
        setup.diagnostics,
    )
    (replica,) = [server for server in topology.replicas if server is not promoted]
    new_leader.wait_settled(promoted, [replica])

    setup.kill(new_leader)
    left = setup.running
    assert len(left) == 2
    for node in left:
        wait_until(lambda node=node: node.get("raft-health")[0] == 500, 20, setup.diagnostics)
    promoted.kill()
    until = time.monotonic() + 10
    while time.monotonic() < until:
        assert not any(node.leads for node in left)
        assert replica.variable("read_only") == "1", "two of five decide nothing"
        time.sleep(0.1)
    for node in left:
        assert node.api("raft-state") == "Candidate"
        assert len(node.api("all-instances")) == 3, "reads are served"
        status, reply = node.get("disable-global-recoveries")
        assert (status, reply["Code"]) == (500, "ERROR")

    new_leader.launch()  # three of five are a majority again
    wait_until(lambda: replica.variable("read_only") == "0", 90, setup.diagnostics)
    new_leader.wait_for_log("serving http", 90)
