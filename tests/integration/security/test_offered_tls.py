"""A connection that can carry a password uses the TLS that a server offers, without requiring it."""

import re
import shutil

import pytest

from tests.support.changes.healing import self_healing_cluster
from tests.support.hosts.certificates import Authority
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
    assert "MySQLTopologyPreferTLS" in orchestray("check", "--config", str(cluster.node.config)).stdout

    refused = take_over(cluster, master, replica)

    assert refused.returncode == 1 and "MySQLTopologyPreferTLS" in refused.stderr
    assert cluster.master() is master and not logins_of_new_channels(master)
    master.kill()
    assert cluster.master() is not master
