"""A proxy whose checks have stopped is reported, and holds a takeover back only if clients depend on it."""

import socket
import sqlite3
import threading
from contextlib import closing, contextmanager, suppress

import msgspec
import pymysql
import pytest

from services.model.records.proxies import KnownProxy
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.node import orchestray
from tests.support.outside.filled_haproxy import agent_settings

pytestmark = pytest.mark.long
_STOPPED = "stopped asking the leader"


@pytest.fixture
def cluster(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        cluster.start_node(**agent_settings()).wait_settled()
        yield cluster


@contextmanager
def checks(cluster):
    """Ask the agent as HAProxy does, until the leader has recorded the proxy and the block has ended."""
    port, stop = int(cluster.node.settings["HAProxyAgentAddress"].rpartition(":")[2]), threading.Event()

    def ask():
        while not stop.wait(0.3):
            for server in cluster.servers:
                with suppress(OSError), socket.create_connection(("127.0.0.1", port), 2) as link:
                    link.sendall(f"writer {server.key} shop\n".encode())
                    link.recv(100)

    (thread := threading.Thread(target=ask)).start()
    try:
        cluster.until(lambda: cluster.node.api("v2/haproxy/servers?cluster=shop")["Following"], 20)
        yield
    finally:
        stop.set()
        thread.join()


def show(cluster):
    return orchestray("show", "shop", "-U", cluster.node.url)


def take_over(cluster, *flags):
    return cluster.client("graceful-master-takeover-auto", "-a", "shop", *flags)


def test_a_takeover_waits_for_the_last_proxy_also_under_a_new_leader_unless_the_key_is_off(cluster):
    with checks(cluster):
        assert show(cluster).returncode == 0, show(cluster).stdout
    cluster.until(lambda: _STOPPED in show(cluster).stdout, 20)
    cluster.node.stop()
    cluster.node.start()
    cluster.until(lambda: _STOPPED in take_over(cluster, "--dry-run").stderr)
    assert _STOPPED in take_over(cluster).stderr and show(cluster).returncode == 1

    cluster.node.configure(RequireFollowingProxies=False)
    cluster.node.api("reload-configuration")
    cluster.until(lambda: take_over(cluster, "--dry-run").returncode == 0)
    with checks(cluster):
        cluster.until(lambda: _STOPPED not in show(cluster).stdout)


def test_a_failover_goes_ahead_and_is_critical_while_it_strands_clients(cluster):
    master = cluster.master()
    with checks(cluster):
        pass
    master.kill()
    cluster.until(lambda: "ProxyOnOldMaster" in show(cluster).stdout, 25)
    assert cluster.master() is not master and show(cluster).returncode == 2
    with checks(cluster):
        cluster.until(lambda: "Proxy" not in show(cluster).stdout)


def test_a_silent_proxy_beside_a_working_one_counts_only_while_it_has_connections(cluster):
    """The proxy that stays silent is written to the store, as all checks here come from one address."""
    account, master = cluster.topology.accounts.application, cluster.master()
    with checks(cluster):
        cluster.node.stop()
        add_silent_proxy(cluster, "127.0.0.77", master.key)
        cluster.node.start()
        cluster.until(lambda: "proxy on 127.0.0.77" in show(cluster).stdout, 25)
        cluster.until(lambda: take_over(cluster, "--dry-run").returncode == 0)
        login = {"user": account.user, "password": account.password, "bind_address": "127.0.0.77"}
        with pymysql.connect(host=master.key.hostname, port=master.port, **login):
            cluster.until(lambda: _STOPPED in take_over(cluster, "--dry-run").stderr)
            assert take_over(cluster, "--force").returncode == 0
            cluster.until(lambda: "ProxyOnOldMaster" in show(cluster).stdout)


def add_silent_proxy(cluster, address, writer):
    with closing(sqlite3.connect(cluster.node.database)) as store, store:
        entry = msgspec.json.encode(KnownProxy(address, writer), enc_hook=str).decode()
        store.execute(
            "UPDATE attributes SET value = json_insert(value, '$[#]', json(?)) WHERE name LIKE 'following-%'",
            (entry,),
        )
