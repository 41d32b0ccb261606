"""A proxy whose checks are refused follows no failover, so `show` does not say that all is well."""

import socket

import pytest

from services.host.ports import free_port
from services.host.tls_files import client_context
from tests.support.hosts.certificates import Authority
from tests.support.nodes.node import orchestray, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def test_show_warns_while_a_proxy_is_not_allowed_or_lacks_tls(make_mariadb_topology, make_node, tmp_path):
    topology, port, files = (
        make_mariadb_topology(replicas=2),
        free_port(),
        Authority(tmp_path).files("127.0.0.1"),
    )
    agent = {"HAProxyAgentAddress": f"127.0.0.1:{port}", "HAProxyAgentAllowedNetworks": ["192.0.2.7/32"]}
    tls = {"UseSSL": True, "SSLCertFile": str(files.certificate), "SSLPrivateKeyFile": str(files.key)}
    node = make_node(settings_of(topology.accounts.orchestray, topology.master, **agent, **tls))
    node.url, node.tls = f"https://127.0.0.1:{node.port}", client_context(str(files.authority))
    node.start()

    def show():
        return orchestray("show", "--config", str(node.config))

    def is_warned():
        for asked in (port, node.port):
            with socket.create_connection(("127.0.0.1", asked), 5) as check:
                check.sendall(b"GET /health/leader HTTP/1.0\r\n\r\n")
        shown = show()
        causes = "HAProxyAgentAllowedNetworks", "requests without TLS"
        return shown.returncode == 1 and all(cause in shown.stdout for cause in causes)

    wait_until(lambda: show().returncode == 0, 30, lambda: show().stdout)
    wait_until(is_warned, 30, lambda: show().stdout)
    wait_until(lambda: show().returncode == 0, 30, lambda: show().stdout)
