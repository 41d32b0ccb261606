"""Helpers that kill an actor of a node and read the state that must survive it."""

from __future__ import annotations

import signal
from typing import Any

from services.host.processes import Process
from services.sandbox.server import MySQLServer
from tests.support.hosts.promises import Promise
from tests.support.nodes.node import Node, WatchedCluster

REPLACED_SECONDS = 3
"""The documented time in which a gateway, a topology, a probe or a Leader is replaced after its death."""


def persistent_state(node: Node) -> dict[str, Any]:
    """Return the state that must survive: servers, registrations and recoveries."""
    return {
        "rules": {name: instance["PromotionRule"] for name, instance in node.instances().items()},
        "recoveries": [recovery["UID"] for recovery in node.api("audit-recovery")],
        "detections": [detection["Id"] for detection in node.api("audit-failure-detection")],
        "clusters": node.api("clusters"),
    }


def kill(victim: Process) -> Promise:
    """Kill the process and wait until it is dead. Return the time limit for its replacement, which starts
    then.
    """
    assert victim.signal(signal.SIGKILL)
    assert victim.wait_for_exit(5)
    return Promise(REPLACED_SECONDS)


def running_servers(watched_cluster: WatchedCluster) -> list[MySQLServer]:
    return [server for server in watched_cluster.topology.servers if server.is_running]


def assert_no_duplicate_actors(watched_cluster: WatchedCluster) -> None:
    """Assert that each actor has exactly one process, and each server exactly one probe."""
    node = watched_cluster.node
    for kind in ("leader", "topology", "gateway"):
        node.actor(kind)
    assert len({node.probe_of(server) for server in running_servers(watched_cluster)}) == len(
        running_servers(watched_cluster)
    )
    assert len(node.actors("probe")) == len(watched_cluster.topology.servers), node.tracker.processes()
