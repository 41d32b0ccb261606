"""A proxy whose agent checks are refused follows no failover, so `show` does not say that all is well."""

import socket

import pytest

from services.host.ports import free_port
from tests.support.nodes.node import orchestray, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def test_show_warns_while_a_proxy_gets_no_reply(make_mariadb_topology, make_node):
    topology, port = make_mariadb_topology(replicas=2), free_port()
    agent = {"HAProxyAgentAddress": f"127.0.0.1:{port}", "HAProxyAgentAllowedNetworks": ["192.0.2.7/32"]}
    node = make_node(settings_of(topology.accounts.orchestray, topology.master, **agent)).start()

    def show():
        return orchestray("show", "--config", str(node.config))

    def is_warned():
        socket.create_connection(("127.0.0.1", port), 5).close()
        shown = show()
        return shown.returncode == 1 and "HAProxyAgentAllowedNetworks" in shown.stdout

    wait_until(lambda: show().returncode == 0, 30, lambda: show().stdout)
    wait_until(is_warned, 30, lambda: show().stdout)
    wait_until(lambda: show().returncode == 0, 30, lambda: show().stdout)
