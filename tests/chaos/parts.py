"""Shared by the tests: killing a part of a node, and the state that must survive it."""

from __future__ import annotations

import signal
from typing import Any

from services.sandbox.processes import Process
from services.sandbox.server import MySQLServer
from tests.support.hosts.promises import Promise
from tests.support.nodes.node import Node, Watched

__all__ = ["AGAIN_SECONDS", "assert_one_of_each", "kill", "living", "memory"]

AGAIN_SECONDS = 3
"""The documented time in which a gateway, a topology, a probe or a Leader is replaced after its death."""


def memory(node: Node) -> dict[str, Any]:
    """The state that must survive: servers, registrations, recoveries."""
    return {
        "rules": {name: one["PromotionRule"] for name, one in node.instances().items()},
        "recoveries": [one["UID"] for one in node.api("audit-recovery")],
        "detections": [one["Id"] for one in node.api("audit-failure-detection")],
        "clusters": node.api("clusters"),
    }


def kill(victim: Process) -> Promise:
    """Kill it and wait until it is dead: the documented time begins then."""
    assert victim.signal(signal.SIGKILL)
    assert victim.wait_for_exit(5)
    return Promise(AGAIN_SECONDS)


def living(watched: Watched) -> list[MySQLServer]:
    return [server for server in watched.topology.servers if server.is_running]


def assert_one_of_each(watched: Watched) -> None:
    """One process per actor, and per server one probe; those that were killed are replaced by one."""
    node = watched.node
    for kind in ("leader", "topology", "gateway"):
        node.actor(kind)
    assert len({node.probe_of(server) for server in living(watched)}) == len(living(watched))
    assert len(node.actors("probe")) == len(watched.topology.servers), node.marked.processes()
