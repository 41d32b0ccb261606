"""Raft members are added and removed on request, while all nodes run."""

from __future__ import annotations

import pytest

from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from tests.support.mysql.servers import wait_until
from tests.support.nodes.node import Node
from tests.support.nodes.raft_nodes import RaftNodes, raft_settings

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


def _has(setup: RaftNodes, members: list[str]) -> bool:
    """All of them run with these members, which are also the ones that vote."""
    for node in setup.nodes:
        status, peers = node.get("raft-peers")
        if status != 200 or peers != sorted(members) or node.get("raft-health")[0] != 200:
            return False
        if any(
            "voting raft members" in one or "has other RaftNodes" in one
            for one in node.api("health")["Warnings"]
        ):
            return False
    return True


def test_a_fourth_is_added_and_the_leader_removed(mysqld: Mysqld) -> None:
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
            asked = setup.others(first, new)[0]
            assert asked.get(f"raft-add-peer/{members[3]}") == (200, members[3])
            wait_until(lambda: _has(setup, members), 90, setup.story)

            leader = setup.leader()
            gone = setup.member(leader)
            assert asked.get(f"raft-remove-peer/{gone}") == (200, gone)
            setup.nodes.remove(leader)
            members.remove(gone)
            wait_until(lambda: _has(setup, members), 90, setup.story)
            setup.kill(leader)

            master, replicas = setup.topology.master, setup.topology.replicas
            setup.leader().wait_settled(master, replicas, 60)
            master.kill()
            wait_until(lambda: any(one.variable("read_only") == "0" for one in replicas), 30, setup.story)
        finally:
            new.destroy()
