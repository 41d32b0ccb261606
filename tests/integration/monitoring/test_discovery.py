"""How a real node discovers servers and forgets them."""

from __future__ import annotations

import json
import shutil
import sqlite3
import struct
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pymysql
import pytest

from services.host.times import add_seconds, utc_now
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.folders import short_directory
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.nodes.node import Node, key_of, run_watched_cluster, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

_BINLOG_DUMP = 0x12
READER, REPLICA = "127.0.0.3", "127.0.0.2"


@pytest.fixture
def folder() -> Iterator[Path]:
    folder = short_directory()
    yield folder
    shutil.rmtree(folder, ignore_errors=True)


def _start_binlog_reader(server: StandaloneServer) -> pymysql.connections.Connection:  # type: ignore[type-arg]
    """Connect a client that reads the binary log without registering, as a backup or CDC tool does."""
    reader = pymysql.connect(
        host=server.host,
        port=server.port,
        user=server.user,
        password=server.password,
        bind_address=READER,
        ssl_disabled=True,
        connect_timeout=5,
        read_timeout=60,
    )
    (log,) = server.query("SHOW BINARY LOG STATUS")
    with reader.cursor() as cursor:
        cursor.execute("SET @source_binlog_checksum = 'NONE'")
    arguments = struct.pack("<IHI", 4, 0, 4_000_000_000) + str(log["File"]).encode()
    reader._execute_command(_BINLOG_DUMP, arguments)
    return reader


def test_a_replica_is_found_in_the_process_list_unless_its_user_is_ignored(
    mysqld: Mysqld, folder: Path
) -> None:
    with ExitStack() as cleanup:
        stage = Stage(mysqld)
        cleanup.callback(stage.clear)
        master = stage.server()
        replica = StandaloneServer(mysqld, folder / "replica")
        replica.port = master.port  # the process list shows no port: the source's own is assumed
        replica.options = {"bind-address": REPLICA, "report-host": "", "server-id": "7", "read-only": "ON"}
        cleanup.callback(replica.destroy)
        replica.set_up()
        replica.execute("RESET BINARY LOGS AND GTIDS")
        master.execute("RESET BINARY LOGS AND GTIDS")
        replica.execute(
            f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{master.host}', SOURCE_PORT = {master.port}, "
            f"SOURCE_BIND = '{REPLICA}', SOURCE_USER = '{master.user}', "
            f"SOURCE_PASSWORD = '{master.password}', SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1",
            f"ALTER USER {replica.user}@'%' IDENTIFIED BY '{master.password}'",
            "START REPLICA",
        )
        reader = _start_binlog_reader(master)
        cleanup.callback(reader.close)
        node = Node(folder, settings_of(master.account, master))
        cleanup.callback(node.destroy)
        node.start()
        found = f"{REPLICA}:{master.port}"
        wait_until(lambda: set(node.instances()) == {str(master.key), found}, 40, lambda: node.log_text)
        seen = wait_until(lambda: (instance := node.instances()[found])["IsLastCheckValid"] and instance, 20)
        assert key_of(seen["MasterKey"]) == str(master.key)
        assert seen["ClusterName"] == str(master.key)
        assert set(node.instances()) == {str(master.key), found}
        threads = "SELECT HOST FROM information_schema.processlist WHERE COMMAND LIKE 'Binlog Dump%'"
        assert any(row["HOST"].startswith(READER) for row in master.query(threads)), "still connected"

        node.configure(DiscoveryIgnoreReplicationUsernameFilters=[f"^{master.user}$"])
        node.api("reload-configuration")
        wait_until(lambda: set(node.instances()) == {str(master.key)}, 20, lambda: node.log_text)
        status, reply = node.get(f"discover/{REPLICA}/{master.port}")
        assert (status, reply["Code"], reply["Details"]) == (200, "OK", None), reply
        assert set(node.instances()) == {str(master.key)}


def test_a_server_unseen_for_too_long_is_forgotten(mysqld: Mysqld) -> None:
    """The store says that it was last seen 11 days ago. A node first polls for ten minutes, here for 5 s."""
    patched = short_directory()
    (patched / "sitecustomize.py").write_text(
        "import services.monitoring.poll_times\nservices.monitoring.poll_times._WATCHED_SECONDS = 5.0\n"
    )
    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, patched, ignore_errors=True)
        watched = cleanup.enter_context(run_watched_cluster(mysqld, TopologySpec(replicas=2)))
        node, (lost, other) = watched.node, watched.topology.replicas
        # A server's row is added first, and its poll is stored later.
        with closing(sqlite3.connect(node.database)) as store:
            stored = "SELECT host FROM known_instances WHERE facts != ''"
            wait_until(lambda: len(store.execute(stored).fetchall()) == 3)
        assert node.stop() == 0
        lost.kill()
        long_ago = add_seconds(utc_now(), -11 * 24 * 3600.0)
        with closing(sqlite3.connect(node.database)) as store, store:
            rows = store.execute("SELECT host, port, facts FROM known_instances").fetchall()
            assert len(rows) == 3
            for host, port, text in rows:
                facts = json.dumps({**json.loads(text), "last_seen_timestamp": long_ago})
                store.execute(
                    "UPDATE known_instances SET facts = ?, last_seen = ? WHERE host = ? AND port = ?",
                    (facts, long_ago, host, port),
                )
        restarted = Node(
            node.folder, {**node.settings, "ListenAddress": None}, environment={"PYTHONPATH": str(patched)}
        )
        restarted.configure(
            ListenAddress=f"127.0.0.1:{restarted.port}",
            DiscoverySeeds=[],
            NodeDirectory=str(node.node_file(".")),
            UnseenInstanceForgetHours=240,
        )
        cleanup.callback(restarted.destroy)
        restarted.start()
        assert str(lost.key) in wait_until(restarted.instances, 20), (
            "it is known from the store, and looked for"
        )
        kept = [watched.topology.master, other]
        restarted.wait_instances(kept, 100)
        with closing(sqlite3.connect(restarted.database)) as store:
            assert {port for (port,) in store.execute("SELECT port FROM known_instances")} == {
                server.port for server in kept
            }
        restarted.wait_for_log(f"forgot {lost.key}")
