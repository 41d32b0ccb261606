"""A connection that can carry a password uses the TLS that a server offers, without requiring it."""

import json
import re
import shutil

import pytest

from services.config import Settings
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login, TlsFiles
from services.mysql.errors import StatementError
from services.store.backend import backend_of
from services.store.store import Store
from tests.support.backends.stores import backend_on
from tests.support.changes.healing import self_healing_cluster
from tests.support.hosts.certificates import Authority
from tests.support.mysql.faulty_ports import Proxy
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(server_binary, tmp_path):
    """Return servers that offer TLS, and log each login and statement."""
    with self_healing_cluster(server_binary, options={"general-log": "ON", "log-output": "TABLE"}) as cluster:
        files = Authority(tmp_path / "theirs").files("127.0.0.1")
        for server in cluster.servers:
            for option, file in (("ssl-cert", files.certificate), ("ssl-key", files.key)):
                server.options[option] = str(shutil.copy(file, server.folder))
            server.restart()
        cluster.topology.master.execute("SET GLOBAL read_only = OFF")
        yield cluster


def logins_of_new_channels(server):
    """Return the log's line for the login of each session that has sent a replication password."""
    rows = server.query(
        "SELECT thread_id, command_type, CAST(argument AS CHAR) AS text FROM mysql.general_log"
    )
    sessions = {row["thread_id"] for row in rows if re.search("(SOURCE|MASTER)_PASSWORD", row["text"])}
    logins = {row["thread_id"]: row["text"] for row in rows if row["command_type"] == "Connect"}
    return [logins[session] for session in sessions if logins[session].startswith("orchestray")]


def take_over(cluster, old, new):
    return cluster.client("graceful-master-takeover-auto", "-i", old.key, "-d", new.key)


@pytest.mark.essential_cases("mariadb")
def test_a_takeover_sends_the_password_over_tls_unless_a_key_says_otherwise(cluster):
    first = cluster.start_node(InstancePollSeconds=1).wait_settled()
    second = next(server for server in cluster.servers if server is not first)
    assert take_over(cluster, first, second).returncode == 0
    assert (logins := logins_of_new_channels(first)) and all("SSL/TLS" in login for login in logins)

    cluster.wait_settled()
    cluster.reload(MySQLTopologyPreferTLS=False)
    assert take_over(cluster, second, first).returncode == 0
    assert (logins := logins_of_new_channels(second)) and not any("SSL/TLS" in login for login in logins)


def test_a_failing_handshake_is_reported_and_stops_a_takeover_but_no_failover(cluster, tmp_path):
    foreign = {"MySQLTopologySSLCAFile": str(Authority(tmp_path / "ours").file)}
    master = cluster.start_node(InstancePollSeconds=1, **foreign).wait_settled()
    replica = next(server for server in cluster.servers if server is not master)
    cluster.until(lambda: "MySQLTopologyPreferTLS" in str(cluster.node.api("health")["Warnings"]), 45)
    shown = orchestray("show", "--config", str(cluster.node.config))
    assert shown.returncode == 1 and "MySQLTopologyPreferTLS" in shown.stdout
    checked = json.loads(orchestray("check", "--json", "--config", str(cluster.node.config)).stdout)
    assert "MySQLTopologyPreferTLS" in str(checked["Clusters"][0]["Problems"])

    refused = take_over(cluster, master, replica)

    assert refused.returncode == 1 and "MySQLTopologyPreferTLS" in refused.stderr
    assert cluster.master() is master and not logins_of_new_channels(master)
    master.kill()
    assert cluster.master() is not master


async def test_a_handshake_that_stalls_leaves_a_connection_that_carries_no_password(mysql_server):
    login = Login(user=mysql_server.user, password=mysql_server.password, offered_tls=TlsFiles())
    async with (
        Proxy(InstanceKey(mysql_server.host, mysql_server.port), drops_tls=True) as proxy,
        await Connection.open(proxy.key, login, timeout=2) as connection,
    ):
        with pytest.raises(StatementError, match="MySQLTopologyPreferTLS"):
            connection.require_privacy()


async def cipher_of_store(server, **fields):
    store = await Store.open(backend_on(server, "offered_tls", **fields))
    try:
        return await store.database.write(
            lambda c: c.exec_driver_sql("SHOW STATUS LIKE 'Ssl_cipher'").one()[1], limit_seconds=60
        )
    finally:
        await store.close()


async def test_a_backend_is_used_over_the_tls_that_it_offers_and_also_without(mysql_server, mariadb_server):
    assert backend_of(Settings(BackendDB="mysql")).prefers_tls
    assert await cipher_of_store(mysql_server, prefers_tls=True)
    assert not await cipher_of_store(mysql_server)
    assert not await cipher_of_store(mariadb_server, prefers_tls=True)
    async with Proxy(InstanceKey(mysql_server.host, mysql_server.port), drops_tls=True) as proxy:
        stalling = {"port": proxy.key.port, "connect_timeout_seconds": 2}
        assert not await cipher_of_store(mysql_server, prefers_tls=True, **stalling)
