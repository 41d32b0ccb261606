"""An old master gets the same channel as its successor had: after a takeover, and when it rejoins."""

import asyncio
import shutil

import pytest

from services.mysql.dialect import modern_columns
from services.sandbox.topology import TopologySpec
from tests.support.changes.operation_runner import operation_runner
from tests.support.changes.replica_moves import running_topology
from tests.support.hosts.certificates import Authority
from tests.support.mysql.replica_setup import channel, dialect, execute_unlogged
from tests.support.mysql.server_state import replicates_from
from tests.support.waiting import wait_until

_MYSQL = {
    "RETRY_COUNT": "17",
    "COMPRESSION_ALGORITHMS": "'zstd'",
    "ZSTD_COMPRESSION_LEVEL": "5",
    "REQUIRE_ROW_FORMAT": "1",
    "SSL": "1",
    "TLS_VERSION": "'TLSv1.3'",
    "TLS_CIPHERSUITES": "'TLS_AES_256_GCM_SHA384'",
}
_MARIADB_COLUMNS = (
    "Connection_name",
    "Master_User",
    "Connect_Retry",
    "Slave_heartbeat_period",
    "Master_SSL_Allowed",
)


def add_channel(harness, server, source, name, **options):
    account, channel_dialect = harness.topology.accounts.replication, dialect(server).with_channel_name(name)
    login = {"USER": f"'{account.user}'", "PASSWORD": f"'{account.password}'", "GET_PUBLIC_KEY": "1"}
    address = {"HOST": f"'{source.host}'", "PORT": str(source.port), **channel_dialect.by_gtid}
    server.execute(channel_dialect.change_options(address | login | options), channel_dialect.start_replica)
    wait_until(lambda: source.port in running_source_ports(server))


def running_source_ports(server):
    rows = map(modern_columns, server.query(dialect(server).channels))
    return {
        row["Source_Port"] for row in rows if row["Replica_IO_Running"] == row["Replica_SQL_Running"] == "Yes"
    }


def channel_settings(server):
    if dialect(server).mariadb:
        (row,) = server.query("SHOW ALL SLAVES STATUS")
        return {name: row[name] for name in _MARIADB_COLUMNS}
    (row,) = server.query(
        "SELECT * FROM performance_schema.replication_connection_configuration "
        "JOIN performance_schema.replication_applier_configuration USING (CHANNEL_NAME)"
    )
    return {name: value for name, value in row.items() if name != "PORT"}


async def test_a_pair_keeps_its_channel_settings_across_takeover_failover_and_rejoin(make_cluster, tmp_path):
    harness = make_cluster(replicas=1)
    first, second = harness.topology.servers
    second.execute("STOP REPLICA", "RESET REPLICA ALL")
    more = {"SSL": "0"} if dialect(first).mariadb else _MYSQL
    add_channel(harness, second, first, "accounts", CONNECT_RETRY="2", HEARTBEAT_PERIOD="7.5", **more)
    wanted, account = channel_settings(second), harness.topology.accounts.replication
    query = f"SELECT '{account.user}', '{account.password}'"
    async with operation_runner(
        harness.topology, tmp_path, ReplicationCredentialsQuery=query, RejoinPolicy="auto"
    ) as operate:
        assert not (await operate("graceful-master-takeover", first)).failures
        assert channel_settings(first) == wanted
        second.kill()
        await operate.node.until(lambda: operate.node.messages_containing(f"promoted {first.key}"))
        await asyncio.to_thread(second.start)
        await operate.node.until(lambda: running_source_ports(second) == {first.port})
        assert channel_settings(second) == wanted


@pytest.mark.long
async def test_the_credentials_query_supplies_the_certificate(make_topology, tmp_path):
    topology = make_topology(replicas=1)
    (old, new), account = topology.servers, topology.accounts.replication
    execute_unlogged(new, f"ALTER USER '{account.user}'@'%' REQUIRE X509")
    paths = [new.variable("datadir") + name for name in ("ca.pem", "client-cert.pem", "client-key.pem")]
    query = "SELECT " + ", ".join(f"'{value}'" for value in (account.user, account.password, *paths))
    async with operation_runner(topology, tmp_path, ReplicationCredentialsQuery=query) as operate:
        assert not (await operate("graceful-master-takeover", old)).failures
    assert replicates_from(old, new)
    assert [channel(old)[f"Source_SSL_{name}"] for name in ("CA_File", "Cert", "Key")] == paths


@pytest.mark.long
@pytest.mark.parametrize("fault", ["its successor's path", "a leftover revocation list"])
async def test_an_old_master_follows_although_a_path_is_missing_on_its_host(server_binary, tmp_path, fault):
    with running_topology(server_binary, TopologySpec(replicas=1, semi_sync=None)) as topology:
        (old, new), authority = topology.servers, Authority(tmp_path / "tls")
        files, elsewhere = authority.files(old.host), shutil.copy(authority.file, tmp_path / "other.pem")
        for server in (old, new):
            server.options |= {
                "ssl-ca": str(files.authority),
                "ssl-cert": str(files.certificate),
                "ssl-key": str(files.key),
            }
            server.restart()
        old.execute("SET GLOBAL read_only = 0")
        tls = dialect(new).change_options(
            {"SSL": "1", "SSL_CA": f"'{elsewhere}'", "SSL_VERIFY_SERVER_CERT": "1"}
        )
        new.execute("STOP REPLICA", tls, "START REPLICA")
        wait_until(lambda: replicates_from(new, old))
        query = topology.flavour.account_query
        async with operation_runner(topology, tmp_path, ReplicationCredentialsQuery=query) as operate:
            if is_copied_path := fault == "its successor's path":
                elsewhere.unlink()
            else:
                leftover = {"HOST": "'//gone'", "SSL": "0", "SSL_CRL": f"'{tmp_path}/gone.crl'"}
                leftover |= {"USE_GTID": "no"} if dialect(old).mariadb else {}
                old.execute(dialect(old).change_options(leftover))
            assert not (await operate("graceful-master-takeover", old)).failures
        assert replicates_from(old, new)
        shown = [channel(old)[f"Source_SSL_{name}"] for name in ("CA_File", "Verify_Server_Cert")]
        assert shown == [str(files.authority if is_copied_path else elsewhere), "Yes"]


@pytest.mark.long
async def test_a_multi_source_replica_of_another_cluster_is_moved_or_reported(make_cluster, tmp_path):
    harness = make_cluster(replicas=3, semi_sync=None)
    old, new, elsewhere, warehouse = harness.topology.servers
    async with operation_runner(harness.topology, tmp_path) as operate:
        node = operate.node
        for server in (elsewhere, warehouse):
            server.execute("STOP REPLICA", "RESET REPLICA ALL")
        add_channel(harness, warehouse, old, "accounts")
        add_channel(harness, warehouse, elsewhere, "shop")
        harness.write(1)
        wait_until(lambda: harness.rows(warehouse))
        assert not (await operate("graceful-master-takeover", old)).failures
        assert (node.seen(warehouse.key).master_key, node.seen(warehouse.key).gtid_errant) == (
            elsewhere.key,
            "",
        )
        assert running_source_ports(warehouse) == {new.port, elsewhere.port}
        new.kill()
        await node.until(lambda: node.messages_containing(f"promoted {old.key}"))
        assert (await node.recoveries())[0].lost_replicas == (warehouse.key,)
        assert running_source_ports(warehouse) == {elsewhere.port}
