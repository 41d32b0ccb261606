"""The delete gate reads which client connections committed from real binary logs of every format."""

import asyncio
import signal
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest

from services.changes.saved_transactions import TransactionSaver
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance
from services.mysql.binlogs.binlog_clients import ClientTracker
from services.mysql.connection import Login
from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.servers import Stage
from tests.support.waiting import wait_until

BINLOG_OPTIONS = {"log-bin": "binlog", "binlog-format": "ROW", "server-id": "1"}
GTID_OPTIONS = {"gtid-mode": "ON", "enforce-gtid-consistency": "ON"}
ROW = "INSERT INTO d.t (data) VALUES (REPEAT('x', 5000))"


def start_server_with_table(stage, options):
    server = stage.server(BINLOG_OPTIONS | options)
    server.execute("CREATE DATABASE d", "CREATE TABLE d.t (id SERIAL PRIMARY KEY, data TEXT)")
    return server


def run_and_read_binlog(server, *sessions, execute=None):
    """Run each list of statements on its own connection, and return a summary of the logged transactions."""
    is_mariadb = server.flavour.name == "mariadb"

    def executed():
        return parse_gtids(
            server.variable("gtid_binlog_state" if is_mariadb else "gtid_executed"), mariadb=is_mariadb
        )

    before = executed()
    for statements in sessions:
        (execute or server.execute)(*statements)
    reading = TransactionSaver().save(
        Instance(key=server.key),
        executed() - before,
        directory=None,
        login=Login(server.user, server.password),
    )
    return asyncio.run(reading).dumped


def test_mysql_binlog_identifies_the_connection_of_every_kind_of_transaction(stage):
    server = start_server_with_table(stage, GTID_OPTIONS)
    compressed, tagged = "SET binlog_transaction_compression = ON", "SET gtid_next = 'AUTOMATIC:tag'"
    strongest = "SET binlog_transaction_compression_level_zstd = 22"
    large = "INSERT INTO d.t (data) SELECT HEX(RANDOM_BYTES(1000)) FROM information_schema.COLLATIONS"
    for settings in ([], [compressed], [compressed, tagged], [compressed, strongest]):
        assert run_and_read_binlog(server, [*settings, ROW], [*settings, large]).share_a_connection is False
        assert run_and_read_binlog(server, [*settings, ROW, large]).share_a_connection is True
    assert "Transaction_payload" in {row["Event_type"] for row in server.query("SHOW BINLOG EVENTS")}
    assert run_and_read_binlog(server, [ROW, compressed, ROW]).share_a_connection is True
    xa = [compressed, "XA START 'x'", ROW, "XA END 'x'", "XA PREPARE 'x'"]
    assert run_and_read_binlog(server, [*xa, "XA COMMIT 'x'"]).share_a_connection is True


def test_mariadb_binlog_gives_connections_for_statements_and_commit_groups_for_rows(mariadb_stage):
    server = start_server_with_table(
        mariadb_stage, {"log-bin-compress": "ON", "log-bin-compress-min-len": "10"}
    )
    statements = "SET binlog_format = STATEMENT"
    assert run_and_read_binlog(server, [statements, ROW, ROW]).share_a_connection is True
    assert run_and_read_binlog(server, [statements, ROW], [statements, ROW]).share_a_connection is False
    assert "Query_compressed" in {row["Event_type"] for row in server.query("SHOW BINLOG EVENTS")}
    rows = run_and_read_binlog(server, [ROW] * 5)
    assert (rows.share_a_connection, rows.commit_groups) == (None, 5)
    server.execute("SET GLOBAL binlog_commit_wait_count = 4, GLOBAL binlog_commit_wait_usec = 10000000")
    with ThreadPoolExecutor(4) as clients:
        together = run_and_read_binlog(
            server, [ROW], execute=lambda sql: list(clients.map(server.execute, [sql] * 4))
        )
    assert (together.count, together.commit_groups) == (4, 1)


