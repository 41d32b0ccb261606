"""One server under several names, on real servers."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import replace

import pytest

from services.host.ports import free_port
from services.model.instance import Observation
from services.model.keys import InstanceKey
from services.model.topology.name_table import NamePolicy
from services.mysql.connection import Login
from services.mysql.protocol import server_identity as names
from services.mysql.protocol.server_identity import (
    is_other_server,
    is_same_server,
    resolved_name,
    why_not_same_server,
)
from services.mysql.watching.watcher import Watcher, WatchPolicy
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.mysql.servers import StandaloneServer
from tests.support.nodes.node import WatchedCluster, run_watched_cluster
from tests.support.waiting import wait_until, wait_until_async

QUICK = WatchPolicy(poll=0.2, heartbeat=0.5, connect_timeout=1.0, read_timeout=1.0)


@pytest.mark.parametrize("fixture", ["mysql_server", "mariadb_server"])
async def test_two_names_of_one_server_are_recognised_as_the_same_server(
    request: pytest.FixtureRequest, fixture: str
) -> None:
    server: StandaloneServer = request.getfixturevalue(fixture)
    login, other = Login(server.user, server.password), InstanceKey("localhost", server.port)
    assert await is_same_server(server.key, other, login, timeout=20) is True
    closed = InstanceKey("127.0.0.1", free_port())
    assert await is_same_server(server.key, closed, login, timeout=20) is None


async def test_two_servers_with_the_same_account_are_not_the_same_server(
    mysql_server: StandaloneServer, mariadb_server: StandaloneServer
) -> None:
    name, password = "same", "x"
    for server in (mysql_server, mariadb_server):
        server.execute(f"CREATE USER '{name}'@'%' IDENTIFIED BY '{password}'")
    try:
        login = Login(name, password)
        assert await is_same_server(mysql_server.key, mariadb_server.key, login, timeout=20) is False
    finally:
        for server in (mysql_server, mariadb_server):
            server.execute(f"DROP USER '{name}'@'%'")


async def test_clones_that_report_the_same_identity_are_two_servers(
    mysql_server: StandaloneServer, mariadb_server: StandaloneServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two containers of one image, started together, can be told apart only by a lock."""
    monkeypatch.setattr(names, "_IDENTITY", "SELECT 'same' AS identity; SHOW GLOBAL STATUS LIKE 'Uptime'")
    monkeypatch.setattr(names, "_UPTIME_SECONDS", 10**9)
    name, password = "clones", "x"
    for server in (mysql_server, mariadb_server):
        server.execute(f"CREATE USER '{name}'@'%' IDENTIFIED BY '{password}'")
    try:
        login = Login(name, password)
        for server, other in ((mysql_server, mariadb_server), (mariadb_server, mysql_server)):
            assert await is_same_server(server.key, other.key, login, timeout=20) is False
            second = InstanceKey("localhost", server.port)
            assert await is_same_server(server.key, second, login, timeout=20) is True
    finally:
        for server in (mysql_server, mariadb_server):
            server.execute(f"DROP USER '{name}'@'%'")


async def test_another_server_at_an_address_is_detected_by_its_uuid(mysql_server: StandaloneServer) -> None:
    login = Login(mysql_server.user, mysql_server.password)
    own = str(mysql_server.query("SELECT @@server_uuid AS uuid")[0]["uuid"])
    assert await is_other_server(mysql_server.key, own, login, timeout=20) is False
    assert await is_other_server(mysql_server.key, "another", login, timeout=20) is True
    closed = InstanceKey("127.0.0.1", free_port())
    assert await is_other_server(closed, "another", login, timeout=20) is False


async def test_an_unusable_registered_name_is_explained(mysql_server: StandaloneServer) -> None:
    login, own = Login(mysql_server.user, mysql_server.password), mysql_server.key

    async def why(host: str, port: int = own.port) -> str:
        return await why_not_same_server(own, InstanceKey(host, port), login, timeout=5)

    assert await why("localhost") == ""
    assert await why("no host name..") == "no host name.. does not resolve on this node"
    assert "is unreachable" in await why("localhost", free_port())


async def test_a_watcher_reports_the_servers_own_name_if_it_differs_from_the_polled_name(
    mysql_server: StandaloneServer,
) -> None:
    """The server's report_host is 127.0.0.1."""
    seen: list[Observation] = []
    policy = replace(QUICK, names=NamePolicy(own_method="@@report_host"))
    login = Login(mysql_server.user, mysql_server.password)
    for host, own in (("localhost", mysql_server.key), ("127.0.0.1", None)):
        seen.clear()
        watcher = Watcher(InstanceKey(host, mysql_server.port), login, policy, seen.append)
        watcher.start()
        try:
            await wait_until_async(lambda: len(seen) >= 2)
        finally:
            await watcher.stop()
        assert [observation.own_key for observation in seen] == [own] * len(seen)
        assert all(observation.error == "" for observation in seen)


async def test_names_are_resolved_by_ip_or_cname_and_invalid_names_give_none() -> None:
    assert await resolved_name("localhost", "ip", timeout=5) == "127.0.0.1"
    assert await resolved_name("127.0.0.1", "ip", timeout=5) == "127.0.0.1"
    assert await resolved_name("localhost", "cname", timeout=5)
    for method in ("ip", "cname"):
        assert await resolved_name("no host name..", method, timeout=5) is None


# On a real node


@pytest.fixture(scope="module")
def renamed(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Yield servers whose report_host is localhost, but which were discovered and replicate as 127.0.0.1."""
    spec = TopologySpec(replicas=2, options={"report-host": "localhost"})
    settings: dict[str, object] = {
        "MySQLHostnameResolveMethod": "@@report_host",
        "DiscoverByShowSlaveHosts": True,
    }
    known_as = {"known_as": lambda key: f"localhost:{key.port}"}
    with run_watched_cluster(mysqld, spec, **known_as, **settings) as watched:  # type: ignore[arg-type]
        yield watched


@pytest.mark.long
def test_servers_are_known_under_their_own_names_and_stay_one_cluster(renamed: WatchedCluster) -> None:
    node, topology = renamed.node, renamed.topology
    own = {f"localhost:{server.port}" for server in topology.servers}
    master = f"localhost:{topology.master.port}"

    def settled() -> bool:
        known = node.instances()
        return set(known) == own and {instance["ClusterName"] for instance in known.values()} == {master}

    wait_until(settled, 30, lambda: str({k: v["ClusterName"] for k, v in node.instances().items()}))
    assert [cluster["ClusterName"] for cluster in node.api("clusters-info")] == [master]
    found = wait_until(lambda: node.try_api(f"instance/127.0.0.1/{topology.master.port}"), 30)
    assert found["Key"] == {"Hostname": "localhost", "Port": topology.master.port}, (
        "found under its other name"
    )


@pytest.mark.long
def test_the_hostname_resolve_cache_is_shown_and_refilled_after_a_reset(renamed: WatchedCluster) -> None:
    node = renamed.node
    cache = node.api("hostname-resolve-cache")
    assert cache["127.0.0.1"]["Object"] == "localhost"
    in_an_hour = time.time_ns() + 3600 * 10**9
    assert in_an_hour - 600 * 10**9 < cache["127.0.0.1"]["Expiration"] <= in_an_hour
    assert node.api("reset-hostname-resolve-cache") is None
    wait_until(lambda: "127.0.0.1" in node.api("hostname-resolve-cache"), 30)
    master = f"localhost:{renamed.topology.master.port}"
    wait_until(lambda: {instance["ClusterName"] for instance in node.instances().values()} == {master}, 30)
    assert node.leads
