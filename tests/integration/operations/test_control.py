"""Operations on a single MySQL server that replicates by GTID take effect and lose no data."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from services.changes.errors import ChangeRefusedError
from services.host.times import utc_now
from services.model.gtid import GtidSet
from services.model.records.recoveries import DeposedMaster
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.integration.operations.conflicting_rows import channel, insert_conflicting_rows, rows, write
from tests.support.changes.operation_runner import OperationRunner
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.live_node import CLUSTER, live_node
from tests.support.waiting import wait_until, wait_until_async

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(replicas=2, semi_sync="lossless"))
    yield shared
    shared.stop()


@pytest.fixture
async def operate(shared: ReusableTopology, tmp_path: Path) -> AsyncIterator[OperationRunner]:
    topology = shared.topology()
    topology.master.execute("CREATE TABLE app.t (id INT PRIMARY KEY, text TEXT)")
    for replica in topology.replicas:
        wait_until(lambda replica=replica: executed_gtids(replica) == executed_gtids(topology.master))
    async with live_node(topology, tmp_path) as node:
        yield OperationRunner(node)


def executed_gtids(server: MySQLServer) -> GtidSet:
    return GtidSet.parse(server.variable("gtid_executed"))


def retrieved_gtids(server: MySQLServer) -> GtidSet:
    return GtidSet.parse(channel(server)["Retrieved_Gtid_Set"])


async def test_stop_replica_nice_applies_the_relay_log_before_stopping(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    replica.execute("STOP REPLICA SQL_THREAD")
    write(master, 1, 2, 3)
    wait_until(lambda: retrieved_gtids(replica) >= executed_gtids(master) - executed_gtids(replica))
    await operate("stop-replica-nice", replica)
    assert rows(replica) == rows(master)
    assert {channel(replica)[f"Replica_{thread}_Running"] for thread in ("IO", "SQL")} == {"No"}
    await operate("restart-replica", replica)
    assert replicates_from(replica, master)


async def test_stop_replica_nice_leaves_the_io_thread_running_if_the_sql_thread_failed(
    operate: OperationRunner,
) -> None:
    master, replica, _ = operate.servers
    insert_conflicting_rows(replica, 1)
    write(master, 1)
    wait_until(lambda: channel(replica)["Last_SQL_Errno"])
    with pytest.raises(ChangeRefusedError, match="its SQL thread stopped with"):
        await operate("stop-replica-nice", replica)
    assert channel(replica)["Replica_IO_Running"] in ("Yes", "Connecting")


async def test_a_replica_is_detached_attached_and_reset(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    await operate("detach-replica", replica)
    assert channel(replica)["Source_Host"] == f"//{master.host}"
    with pytest.raises(ChangeRefusedError, match="already detached"):
        await operate("detach-replica-master-host", replica)
    write(master, 1)
    await operate("reattach-replica", replica)
    wait_until(lambda: replicates_from(replica, master) and rows(replica) == rows(master))
    await operate("reset-replica", replica)
    assert replica.query("SHOW REPLICA STATUS") == []


async def test_setting_a_delay_keeps_the_relay_log_and_leaves_stopped_threads_stopped(
    operate: OperationRunner,
) -> None:
    master, replica, _ = operate.servers
    replica.execute("STOP REPLICA SQL_THREAD")
    write(master, 1)
    wait_until(lambda: retrieved_gtids(replica) >= executed_gtids(master) - executed_gtids(replica))
    received = retrieved_gtids(replica)
    await operate("delay-replication", replica, argument="60")
    state = channel(replica)
    threads = state["Replica_IO_Running"], state["Replica_SQL_Running"]
    assert (state["SQL_Delay"], threads) == (60, ("Yes", "No"))
    assert retrieved_gtids(replica) == received
    await operate("delay-replication", replica, argument="0")
    await operate("start-replica", replica)
    wait_until(lambda: rows(replica) == rows(master))


async def test_binary_logs_are_flushed_and_purged_only_when_no_replica_needs_them(
    operate: OperationRunner,
) -> None:
    master, first, second = operate.servers
    before = master.query("SHOW BINARY LOGS")
    await operate("flush-binary-logs", master)
    assert len(master.query("SHOW BINARY LOGS")) == len(before) + 1
    first.execute("STOP REPLICA")
    await operate("flush-binary-logs", master)
    latest = master.query("SHOW BINARY LOG STATUS")[0]["File"]
    wait_until(lambda: channel(second)["Source_Log_File"] == latest)
    with pytest.raises(ChangeRefusedError, match=f"its replica {first.key} has only applied up to"):
        await operate("purge-binary-logs", master, argument="latest")
    first.execute("START REPLICA")
    wait_until(lambda: channel(first)["Relay_Source_Log_File"] == latest)
    with pytest.raises(ChangeRefusedError, match=r"GRANT BINLOG_ADMIN ON \*\.\*"):
        await operate("purge-binary-logs", master, argument="latest")
    account = operate.node.topology.accounts.orchestray.user
    master.execute("SET SESSION sql_log_bin = 0", f"GRANT BINLOG_ADMIN ON *.* TO '{account}'@'%'")
    try:
        await operate("purge-binary-logs", master, argument="latest")
    finally:
        master.execute("SET SESSION sql_log_bin = 0", f"REVOKE BINLOG_ADMIN ON *.* FROM '{account}'@'%'")
    assert [row["Log_name"] for row in master.query("SHOW BINARY LOGS")] == [latest]


async def test_kill_query_kills_the_statement_but_not_its_connection(operate: OperationRunner) -> None:
    master = operate.servers[0]
    with master.root(timeout_seconds=40) as session, session.cursor() as cursor:
        running = asyncio.ensure_future(asyncio.to_thread(cursor.execute, "SELECT SLEEP(30) AS killed"))
        await wait_until_async(lambda: _is_running_sleep(master, session.thread_id()))
        await operate("kill-query", master, argument=str(session.thread_id()))
        await asyncio.wait_for(running, 5)
        cursor.execute("SELECT 1")
    with pytest.raises(ChangeRefusedError, match="Unknown thread id"):
        await operate("kill-query", master, argument="99999999")


def _is_running_sleep(server: MySQLServer, thread_id: int) -> bool:
    sessions = server.query("SHOW PROCESSLIST")
    return any(row["Id"] == thread_id and "SLEEP" in str(row["Info"]) for row in sessions)


async def test_semi_sync_is_disabled_and_enabled_on_master_and_replica(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    await operate("disable-semi-sync-replica", replica)
    assert replica.status("Rpl_semi_sync_replica_status") == "OFF"
    await operate("enable-semi-sync-replica", replica)
    assert replica.status("Rpl_semi_sync_replica_status") == "ON"
    await operate("disable-semi-sync-master", master)
    assert master.variable("rpl_semi_sync_source_enabled") == "0"
    await operate("enable-semi-sync-master", master)
    assert master.variable("rpl_semi_sync_source_enabled") == "1"


async def test_change_master_credentials_applies_the_configured_account(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    master.execute(
        "CREATE USER 'other'@'%' IDENTIFIED BY 'its password'",
        "GRANT REPLICATION SLAVE ON *.* TO 'other'@'%'",
    )
    node = operate.node
    node.settings = replace(node.settings, ReplicationCredentialsQuery="SELECT 'other', 'its password'")
    await operate("change-master-credentials", replica)
    wait_until(lambda: replicates_from(replica, master))
    assert channel(replica)["Source_User"] == "other"
    master.execute("DROP USER 'other'@'%'")


async def test_gtid_is_disabled_and_enabled_without_a_gap(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    await operate("disable-gtid", replica)
    assert channel(replica)["Auto_Position"] == 0
    write(master, 1)
    wait_until(lambda: replicates_from(replica, master) and rows(replica) == rows(master))
    await operate("enable-gtid", replica)
    assert channel(replica)["Auto_Position"] == 1
    write(master, 2)
    wait_until(lambda: replicates_from(replica, master) and rows(replica) == rows(master))


async def test_exactly_the_transaction_that_failed_is_skipped(operate: OperationRunner) -> None:
    """The executed GTID set ends with another server's transactions, one of which orchestrator would skip."""
    master, replica, _ = operate.servers
    other = "ffffffff-0000-0000-0000-000000000000"
    master.execute(f"SET GTID_NEXT = '{other}:1'", "BEGIN", "COMMIT", "SET GTID_NEXT = AUTOMATIC")
    insert_conflicting_rows(replica, 2)
    write(master, 1, 2, 3, 4)
    wait_until(lambda: channel(replica)["Last_SQL_Errno"])
    workers = replica.variable("replica_parallel_workers")
    await operate("skip-query", replica)
    wait_until(lambda: executed_gtids(replica) == executed_gtids(master))
    assert rows(replica) == {1: "master", 2: "replica", 3: "master", 4: "master"}
    assert replica.variable("replica_parallel_workers") == workers
    assert replicates_from(replica, master)


