"""Clients behind a stand-in of ProxySQL and behind a real HAProxy, while a node replaces real masters."""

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
from tests.support.mysql.servers import wait_until
from tests.support.mysql.writing_client import TABLE
from tests.support.nodes.node import Node, orchestray, watching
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

pytestmark = [pytest.mark.long, pytest.mark.timeout(240)]


@dataclass
class Behind:
    node: Node
    topology: MySQLTopology
    proxies: list[ProxySQLStandIn]
    haproxy: HAProxy

    def settled(self) -> tuple[MySQLServer, list[MySQLServer]]:
        (master,) = [one for one in self.topology.servers if one.variable("read_only") == "0"]
        replicas = [one for one in self.topology.servers if one is not master]
        self.node.wait_settled(master, replicas)
        # MySQL counts a replica that has just reconnected twice, and rule 3 would wait for the other one.
        wait_until(lambda: self.node.instances()[str(master.key)]["SemiSyncMasterClients"] == 2, 20)
        self.wait_led_to(master)
        return master, replicas

    def wait_led_to(self, master: MySQLServer) -> None:
        wanted = [{master.key: "ONLINE"}] * len(self.proxies)
        wait_until(lambda: [one.servers() for one in self.proxies] == wanted, 30, lambda: self.node.said)
        wait_until(
            lambda: {self._behind_haproxy() for _ in range(4)} == {master.port}, 20, lambda: self.haproxy.said
        )

    def _behind_haproxy(self) -> int:
        account = self.topology.accounts.application
        login = {"user": account.user, "password": account.password, "ssl_disabled": True, "read_timeout": 5}
        with (
            suppress(pymysql.Error),
            pymysql.connect(host="127.0.0.1", port=self.haproxy.port, **login) as one,
        ):
            cursor = one.cursor()
            cursor.execute("SELECT @@port")
            return cursor.fetchone()[0]
        return 0


@pytest.fixture(scope="module", params=["mysqld", "mariadbd"])
def behind(request: pytest.FixtureRequest) -> Iterator[Behind]:
    with _behind(request) as behind:
        yield behind


@pytest.fixture(params=["mysqld", "mariadbd"])
def expendable(request: pytest.FixtureRequest) -> Iterator[Behind]:
    with _behind(request) as behind:
        yield behind


