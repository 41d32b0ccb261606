"""A real node that is the only raft member leads at once, and keeps its state across a restart."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from services.sandbox.binaries import Mysqld
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until


@pytest.fixture
def setup(mysqld: Mysqld) -> Iterator[RaftNodes]:
    with RaftNodes.started(mysqld, size=1, ProbeActorsMax=1) as setup:
        yield setup


@pytest.mark.essential
def test_a_single_member_leads_and_keeps_its_state_after_a_crash(setup: RaftNodes) -> None:
    (node,), topology = setup.nodes, setup.topology
    preferred, other = topology.replicas
    assert node.try_api("raft-health") == "healthy"
    assert node.try_api("raft-leader") == setup.member(node)
    assert [node.try_api("raft-state"), node.try_api("raft-peers")] == ["Leader", [setup.member(node)]]
    assert node.get("leader-check")[0] == 200
    node.api(f"register-candidate/127.0.0.1/{preferred.port}/prefer")

    node.destroy()  # killed, with all of its processes
    node.start()
    setup.leader()
    node.wait_settled(topology.master, topology.replicas)
    # Registrations are read about once a second, and only after the log has been applied.
    wait_until(lambda: node.instances()[str(preferred.key)]["PromotionRule"] == "prefer", 10)
    topology.master.kill()
    node.wait_settled(preferred, [other])
    done = wait_until(
        lambda: [recovery for recovery in node.api("audit-recovery") if recovery["IsSuccessful"]], 20
    )
    assert len(done) == 1
