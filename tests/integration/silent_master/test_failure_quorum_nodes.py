"""The failure quorum with three real raft nodes.

The nodes, the master and the replicas run in separate network namespaces, so that one node and the replicas
can be cut off from a master that is up.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.namespaces import Namespace, cut, reconnect, switched_namespaces, why_no_namespaces
from tests.support.hosts.promises import Promise
from tests.support.mysql.hosted_servers import HostedTopology
from tests.support.nodes.node import Node, key_of
from tests.support.nodes.raft_nodes import HostNode, RaftNodes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]

FAILED_OVER_SECONDS = 1.0


@dataclass(frozen=True)
class PartitionableCluster:
    raft: RaftNodes
    master: Namespace
    replicas: Namespace

    def findings(self, node: Node) -> dict[str, dict[str, Any]]:
        """Return the findings of ``/api/replication-analysis``, by server."""
        found = node.try_api("replication-analysis", 5) or []
        return {key_of(entry["AnalyzedInstanceKey"]): entry for entry in found}

    def finding(self, node: Node) -> dict[str, Any]:
        return self.findings(node).get(str(self.raft.topology.master.key), {"Analysis": "none"})

    def cut_off(self, node: HostNode) -> None:
        """Cut this node and the replicas off from the master. Other nodes and clients still reach it."""
        cut(node.host, self.master)
        cut(self.replicas, self.master)

    def reconnect(self, node: HostNode) -> None:
        reconnect(node.host, self.master)
        reconnect(self.replicas, self.master)


@pytest.fixture(scope="module")
def cluster(mysqld: Mysqld) -> Iterator[PartitionableCluster]:
    reason = why_no_namespaces()
    if reason:
        pytest.skip(reason)
    with ExitStack() as endings:
        *nodes, master, replicas = endings.enter_context(switched_namespaces(5))
        folder = short_directory()
        endings.callback(shutil.rmtree, folder, ignore_errors=True)
        spec = TopologySpec(replicas=2, replica_net_timeout=2)
        topology = HostedTopology(mysqld, spec, endings, master=master, replicas=replicas).start()
        raft = RaftNodes(folder, topology, endings, hosts=nodes)
        raft.start()
        yield PartitionableCluster(raft, master, replicas)


def _as_host_node(node: Node) -> HostNode:
    assert isinstance(node, HostNode)
    return node


def _check_master_is_disputed_if_only_the_leader_cannot_reach_it(cluster: PartitionableCluster) -> None:
    raft, topology = cluster.raft, cluster.raft.topology
    leader = _as_host_node(raft.leader())
    for node in raft.nodes:
        node.wait_settled(topology.master, topology.replicas)
    cluster.cut_off(leader)
    try:
        wait_until(lambda: cluster.finding(leader)["Analysis"] == "DisputedMaster", 30, raft.diagnostics)
        found = cluster.finding(leader)
        for member in map(raft.member, raft.nodes):
            assert member in found["Description"], found
        assert found["Description"].count("reports alive") == 2, found
        assert f"{raft.member(leader)} reports dead" in found["Description"], found
        descriptions, until = set(), time.monotonic() + 9  # rechecked after 1, 2 and 4 s
        while time.monotonic() < until:
            found = cluster.finding(leader)
            assert found["Analysis"] == "DisputedMaster", found
            descriptions.add(found["Description"])
            assert topology.master.variable("read_only") == "0"
            assert all(replica.variable("read_only") == "1" for replica in topology.replicas)
            time.sleep(0.2)
        assert raft.current_leader is leader
        assert leader.api("audit-recovery") == []
        assert len(descriptions) >= 3, "each recheck updates the time in the description"
        for node in raft.others(leader):
            assert cluster.finding(node)["Analysis"] not in ("DeadMaster", "DisputedMaster")
    finally:
        cluster.reconnect(leader)
    wait_until(lambda: cluster.finding(leader)["Analysis"] == "none", 30, lambda: cluster.finding(leader))
    leader.wait_settled(topology.master, topology.replicas)
    assert leader.api("audit-recovery") == []


def _check_leader_decides_alone_if_the_quorum_is_disabled(cluster: PartitionableCluster) -> None:
    """Disable RaftQuorumOfEyes by a reload during the dispute, and check that the failover follows."""
    raft, topology = cluster.raft, cluster.raft.topology
    leader = _as_host_node(raft.leader())
    cluster.cut_off(leader)
    try:
        wait_until(lambda: cluster.finding(leader)["Analysis"] == "DisputedMaster", 30, raft.diagnostics)
        leader.configure(RaftQuorumOfEyes=False)
        leader.api("reload-configuration")
        wait_until(lambda: leader.api("audit-recovery"), 20, raft.diagnostics)
        wait_until(
            lambda: [replica for replica in topology.replicas if replica.variable("read_only") == "0"],
            20,
            raft.diagnostics,
        )
    finally:
        leader.configure(RaftQuorumOfEyes=None)
        leader.api("reload-configuration")
        cluster.reconnect(leader)
    wait_until(lambda: topology.master.variable("read_only") == "1", 30, "it is fenced when it is reached")


def _check_dead_master_is_replaced_within_a_second(cluster: PartitionableCluster) -> None:
    """Time a failover with the quorum enabled. Only a master and one replica are left by now."""
    raft, topology = cluster.raft, cluster.raft.topology
    leader = raft.leader()
    (master,) = [server for server in topology.replicas if server.variable("read_only") == "0"]
    (replica,) = [server for server in topology.replicas if server is not master]
    for node in raft.nodes:
        node.wait_settled(master, [replica])
    time.sleep(1.1)  # RecoveryPeriodBlockSeconds
    promise = Promise(FAILED_OVER_SECONDS)
    master.kill()
    promise.wait_for(lambda: replica.variable("read_only") == "0", raft.diagnostics)
    print(f"failed over after {promise.elapsed:.3f} s with the failure quorum")
    leader.wait_for_log(rf"promoted {replica.key} in place of {master.key} ", 10)
    recovery = leader.api("audit-recovery")[0]
    steps = [step["Message"] for step in leader.api(f"audit-recovery-steps/{recovery['UID']}")]
    assert any("confirmed by a majority" in step for step in steps), steps
    assert sum(" reports dead at " in step for step in steps) >= 2, steps
    print(next(step for step in steps if "confirmed by a majority" in step))


@pytest.mark.essential
def test_a_disputed_master_is_kept_and_a_dead_one_is_replaced(cluster: PartitionableCluster) -> None:
    _check_master_is_disputed_if_only_the_leader_cannot_reach_it(cluster)
    _check_leader_decides_alone_if_the_quorum_is_disabled(cluster)
    _check_dead_master_is_replaced_within_a_second(cluster)