@contextmanager
def _behind(request: pytest.FixtureRequest) -> Iterator[Behind]:
    with ExitStack() as endings:
        agent, spec = free_port(), TopologySpec(replicas=2, semi_sync="lossless")
        settings = {"HAProxyAgentAddress": f"127.0.0.1:{agent}", "DetectClusterAliasQuery": "SELECT 'orders'"}
        watched = endings.enter_context(watching(request.getfixturevalue(request.param), spec, **settings))
        node, topology = watched.node, watched.topology
        topology.master.execute(TABLE)
        proxies = [endings.enter_context(ProxySQLStandIn(topology.accounts.application)) for _ in range(2)]
        for proxy in proxies:
            proxy.fill(*(one.key for one in topology.servers))
        proxies[1].monitor(0.2)
        own = {
            "ProxySQLAdminAddress": ",".join(one.address for one in proxies),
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
        wait_until(lambda: all(one.statements for one in proxies), 30, lambda: node.said)
        # With the listener that finds the acting node in between, as in a setup of several.
        nodes = {f"orc-{at}.example.com:3307": f"127.0.0.1:{agent}" for at in (1, 2, 3)}
        acting = HAProxy(
            node.folder, "acting-agent", "bind 127.0.0.1:3308", {**nodes, "port 3000": f"port {node.port}"}
        )
        endings.callback(acting.stop)
        servers = {f"db{at}:3306": str(one.key) for at, one in enumerate(topology.servers, 1)}
        haproxy = HAProxy(
            node.folder, "orders-writer", "bind :3306", {"port 3308": f"port {acting.port}", **servers}
        )
        endings.callback(haproxy.stop)
        yield Behind(node, topology, proxies, haproxy)


def _lost(clients: Clients, master: MySQLServer) -> set[int]:
    return set(clients.acknowledged) - {row["id"] for row in master.query("SELECT id FROM app.acknowledged")}


def test_clients_see_a_pause_and_no_error_in_takeovers(behind: Behind) -> None:
    """The second proxy runs the read_only monitor."""
    with writing_through(*behind.proxies) as clients:
        for _ in range(2):
            old, (new, _) = behind.settled()
            clients.go_on()
            done = behind.node.api(f"graceful-master-takeover/orders/{new.host}/{new.port}")
            behind.wait_led_to(new)
            clients.go_on()
    assert (clients.errors, _lost(clients, new)) == ([], set())
    assert 0 < behind.node.api(f"v2/recoveries/{done['UID']}")["Timeline"]["NoWritesMs"] < 5000
    steps = str(behind.node.api(f"audit-recovery-steps/{done['UID']}"))
    assert all(f"clients of ProxySQL {one.address} are held" in steps for one in behind.proxies)
    wait_until(lambda: behind.proxies[0].servers(READERS, layer="disk_")[old.key] == "ONLINE", 20)


@pytest.mark.parametrize("statements", [0, 5])
def test_auto_increment_inserts_are_held_only_without_sticky_connections(
    behind: Behind, statements: int
) -> None:
    old, (new, _) = behind.settled()
    old.execute("CREATE TABLE IF NOT EXISTS app.numbered (id BIGINT AUTO_INCREMENT PRIMARY KEY)")
    proxy = behind.proxies[0]
    proxy.set_variable(STICKY, statements)
    with writing_through(proxy, table="app.numbered") as clients:
        clients.go_on()
        behind.node.api(f"graceful-master-takeover/orders/{new.host}/{new.port}")
        clients.go_on()
    proxy.set_variable(STICKY, 0)
    assert bool(clients.errors) == bool(statements)


def test_a_transaction_that_runs_may_end_before_the_switch(behind: Behind) -> None:
    old, (new, _) = behind.settled()
    proxy = behind.proxies[0]
    with proxy.connect() as client, ThreadPoolExecutor() as pool:
        client.query("BEGIN")
        client.query("INSERT INTO app.acknowledged VALUES (1)")
        takeover = pool.submit(behind.node.api, f"graceful-master-takeover/orders/{new.host}/{new.port}")
        wait_until(lambda: proxy.servers() == {old.key: "OFFLINE_SOFT"}, 20, lambda: behind.node.said)
        client.query("DO SLEEP(1.5)")  # longer than an idle session of the Leader lives
        client.query("COMMIT")
        takeover.result(30)
    assert new.query("SELECT id FROM app.acknowledged WHERE id = 1")


def test_the_client_shows_the_proxies(behind: Behind) -> None:
    master, _ = behind.settled()
    first = behind.proxies[0]
    assert f"{first.address}: OK" in orchestray("-U", behind.node.url, "-c", "proxysql-test").stdout
    listed = orchestray("-U", behind.node.url, "-c", "proxysql-servers").stdout
    assert f"{first.address}\t10\t{master.key}\tONLINE\t1\n" in listed
    assert [one["Port"] for one in behind.node.api("proxysql/servers/10")] == [master.port] * 2
    rows = behind.node.get("v2/proxysql/servers")[1]["data"]
    writer = {
        "hostgroup_id": 10,
        "hostname": master.host,
        "port": master.port,
        "status": "ONLINE",
        "weight": 1,
    }
    assert any(row.items() >= {**writer, "max_connections": 1000}.items() for row in rows)


def test_a_proxy_that_hangs_is_a_warning(behind: Behind) -> None:
    first = behind.proxies[0]
    first.answers.clear()
    try:
        assert f"ProxySQL {first.address} is unreachable" in behind.node.get("proxysql/test")[1]["Message"]
        wait_until(lambda: first.address in str(behind.node.api("health")["Warnings"]), 20)
    finally:
        first.answers.set()
    behind.node.wait_said("is in sync with the current masters again")


def test_writers_that_a_dead_leader_held_are_released_by_the_next(behind: Behind) -> None:
    old, (new, other) = behind.settled()
    proxy, leader = behind.proxies[0], behind.node.actor("leader")
    proxy.count_in_use(old.key, 1)
    with ThreadPoolExecutor() as pool:
        pool.submit(behind.node.get, f"graceful-master-takeover/orders/{new.host}/{new.port}")
        wait_until(lambda: proxy.servers() == {old.key: "OFFLINE_SOFT"}, 20, lambda: behind.node.said)
        os.kill(leader.pid, signal.SIGKILL)
    proxy.count_in_use(old.key, -1)
    behind.wait_led_to(old)
    behind.node.wait_said("it was interrupted before the new master was writable", 30)
    behind.node.wait_settled(old, [new, other])


def test_a_failover_costs_only_the_transactions_that_ran(expendable: Behind) -> None:
    behind = expendable
    old, replicas = behind.settled()
    with writing_through(*behind.proxies) as clients:
        clients.go_on()
        old.kill()
        (new,) = wait_until(
            lambda: [one for one in replicas if one.variable("read_only") == "0"],
            30,
            lambda: behind.node.said,
        )
        behind.wait_led_to(new)
        clients.go_on()
    assert len(clients.errors) <= len(behind.proxies)
    assert _lost(clients, new) == set()
    old.start()
    behind.node.wait_said(f"deposed .*{old.key}", 30)
    behind.wait_led_to(new)
