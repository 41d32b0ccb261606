"""The sandbox itself, on which the other tests depend."""

from __future__ import annotations

import socket
import threading
from pathlib import Path

import pymysql
import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.errors import SandboxError, ServerFailedError
from services.sandbox.server import LONGEST_FOLDER, MySQLServer
from services.sandbox.topology import TopologySpec
from tests.conftest import MakeTopology
from tests.support.folders import short_directory
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.servers import Stage, StandaloneServer, connect
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

_LOST_CONNECTION = 2013


# ---- topologies


def test_a_topology_replicates_with_gtid(make_topology: MakeTopology) -> None:
    topology = make_topology(replicas=2, below_last=1, semi_sync=None)
    with connect(topology.master, topology.accounts.application) as client, client.cursor() as cursor:
        cursor.execute("CREATE TABLE app.t (a INT PRIMARY KEY)")
        cursor.execute("INSERT INTO app.t VALUES (7)")
    executed = topology.master.variable("gtid_executed")
    assert executed == f"{topology.master.variable('server_uuid')}:1-3"  # the schema, the table, the row
    for replica in (*topology.replicas, *topology.below):
        _await_executed(replica, executed)
        assert replica.query("SELECT a FROM app.t") == [{"a": 7}]
        assert replica.variable("super_read_only") == "1"
    assert topology.master.variable("read_only") == "0"
    sources = {server.key: _source_port(server) for server in topology.servers}
    master, last = topology.master, topology.replicas[-1]
    assert sources == {
        master.key: None,
        topology.replicas[0].key: master.port,
        last.key: master.port,
        topology.below[0].key: last.port,
    }
    assert len({server.variable("server_uuid") for server in topology.servers}) == 4


def test_a_killed_server_restarts_with_its_configuration(make_topology: MakeTopology) -> None:
    topology = make_topology(replicas=1)
    replica, account = topology.replicas[0], topology.accounts.application
    pid, port = replica.pid, replica.port
    replica.kill()
    assert not replica.is_running
    with pytest.raises(ServerFailedError, match="is not running"):
        _ = replica.pid
    replica.start()
    assert (replica.pid != pid, replica.port) == (True, port)
    assert replica.variable("super_read_only") == "1"
    with connect(topology.master, account) as client, client.cursor() as cursor:
        cursor.execute("CREATE TABLE app.t (a INT PRIMARY KEY)")  # waits until the replica acknowledges it
    wait_until(
        lambda: replica.query("SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'app'"),
        describe=replica.log_tail,
    )


def test_a_paused_server_does_not_reply_and_can_be_resumed_or_stopped(stage: Stage) -> None:
    server = stage.server()
    with server.root(timeout_seconds=0.3) as connection, connection.cursor() as cursor:
        server.pause()
        with pytest.raises(pymysql.OperationalError) as caught:
            cursor.execute("SELECT 1")
    assert caught.value.args[0] == _LOST_CONNECTION
    server.resume()
    assert server.query("SELECT 1 AS one") == [{"one": 1}]
    server.pause()
    server.stop()  # must not wait for a process that is stopped and cannot handle SIGTERM
    assert not server.is_running


def test_replica_net_timeout_is_set_on_all_servers(make_topology: MakeTopology) -> None:
    topology = make_topology(replicas=1, replica_net_timeout=2)
    assert [server.variable("replica_net_timeout") for server in topology.servers] == ["2", "2"]


@pytest.mark.parametrize(("replicas", "below_last"), [(-1, 0), (16, 0), (12, 4), (0, 1)])
def test_impossible_topologies_are_refused(replicas: int, below_last: int) -> None:
    with pytest.raises(SandboxError):
        TopologySpec(replicas=replicas, below_last=below_last)


# ---- lossless semi-sync


