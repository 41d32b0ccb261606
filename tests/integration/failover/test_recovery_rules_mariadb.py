"""The rules of recovery (docs/recovery.md) on real MariaDB servers, grouped by rule.

MariaDB discards the relay log at every CHANGE MASTER, and at any START while both threads are stopped. It has
GTID states and positions instead of GTID sets, and it has no ``super_read_only``. Scenarios that are the same
on MySQL are in ``test_recovery_rules_both.py``.
"""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pymysql
import pytest

from api.cli.analyze import analyze_text
from api.wire.analyses import analysis_to_wire
from api.wire.instances import instance_to_wire
from services.analysis import AnalysisPolicy
from services.changes.executor import Executor
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.records.recoveries import JournalPhase
from services.mysql.dialect import modern_columns
from services.mysql.session import FencedSession, MandateOverError, NewerTermError
from services.planning.eligibility import PromotionPolicy
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.sandbox.server import MySQLServer
from tests.conftest import MakeTopology
from tests.support.changes.recovery_rules import await_received, comes_back
from tests.support.changes.recovery_world import FakeMandate, World, follows, login_of, state_of
from tests.support.mysql.servers import connect, general_log, start_general_log, wait_until


@pytest.fixture
def world(make_mariadb_topology: MakeTopology) -> World:
    """Return a master and three replicas with lossless semi-sync, and a table ``app.t`` on all of them."""
    world = World(make_mariadb_topology())
    world.create_table()
    return world


def _channel(server: MySQLServer) -> dict[str, Any]:
    return modern_columns(server.query("SHOW REPLICA STATUS")[0])


def _await_executed(world: World, *servers: MySQLServer) -> None:
    state = world.master.variable("gtid_binlog_pos")
    for server in servers or world.replicas:
        wait_until(lambda server=server: server.variable("gtid_slave_pos") == state)


def _insert_conflicting_row(server: MySQLServer, row: int) -> None:
    """Insert a local row that will cause a duplicate key error in the applier."""
    server.execute("SET SESSION sql_log_bin = 0", f"INSERT INTO app.t VALUES ({row})")


_DISABLE_SEMI_SYNC = "SET GLOBAL rpl_semi_sync_master_enabled = 0"


# Relay logs are applied first (rule 1)


async def test_failover_is_refused_if_the_only_copy_is_on_a_replica_with_both_threads_stopped(
    world: World,
) -> None:
    """The replica is not started, because any START would discard the transactions that only it received."""
    stopped_replica, *others = world.replicas
    world.only_receives(stopped_replica)
    world.stop_appliers(stopped_replica)
    world.write(1, 2)
    await_received(world, stopped_replica)
    stopped_replica.execute("STOP REPLICA")
    await world.look()
    world.master.kill()
    held, before = _channel(stopped_replica)["Gtid_IO_Pos"], world.state()
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert "starting one would discard its relay log" in outcome.refusal.reason
    assert world.state() == before, "no replica is promoted or started"
    assert _channel(stopped_replica)["Gtid_IO_Pos"] == held
    assert world.writable() == []
    assert all(world.rows(server) == set() for server in others)


@pytest.mark.long
async def test_a_fully_stopped_replica_without_unique_transactions_is_repointed(
    world: World,
) -> None:
    stopped_replica, *_ = world.replicas
    world.stop_appliers(stopped_replica)
    world.write(1, 2)
    await_received(world)
    stopped_replica.execute("STOP REPLICA")
    await world.look()
    world.register(stopped_replica, promotion_rule="must")
    world.master.kill()
    outcome = await world.recover()
    assert outcome.successor != stopped_replica.key
    world.assert_sound(outcome, rows=(1, 2), stopped=[stopped_replica])


@pytest.mark.long
async def test_a_candidate_with_a_failed_applier_is_replaced_by_an_equally_complete_one(
    world: World,
) -> None:
    stuck = world.replicas[0]
    _insert_conflicting_row(stuck, 5)
    world.write(5, 6)
    await_received(world)
    await world.look()
    world.register(stuck, promotion_rule="must")
    world.master.kill()
    outcome = await world.recover()
    assert outcome.has_successor, outcome
    promoted = world.server(outcome.successor)
    assert promoted is not stuck
    assert world.rows(promoted) == {5, 6}
    assert world.writable() == [promoted]


