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
from tests.support.changes.recovery_world import FakeMandate, World, follows, state_of
from tests.support.mysql.servers import Stage, wait_until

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
def world(stage: Stage) -> World:
    """Return a master and three replicas with lossless semi-sync, and a table ``app.t`` on all of them."""
    world = World(stage.topology(TopologySpec(semi_sync="lossless")))
    world.create_table()
    return world


def _binlog_end(server: MySQLServer) -> tuple[str, int]:
    (row,) = server.query("SHOW BINARY LOG STATUS")
    return str(row["File"]), int(row["Position"])


def _await_received(world: World, *servers: MySQLServer) -> None:
    end = _binlog_end(world.master)
    for server in servers or world.replicas:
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
async def test_all_replicas_apply_their_relay_logs_and_are_then_repointed(world: World) -> None:
    world.stop_appliers()
    world.write(*range(1, 21))
    _await_received(world)
    await world.look()
    world.master.kill()
    assert all(world.rows(server) == set() for server in world.replicas), "they are in relay logs only"
    outcome = await world.recover()
    world.assert_sound(outcome, rows=range(1, 21))
    assert any("cannot be detected" in line for line in world.journal.said)


async def test_the_most_advanced_replica_is_promoted_and_replicas_behind_it_are_lost(
    world: World,
) -> None:
    ahead, equal, behind = world.replicas
    world.write(1)
    _await_received(world)
    behind.execute("STOP REPLICA IO_THREAD")
    world.write(2, 3)
    _await_received(world, ahead, equal)
    await world.look()
    world.register(behind, promotion_rule="must")
    world.master.kill()
    outcome = await world.recover()
    promoted = world.assert_sound(outcome, rows=(1, 2, 3), lost=[behind])
    assert promoted in (ahead, equal)
    assert "without GTID it cannot be re-pointed" in outcome.failures[behind.key]
    assert any(f"{behind.key} is lost" in line for line in world.journal.said)
    assert world.rows(behind) == {1}
    assert state_of(behind)["receives"] is False, "it does not go on with the deposed master"

    # A resumed recovery repeats its steps, which must not apply any transaction twice.
    entries = [entry for entry in world.journal.entries if entry.kind == "plan"]
    steps = decode_steps(json.loads(entries[-1].detail)["steps"])
    env = world.environment()
    failures = await Executor(env).run([step for step in steps if step.kind is StepKind.REPOINT])
    await env.sessions.close()
    assert failures == {}
    (follower,) = {ahead, equal} - {promoted}
    assert follows(follower, promoted)
    assert world.rows(follower) == {1, 2, 3, 4711}


@pytest.mark.long
async def test_failover_is_refused_if_the_most_advanced_replica_may_not_be_promoted(world: World) -> None:
    ahead = world.replicas[0]
    world.only_receives(ahead)
    world.write(1, 2)
    await world.look()
    world.register(ahead, promotion_rule="must_not")
    world.master.kill()
    before = world.state()
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert outcome.refusal.rule == "rule 3"
    assert world.state() == before
    assert world.writable() == []


@pytest.mark.long
async def test_failover_is_refused_if_the_most_advanced_replica_cannot_apply_its_relay_log(
    world: World,
) -> None:
    stuck = world.replicas[0]
    stuck.execute(
        "SET GLOBAL super_read_only = 0",
        "SET SESSION sql_log_bin = 0",
        "INSERT INTO app.t VALUES (5)",
        "SET GLOBAL super_read_only = 1",
    )
    world.only_receives(stuck)
    world.write(5)
    _await_received(world, stuck)
    await world.look()
    world.master.kill()
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert world.writable() == []


