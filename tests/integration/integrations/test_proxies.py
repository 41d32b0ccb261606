"""Clients connect through a ProxySQL stand-in and a real HAProxy while a node replaces real masters."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass

import pymysql
import pytest

from services.host.ports import free_port
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.hosts.promises import check_speed
from tests.support.mysql.writing_client import TABLE
from tests.support.nodes.node import Node, orchestray, run_watched_cluster
from tests.support.outside.documented_haproxy import HAProxy
from tests.support.outside.proxysql import (
    ADMIN,
    READERS,
    STICKY,
    WRITERS,
    Clients,
    ProxySQLStandIn,
    writing_through,
)
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.with_ray]


@dataclass
class ProxiedCluster:
    node: Node
    topology: MySQLTopology
    proxies: list[ProxySQLStandIn]
    haproxy: HAProxy

    def settled(self) -> tuple[MySQLServer, list[MySQLServer]]:
        (master,) = [server for server in self.topology.servers if server.variable("read_only") == "0"]
        replicas = [server for server in self.topology.servers if server is not master]
        self.node.wait_settled(master, replicas)
        # MySQL briefly counts a reconnected replica twice, and a failover would wait for the duplicate.
        wait_until(lambda: self.node.instances()[str(master.key)]["SemiSyncMasterClients"] == 2, 20)
        self.wait_until_routed_to(master)
        return master, replicas

    def wait_until_routed_to(self, master: MySQLServer) -> None:
        wanted = [{master.key: "ONLINE"}] * len(self.proxies)
        wait_until(
            lambda: [proxy.servers() for proxy in self.proxies] == wanted, 30, lambda: self.node.log_text
        )
        wait_until(
            lambda: {self._port_behind_haproxy() for _ in range(4)} == {master.port},
            20,
            lambda: self.haproxy.log_text,
        )

    def _port_behind_haproxy(self) -> int:
        account = self.topology.accounts.application
        login = {"user": account.user, "password": account.password, "ssl_disabled": True, "read_timeout": 5}
        with (
            suppress(pymysql.Error),
            pymysql.connect(host="127.0.0.1", port=self.haproxy.port, **login) as connection,
        ):
            cursor = connection.cursor()
            cursor.execute("SELECT @@port")
            return cursor.fetchone()[0]
        return 0


@pytest.fixture(scope="module", params=["mysqld", "mariadbd"])
def cluster(request: pytest.FixtureRequest) -> Iterator[ProxiedCluster]:
    with _proxied_cluster(request) as cluster:
        yield cluster


@pytest.fixture(params=["mysqld", "mariadbd"])
def disposable_cluster(request: pytest.FixtureRequest) -> Iterator[ProxiedCluster]:
    with _proxied_cluster(request) as cluster:
        yield cluster


@contextmanager
def _proxied_cluster(request: pytest.FixtureRequest) -> Iterator[ProxiedCluster]:
    with ExitStack() as cleanup:
        agent, spec = free_port(), TopologySpec(replicas=2, semi_sync="lossless")
        settings = {"HAProxyAgentAddress": f"127.0.0.1:{agent}", "DetectClusterAliasQuery": "SELECT 'orders'"}
        watched = cleanup.enter_context(
            run_watched_cluster(request.getfixturevalue(request.param), spec, **settings)
        )
        node, topology = watched.node, watched.topology
        topology.master.execute(TABLE)
        proxies = [cleanup.enter_context(ProxySQLStandIn(topology.accounts.application)) for _ in range(2)]
        for proxy in proxies:
            proxy.fill(*(server.key for server in topology.servers))
        proxies[1].monitor(0.2)
        own = {
            "ProxySQLAdminAddress": ",".join(proxy.address for proxy in proxies),
            "ProxySQLHostgroups": [f"{WRITERS}/{READERS}"],
            "ProxySQLDrainMilliseconds": 5000,
        }
        node.configure(
            ProxySQLAdminUser=ADMIN.user,
            ProxySQLAdminPassword=ADMIN.password,
            ClusterSettings={"orders": own},
            ReplicationCredentialsQuery=topology.flavour.account_query,
        )
        node.api("reload-configuration")
        wait_until(lambda: all(proxy.statements for proxy in proxies), 30, lambda: node.log_text)
        # Route through the listener that finds the active node, as a setup with several nodes does.
        nodes = {f"orc-{at}.example.com:3307": f"127.0.0.1:{agent}" for at in (1, 2, 3)}
        acting = HAProxy(
            node.folder, "acting-agent", "bind 127.0.0.1:3308", {**nodes, "port 3000": f"port {node.port}"}
        )
        cleanup.callback(acting.stop)
        servers = {f"db{at}:3306": str(server.key) for at, server in enumerate(topology.servers, 1)}
        haproxy = HAProxy(
            node.folder, "orders-writer", "bind :3306", {"port 3308": f"port {acting.port}", **servers}
        )
        cleanup.callback(haproxy.stop)
        yield ProxiedCluster(node, topology, proxies, haproxy)


def _lost_rows(clients: Clients, master: MySQLServer) -> set[int]:
    return set(clients.acknowledged) - {row["id"] for row in master.query("SELECT id FROM app.acknowledged")}


def test_clients_see_a_pause_and_no_error_in_takeovers(cluster: ProxiedCluster) -> None:
    """The second proxy runs the read_only monitor."""
    with writing_through(*cluster.proxies) as clients:
        for _ in range(2):
            old, (new, _) = cluster.settled()
            clients.wait_for_writes()
            done = cluster.node.api(f"graceful-master-takeover/orders/{new.host}/{new.port}")
            cluster.wait_until_routed_to(new)
            clients.wait_for_writes()
    assert (clients.errors, _lost_rows(clients, new)) == ([], set())
    outage_ms = cluster.node.api(f"v2/recoveries/{done['UID']}")["Timeline"]["NoWritesMs"]
    assert outage_ms > 0
    check_speed(outage_ms / 1000, 5)
    steps = str(cluster.node.api(f"audit-recovery-steps/{done['UID']}"))
    assert all(f"clients of ProxySQL {proxy.address} are held" in steps for proxy in cluster.proxies)
    wait_until(lambda: cluster.proxies[0].servers(READERS, layer="disk_")[old.key] == "ONLINE", 20)


@pytest.mark.parametrize("statements", [0, 5])
def test_auto_increment_inserts_are_held_only_without_sticky_connections(
    cluster: ProxiedCluster, statements: int
) -> None:
    old, (new, _) = cluster.settled()
    old.execute("CREATE TABLE IF NOT EXISTS app.numbered (id BIGINT AUTO_INCREMENT PRIMARY KEY)")
    proxy = cluster.proxies[0]
    proxy.set_variable(STICKY, statements)
    with writing_through(proxy, table="app.numbered") as clients:
        clients.wait_for_writes()
        cluster.node.api(f"graceful-master-takeover/orders/{new.host}/{new.port}")
        clients.wait_for_writes()
    proxy.set_variable(STICKY, 0)
    assert bool(clients.errors) == bool(statements)


def test_an_open_transaction_can_commit_before_the_switch(cluster: ProxiedCluster) -> None:
    old, (new, _) = cluster.settled()
    proxy = cluster.proxies[0]
    with proxy.connect() as client, ThreadPoolExecutor() as pool:
        client.query("BEGIN")
        client.query("INSERT INTO app.acknowledged VALUES (1)")
        takeover = pool.submit(cluster.node.api, f"graceful-master-takeover/orders/{new.host}/{new.port}")
        wait_until(lambda: proxy.servers() == {old.key: "OFFLINE_SOFT"}, 20, lambda: cluster.node.log_text)
        client.query("DO SLEEP(1.5)")  # longer than the Leader keeps an idle connection
        client.query("COMMIT")
        takeover.result(30)
    assert new.query("SELECT id FROM app.acknowledged WHERE id = 1")


def test_readers_inside_transactions_survive_a_takeover(cluster: ProxiedCluster) -> None:
    _, (new, _) = cluster.settled()
    proxy = cluster.proxies[0]
    wait_until(
        lambda: list(proxy.servers(READERS).values()) == ["ONLINE"] * 2, 20, lambda: proxy.servers(READERS)
    )
    with proxy.connect() as first, proxy.connect() as second:
        for reader in (first, second):  # one on each replica
            reader.query("START TRANSACTION READ ONLY")
        cluster.node.api(f"graceful-master-takeover/orders/{new.host}/{new.port}")
        cluster.wait_until_routed_to(new)
        assert proxy.servers(READERS)[new.key] == "OFFLINE_SOFT"
        for reader in (first, second):
            reader.query("SELECT 1")
            reader.query("COMMIT")
    wait_until(lambda: new.key not in proxy.servers(READERS), 20)


def test_the_client_and_the_api_list_the_proxysql_servers(cluster: ProxiedCluster) -> None:
    master, _ = cluster.settled()
    first = cluster.proxies[0]
    assert f"{first.address}: OK" in orchestray("-U", cluster.node.url, "-c", "proxysql-test").stdout
    listed = orchestray("-U", cluster.node.url, "-c", "proxysql-servers").stdout
    assert f"{first.address}\t10\t{master.key}\tONLINE\t1\n" in listed
    assert [row["Port"] for row in cluster.node.api("proxysql/servers/10")] == [master.port] * 2
    rows = cluster.node.get("v2/proxysql/servers")[1]["data"]
    writer = {
        "hostgroup_id": 10,
        "hostname": master.host,
        "port": master.port,
        "status": "ONLINE",
        "weight": 1,
    }
    assert any(row.items() >= {**writer, "max_connections": 1000}.items() for row in rows)


def test_a_hanging_proxysql_causes_a_health_warning(cluster: ProxiedCluster) -> None:
    first = cluster.proxies[0]
    first.responsive.clear()
    try:
        assert f"ProxySQL {first.address} is unreachable" in cluster.node.get("proxysql/test")[1]["Message"]
        wait_until(lambda: first.address in str(cluster.node.api("health")["Warnings"]), 20)
    finally:
        first.responsive.set()
    cluster.node.wait_for_log("is in sync with the current masters again")


def test_writers_that_a_dead_leader_held_are_released_by_the_next(cluster: ProxiedCluster) -> None:
    old, (new, other) = cluster.settled()
    proxy, leader = cluster.proxies[0], cluster.node.actor("leader")
    proxy.count_in_use(old.key, 1)
    with ThreadPoolExecutor() as pool:
        pool.submit(cluster.node.get, f"graceful-master-takeover/orders/{new.host}/{new.port}")
        wait_until(lambda: proxy.servers() == {old.key: "OFFLINE_SOFT"}, 20, lambda: cluster.node.log_text)
        os.kill(leader.pid, signal.SIGKILL)
    proxy.count_in_use(old.key, -1)
    cluster.wait_until_routed_to(old)
    cluster.node.wait_for_log("it was interrupted before the new master was writable", 30)
    cluster.node.wait_settled(old, [new, other])


def test_a_failover_fails_only_the_transactions_in_flight(disposable_cluster: ProxiedCluster) -> None:
    cluster = disposable_cluster
    old, replicas = cluster.settled()
    with writing_through(*cluster.proxies) as clients:
        clients.wait_for_writes()
        old.kill()
        (new,) = wait_until(
            lambda: [replica for replica in replicas if replica.variable("read_only") == "0"],
            30,
            lambda: cluster.node.log_text,
        )
        cluster.wait_until_routed_to(new)
        clients.wait_for_writes()
    assert len(clients.errors) <= len(cluster.proxies)
    assert _lost_rows(clients, new) == set()
    old.start()
    cluster.node.wait_for_log(f"deposed .*{old.key}", 30)
    cluster.wait_until_routed_to(new)
