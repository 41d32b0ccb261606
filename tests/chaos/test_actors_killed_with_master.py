"""Actors are killed together with masters: the replacement actors perform the failover."""

from __future__ import annotations

import re
from collections.abc import Sequence

import pytest

from services.sandbox.server import MySQLServer
from tests.chaos.actor_helpers import assert_no_duplicate_actors, kill
from tests.support.nodes.node import Node, WatchedCluster, key_of
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]


def wait_for_promotion(node: Node, master: MySQLServer, timeout_seconds: float) -> str:
    """Wait until a server is promoted in place of ``master``, and return its name."""
    pattern = rf"promoted (127\.0\.0\.1:\d+) in place of {re.escape(str(master.key))} "
    return str(node.wait_for_log(pattern, timeout_seconds)[1])


def writable(servers: Sequence[MySQLServer]) -> list[MySQLServer]:
    return [server for server in servers if server.variable("read_only") == "0"]


def test_failover_succeeds_if_the_leader_or_topology_actor_dies_with_the_master(
    watched_cluster: WatchedCluster,
) -> None:
    """The replacement of a killed Leader recovers, within 3 s, a master that died right after the kill.

    Then Topology dies together with the new master, which may not have been polled since its promotion. The
    next Topology knows that master only from the store, and still triggers its failover.
    """
    node, topology = watched_cluster.node, watched_cluster.topology
    node.wait_settled(topology.master, topology.replicas)
    preferred = topology.replicas[0]
    node.api(f"register-candidate/127.0.0.1/{preferred.port}/prefer")
    wait_until(lambda: node.instances()[str(preferred.key)]["PromotionRule"] == "prefer", 10)
    term = node.api("v2/nodes")["Term"]  # the log may not show it yet
    promise = kill(node.actor("leader"))
    topology.master.kill()
    assert promise.wait_for(lambda: writable(topology.replicas), lambda: node.log_text) == [preferred]
    assert wait_for_promotion(node, topology.master, 10) == str(preferred.key)

    others = list(topology.replicas[1:])
    victim = node.actor("topology")
    preferred.kill()
    kill(victim)
    (successor,) = wait_until(lambda: writable(others), 30, lambda: node.log_text)
    node.wait_settled(successor, [other for other in others if other is not successor])
    assert wait_for_promotion(node, preferred, 5) == str(successor.key)
    node.wait_for_log(rf"leads with term {term + 1}\n")
    newest, first = node.api("audit-recovery")[:2]
    assert [recovery["IsSuccessful"] for recovery in (newest, first)] == [True, True]
    assert key_of(first["SuccessorKey"]) == key_of(newest["AnalysisEntry"]["AnalyzedInstanceKey"])
    assert key_of(newest["SuccessorKey"]) == str(successor.key)
    assert_no_duplicate_actors(watched_cluster)