@pytest.mark.long
async def test_an_old_master_that_returns_stays_the_master(world: World) -> None:
    """Without GTID there is no way to tell whether it has extra transactions."""
    world.write(1)
    _await_received(world)
    await world.look()
    world.master.kill()
    before = world.state()

    async def come_back() -> None:
        await asyncio.to_thread(world.master.start)

    world.journal.at(StepKind.DIAL_OLD_MASTER, JournalPhase.INTENT, come_back)
    outcome = await world.recover()
    assert not outcome.has_successor
    assert "the master is not dead" in " ".join(outcome.errors)
    assert world.state(*world.replicas) == before
    assert world.writable() == [world.master]


@pytest.mark.long
async def test_a_candidate_that_another_client_writes_to_is_not_promoted(world: World) -> None:
    """The other replicas would start at the wrong position in its binary log."""
    world.write(1)
    _await_received(world)
    await world.look()
    chosen = world.replicas[0]
    world.register(chosen, promotion_rule="must")
    world.master.kill()

    async def write() -> None:
        make_writable, set_read_only = (f"SET GLOBAL super_read_only = {value}" for value in (0, 1))
        await asyncio.to_thread(chosen.execute, make_writable, "CREATE DATABASE its_own", set_read_only)

    world.journal.at(StepKind.SEMI_SYNC_SOURCE, JournalPhase.INTENT, write)
    outcome = await world.recover()
    assert outcome.has_successor, outcome
    assert outcome.successor != chosen.key
    assert any("another client is writing to it" in line for line in world.journal.said)


@pytest.mark.long
@pytest.mark.timeout(300)
async def test_failover_does_not_wait_for_a_partly_received_transaction(
    stage: Stage,
) -> None:
    """Each relay log has only the beginning of a large transaction when the master dies."""
    slow = {"sync-relay-log": "1", "max-allowed-packet": "64M"}
    world = World(stage.topology(TopologySpec(replicas=2, options=slow)))
    world.create_table()
    world.master.execute("CREATE TABLE app.big (id INT PRIMARY KEY, content LONGBLOB)")
    world.stop_appliers()
    world.write(1)
    _await_received(world)
    await world.look()
    begins = _binlog_end(world.master)
    rows = ", ".join(f"({number}, REPEAT('x', 10000))" for number in range(3000))
    world.master.execute(f"INSERT INTO app.big VALUES {rows}")
    ends = _binlog_end(world.master)
    wait_until(lambda: all(begins < _read_position(server) for server in world.replicas))
    world.master.kill()
    assert all(begins < _read_position(server) < ends for server in world.replicas), (
        "it came too late: a faster disk?"
    )
    for server in world.replicas:
        world.seen[server.key] = await world.poll(server)
    outcome = await world.recover(patience_seconds=200)  # each applier takes a minute to stop
    world.assert_sound(outcome, rows=(1,))
    for server in world.replicas:
        assert server.query("SELECT COUNT(*) AS n FROM app.big") == [{"n": 0}]


@pytest.mark.long
async def test_a_detached_replica_keeps_its_position(world: World) -> None:
    """It can be reattached by removing the ``//`` from the source host and giving that position."""
    replica = world.replicas[0]
    world.write(2)
    end = _binlog_end(world.master)
    wait_until(lambda: _executed_position(replica) == end)
    env = world.environment(FakeMandate(term=7))
    source = world.master.key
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
    assert detached["Source_Host"] == f"//{world.master.host}"
    assert _executed_position(replica) == end


@pytest.mark.long
async def test_an_sql_thread_that_waits_for_semi_sync_replicas_is_unblocked(world: World) -> None:
    for replica in world.replicas:
        replica.execute(
            "SET GLOBAL rpl_semi_sync_source_timeout = 1000000000",
            "SET GLOBAL rpl_semi_sync_source_enabled = 1",
        )
    world.master.execute(*(f"INSERT INTO app.t VALUES ({row})" for row in range(1, 41)))
    _await_received(world)
    await world.look()
    world.master.kill()
    outcome = await world.recover()
    assert outcome.errors == ()
    (new,) = world.writable()
    assert world.rows(new) == set(range(1, 41))
