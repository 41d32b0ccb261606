"""Recovery of MySQL without GTID, by file and position, on real servers."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from dataclasses import replace

import pytest

from services.changes.executor import Executor
from services.changes.journal.plans import decode_steps
from services.model.records.recoveries import JournalPhase
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.flavours import MYSQL
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.server_state import replicates_from, state_of
from tests.support.mysql.servers import Stage
from tests.support.waiting import wait_until

_NO_GTID = replace(
    MYSQL,
    settings={**MYSQL.settings, "gtid-mode": "OFF", "enforce-gtid-consistency": "OFF"},
    change_source=MYSQL.change_source.replace(" SOURCE_AUTO_POSITION = 1,", ""),
)


@pytest.fixture
def stage(mysqld: Mysqld) -> Iterator[Stage]:
    stage = Stage(replace(mysqld, flavour=_NO_GTID))
    yield stage
    stage.clear()


@pytest.fixture
def harness(stage: Stage) -> RecoveryHarness:
    """Return a master and three replicas with lossless semi-sync, and a table ``app.t`` on all of them."""
    harness = RecoveryHarness(stage.topology(TopologySpec(semi_sync="lossless")))
    harness.create_table()
    return harness


def _binlog_end(server: MySQLServer) -> tuple[str, int]:
    (row,) = server.query("SHOW BINARY LOG STATUS")
    return str(row["File"]), int(row["Position"])


def _await_received(harness: RecoveryHarness, *servers: MySQLServer) -> None:
    end = _binlog_end(harness.master)
    for server in servers or harness.replicas:
        wait_until(
            lambda server=server: _read_position(server) == end,
            describe=lambda server=server: _read_position(server),
        )


def _read_position(server: MySQLServer) -> tuple[str, int]:
    (row,) = server.query("SHOW REPLICA STATUS")
    return str(row["Source_Log_File"]), int(row["Read_Source_Log_Pos"])


def _executed_position(server: MySQLServer) -> tuple[str, int]:
    (row,) = server.query("SHOW REPLICA STATUS")
    return str(row["Relay_Source_Log_File"]), int(row["Exec_Source_Log_Pos"])


@pytest.mark.long
async def test_all_replicas_apply_their_relay_logs_and_are_then_repointed(harness: RecoveryHarness) -> None:
    harness.stop_appliers()
    harness.write(*range(1, 21))
    _await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    assert all(harness.rows(server) == set() for server in harness.replicas), "they are in relay logs only"
    outcome = await harness.recover()
    harness.assert_sound(outcome, rows=range(1, 21))
    assert any("cannot be detected" in line for line in harness.journal.messages)


async def test_the_most_advanced_replica_is_promoted_and_replicas_behind_it_are_lost(
    harness: RecoveryHarness,
) -> None:
    ahead, equal, behind = harness.replicas
    harness.write(1)
    _await_received(harness)
    behind.execute("STOP REPLICA IO_THREAD")
    harness.write(2, 3)
    _await_received(harness, ahead, equal)
    await harness.poll_all()
    harness.register(behind, promotion_rule="must")
    harness.master.kill()
    outcome = await harness.recover()
    promoted = harness.assert_sound(outcome, rows=(1, 2, 3), lost=[behind])
    assert promoted in (ahead, equal)
    assert "without GTID it cannot be re-pointed" in outcome.failures[behind.key]
    assert any(f"{behind.key} is lost" in line for line in harness.journal.messages)
    assert harness.rows(behind) == {1}
    assert state_of(behind)["receives"] is False, "it does not go on with the deposed master"

    # A resumed recovery repeats its steps, which must not apply any transaction twice.
    entries = [entry for entry in harness.journal.entries if entry.kind == "plan"]
    steps = decode_steps(json.loads(entries[-1].detail)["steps"])
    env = harness.environment()
    failures = await Executor(env).run([step for step in steps if step.kind is StepKind.REPOINT])
    await env.sessions.close()
    assert failures == {}
    (follower,) = {ahead, equal} - {promoted}
    assert replicates_from(follower, promoted)
    assert harness.rows(follower) == {1, 2, 3, 4711}


@pytest.mark.long
async def test_failover_is_refused_if_the_most_advanced_replica_may_not_be_promoted(
    harness: RecoveryHarness,
) -> None:
    ahead = harness.replicas[0]
    harness.replicate_only_to(ahead)
    harness.write(1, 2)
    await harness.poll_all()
    harness.register(ahead, promotion_rule="must_not")
    harness.master.kill()
    before = harness.state()
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert outcome.refusal.rule == "rule 3"
    assert harness.state() == before
    assert harness.writable() == []


@pytest.mark.long
async def test_failover_is_refused_if_the_most_advanced_replica_cannot_apply_its_relay_log(
    harness: RecoveryHarness,
) -> None:
    stuck = harness.replicas[0]
    stuck.execute(
        "SET GLOBAL super_read_only = 0",
        "SET SESSION sql_log_bin = 0",
        "INSERT INTO app.t VALUES (5)",
        "SET GLOBAL super_read_only = 1",
    )
    harness.replicate_only_to(stuck)
    harness.write(5)
    _await_received(harness, stuck)
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert harness.writable() == []


@pytest.mark.long
async def test_an_old_master_that_returns_stays_the_master(harness: RecoveryHarness) -> None:
    """Without GTID there is no way to tell whether it has extra transactions."""
    harness.write(1)
    _await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()

    async def come_back() -> None:
        await asyncio.to_thread(harness.master.start)

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, come_back)
    outcome = await harness.recover()
    assert not outcome.has_successor
    assert "the master is not dead" in " ".join(outcome.errors)
    assert harness.state(*harness.replicas) == before
    assert harness.writable() == [harness.master]


@pytest.mark.long
async def test_a_candidate_that_another_client_writes_to_is_not_promoted(harness: RecoveryHarness) -> None:
    """The other replicas would start at the wrong position in its binary log."""
    harness.write(1)
    _await_received(harness)
    await harness.poll_all()
    chosen = harness.replicas[0]
    harness.register(chosen, promotion_rule="must")
    harness.master.kill()

    async def write() -> None:
        make_writable, set_read_only = (f"SET GLOBAL super_read_only = {value}" for value in (0, 1))
        await asyncio.to_thread(chosen.execute, make_writable, "CREATE DATABASE its_own", set_read_only)

    harness.journal.at(StepKind.SEMI_SYNC_SOURCE, JournalPhase.INTENT, write)
    outcome = await harness.recover()
    assert outcome.has_successor, outcome
    assert outcome.successor != chosen.key
    assert any("another client is writing to it" in line for line in harness.journal.messages)


@pytest.mark.long
async def test_failover_does_not_wait_for_a_partly_received_transaction(
    stage: Stage,
) -> None:
    """Each relay log has only the beginning of a large transaction when the master dies."""
    slow = {"sync-relay-log": "1", "max-allowed-packet": "64M"}
    harness = RecoveryHarness(stage.topology(TopologySpec(replicas=2, options=slow)))
    harness.create_table()
    harness.master.execute("CREATE TABLE app.big (id INT PRIMARY KEY, content LONGBLOB)")
    harness.stop_appliers()
    harness.write(1)
    _await_received(harness)
    await harness.poll_all()
    begins = _binlog_end(harness.master)
    rows = ", ".join(f"({number}, REPEAT('x', 10000))" for number in range(3000))
    harness.master.execute(f"INSERT INTO app.big VALUES {rows}")
    ends = _binlog_end(harness.master)
    wait_until(lambda: all(begins < _read_position(server) for server in harness.replicas))
    harness.master.kill()
    assert all(begins < _read_position(server) < ends for server in harness.replicas), (
        "it came too late: a faster disk?"
    )
    for server in harness.replicas:
        harness.seen[server.key] = await harness.poll(server)
    outcome = await harness.recover(patience_seconds=200)  # each applier takes a minute to stop
    harness.assert_sound(outcome, rows=(1,))
    for server in harness.replicas:
        assert server.query("SELECT COUNT(*) AS n FROM app.big") == [{"n": 0}]


@pytest.mark.long
async def test_a_detached_replica_keeps_its_position(harness: RecoveryHarness) -> None:
    """It can be reattached by removing the ``//`` from the source host and giving that position."""
    replica = harness.replicas[0]
    harness.write(2)
    end = _binlog_end(harness.master)
    wait_until(lambda: _executed_position(replica) == end)
    env = harness.environment(FakeLease(term=7))
    source = harness.master.key
    step = Step(
        number=1,
        stage=1,
        kind=StepKind.DETACH,
        instance=replica.key,
        source=source,
        required=False,
        what="detach it",
    )
    try:
        assert await Executor(env).run([step]) == {}
    finally:
        await env.sessions.close()
    (detached,) = replica.query("SHOW REPLICA STATUS")
    assert detached["Source_Host"] == f"//{harness.master.host}"
    assert _executed_position(replica) == end


@pytest.mark.long
async def test_an_sql_thread_that_waits_for_semi_sync_replicas_is_unblocked(harness: RecoveryHarness) -> None:
    for replica in harness.replicas:
        replica.execute(
            "SET GLOBAL rpl_semi_sync_source_timeout = 1000000000",
            "SET GLOBAL rpl_semi_sync_source_enabled = 1",
        )
    harness.master.execute(*(f"INSERT INTO app.t VALUES ({row})" for row in range(1, 41)))
    _await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.errors == ()
    (new,) = harness.writable()
    assert harness.rows(new) == set(range(1, 41))
