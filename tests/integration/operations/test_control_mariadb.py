"""Operations on a single MariaDB server that replicates by GTID never discard an unapplied relay log."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from services.changes.errors import ChangeRefusedError
from services.mysql.dialect import modern_columns
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.operation_runner import OperationRunner
from tests.support.mysql.replica_setup import replicate
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import Stage
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def topology(mariadbd: Mysqld) -> Iterator[MySQLTopology]:
    stage = Stage(mariadbd)
    topology = stage.topology(TopologySpec(replicas=2))
    topology.master.execute("CREATE TABLE app.t (id INT PRIMARY KEY, text TEXT)")
    yield topology
    stage.clear()


@pytest.fixture
async def operate(topology: MySQLTopology, tmp_path: Path) -> AsyncIterator[OperationRunner]:
    """Empty the table and start a node. Every test must leave both replicas as it found them."""
    topology.master.execute("DELETE FROM app.t")
    for replica in topology.replicas:
        wait_until(
            lambda replica=replica: (
                replicates_from(replica, topology.master) and is_caught_up(replica, topology.master)
            )
        )
    async with live_node(topology, tmp_path, RecoverMasterClusterFilters=[]) as node:
        yield OperationRunner(node)


def channel(server: MySQLServer) -> dict[str, Any]:
    (row,) = server.query("SHOW REPLICA STATUS")
    return modern_columns(row)


def is_caught_up(server: MySQLServer, master: MySQLServer) -> bool:
    return server.variable("gtid_slave_pos") == master.variable("gtid_binlog_pos")


def rows(server: MySQLServer) -> dict[int, str]:
    return {row["id"]: row["text"] for row in server.query("SELECT id, text FROM app.t")}


def write(master: MySQLServer, *numbers: int) -> None:
    master.execute(*(f"INSERT INTO app.t VALUES ({number}, 'master')" for number in numbers))


def _await_received(replica: MySQLServer, master: MySQLServer) -> None:
    wait_until(lambda: channel(replica)["Gtid_IO_Pos"] == master.variable("gtid_binlog_pos"))


async def test_a_replica_stops_nicely_restarts_and_is_delayed(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    replica.execute("STOP REPLICA SQL_THREAD")
    write(master, 1, 2, 3)
    _await_received(replica, master)
    await operate("stop-replica-nice", replica)
    assert rows(replica) == rows(master)
    await operate("start-replica", replica)
    await operate("restart-replica", replica)
    assert replicates_from(replica, master)
    await operate("delay-replication", replica, argument="1")
    assert int(channel(replica)["SQL_Delay"]) == 1
    assert replicates_from(replica, master)
    await operate("delay-replication", replica, argument="0")


async def test_stop_replica_applies_the_relay_log_first_if_the_source_is_down(
    operate: OperationRunner,
) -> None:
    """The source is down, and the next start would discard the relay log."""
    master, replica, _ = operate.servers
    replica.execute("STOP REPLICA SQL_THREAD")
    write(master, 1, 2)
    _await_received(replica, master)
    master.kill()
    try:
        await operate.node.until(lambda: not operate.node.seen(master.key).is_last_check_valid)
        await operate("stop-replica", replica)
        assert rows(replica) == {1: "master", 2: "master"}
    finally:
        master.start()
        replica.execute("START REPLICA")


async def test_a_replica_is_detached_and_attached_again(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    await operate("detach-replica", replica)
    assert channel(replica)["Source_Host"] == f"//{master.host}"
    write(master, 1)
    await operate("reattach-replica", replica)
    wait_until(lambda: replicates_from(replica, master) and rows(replica) == rows(master))
    assert channel(replica)["Using_Gtid"] == "Slave_Pos"


async def test_gtid_is_disabled_and_enabled_without_a_gap(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    await operate("disable-gtid", replica)
    assert channel(replica)["Using_Gtid"] == "No"
    write(master, 1)
    wait_until(lambda: replicates_from(replica, master) and rows(replica) == rows(master))
    await operate("enable-gtid", replica)
    write(master, 2)
    wait_until(lambda: replicates_from(replica, master) and rows(replica) == rows(master))
    assert channel(replica)["Using_Gtid"] == "Slave_Pos"


async def test_exactly_the_transaction_that_failed_is_skipped(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    replica.execute("SET SESSION sql_log_bin = 0", "INSERT INTO app.t VALUES (2, 'replica')")
    write(master, 1, 2, 3, 4)
    wait_until(lambda: int(channel(replica)["Last_SQL_Errno"]))
    await operate("skip-query", replica)
    wait_until(lambda: is_caught_up(replica, master))
    assert rows(replica) == {1: "master", 2: "replica", 3: "master", 4: "master"}


async def test_binary_logs_are_flushed_and_replica_semi_sync_is_toggled(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    before = len(master.query("SHOW BINARY LOGS"))
    await operate("flush-binary-logs", master)
    assert len(master.query("SHOW BINARY LOGS")) == before + 1
    await operate("enable-semi-sync-replica", replica)
    assert replica.variable("rpl_semi_sync_slave_enabled") == "1"
    assert replicates_from(replica, master)
    await operate("disable-semi-sync-replica", replica)
    assert replica.variable("rpl_semi_sync_slave_enabled") == "0"


async def test_errant_gtid_operations_are_refused_on_mariadb(operate: OperationRunner) -> None:
    for name in ("gtid-errant-reset-master", "gtid-errant-inject-empty"):
        with pytest.raises(ChangeRefusedError, match="GTID positions rather than sets"):
            await operate(name, operate.servers[1])


async def test_reset_replica_removes_the_replication_channel(
    operate: OperationRunner, topology: MySQLTopology
) -> None:
    replica = operate.servers[1]
    await operate("reset-replica", replica)
    assert replica.query("SHOW REPLICA STATUS") == []
    replicate(topology, replica, topology.master)