async def test_inject_empty_commits_the_errant_gtids_on_the_master(operate: OperationRunner) -> None:
    """Tagged GTIDs are included."""
    master, replica, _ = operate.servers
    _commit_errant_transactions(replica, 40)
    with pytest.raises(ChangeRefusedError, match=r"GRANT TRANSACTION_GTID_TAG ON \*\.\*"):
        await operate("gtid-errant-inject-empty", replica)
    account = operate.node.topology.accounts.orchestray.user
    master.execute("SET SESSION sql_log_bin = 0", f"GRANT TRANSACTION_GTID_TAG ON *.* TO '{account}'@'%'")
    try:
        await operate("gtid-errant-inject-empty", replica)
    finally:
        master.execute(
            "SET SESSION sql_log_bin = 0", f"REVOKE TRANSACTION_GTID_TAG ON *.* FROM '{account}'@'%'"
        )
    for server in operate.servers:
        wait_until(lambda server=server: executed_gtids(server) == executed_gtids(master))
    with pytest.raises(ChangeRefusedError, match="no errant transactions"):
        await operate("gtid-errant-inject-empty", replica)


async def test_reset_master_removes_the_errant_gtids_from_the_replica(operate: OperationRunner) -> None:
    master, replica, _ = operate.servers
    _commit_errant_transactions(replica, 2)
    await operate("gtid-errant-reset-master", replica)
    assert executed_gtids(replica) == executed_gtids(master)
    write(master, 1)
    wait_until(lambda: replicates_from(replica, master) and executed_gtids(replica) == executed_gtids(master))


