"""A password that is rotated while the node runs."""

from __future__ import annotations

import signal

import pytest

from services.sandbox.topology import TopologySpec
from tests.integration.conftest import MakeNode
from tests.support.mysql.servers import Stage, wait_until
from tests.support.nodes.node import settings_of

pytestmark = pytest.mark.timeout(240)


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
        return str((node.answers("health") or {}).get("Warnings"))

    assert "refuse the login" not in warnings()
    topology.master.execute(f"ALTER USER '{account.user}'@'%' IDENTIFIED BY 'r0tated'")
    for server in topology.servers:
        sessions = f"SELECT ID FROM information_schema.processlist WHERE USER = '{account.user}'"
        server.execute(*(f"KILL {row['ID']}" for row in server.query(sessions)))
    wait_until(lambda: "all servers that answer refuse the login" in warnings(), 30, warnings)

    secrets.write_text("DB_PASSWORD='r0tated'\n")
    node.signal(signal.SIGHUP)
    node.wait_said("configuration read again, changed: MySQLTopologyPassword\n", 30)
    node.wait_instances(topology.servers)
    wait_until(lambda: "refuse the login" not in warnings(), 20, warnings)
