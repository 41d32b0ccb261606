"""A node whose addresses have no host serves IPv4 and IPv6 clients."""

from __future__ import annotations

import socket

from services.host.ports import free_port
from tests.integration.conftest import MakeNode
from tests.support.hosts.ipv6 import needs_ipv6
from tests.support.nodes.node import http_get
from tests.support.waiting import wait_until


@needs_ipv6
def test_both_families_are_served_and_audited_under_their_plain_addresses(make_node: MakeNode) -> None:
    node, agent = make_node(), free_port()
    node.configure(ListenAddress=f":{node.port}", HAProxyAgentAddress=f":{agent}", AuditToBackendDB=True)
    node.start()
    wait_until(lambda: node.leads, 20)
    for host, named, verb in (("127.0.0.1", "127.0.0.1", "disable"), ("::1", "[::1]", "enable")):
        status, reply = http_get(f"http://{named}:{node.port}/api/{verb}-global-recoveries", 10)
        assert status == 200, reply
        wait_until(lambda host=host: f" {host}" in str(node.api("audit")), 10, lambda: str(node.api("audit")))
        with socket.create_connection((host, agent), 10) as check:
            check.sendall(b"writer db1:3306 orders\n")
            assert check.recv(100).endswith(b"\n")
    assert "::ffff:" not in str(node.api("audit"))