def test_lossless_semi_sync_blocks_a_commit_until_a_replica_acknowledges(make_topology: MakeTopology) -> None:
    topology = make_topology(replicas=2)
    master = topology.master
    assert master.variable("rpl_semi_sync_source_wait_point") == "AFTER_SYNC"
    assert master.variable("rpl_semi_sync_source_wait_for_replica_count") == "1"
    assert [server.variable("rpl_semi_sync_source_enabled") for server in topology.servers] == ["1", "0", "0"]
    assert [server.variable("rpl_semi_sync_replica_enabled") for server in topology.servers] == ["1"] * 3
    master.execute("CREATE TABLE app.t (a INT PRIMARY KEY)")
    for replica in topology.replicas:
        replica.execute("STOP REPLICA IO_THREAD")

    done = threading.Event()

    def write() -> None:
        master.execute("INSERT INTO app.t VALUES (1)")
        done.set()

    writer = threading.Thread(target=write)
    writer.start()
    try:
        wait_until(
            lambda: _waits_for_acknowledgement(master), describe=lambda: master.query("SHOW PROCESSLIST")
        )
        assert not done.wait(1.0)
        # AFTER_SYNC: other sessions do not see a transaction before it is acknowledged
        assert master.query("SELECT COUNT(*) AS n FROM app.t") == [{"n": 0}]
        topology.replicas[0].execute("START REPLICA IO_THREAD")
        assert done.wait(10)
    finally:
        topology.replicas[1].execute("START REPLICA IO_THREAD")
        writer.join(timeout=20)
    assert master.query("SELECT COUNT(*) AS n FROM app.t") == [{"n": 1}]
    assert master.status("Rpl_semi_sync_source_status") == "ON"


def test_the_semi_sync_timeout_is_at_its_maximum(stage: Stage) -> None:
    """The server rejects any larger value, and a commit still waits with this one."""
    topology = stage.topology(TopologySpec(replicas=1, semi_sync="lossless"))
    longest = topology.master.variable("rpl_semi_sync_source_timeout")
    with pytest.raises(pymysql.MySQLError):
        topology.master.execute(f"SET GLOBAL rpl_semi_sync_source_timeout = {int(longest) + 1}")
    topology.replicas[0].kill()
    with pytest.raises(pymysql.OperationalError) as caught:  # an overflow would fall back to async at once
        topology.master.execute("CREATE TABLE app.t (a INT)", timeout_seconds=1)
    assert caught.value.args[0] == _LOST_CONNECTION
    assert topology.master.status("Rpl_semi_sync_source_status") == "ON"


# ---- one server


def test_a_server_picks_another_port_if_its_port_is_taken(mysqld: Mysqld) -> None:
    server = StandaloneServer(mysqld, short_directory() / "s")
    with socket.socket() as other:
        other.bind((server.host, 0))
        other.listen()
        server.port = taken = other.getsockname()[1]
        try:
            server.set_up()
            assert server.port != taken
            assert server.variable("port") == server.variable("report_port") == str(server.port)
        finally:
            server.destroy()
            server.folder.parent.rmdir()


def test_a_server_that_cannot_start_says_why(stage: Stage) -> None:
    with pytest.raises(ServerFailedError, match="unknown variable 'no-such-option"):
        stage.server({"no-such-option": "1"})


def test_a_folder_too_long_for_a_socket_is_refused(mysqld: Mysqld, tmp_path: Path) -> None:
    folder = tmp_path / ("x" * LONGEST_FOLDER)
    with pytest.raises(ServerFailedError, match="too long for a socket"):
        MySQLServer(mysqld, folder, die_with_parent=True)
    assert not folder.exists()


def test_the_general_log_records_the_connection_and_text_of_a_query(stage: Stage) -> None:
    server = stage.server()
    start_general_log(server)
    with connect(server, server.account) as session, session.cursor() as cursor:
        cursor.execute("SELECT /* marked */ 1,\n 2")
        connection_id = session.thread_id()
    (entry,) = general_log(server, "MARKED")
    assert (entry.connection_id, entry.command, entry.text) == (
        connection_id,
        "Query",
        "SELECT /* marked */ 1,\n 2",
    )


def _await_executed(server: MySQLServer, gtids: str) -> None:
    wait_until(
        lambda: server.variable("gtid_executed") == gtids, describe=f"{server.key} has executed {gtids}"
    )


def _source_port(server: MySQLServer) -> int | None:
    rows = server.query("SHOW REPLICA STATUS")
    return rows[0]["Source_Port"] if rows else None


def _waits_for_acknowledgement(server: MySQLServer) -> bool:
    sessions = server.query("SELECT STATE FROM information_schema.processlist")
    return any("semi-sync ACK" in (session["STATE"] or "") for session in sessions)
