"""Nodes that start on a machine that is short of CPU time or memory."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.hosts.busy import busy_machine
from tests.support.nodes.node import Node
from tests.support.waiting import wait_until

MakeNode = Callable[..., Node]


@pytest.mark.long
def test_actors_have_the_same_oom_score_adjustment_as_the_raylet(make_node: MakeNode) -> None:
    """Ray gives its workers an ``oom_score_adj`` of 1000; the kernel would then kill the Leader first."""
    node = make_node().start()
    pids = {kind: node.actor(kind).pid for kind in ("leader", "topology", "gateway")}
    pids["raylet"] = node.ray_process("raylet").pid
    found = {kind: int(Path(f"/proc/{pid}/oom_score_adj").read_text()) for kind, pid in pids.items()}
    assert set(found.values()) == {found["raylet"]}, found
    assert found["raylet"] < 1000


@pytest.mark.long
def test_three_nodes_started_at_once_on_a_busy_machine_all_come_up(make_node: MakeNode) -> None:
    nodes = [make_node() for _ in range(3)]
    with busy_machine(3):
        for node in nodes:
            node.launch()
        wait_until(
            lambda: (
                any(node.exited for node in nodes) or all("serving http" in node.log_text for node in nodes)
            ),
            600,
            lambda: [node.log_text for node in nodes],
        )
        assert not any(node.exited for node in nodes), [node.log_text for node in nodes]
        wait_until(lambda: all(node.leads for node in nodes), 60)
    assert "was killed; Ray restarts it" not in "".join(node.log_text for node in nodes)
