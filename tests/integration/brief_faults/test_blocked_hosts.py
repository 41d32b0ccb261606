"""The connections that clients give up while a server hangs make it block their host with error 1129."""

import shutil
import socket
import time
from types import SimpleNamespace

import pymysql
import pytest

from tests.chaos.hosted import on_host
from tests.support.changes.firewalled import firewalled_cluster
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long

PROXY = "127.0.0.9"
HOST_CACHE = {"skip_name_resolve": "OFF", "performance_schema": "ON", "max_connect_errors": "20"}


@pytest.fixture
def binary(server_binary, tmp_path):
    """A server blocks only a host whose name it could look up."""
    (tmp_path / "hosts").write_text(f"127.0.0.1 localhost\n{PROXY} proxy.test\n")
    mount = 'mount --bind "$0" /etc/hosts && exec "$@"'
    prefix = shutil.which("unshare"), "--mount", "sh", "-c", mount, str(tmp_path / "hosts")
    return on_host(SimpleNamespace(command_prefix=prefix), server_binary)


def abandon_connections(server):
    for _ in range(30):
        socket.create_connection((server.host, server.port), 5, source_address=(PROXY, 0)).close()


def is_blocked(server, cluster):
    account = cluster.topology.accounts.application
    try:
        pymysql.connect(
            host=server.host,
            port=server.port,
            user=account.user,
            password=account.password,
            bind_address=PROXY,
        ).close()
    except pymysql.Error as error:
        if error.args[0] != 1129:
            raise
        return True
    return False


def lasting_sessions(server):
    """Return the node's sessions, without the brief ones of its operations."""

    def sessions():
        return {row["Id"] for row in server.query("SHOW PROCESSLIST") if row["User"] == "orchestray"}

    earlier = sessions()
    time.sleep(1)
    return earlier & sessions()


@pytest.mark.parametrize("node_address", ["127.0.0.1", PROXY])
def test_a_master_that_returns_from_a_hang_accepts_the_proxy(binary, node_address):
    with firewalled_cluster(
        binary, source_address=node_address, max_connections="151", **HOST_CACHE
    ) as cluster:
        old = cluster.start_node().wait_settled()
        cluster.until(lambda: len(lasting_sessions(old)) > 1)  # the probe's, and the leader's spare one
        old.pause()
        abandon_connections(old)
        cluster.master(cluster.servers[1:])
        old.resume()
        cluster.node.wait_for_log(f"cleared the host cache of {old.key}")
        cluster.until(lambda: cluster.source_of(old))
        assert not is_blocked(old, cluster)


def test_a_blocked_host_is_reported_and_its_server_is_not_preferred(binary):
    with firewalled_cluster(binary, **HOST_CACHE) as cluster:
        master, blocking, other = cluster.servers[0], *sorted(cluster.servers[1:], key=lambda peer: peer.key)
        master.execute("GRANT SELECT ON performance_schema.* TO orchestray")
        abandon_connections(blocking)
        # A login that came before the last error was counted would reset the count.
        cluster.until(lambda: int(blocking.status("Aborted_connects")) >= 30)
        assert is_blocked(blocking, cluster)
        cluster.start_node(DurabilityPolicy="unmanaged")

        def show():
            return " ".join(orchestray("show", str(master.key), "-U", cluster.node.url).stdout.split())

        cluster.until(lambda: "would take over" in show())  # the node leads
        shown = cluster.until(lambda: f"blocks the clients on {PROXY}" in (text := show()) and text)
        assert f"{other.key} would take over" in shown
        plan = cluster.client(
            "graceful-master-takeover-auto", "-i", master.key, "-d", blocking.key, "--dry-run"
        )
        assert "error 1129" in plan.stdout + plan.stderr
        blocking.execute(shown.partition("Remedy: run ")[2].partition(" there")[0])
        assert not is_blocked(blocking, cluster)
        cluster.until(lambda: "1129" not in show())
