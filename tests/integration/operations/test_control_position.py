"""Operations on one MySQL server that replicates by file and position."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from services.changes.errors import ChangeRefusedError
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.integration.operations.conflicting_rows import channel, insert_conflicting_rows, rows, write
from tests.support.changes.operation_runner import OperationRunner
from tests.support.changes.replica_moves import without_gtid
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import Stage
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def topology(mysqld: Mysqld) -> Iterator[MySQLTopology]:
    stage = Stage(without_gtid(mysqld))
    topology = stage.topology(TopologySpec(replicas=1))
    topology.master.execute("CREATE TABLE app.t (id INT PRIMARY KEY, text TEXT)")
    wait_until(
        lambda: topology.replicas[0].query(
            "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'app' AND TABLE_NAME = 't'"
        )
    )
    yield topology
    stage.clear()


@pytest.fixture
async def operate(topology: MySQLTopology, tmp_path: Path) -> AsyncIterator[OperationRunner]:
    topology.master.execute("TRUNCATE TABLE app.t")
    (replica,) = topology.replicas
    wait_until(lambda: replicates_from(replica, topology.master) and rows(replica) == {})
    async with live_node(topology, tmp_path) as node:
        yield OperationRunner(node)


async def test_a_replica_stops_nicely_and_is_detached_without_losing_its_position(
    operate: OperationRunner,
) -> None:
    master, replica = operate.servers
    replica.execute("STOP REPLICA SQL_THREAD")
    write(master, 1, 2, 3)
    end = master.query("SHOW BINARY LOG STATUS")[0]["Position"]
    wait_until(lambda: channel(replica)["Read_Source_Log_Pos"] == end)
    await operate("stop-replica-nice", replica)
    assert rows(replica) == rows(master)
    await operate("start-replica", replica)
    await operate("detach-replica", replica)
    write(master, 4)
    await operate("reattach-replica", replica)
    wait_until(lambda: replicates_from(replica, master) and rows(replica) == rows(master))


async def test_exactly_the_transaction_that_failed_is_skipped(operate: OperationRunner) -> None:
    master, replica = operate.servers
    insert_conflicting_rows(replica, 2)
    write(master, 1, 2, 3, 4)
    wait_until(lambda: channel(replica)["Last_SQL_Errno"])
    await operate("skip-query", replica)
    wait_until(lambda: 4 in rows(replica))
    assert rows(replica) == {1: "master", 2: "replica", 3: "master", 4: "master"}


async def test_gtid_operations_are_refused_with_gtid_mode_off(operate: OperationRunner) -> None:
    replica = operate.servers[1]
    with pytest.raises(ChangeRefusedError, match="gtid_mode is OFF"):
        await operate("enable-gtid", replica)
    with pytest.raises(ChangeRefusedError, match="gtid is not supported"):
        await operate("gtid-errant-reset-master", replica)