@pytest.mark.long
async def test_failover_is_refused_if_the_only_copy_of_a_transaction_cannot_be_applied(world: World) -> None:
    """The replica is not restarted either, because that would discard the only copy."""
    stuck, *others = world.replicas
    _insert_conflicting_row(stuck, 5)
    world.only_receives(stuck)
    world.write(5)
    await_received(world, stuck)
    wait_until(lambda: _channel(stuck)["Replica_SQL_Running"] == "No")
    await world.look()
    world.master.kill()
    held, before = _channel(stuck)["Gtid_IO_Pos"], world.state(*others)
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert world.state(*others) == before
    assert _channel(stuck)["Gtid_IO_Pos"] == held
    assert _channel(stuck)["Replica_IO_Running"] != "No", "with both threads stopped, a start would lose it"
    assert world.writable() == []


async def test_repointing_does_not_discard_a_relay_log_that_is_ahead_of_the_new_source(
    world: World,
) -> None:
    """No plan contains such a step, but the step also refuses, in case of a bug or manual interference."""
    source, holder, _ = world.replicas
    world.only_receives(holder)
    _insert_conflicting_row(holder, 1)
    world.write(1)
    await_received(world, holder)
    world.master.kill()
    step = Step(
        number=1, stage=1, kind=StepKind.REPOINT, instance=holder.key, source=source.key, required=False
    )
    env = world.environment()
    failures = await Executor(env).run([step])
    await env.sessions.close()
    assert "its relay log has transactions that" in failures[holder.key]
    assert state_of(holder)["source"][:2] == (world.master.host, world.master.port)  # type: ignore[index]


async def test_failover_is_refused_if_a_replica_restart_discarded_the_only_copy(world: World) -> None:
    """A restarted replica starts both threads, and so begins with an empty relay log."""
    ahead, *_ = world.replicas
    world.only_receives(ahead)
    world.stop_appliers(ahead)
    world.write(1, 2)
    await_received(world, ahead)
    await world.look()
    world.master.kill()
    ahead.restart()
    others = world.replicas[1:]
    before = world.state(*others)
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert f"{ahead.key} discarded its relay log" in outcome.refusal.reason
    assert world.state(*others) == before
    assert world.writable() == []


# The new master gets the most complete data (rule 2)


@pytest.mark.long
async def test_a_replica_with_errant_transactions_is_not_preferred(world: World) -> None:
    errant = min(world.replicas, key=lambda server: server.key)  # it would win a tie
    errant.execute("SET SESSION gtid_domain_id = 7", "CREATE DATABASE its_own")
    world.write(1)
    _await_executed(world)
    await world.look()
    world.master.kill()
    outcome = await world.recover()
    assert outcome.successor != errant.key
    assert any(f"candidate {errant.key}" in line and "errant" in line for line in world.journal.said)
    world.assert_sound(outcome, rows=(1,))


async def test_failover_is_refused_if_the_replicas_have_another_history_than_the_master(world: World) -> None:
    """The master's binary log was reset while it had replicas, so its sequence numbers start again."""
    world.write(1, 2, 3)
    _await_executed(world)
    world.master.execute(_DISABLE_SEMI_SYNC, "RESET MASTER", "INSERT INTO app.t VALUES (4)")
    for server in world.replicas:
        server.execute("STOP REPLICA", "START REPLICA")
        wait_until(lambda server=server: _channel(server)["Last_IO_Errno"] == 1236)
    await world.look()
    world.master.kill()
    before = world.state()
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert outcome.refusal.rule == "rule 10"
    assert "it may have a different history" in outcome.refusal.reason
    assert world.state() == before


@pytest.mark.long
async def test_a_replica_without_log_slave_updates_is_repointed_instead_of_promoted(world: World) -> None:
    silent = min(world.replicas, key=lambda server: server.key)
    silent.options["log-slave-updates"] = "OFF"
    silent.restart()
    wait_until(lambda: follows(silent, world.master))
    world.write(1)
    _await_executed(world)
    await world.look()
    world.register(silent, promotion_rule="must")
    world.master.kill()
    outcome = await world.recover()
    assert outcome.successor != silent.key
    world.assert_sound(outcome, rows=(1,))


@pytest.mark.long
async def test_a_replica_restored_from_a_backup_can_be_promoted(world: World) -> None:
    """Its binary log lacks the earlier transactions. Only its position places it in the master's history."""
    world.write(1, 2)
    _await_executed(world)
    restored = min(world.replicas, key=lambda server: server.key)
    restored.execute("STOP REPLICA")
    position = restored.variable("gtid_slave_pos")
    restored.execute("RESET MASTER", f"SET GLOBAL gtid_slave_pos = '{position}'", "START REPLICA")
    wait_until(lambda: follows(restored, world.master))
    world.write(3)
    _await_executed(world)
    await world.look()
    world.master.kill()
    outcome = await world.recover(PromotionPolicy(designated=restored.key))
    assert outcome.successor == restored.key
    world.assert_sound(outcome, rows=(1, 2, 3))


