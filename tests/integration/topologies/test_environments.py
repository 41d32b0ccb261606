"""Vanishing host names, several accounts, password rotations, binary columns and cloned server ids."""

import socket

import pytest

from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError
from services.mysql.last_addresses import remember_server
from services.mysql.poll import PolledServer
from tests.support.changes.dba_actions import execute, run_command, wait_for_finding
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.timeout(300)
long = pytest.mark.long
UNMANAGED = {"InstancePollSeconds": 1, "DurabilityPolicy": "unmanaged"}


def warnings(cluster):
    return " ".join(cluster.node.api("health")["Warnings"])


async def test_a_server_whose_name_no_longer_resolves_is_checked_at_its_last_address(
    server_binary, monkeypatch
):
    with self_healing_cluster(server_binary, 1) as cluster:
        server, account = cluster.servers[1], cluster.topology.accounts.orchestray
        key, login = InstanceKey("pod.test", server.port), Login(account.user, account.password)
        names, resolve = {"pod.test": server.host}, socket.getaddrinfo

        def lookup(host, *arguments, **options):
            return resolve(names.get(host, host), *arguments, **options | {"flags": socket.AI_NUMERICHOST})

        async def failure():
            with pytest.raises(ConnectError, match="no such host") as raised:
                await Connection.open(key, login, timeout=5)
            return raised.value

        monkeypatch.setattr(socket, "getaddrinfo", lookup)
        polled = await PolledServer.connect(key, login, timeout=5)
        async with polled.connection:
            remember_server(await polled.poll(timeout=5))
        names.clear()
        async with await Connection.open(key, login, timeout=5) as connection:
            assert connection.key == key
        server.execute("SET GLOBAL server_id = 4242")
        assert "another server" in (await failure()).text
        server.kill()
        assert (await failure()).outcome is CheckOutcome.REFUSED


@long
def test_a_rotated_password_is_noticed_and_its_file_is_read_again(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        account, file = cluster.topology.accounts.orchestray, tmp_path / "topology.cnf"
        file.write_text(f"[client]\npassword = {account.password}\n")
        by_host = {f":{server.port}$": {"File": str(file)} for server in cluster.servers}
        cluster.start_node(**UNMANAGED, MySQLTopologyPassword="wrong", MySQLTopologyCredentialsByHost=by_host)
        master.execute(f"ALTER USER {account.user} IDENTIFIED BY 'rotated-secret'")
        cluster.until(lambda: "no longer logs in" in warnings(cluster), 30)

        file.write_text("[client]\n")
        cluster.until(lambda: "previous credentials stay in use" in warnings(cluster))
        file.write_text(f"[client]\npassword = {account.password}\nloose-second-password = rotated-secret\n")
        cluster.until(lambda: "only the second password" in warnings(cluster), 40)
        master.kill()
        assert cluster.master(replicas)
        assert "rotated-secret" not in cluster.node.log_text


@long
def test_configured_queries_may_return_binary_columns(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        account = cluster.topology.accounts.replication
        cluster.start_node(
            **UNMANAGED,
            DetectClusterAliasQuery="SELECT CAST('shop' AS BINARY(10))",
            DetectPromotionRuleQuery="SELECT _binary 'prefer'",
            ReplicationCredentialsQuery=f"SELECT _binary '{account.user}', _binary '{account.password}'",
        )
        cluster.until(lambda: cluster.node.try_api("master/shop", 5))
        assert cluster.node.api("master/shop")["PromotionRule"] == "prefer"
        run_command(cluster, "graceful-master-takeover-auto", "-a", "shop")
        cluster.until(lambda: cluster.source_of(master) == replica.port)


@long
def test_replicas_that_share_a_server_id_are_reported(mysqld):
    with self_healing_cluster(mysqld) as cluster:
        master, first, second = cluster.servers
        cluster.start_node(**UNMANAGED)
        execute(
            second, "STOP REPLICA", f"SET GLOBAL server_id = {first.variable('server_id')}", "START REPLICA"
        )
        wait_for_finding(cluster, master, "share server_id")
        run_command(cluster, "forget", "-i", first.key)
        wait_for_finding(cluster, master, "omits 1 connected replica")
        execute(first, "STOP REPLICA", "SET GLOBAL server_id = 4242", "START REPLICA")
        execute(second, "STOP REPLICA", "START REPLICA")
        cluster.until(lambda: "server_id" not in cluster.findings(master))


@long
def test_a_failover_reports_a_replica_that_a_duplicate_server_id_hides(mysqld):
    with self_healing_cluster(mysqld) as cluster:
        master, hidden, listed = cluster.servers
        execute(
            listed, "STOP REPLICA", f"SET GLOBAL server_id = {hidden.variable('server_id')}", "START REPLICA"
        )
        cluster.until(lambda: [row["Port"] for row in master.query("SHOW REPLICAS")] == [listed.port])
        cluster.start_node(**UNMANAGED, waits=False)
        wait_for_finding(cluster, master, "omits 1 connected replica")
        master.kill()
        cluster.node.wait_for_log(f"promoted {listed.key} .* had 1 replica that SHOW REPLICAS omitted", 30)
