"""Three raft nodes, each with a private MySQL backend: two databases on one server, the third on its own."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.promises import Promise
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.nodes.node import Node, key_of
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]

HANDED_OVER_SECONDS = 8.0
"""A call to the store times out after 5 s."""


@dataclass(frozen=True)
class Setup:
    raft: RaftNodes
    alone: Node
    """The node that does not share its backend server."""
    private_backend: StandaloneServer


@pytest.fixture(scope="module")
def setup(mysqld: Mysqld) -> Iterator[Setup]:
    stage, folder = Stage(mysqld), short_directory()
    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        cleanup.callback(stage.clear)
        shared, private = stage.server(), stage.server()

        def own(number: int) -> Mapping[str, object]:
            server = private if number == 2 else shared
            return {
                "BackendDB": "mysql",
                "MySQLOrchestratorHost": server.host,
                "MySQLOrchestratorPort": server.port,
                "MySQLOrchestratorDatabase": f"orchestray{number}",
                "MySQLOrchestratorUser": server.user,
                "MySQLOrchestratorPassword": server.password,
                "NodeDirectory": str(folder / str(number) / "node"),
            }

        topology = stage.topology(TopologySpec(replicas=2))
        raft = RaftNodes(folder, topology, cleanup, own=own)
        raft.start()
        yield Setup(raft, raft.nodes[2], private)


def _promotion_rule(node: Node, setup: Setup) -> str | None:
    known = node.instances().get(str(setup.raft.topology.replicas[1].key))
    return known and known["PromotionRule"]


def _check_a_change_reaches_every_backend(setup: Setup) -> None:
    raft, replica = setup.raft, setup.raft.topology.replicas[1]
    raft.leader().api(f"register-candidate/127.0.0.1/{replica.port}/prefer")
    for node in raft.nodes:
        wait_until(lambda node=node: _promotion_rule(node, setup) == "prefer", 15, raft.diagnostics)
    server = setup.private_backend
    (row,) = server.query(
        "SELECT promotion_rule FROM orchestray2.promotion_rules WHERE port = %s", (replica.port,)
    )
    assert row["promotion_rule"] == "prefer"


def _check_the_leader_hands_over_when_its_backend_dies(setup: Setup) -> None:
    raft, alone, topology = setup.raft, setup.alone, setup.raft.topology
    preferred = topology.replicas[1]
    leader = raft.leader()
    if leader is not alone:
        wait_until(lambda: len(leader.api("health")["AvailableNodes"]) == 3, 30, raft.diagnostics)
        leader.api(f"raft-yield/{raft.member(alone)}")
    wait_until(lambda: raft.current_leader is alone, 20, raft.diagnostics)
    for node in raft.nodes:
        node.wait_settled(topology.master, topology.replicas)
    promise = Promise(HANDED_OVER_SECONDS)
    setup.private_backend.kill()
    others = raft.others(alone)
    new_leader = promise.wait_for(
        lambda: next((node for node in others if node.leads), None), raft.diagnostics
    )
    assert not alone.leads
    status, reply = wait_until(lambda: (s := alone.get("health"))[0] == 500 and s, 10, raft.diagnostics)
    assert f"{setup.private_backend.port}/orchestray2 is unreachable" in reply["Message"], (status, reply)
    topology.master.kill()
    wait_until(lambda: preferred.variable("read_only") == "0", 20, raft.diagnostics)
    new_leader.wait_settled(preferred, [topology.replicas[0]])
    wait_until(lambda: new_leader.api("audit-recovery"), 10, raft.diagnostics)
    assert not alone.leads
    assert len(alone.api("all-instances")) == 3, "it goes on watching, and serves reads from memory"


def _check_the_node_catches_up_when_its_backend_returns(setup: Setup) -> None:
    raft, alone = setup.raft, setup.alone
    setup.private_backend.start()
    wait_until(lambda: alone.get("health")[0] == 200, 30, lambda: alone.get("health"))
    preferred = setup.raft.topology.replicas[1]
    for node in raft.nodes:
        recoveries = wait_until(lambda node=node: node.try_api("audit-recovery"), 20, raft.diagnostics)
        assert [key_of(recovery["SuccessorKey"]) for recovery in recoveries if recovery["IsSuccessful"]] == [
            str(preferred.key)
        ]
    (row,) = setup.private_backend.query("SELECT COUNT(*) AS n FROM orchestray2.recoveries")
    assert row["n"] == len(alone.api("audit-recovery"))
    wait_until(lambda: len(raft.leader().api("health")["AvailableNodes"]) == 3, 30, raft.diagnostics)


def test_a_leader_that_loses_its_backend_hands_over_and_catches_up(setup: Setup) -> None:
    _check_a_change_reaches_every_backend(setup)
    _check_the_leader_hands_over_when_its_backend_dies(setup)
    _check_the_node_catches_up_when_its_backend_returns(setup)
