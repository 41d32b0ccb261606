"""What applications see of a switch: behind the printed HAProxy configuration, and without a proxy."""

import asyncio
import re
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pymysql
import pytest

from services.host.limits import raise_open_file_limit
from tests.integration.rewind.crashes import frozen
from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.node import orchestray
from tests.support.outside.filled_haproxy import (
    LocalHAProxy,
    agent_settings,
    create_check_account,
    filled_haproxy,
)
from tests.support.paths import ROOT


@pytest.fixture
def cluster(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        if cluster.is_mariadb:  # or the switch kills all connections, as any might bypass read_only
            cluster.servers[0].execute("GRANT SELECT ON mysql.* TO orchestray")
        cluster.agent = agent_settings()
        cluster.start_node(InstancePollSeconds=1, **cluster.agent).wait_settled()
        yield cluster


@pytest.fixture
def proxy(cluster, tmp_path):
    create_check_account(cluster)
    with filled_haproxy(cluster.node.url, tmp_path) as proxy:
        yield proxy


def connect(cluster, port):
    account = cluster.topology.accounts.application
    login = {"user": account.user, "password": account.password, "ssl_disabled": True, "read_timeout": 30}
    return pymysql.connect(host="127.0.0.1", port=port, autocommit=True, **login)


def port_of(link):
    """Return the port of the connection's server, or None if the connection has been closed."""
    try:
        with link.cursor() as cursor:
            cursor.execute("SELECT @@port")
            return cursor.fetchone()[0]
    except pymysql.Error:
        return None


def target(cluster, port):
    with connect(cluster, port) as link:
        return port_of(link)


def take_over(cluster, old, new):
    return run_command(cluster, "graceful-master-takeover-auto", "-i", old.key, "-d", new.key).stderr


def test_writers_follow_a_takeover_and_wait_through_a_crash(cluster, tmp_path):
    first, second, _ = cluster.servers
    warning = orchestray("template", "haproxy", "--cluster", "shop", "-U", cluster.node.url).stderr
    assert "haproxy cannot log in" in warning
    plan = orchestray("check", "--config", str(cluster.node.config)).stdout
    first.execute(re.search("CREATE USER IF NOT EXISTS 'haproxy'[^;]*", plan)[0])
    cluster.synchronise()
    with filled_haproxy(cluster.node.url, tmp_path) as proxy:
        assert Path(f"/proc/{proxy.pid}/status").read_text().partition("Uid:")[2].split()[0] != "0"
        with connect(cluster, proxy.port) as pooled, connect(cluster, first.port) as direct:
            warning = take_over(cluster, first, second)
            assert "1 client connection of" in warning and "CloseConnectionsAfterTakeover" in warning
            assert (port_of(pooled), port_of(direct)) == (None, first.port)
        assert target(cluster, proxy.port) == cluster.wait_settled().port == second.port
        assert target(cluster, proxy.ports[3309]) != second.port
        second.kill()
        with ThreadPoolExecutor(40) as crowd:  # some are trying the dead master at the moment of the switch
            targets = set(crowd.map(lambda _: target(cluster, proxy.port), range(40)))
        assert targets == {cluster.master().port}


@pytest.mark.long
def test_connections_are_closed_after_the_hooks_and_again_unless_it_is_the_master(cluster, tmp_path):
    first, second, third = cluster.servers
    hook = f"touch {tmp_path}/hook; until [ -e {tmp_path}/go ]; do sleep 0.05; done"
    cluster.reload(
        CloseConnectionsAfterTakeover=True,
        CloseConnectionsAgainAfterSeconds=8,
        PostGracefulTakeoverProcesses=[hook],
    )
    with connect(cluster, first.port) as idle, ThreadPoolExecutor() as pool:
        takeover = pool.submit(take_over, cluster, first, second)
        cluster.until((tmp_path / "hook").exists)
        time.sleep(1)
        during_hook = port_of(idle)
        first.execute(f"KILL QUERY {idle.thread_id()}")  # MariaDB then shows the connection as killed
        (tmp_path / "go").touch()
        assert (during_hook, "warning" in takeover.result(), port_of(idle)) == (first.port, False, None)
    with connect(cluster, first.port) as returned:
        cluster.until(lambda: port_of(returned) is None)
    take_over(cluster, cluster.wait_settled(), first)
    take_over(cluster, cluster.wait_settled(), second)
    with connect(cluster, second.port) as kept:
        time.sleep(9)
        assert port_of(kept) == second.port
    with connect(cluster, third.port):
        assert "still has 1 client connection" in run_command(cluster, "retire", "-i", third.key).stderr


@pytest.mark.long
def test_readers_leave_hung_and_stopped_replicas_and_outlast_the_node(cluster, proxy):
    (master, *replicas), port = cluster.servers, proxy.ports[3309]
    by_port = {replica.port: replica for replica in replicas}
    cluster.until(lambda: {target(cluster, port) for _ in range(6)} == by_port.keys())
    with cluster.node_down():
        with connect(cluster, port) as link, frozen(by_port[port_of(link)]):
            began = time.monotonic()
            assert port_of(link) is None and time.monotonic() - began < 10
            assert target(cluster, port) in by_port
        assert target(cluster, proxy.port) == master.port
    with connect(cluster, port) as link:
        for replica in replicas:
            replica.execute(replica.flavour.to_dialect("STOP REPLICA SQL_THREAD"))
        cluster.until(lambda: port_of(link) is None)
    cluster.until(lambda: target(cluster, port) == master.port)
    with connect(cluster, port) as reader, connect(cluster, proxy.port) as writer:
        time.sleep(11)
        assert port_of(reader) == port_of(writer) == master.port, "only waiting clients time out after 10 s"


@pytest.mark.long
def test_a_reader_outlasts_a_full_server_and_a_lost_account_and_is_drained(cluster, proxy):
    port, by_port = proxy.ports[3309], {replica.port: replica for replica in cluster.servers[1:]}
    cluster.until(lambda: {target(cluster, port) for _ in range(6)} == by_port.keys())
    with connect(cluster, port) as link, (replica := by_port[port_of(link)]).root() as admin:
        aborted = replica.status("Aborted_clients")
        time.sleep(5)
        assert replica.status("Aborted_clients") == aborted
        with ExitStack() as crowd:
            for _ in range(12):
                crowd.enter_context(connect(cluster, replica.port))
            admin.query("SET GLOBAL max_connections = 10")
            time.sleep(7)
            admin.query("SET GLOBAL max_connections = 100")
        assert port_of(link) == replica.port, proxy.log_text
        cluster.servers[0].execute("DROP USER haproxy")
        time.sleep(5)
        cluster.node.api(f"begin-downtime/{replica.host}/{replica.port}/dba/work")
        link.query("DO SLEEP(1.5)")
        cluster.until(lambda: port_of(link) is None)
    run_command(cluster, "end-downtime", "-i", replica.key)
    cluster.until(lambda: {target(cluster, port) for _ in range(6)} == by_port.keys())


@pytest.mark.long
async def test_a_crowd_waits_for_a_master_for_a_bounded_time(cluster, proxy):
    async def greeted():
        reader, writer = await asyncio.open_connection("127.0.0.1", proxy.port)
        try:
            return bool(await asyncio.wait_for(reader.read(1), 20)), time.monotonic()
        finally:
            writer.close()

    raise_open_file_limit()
    old = cluster.servers[0]
    assert target(cluster, proxy.port) == old.port
    run_command(cluster, "disable-global-recoveries")
    old.kill()
    began = time.monotonic()
    is_served, at = await greeted()
    assert not is_served and 9 < at - began < 15
    crowd = asyncio.gather(*(greeted() for _ in range(2000)))
    await asyncio.sleep(1)
    await asyncio.to_thread(cluster.node.api, "enable-global-recoveries")
    served, times = zip(*await crowd, strict=True)
    delays = [at - min(times) for at in times]
    print(f"after the first: median {statistics.median(delays):.2f} s, last {max(delays):.2f} s")
    assert all(served), f"{served.count(False)} clients were not served\n{cluster.diagnostics()}"


@pytest.mark.long
def test_a_stopped_master_gets_clients_again_once_it_is_writable(cluster, proxy):
    master = cluster.servers[0]
    cluster.until(lambda: target(cluster, proxy.port) == master.port)
    run_command(cluster, "disable-global-recoveries")
    master.kill()
    cluster.until(lambda: f"{master.port} enters drain state" in proxy.log_text)
    master.start()
    master.execute("SET GLOBAL read_only = 0")
    cluster.until(lambda: target(cluster, proxy.port) == master.port)


@pytest.mark.long
def test_the_plain_template_works_without_an_account(cluster, tmp_path):
    text = (
        (ROOT / "deploy/haproxy/routing.cfg")
        .read_text()
        .replace(" orders\\n", " shop\\n")
        .replace("port 3000", f"port {cluster.node.port}")
    )
    text = re.sub(r"192\.0\.2\.2\d:3307", cluster.agent["HAProxyAgentAddress"], text)
    text = re.sub(
        r"(?:192\.0\.2\.1|db)(\d):3306", lambda name: str(cluster.servers[int(name[1]) - 1].key), text
    )
    (old, new, other), proxy = cluster.servers, LocalHAProxy(tmp_path, text)
    try:
        cluster.until(lambda: target(cluster, proxy.port) == old.port)
        with connect(cluster, proxy.port):
            assert "warning" not in take_over(cluster, old, new)
        cluster.until(lambda: target(cluster, proxy.port) == new.port)
        cluster.until(
            lambda: {target(cluster, proxy.ports[3309]) for _ in range(6)} == {old.port, other.port}
        )
    finally:
        proxy.stop()
