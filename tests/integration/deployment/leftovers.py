"""Check that a node that has ended leaves no process behind."""

from __future__ import annotations

from services.host.ports import is_free
from tests.support.nodes.node import Node
from tests.support.waiting import wait_until

GONE_SECONDS = 10


def assert_nothing_left(node: Node, seconds: float = GONE_SECONDS) -> None:
    wait_until(lambda: not node.tracker.processes(), seconds, node.tracker.processes)
    # A dying process loses its environment before its last thread has closed the sockets.
    wait_until(lambda: is_free(node.port), 2, "the port is free again")