# Unreachable replicas (rule 3)


@pytest.mark.long
async def test_without_lossless_semi_sync_an_unreachable_replica_is_reported_as_lost(world: World) -> None:
    world.master.execute("SET GLOBAL rpl_semi_sync_master_timeout = 1000")
    gone = world.replicas[1]
    world.write(1)
    await_received(world)
    await world.look()
    world.master.kill()
    gone.kill()
    outcome = await world.recover()
    world.assert_sound(outcome, lost=[gone])
    assert any(str(gone.key) in line and "is lost" in line for line in world.journal.said)


# Terms and the fences (rule 6)


async def test_the_server_side_guard_stops_statements_that_are_late_or_lack_the_lock(
    world: World,
) -> None:
    """MariaDB's DO ignores errors, so the guard uses a different statement there."""
    server, login = world.replicas[0], login_of(world.topology)
    mandate = FakeMandate()
    session = await FencedSession.open(server.key, login, mandate)
    change = "SET GLOBAL slave_net_timeout = 77"
    await session.act(change, step="1")
    assert server.variable("slave_net_timeout") == "77"
    await session.read(f"DO RELEASE_LOCK('orchestray:{mandate.setup}')")
    with pytest.raises(MandateOverError, match="guard"):
        await session.act("SET GLOBAL slave_net_timeout = 78", step="2")
    await session.close()

    session = await FencedSession.open(server.key, login, mandate)
    late = "2000-01-01 00:00:00.000000"
    with pytest.raises(MandateOverError, match="guard"):
        await session._guarded("SET GLOBAL slave_net_timeout = 79", late, "3", 1.0)
    mandate.seconds = 0.0
    with pytest.raises(MandateOverError):
        await session.set_writable(step="4")
    await session.close()
    assert server.variable("slave_net_timeout") == "77"
    assert server.variable("read_only") == "1"


@pytest.mark.long
async def test_a_newer_term_kills_the_session_of_an_older_term_but_not_vice_versa(
    world: World,
) -> None:
    server, login = world.replicas[0], login_of(world.topology)
    older = await FencedSession.open(server.key, login, FakeMandate(term=7))
    newer = await FencedSession.open(server.key, login, FakeMandate(term=8))
    with pytest.raises(Exception, match=r"closed|gone|Lost|Connection"):
        await older.act("SET GLOBAL slave_net_timeout = 78", step="1")
    with pytest.raises(NewerTermError):
        await FencedSession.open(server.key, login, FakeMandate(term=7))
    await newer.set_writable(step="2")
    assert server.variable("read_only") == "0"
    await newer.close()
    await older.close()


# The old master is fenced before it is read (rule 8)


async def test_the_old_master_is_set_read_only_and_accounts_that_bypass_it_are_reported(
    world: World,
) -> None:
    user, application = world.topology.accounts.orchestray.user, world.topology.accounts.application
    world.master.execute(
        "CREATE USER almighty@'%' IDENTIFIED BY 'x'",
        "GRANT READ_ONLY ADMIN ON *.* TO almighty@'%'",
        f"GRANT SELECT ON mysql.* TO '{user}'@'%'",
    )
    world.write(1)
    await_received(world)
    await world.look()
    world.master.kill()
    client: list[Any] = []

    async def come_back() -> None:
        await asyncio.to_thread(world.master.start)
        await asyncio.to_thread(start_general_log, world.master)
        client.append(await asyncio.to_thread(connect, world.master, application))

    world.journal.at(StepKind.DIAL_OLD_MASTER, JournalPhase.INTENT, come_back)
    outcome = await world.recover()
    promoted = world.assert_sound(outcome, rows=(1,))
    assert promoted is not world.master
    assert world.master.variable("read_only") == "1"
    texts = [entry.text for entry in general_log(world.master)]
    set_read_only_at = next(place for place, text in enumerate(texts) if "SET GLOBAL read_only = 1" in text)
    gtid_read_at = next(place for place, text in enumerate(texts) if "gtid_binlog_state" in text)
    assert set_read_only_at < gtid_read_at
    with pytest.raises(pymysql.MySQLError):
        client[0].cursor().execute("SELECT 1")
    client[0].close()
    (finding,) = (line for line in world.journal.said if "can write despite read_only" in line)
    assert "'almighty'@'%'" in finding
    assert user not in finding


