"""Raft members are added and removed on request, while all nodes run."""

from __future__ import annotations

import pytest

from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from tests.support.nodes.node import Node
from tests.support.nodes.raft_nodes import RaftNodes, raft_settings
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def _all_agree_on_members(setup: RaftNodes, members: list[str]) -> bool:
    """Return whether every node is healthy and has exactly these members, all of them voters."""
    for node in setup.nodes:
        status, peers = node.get("raft-peers")
        if status != 200 or peers != sorted(members) or node.get("raft-health")[0] != 200:
            return False
        if any(
            "voting raft members" in warning or "has other RaftNodes" in warning
            for warning in node.api("health")["Warnings"]
        ):
            return False
    return True


def test_failover_works_after_adding_a_fourth_member_and_removing_the_leader(mysqld: Mysqld) -> None:
    with RaftNodes.started(mysqld) as setup:
        first = setup.leader()
        setup.ports.append(free_port())
        folder = first.folder.parent / "new"
        folder.mkdir()
        settings = {**first.settings, **raft_settings(folder, setup.ports, 3)}
        for key in ("SQLite3DataFile", "ListenAddress"):
            del settings[key]
        new = Node(folder, settings)
        setup.nodes.append(new)
        try:
            new.start()
            members = [setup.member(node) for node in setup.nodes]
            follower = setup.others(first, new)[0]
            assert follower.get(f"raft-add-peer/{members[3]}") == (200, members[3])
            wait_until(lambda: _all_agree_on_members(setup, members), 90, setup.diagnostics)

            leader = setup.leader()
            gone = setup.member(leader)
            assert follower.get(f"raft-remove-peer/{gone}") == (200, gone)
            setup.nodes.remove(leader)
            members.remove(gone)
            wait_until(lambda: _all_agree_on_members(setup, members), 90, setup.diagnostics)
            setup.kill(leader)

            master, replicas = setup.topology.master, setup.topology.replicas
            setup.leader().wait_settled(master, replicas, 60)
            master.kill()
            wait_until(
                lambda: any(replica.variable("read_only") == "0" for replica in replicas),
                30,
                setup.diagnostics,
            )
        finally:
            new.destroy()
