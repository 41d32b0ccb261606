"""Failovers of lossless clusters in which a replica's SQL thread is stopped, has failed or is blocked."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

import pytest

from services.analysis import AnalysisCode
from services.changes.errors import ChangeRefusedError
from services.planning.operations.request import OperationRequest
from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.integration.healing.watched import watched
from tests.support.changes.dba_actions import execute, is_writable, purge_logs, rows_of
from tests.support.changes.operation_runner import operation_runner
from tests.support.changes.sick_replicas import (
    backup_lock,
    begin_stop,
    break_applier,
    channel_of,
    stop_applier,
    tear_relay_log,
    threads_of,
    waiting_stops,
)
from tests.support.nodes.live_node import CLUSTER
from tests.support.waiting import wait_until

long = pytest.mark.long
FLAVOURS = [pytest.param(find_mysqld, id="mysql", marks=long), pytest.param(find_mariadbd, id="mariadb")]


@pytest.mark.parametrize("sicken", [pytest.param(stop_applier, marks=long), break_applier])
@pytest.mark.parametrize("find", FLAVOURS)
async def test_a_replica_with_a_stopped_sql_thread_acknowledges_after_a_failover(find, sicken, tmp_path):
    async with watched(find(), tmp_path) as setup:
        master, sick, (healthy,) = setup.master, setup.sick, setup.others
        sicken(master, sick)
        await setup.settle(master, healthy)
        applied, rows = rows_of(sick), await setup.commit(master)
        master.kill()
        await setup.until(lambda: is_writable(healthy))
        assert rows | await setup.commit(healthy) <= rows_of(healthy)
        assert (threads_of(sick), rows_of(sick)) == (("Yes", "No"), applied)
        advice = await setup.until_advice(healthy, AnalysisCode.ACKNOWLEDGER_STOPPED)
        assert f"start-replica -i {sick.key}" in advice


@long
@pytest.mark.parametrize("find", FLAVOURS)
async def test_it_replaces_a_lost_replica_and_its_relay_log_counts_in_the_next_failover(find, tmp_path):
    async with watched(find(), tmp_path, AbsentReplicaSeconds=1) as setup:
        master, sick, (healthy,) = setup.master, setup.sick, setup.others
        stop_applier(master, sick)
        await setup.settle(master, healthy)
        rows = await setup.commit(master)
        healthy.kill()
        await asyncio.to_thread(setup.cluster.write)
        await setup.settle(master, sick)
        assert threads_of(sick) == ("Yes", "No")
        setup.cluster.writers.stop()
        await setup.until(lambda: any(gone.is_released for gone in setup.node.seen(master.key).departures))
        master.kill()
        await setup.until(lambda: is_writable(sick))
        assert rows | {row for row, _, _ in setup.cluster.writers.acknowledged} <= rows_of(sick)


@long
async def test_a_refusal_says_how_to_repair_mariadb_without_losing_its_relay_log(mariadbd, tmp_path):
    async with watched(mariadbd, tmp_path, 1) as setup:
        master, sick = setup.master, setup.sick
        row = break_applier(master, sick)
        rows = await setup.commit(master)
        master.kill()
        await setup.until(lambda: setup.node.messages_containing("nobody was promoted"))
        refusal = setup.node.messages_containing("nobody was promoted")[-1]
        assert f"do not run STOP SLAVE on {sick.key}" in refusal
        assert f"start-replica -i {sick.key}" in refusal
        sick.execute("SET sql_log_bin = 0", f"DELETE FROM app.written WHERE id = {row}")
        with contextlib.suppress(ChangeRefusedError):  # its IO thread cannot connect
            await setup.operate("start-replica", sick)
        await setup.until(lambda: is_writable(sick))
        assert rows <= rows_of(sick)


@long
async def test_the_only_replica_can_be_rebuilt_although_it_acknowledges(mysqld, tmp_path):
    async with watched(mysqld, tmp_path, 1, OnLastReplicaLost="continue") as setup:
        master, sick = setup.master, setup.sick
        break_applier(master, sick)
        await asyncio.to_thread(setup.cluster.write)
        setup.cluster.supervise(sick, delay=0.1)
        request = OperationRequest(name="rebuild", key=sick.key, force=True)
        result = await setup.node.healing.rebuilds.request(request, setup.node.lease)
        assert "unprotected" in "; ".join(result.plan.notes)
        await setup.until(lambda: setup.node.messages_containing(f"rebuild of {sick.key} done"), 90)
        await setup.settle(master, sick)
        setup.cluster.writers.stop()
        await setup.until(lambda: rows_of(sick) == rows_of(master))


@long
async def test_the_policy_block_names_the_way_to_rebuild_the_only_replica(mysqld, tmp_path):
    async with watched(mysqld, tmp_path, 1) as setup:
        break_applier(setup.master, setup.sick)
        request = OperationRequest(name="rebuild", key=setup.sick.key, force=True)
        with pytest.raises(ChangeRefusedError, match="set OnLastReplicaLost to continue"):
            await setup.node.healing.rebuilds.request(request, setup.node.lease)


@long
async def test_mariadb_keeps_a_relay_log_that_cannot_be_fetched_again_and_says_so(mariadbd, tmp_path):
    async with watched(mariadbd, tmp_path) as setup:
        master, sick, (healthy,) = setup.master, setup.sick, setup.others
        stop_applier(master, sick)
        await setup.settle(master, healthy)
        rows = await setup.commit(master)
        await setup.until(lambda: rows <= rows_of(healthy))
        for server in (master, healthy):
            await asyncio.to_thread(purge_logs, setup.cluster, server)
        await setup.until(lambda: "will hang" in setup.rehearsal().decided.warning)
        assert "cannot take over acknowledging" in str(setup.rehearsal().caveats)
        healthy.kill()
        await setup.until_advice(master, AnalysisCode.COMMITS_BLOCKED)
        execute(sick, "START REPLICA SQL_THREAD")
        await setup.until(lambda: rows <= rows_of(sick))


@pytest.mark.parametrize(
    "find",
    [
        find_mysqld,
        pytest.param(find_mariadbd, marks=long),
        pytest.param(partial(find_mysqld, "5.7"), marks=long),
        pytest.param(partial(find_mysqld, "8.0"), marks=long),
    ],
    ids=["mysql", "mariadb", "5.7", "8.0"],
)
async def test_a_torn_relay_log_is_fetched_again_and_the_discard_is_stored_first(find, tmp_path):
    async with watched(find(), tmp_path, 1, RejoinPolicy="auto") as setup:
        master, sick = setup.master, setup.sick
        tear_relay_log(master, sick)
        last = master.variable("gtid_binlog_pos" if setup.cluster.is_mariadb else "gtid_executed")
        await setup.until(lambda: threads_of(sick) == ("Yes", "Yes") and rows_of(sick) == rows_of(master))
        assert f'"lossless_gtids":"{last}"' in (await setup.node.store.cluster_records.load())[CLUSTER]
        rows = await setup.commit(master)
        await setup.until(lambda: rows <= rows_of(sick))


@long
@pytest.mark.parametrize("find", FLAVOURS)
async def test_an_empty_relay_log_file_is_fetched_again(find, tmp_path):
    async with watched(find(), tmp_path, 1, RejoinPolicy="auto") as setup:
        master, sick = setup.master, setup.sick
        tear_relay_log(master, sick, empties=True)
        await setup.until(lambda: threads_of(sick) == ("Yes", "Yes") and rows_of(sick) == rows_of(master))


@long
@pytest.mark.parametrize("find", FLAVOURS)
async def test_rejoin_repairs_a_torn_relay_log_unless_the_source_cannot_send_it_again(find, tmp_path):
    async with watched(find(), tmp_path, 3) as setup:
        master, sick, (doomed, _) = setup.master, setup.sick, setup.others
        tear_relay_log(master, sick)
        assert f"rejoin -i {sick.key}" in await setup.until_advice(sick, AnalysisCode.LOST_REPLICA)
        await setup.operate("rejoin", sick)
        await setup.until(lambda: rows_of(sick) == rows_of(master))

        tear_relay_log(master, doomed)
        await asyncio.to_thread(purge_logs, setup.cluster, master)
        files = set(doomed.data_directory.glob("relay.0*"))
        with pytest.raises(ChangeRefusedError, match="purged"):
            await setup.operate("rejoin", doomed)
        assert files <= set(doomed.data_directory.glob("relay.0*"))


@long
@pytest.mark.parametrize("find", FLAVOURS)
async def test_a_failover_replaces_a_torn_relay_log(find, tmp_path):
    async with watched(find(), tmp_path) as setup:
        master, sick, (healthy,) = setup.master, setup.sick, setup.others
        tear_relay_log(master, sick)
        await setup.settle(master, healthy)
        master.kill()
        await setup.until(lambda: is_writable(healthy))
        await setup.commit(healthy)
        await setup.until(lambda: rows_of(sick) == rows_of(healthy))


@long
async def test_a_relay_log_is_fetched_again_only_once_if_the_binary_log_is_damaged(mysqld, tmp_path):
    async with watched(mysqld, tmp_path, RejoinPolicy="auto", RecoveryRetryMaxSeconds=1) as setup:
        master, sick = setup.master, setup.sick
        master.execute("SET GLOBAL binlog_checksum = NONE")  # or the IO thread would reject the event
        execute(sick, "STOP REPLICA")
        await setup.commit(master)
        log = max(master.data_directory.glob("binlog.0*"))
        rows_event = next(
            e for e in master.query(f"SHOW BINLOG EVENTS IN '{log.name}'") if "rows" in e["Event_type"]
        )
        with log.open("r+b") as file:
            file.seek(rows_event["Pos"] + 27)
            file.write(b"\xff\xff")  # the length of its extra data
        execute(sick, "START REPLICA")
        await setup.until(lambda: setup.node.messages_containing("already fetched again at this position"), 5)
        reports = setup.node.messages_containing(f"rejoin of {sick.key}")
        assert len([report for report in reports if "still waiting" not in report]) == 1, reports


async def test_start_replica_fails_if_the_sql_thread_stops_again(make_each_topology, tmp_path):
    topology = make_each_topology(replicas=1)
    master, sick = topology.servers
    master.execute("CREATE TABLE IF NOT EXISTS app.written (id BIGINT PRIMARY KEY)")
    wait_until(lambda: sick.query("SHOW TABLES FROM app LIKE 'written'"))
    row = break_applier(master, sick)
    async with operation_runner(topology, tmp_path) as run:
        dry_run = await run("start-replica", sick, dry_run=True)
        assert "stops again with error 1062" in " ".join(dry_run.plan.notes)
        with pytest.raises(ChangeRefusedError, match="Replication not running"):
            await run("start-replica", sick)
    assert channel_of(sick)["Last_SQL_Errno"] == 1062
    assert row in rows_of(sick)


@pytest.mark.parametrize("find", FLAVOURS)
async def test_a_refusal_names_the_blocking_sessions_once_and_leaves_no_statement_waiting(find, tmp_path):
    noted = tmp_path / "noted"
    hooks = {"PostUnsuccessfulFailoverProcesses": [f"echo failed >>{noted}"], "RecoveryRetryMaxSeconds": 1}
    async with watched(find(), tmp_path, **hooks) as setup:
        master, sick, (healthy,) = setup.master, setup.sick, setup.others
        with backup_lock(sick) as backup:
            rows = await setup.commit(master)
            stop = begin_stop(sick)
            await setup.until(lambda: rows <= rows_of(healthy))
            master.kill()
            await setup.until(lambda: len(setup.node.messages_containing("nobody was promoted")) > 2, 40)
            refusal = setup.node.messages_containing("nobody was promoted")[-1]
            assert f"on {sick.key}, the STOP REPLICA of session {stop} " in refusal
            assert f"session {backup} " in refusal
            assert waiting_stops(sick) == [stop]
            assert noted.read_text() == "failed\n"
        await setup.until(lambda: is_writable(healthy))
        assert rows | await setup.commit(healthy) <= rows_of(healthy)


@long
@pytest.mark.parametrize("find", FLAVOURS)
async def test_a_refusal_names_the_session_that_blocks_the_only_candidate(find, tmp_path):
    async with watched(find(), tmp_path, 1, ReasonableReplicationLagSeconds=1) as setup:
        with backup_lock(setup.sick) as backup:
            rows = await setup.commit(setup.master)
            setup.master.kill()
            await setup.until(lambda: setup.node.messages_containing(f"session {backup} (root@localhost"))
        await setup.until(lambda: is_writable(setup.sick))
        assert rows <= rows_of(setup.sick)


@long
async def test_an_open_transaction_is_named_rather_than_older_idle_connections(mariadbd, tmp_path):
    async with watched(mariadbd, tmp_path, 1, ReasonableReplicationLagSeconds=1) as setup:
        with contextlib.ExitStack() as links:
            *_pool, locker, report = [links.enter_context(setup.sick.root(60)) for _ in range(5)]
            locker.query("LOCK TABLES app.written READ")  # so that no session is proved to be the blocker
            report.query("BEGIN")
            report.query("SELECT * FROM app.written")
            setup.master.execute("ALTER TABLE app.written COMMENT 'altered'")
            setup.master.kill()
            named = f"probably by session {report.thread_id()} (root@localhost"
            await setup.until(lambda: setup.node.messages_containing(named))
        await setup.until(lambda: is_writable(setup.sick))