@pytest.mark.long
@pytest.mark.parametrize("flavour", ["mysql", "mariadb"])
def test_encrypted_binary_logs_are_read(flavour, tmp_path):
    keys = tmp_path / "keys"
    if flavour == "mysql":
        stage = Stage(find_mysqld("8.0"))
        options = GTID_OPTIONS | {
            "early-plugin-load": "keyring_file.so",
            "keyring-file-data": str(keys),
            "binlog-encryption": "ON",
        }
    else:
        stage = Stage(find_mariadbd("11.8"))
        keys.write_text(f"1;{'ab' * 32}\n")
        options = {
            "plugin-load-add": "file_key_management",
            "file-key-management-filename": str(keys),
            "encrypt-binlog": "ON",
            "binlog-format": "STATEMENT",
        }
    try:
        server = start_server_with_table(stage, options)
        assert run_and_read_binlog(server, [ROW, ROW]).share_a_connection is True
        assert run_and_read_binlog(server, [ROW], [ROW]).share_a_connection is False
    finally:
        stage.clear()


@pytest.mark.parametrize(
    "body",
    [b"", b"\x02\x01\x00\x00not zstd", b"\x02\x01\x07\x00" + b"\x02" * 40, b"\x02\xfe"],
    ids=["empty", "corrupt", "unknown compression", "truncated"],
)
@pytest.mark.parametrize("kind", [40, 99], ids=["payload", "unknown event"])
def test_an_unreadable_transaction_makes_the_connections_unknown(kind, body):
    def event(kind, body):
        return struct.pack("<IBIIIH", 0, kind, 1, 19 + len(body), 0, 0) + body

    clients = ClientTracker()
    for content in (event(2, bytes(13)), event(kind, body)):
        clients.begin(event(33, bytes(42)))
        clients.feed(content)
    assert clients.share_a_connection is None


@pytest.mark.with_ray
@pytest.mark.long
@pytest.mark.parametrize("is_confirmed", [False, True], ids=["waiting", "confirmed"])
def test_a_master_with_compression_is_rebuilt_only_if_its_commits_were_waiting(server_binary, is_confirmed):
    is_mariadb = server_binary.flavour.name == "mariadb"
    options = {"log-bin-compress" if is_mariadb else "binlog-transaction-compression": "ON"}
    with self_healing_cluster(server_binary, options=options) as cluster:
        old = cluster.start_node().wait_settled()
        replicas = cluster.servers[1:]
        inserts = [f"INSERT INTO app.written VALUES ({row}, 0)" for row in range(12)]
        cluster.node.api("disable-global-recoveries")
        with ThreadPoolExecutor(len(inserts)) as clients:
            for replica in replicas:
                replica.execute(replica.flavour.to_dialect("STOP REPLICA IO_THREAD"))
            if is_confirmed:
                probe = cluster.node.probe_of(old)
                probe.signal(signal.SIGSTOP)  # so that no poll sees semi-sync being disabled
                old.execute(old.flavour.to_dialect("SET GLOBAL rpl_semi_sync_source_enabled = OFF"), *inserts)
                old.kill()
                probe.signal(signal.SIGCONT)
            else:
                for insert in inserts:
                    clients.submit(old.execute, insert)
                    wait_until(lambda insert=insert: insert in str(old.query("SHOW FULL PROCESSLIST")))
                old.kill()
            for replica in replicas:
                replica.execute(replica.flavour.to_dialect("START REPLICA IO_THREAD"))
        cluster.node.api("enable-global-recoveries")
        cluster.master(replicas)
        cluster.supervise(old)
        if is_confirmed:
            why = "12 group commits" if is_mariadb else "one connection committed several"
            cluster.node.wait_for_log(f"{old.key} cannot rejoin automatically.*{why}", 60)
            assert not cluster.operations("rebuild")
        else:
            cluster.node.wait_for_log(f"rebuild of {old.key}, requested by RejoinPolicy", 60)