@pytest.mark.long
async def test_the_grant_needed_to_list_accounts_that_bypass_read_only_is_reported(world: World) -> None:
    await world.look()
    world.master.kill()
    comes_back(world)
    outcome = await world.recover()
    assert outcome.has_successor, outcome
    assert any("grant SELECT ON mysql.*" in line for line in world.journal.said)


# GTID states, and what the API shows


@pytest.mark.long
async def test_api_fields_of_mariadb_servers_match_those_of_orchestrator(world: World) -> None:
    await world.look()
    master, replica = (instance_to_wire(world.seen[s.key]) for s in (world.master, world.replicas[0]))
    assert (replica["FlavorName"], replica["UsingMariaDBGTID"], replica["UsingOracleGTID"]) == (
        "MariaDB",
        True,
        False,
    )
    for instance in (master, replica):
        assert (
            instance["GTIDMode"],
            instance["ExecutedGtidSet"],
            instance["GtidPurged"],
            instance["ServerUUID"],
        ) == ("",) * 4
        assert (instance["SupportsOracleGTID"], instance["GtidErrant"]) == (False, "")
    assert (replica["MasterUUID"], replica["SemiSyncReplicaStatus"]) == ("No", True)
    assert (master["SemiSyncMasterStatus"], master["SemiSyncMasterWaitForReplicaCount"]) == (True, 0)

    dead = {**master, "IsLastCheckValid": False, "LastCheckOutcome": "refused"}
    connecting = {
        "ReplicationIOThreadState": 2,
        "ReplicationIOThreadRuning": False,
        "LastIOError": "error reconnecting to master 'repl@127.0.0.1:1' - retry-time: 1",
        "IsLastCheckValid": True,
    }
    replicas = [{**instance_to_wire(world.seen[s.key]), **connecting} for s in world.replicas]
    (finding,) = analyze_text(json.dumps([dead, *replicas]).encode(), AnalysisPolicy())
    assert finding.analysis == "DeadMaster"
    assert analysis_to_wire(finding)["MariaDBGTIDImmediateTopology"] is True
    assert analysis_to_wire(finding)["OracleGTIDImmediateTopology"] is False


async def test_polled_gtid_states_match_the_masters_binlog_state(world: World) -> None:
    world.write(1, 2, 3)
    _await_executed(world)
    await_received(world)  # the received position may be updated just after the applier has finished
    await world.look()
    state = MariadbGtidSet.parse(world.master.variable("gtid_binlog_state"))
    assert MariadbGtidSet.parse(world.seen[world.master.key].executed) == state
    for server in world.replicas:
        seen = world.seen[server.key]
        assert MariadbGtidSet.parse(seen.executed) == state
        assert MariadbGtidSet.parse(seen.gtid_io_pos) == state
        assert (seen.using_mariadb_gtid, seen.using_oracle_gtid) == (True, False)
        assert (seen.executed_gtid_set, seen.gtid_mode, seen.server_uuid) == ("", "", "")
        assert seen.master_server_id == world.master.port


@pytest.mark.long
async def test_a_replica_is_detached_only_if_its_relay_log_is_applied(world: World) -> None:
    replica, unapplied, _ = world.replicas
    unapplied.execute("STOP SLAVE SQL_THREAD")
    world.write(3)
    await_received(world)
    _await_executed(world, replica)
    env = world.environment(FakeMandate(term=7))

    def step(server: MySQLServer) -> Step:
        source = world.master.key
        return Step(
            number=server.port,
            stage=1,
            kind=StepKind.DETACH,
            instance=server.key,
            source=source,
            required=False,
            what="detach it",
        )

    try:
        failures = await Executor(env).run([step(replica), step(unapplied)])
    finally:
        await env.sessions.close()
    assert {key: "unapplied relay log" in why for key, why in failures.items()} == {unapplied.key: True}
    assert (_channel(unapplied)["Source_Host"], _channel(replica)["Source_Host"]) == (
        world.master.host,
        f"//{world.master.host}",
    )
    world.write(2)
    attached = f"CHANGE MASTER TO MASTER_HOST = '{world.master.host}', MASTER_PORT = {world.master.port}"
    replica.execute("STOP SLAVE", attached, "START SLAVE")
    _await_executed(world, replica)
    assert _channel(replica)["Using_Gtid"] == "Slave_Pos"