@pytest.mark.parametrize("name", ["gtid-errant-inject-empty", "gtid-errant-reset-master"])
async def test_errant_rows_are_saved_before_their_gtids_are_hidden(
    operate: OperationRunner, name: str
) -> None:
    _, replica, _ = operate.servers
    insert = "INSERT INTO app.t VALUES (1, 'the only copy')"
    replica.execute("SET GLOBAL super_read_only = 0", insert, "SET GLOBAL super_read_only = 1")
    assert not (await operate(name, replica)).plan.warning
    (file,) = operate.node.settings.saved_transactions_directory().iterdir()
    assert b"the only copy" in file.read_bytes()


def _commit_errant_transactions(server: MySQLServer, number: int) -> None:
    """Commit ``number`` empty errant transactions on the server, plus one with a tagged GTID."""
    each = (("BEGIN", "COMMIT", "SET GTID_NEXT = AUTOMATIC") for _ in range(number))
    uuid = server.variable("server_uuid")
    server.execute(
        "SET GLOBAL super_read_only = 0",
        *(
            statement
            for place, statements in enumerate(each, start=1)
            for statement in (f"SET GTID_NEXT = '{uuid}:{place}'", *statements)
        ),
        f"SET GTID_NEXT = '{uuid}:tag:1'",
        "BEGIN",
        "COMMIT",
        "SET GTID_NEXT = AUTOMATIC",
        "SET GLOBAL super_read_only = 1",
    )


async def test_set_writeable_is_refused_for_a_deposed_master(operate: OperationRunner) -> None:
    """Fencing would set it read-only again at once."""
    old, new, _ = operate.servers
    old.execute("SET GLOBAL super_read_only = 1")
    deposed = DeposedMaster(
        cluster_id=CLUSTER, key=old.key, deposed_at=utc_now(), until=utc_now(), term=1, recovery_uid="1:test"
    )
    await operate.node.store.clusters.promote(
        CLUSTER, expected=old.key, master=new.key, at=utc_now(), term=1, deposed=deposed
    )
    with pytest.raises(ChangeRefusedError, match=f"/api/end-deposal/{old.host}/{old.port}"):
        await operate("set-writeable", old)
    assert old.variable("read_only") == "1"
