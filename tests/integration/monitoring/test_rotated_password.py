"""A password that is rotated while the node runs."""

from __future__ import annotations

import signal

import pytest

from services.sandbox.topology import TopologySpec
from tests.integration.conftest import MakeNode
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import http_get, settings_of
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def test_a_reload_reads_the_rotated_password(stage: Stage, make_node: MakeNode) -> None:
    topology = stage.topology(TopologySpec(replicas=1))
    account = topology.accounts.orchestray
    node = make_node(settings_of(account, topology.master, MySQLTopologyPassword="${DB_PASSWORD}"))
    secrets = node.folder / "secrets.env"
    secrets.write_text(f"DB_PASSWORD='{account.password}'\n")
    node.configure(EnvironmentFile=str(secrets))
    node.start()
    node.wait_instances(topology.servers)

    def warnings() -> str:
        return str((node.try_api("health") or {}).get("Warnings"))

    assert "refuse the login" not in warnings()
    topology.master.execute(f"ALTER USER '{account.user}'@'%' IDENTIFIED BY 'r0tated'")
    for server in topology.servers:
        sessions = f"SELECT ID FROM information_schema.processlist WHERE USER = '{account.user}'"
        server.execute(*(f"KILL {row['ID']}" for row in server.query(sessions)))
    wait_until(lambda: "all reachable servers refuse the login" in warnings(), 30, warnings)

    secrets.write_text("DB_PASSWORD='r0tated'\n")
    node.signal(signal.SIGHUP)
    node.wait_for_log("configuration reloaded, changed: MySQLTopologyPassword\n", 30)
    node.wait_instances(topology.servers)
    wait_until(lambda: "refuse the login" not in warnings(), 20, warnings)


def test_a_raft_member_that_a_new_password_locks_out_is_not_ready_and_says_why(mariadbd) -> None:
    with RaftNodes.started(mariadbd, replicas=1) as setup:
        for node in setup.nodes:
            node.stop()
            node.configure(RaftSecret=None)
        setup.start()
        restarted = setup.others(setup.leader())[0]
        restarted.stop()
        restarted.configure(MySQLTopologyPassword="rotated")
        restarted.start()
        wait_until(
            lambda: "set the same RaftSecret" in str(restarted.get("health")[1]), 30, setup.diagnostics
        )
        wait_until(lambda: http_get(f"{restarted.url}/health/ready")[0] == 503, 20)
