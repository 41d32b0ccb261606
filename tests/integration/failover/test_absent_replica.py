"""Failovers by a real node, with a replica that hangs before or during the failover."""

from __future__ import annotations

import pytest

from services.mysql.dialect import dialect_for
from tests.support.nodes.node import key_of, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def test_a_hung_replica_of_an_idle_master_stops_blocking_failover_even_after_a_node_restart(
    make_node, make_each_topology
):
    """The replica's dump thread stays on the master, as it would after the loss of the replica's host."""
    topology = make_each_topology()
    node = make_node(
        settings_of(topology.accounts.orchestray, topology.master, AbsentReplicaSeconds=2)
    ).start()
    node.wait_settled(topology.master, topology.replicas, 90)
    hung, *others = topology.replicas
    hung.pause()
    node.wait_for_log("killed its dump thread", 30)
    node.wait_for_log(f"{hung.key} .* no longer blocks failover", 30)
    node.stop()
    topology.master.kill()
    node.start()
    node.wait_for_log(f"promoted .* lost: {hung.key}", 60)
    (promoted,) = (replica for replica in others if replica.variable("read_only") == "0")
    promoted.execute("CREATE DATABASE committed")


def test_hooks_and_the_api_do_not_wait_for_a_replica_that_cannot_connect(
    make_node, make_each_topology, tmp_path
):
    topology = make_each_topology(replicas=2, semi_sync=None)
    chosen, slow = topology.replicas
    ran, user = tmp_path / "ran", topology.accounts.replication.user
    lock = "SET sql_log_bin = 0", f"ALTER USER '{user}'@'%' ACCOUNT LOCK"
    chosen.execute("SET GLOBAL read_only = 0", *lock, dialect_for(chosen.variable("version")).set_read_only)
    hooks = {"PostMasterFailoverProcesses": [f"echo {{successorPort}} >>{ran}"]}
    node = make_node(settings_of(topology.accounts.orchestray, topology.master, **hooks)).start()
    node.wait_settled(topology.master, topology.replicas, 90)
    node.api(f"register-candidate/{slow.host}/{slow.port}/must_not")
    topology.master.kill()
    wait_until(ran.exists, 30, lambda: node.log_text)
    wait_until(lambda: key_of(node.api(f"master/{slow.key}")["Key"]) == str(chosen.key))
    assert not node.api("audit-recovery")[0]["RecoveryEndTimestamp"]
    node.wait_for_log(f"promoted .* lost: {slow.key}", 30)
    assert ran.read_text().split() == [str(chosen.port)]
