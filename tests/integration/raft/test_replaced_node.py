"""One of three real nodes is permanently lost, and is replaced as docs/deploy/raft.md describes.

After each step a change is accepted, and masters that die in between are recovered.
"""

from __future__ import annotations

import pytest

from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from tests.support.nodes.node import Node
from tests.support.nodes.raft_nodes import RaftNodes, raft_settings
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]


def _assert_accepts_changes(setup: RaftNodes) -> None:
    for change in ("disable", "enable"):
        wait_until(
            lambda change=change: setup.leader().try_api(f"{change}-global-recoveries", 5),
            30,
            setup.diagnostics,
        )


def _fail_over(setup: RaftNodes, master: MySQLServer, others: list[MySQLServer]) -> MySQLServer:
    """Kill the master, wait for the failover, and return the promoted server."""
    setup.leader().wait_settled(master, others, 60)
    master.kill()

    def promoted() -> MySQLServer | None:
        return next((server for server in others if server.variable("read_only") == "0"), None)

    new = wait_until(promoted, 30, setup.diagnostics)
    setup.leader().wait_settled(new, [server for server in others if server is not new], 60)
    return new


@pytest.mark.essential
def test_a_dead_node_is_replaced_while_the_others_work(mysqld: Mysqld) -> None:
    with RaftNodes.started(mysqld, replicas=3, ProbeActorsMax=1) as setup:
        master, servers = setup.topology.master, list(setup.topology.servers)
        lost = setup.others(setup.leader())[0]
        setup.kill(lost)
        number = setup.nodes.index(lost)
        _assert_accepts_changes(setup)

        setup.ports[number] = free_port()
        folder = lost.folder.parent / "new"
        folder.mkdir()
        members = raft_settings(folder, setup.ports, number)["RaftNodes"]
        settings = {**lost.settings, **raft_settings(folder, setup.ports, number)}
        for key in ("SQLite3DataFile", "ListenAddress"):
            del settings[key]
        new = Node(folder, settings)
        setup.nodes[number] = new
        try:
            new.start()
            _assert_accepts_changes(setup)
            first, second = setup.others(new)
            first.configure(RaftNodes=members)
            assert first.stop() == 0
            first.start()
            _assert_accepts_changes(setup)
            wait_until(lambda: "has other RaftNodes" in str(first.get("health")), 20, setup.diagnostics)
            servers.remove(master)
            master = _fail_over(setup, master, servers)
            second.configure(RaftNodes=members)
            assert second.stop() == 0
            second.start()
            _assert_accepts_changes(setup)
            for node in setup.nodes:
                wait_until(lambda node=node: node.try_api("raft-health") == "healthy", 30, setup.diagnostics)
                wait_until(
                    lambda node=node: "RaftNodes" not in str(node.get("health")), 30, setup.diagnostics
                )
            wait_until(lambda: new.api("check-global-recoveries") == "enabled", 20, setup.diagnostics)
            setup.kill(setup.leader())
            servers.remove(master)
            _fail_over(setup, master, servers)
        finally:
            new.destroy()
