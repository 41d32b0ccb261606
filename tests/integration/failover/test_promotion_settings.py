"""The configuration settings that control promotion, on real servers."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from services.changes.failover.failover_run import DeadMasterRecovery
from services.changes.results import ChangeResult
from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalPhase
from services.planning.eligibility import PromotionPolicy
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.fakes import FakeLease, MemoryCluster
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.reusable_topology import ReusableTopology, in_parallel
from tests.support.mysql.server_state import replicates_from, state_of
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

NOT_APPLIED = PromotionPolicy(apply_promotion=False)


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(semi_sync="lossless", replicas=2))
    yield shared
    shared.stop()


@pytest.fixture
def harness(shared: ReusableTopology) -> RecoveryHarness:
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    return harness


async def recover(
    harness: RecoveryHarness, policy: PromotionPolicy | None = None, **changes: Any
) -> ChangeResult:
    """Run a recovery like ``RecoveryHarness.recover``, with these fields of the environment replaced."""
    env = replace(harness.environment(), **changes)
    failed = harness.seen[harness.master.key]
    replicas = [instance for instance in harness.seen.values() if instance.master_key == failed.key]
    try:
        work = DeadMasterRecovery(env, "c", failed.key)
        return await asyncio.wait_for(work.run(failed, replicas, policy or PromotionPolicy()), 60)
    finally:
        await env.sessions.close()


def channel(server: MySQLServer) -> dict[str, Any]:
    (row,) = server.query("SHOW REPLICA STATUS")
    return row


# A long transaction is not a stuck applier


def _write_long_transaction(harness: RecoveryHarness, rows: int) -> None:
    """Write a transaction that takes 10 ms per row to apply, and moves no position until it ends."""
    harness.stop_appliers()
    harness.master.execute(
        "SET SESSION binlog_format = STATEMENT",
        f"SET SESSION cte_max_recursion_depth = {rows}",
        "INSERT INTO app.t WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n "
        f"WHERE i < {rows}) SELECT i + SLEEP(0.01) FROM n",
    )


async def test_a_long_transaction_counts_as_applier_progress(harness: RecoveryHarness) -> None:
    _write_long_transaction(harness, rows=250)
    harness.timing = replace(harness.timing, no_progress=1.0)
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover()
    assert not any("next candidate" in line for line in harness.journal.messages)
    harness.assert_sound(outcome, rows=range(1, 251), stopped=harness.replicas)


async def test_failover_is_refused_if_all_appliers_wait_for_a_lock(harness: RecoveryHarness) -> None:
    harness.write(1)
    wait_until(lambda: all(harness.rows(server) == {1} for server in harness.replicas))
    held = []
    for server in harness.replicas:
        session = connect(server, harness.topology.accounts.application)
        held.append(session)
        with session.cursor() as cursor:
            cursor.execute("BEGIN")
            cursor.execute("SELECT * FROM app.t WHERE id = 1 FOR SHARE")
    harness.master.execute("UPDATE app.t SET id = 2 WHERE id = 1")
    harness.timing = replace(harness.timing, no_progress=0.5)
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()
    try:
        outcome = await harness.recover()
    finally:
        for session in held:
            session.close()
    assert outcome.refusal is not None
    assert any("its SQL thread made no progress for 0.5 s" in line for line in harness.journal.messages)
    assert harness.state() == before


# FailMasterPromotionIfSQLThreadNotUpToDate


async def test_the_promotion_fails_if_the_applier_does_not_catch_up_in_time(harness: RecoveryHarness) -> None:
    """The applier makes steady progress, so without the setting the recovery would wait for it."""
    _write_long_transaction(harness, rows=250)
    harness.timing = replace(harness.timing, drain_within=0.5)
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert "FailMasterPromotionIfSQLThreadNotUpToDate" in outcome.refusal.reason
    wait_until(lambda: harness.state() == before, describe="everything is rolled back")


# ApplyMySQLPromotionAfterMasterFailover


async def test_an_unapplied_promotion_leaves_the_successor_read_only(harness: RecoveryHarness) -> None:
    harness.stop_appliers()
    harness.write(1, 2)
    await harness.poll_all()
    harness.master.kill()
    outcome = await recover(harness, NOT_APPLIED)
    assert outcome.has_successor
    assert (outcome.opened, outcome.verified) == (False, True)
    promoted = harness.server(outcome.successor)
    assert harness.writable() == []
    assert promoted.variable("super_read_only") == "1"
    assert channel(promoted)["Source_Port"] == harness.master.port, "it keeps its channel"
    assert channel(promoted)["Replica_IO_Running"] == "No"
    assert harness.rows(promoted) == {1, 2}, "the relay log was applied"
    (other,) = (server for server in harness.replicas if server is not promoted)
    other.execute("START REPLICA SQL_THREAD")
    assert replicates_from(other, promoted)
    assert harness.deposed == [(harness.master.key, promoted.key)], "the old master is deposed"
    assert any("ApplyMySQLPromotionAfterMasterFailover is false" in line for line in harness.journal.messages)
    promoted.execute("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0")
    promoted.execute("INSERT INTO app.t VALUES (3)")
    wait_until(lambda: harness.rows(other) == {1, 2, 3}, describe="a hook can finish the promotion")


class _LeaderDiedError(Exception):
    """Simulates the leader's death, as far as the servers can tell."""


@pytest.mark.parametrize("deposed", [False, True])
async def test_an_interrupted_unapplied_promotion_completes_only_if_the_master_was_deposed(
    harness: RecoveryHarness, deposed: bool
) -> None:
    """The leader dies while it deposes the master, and the journal has only the intent.

    If the master was not deposed, everything is rolled back. Otherwise the other replicas are re-pointed.
    """
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()

    async def die(failed: InstanceKey, promoted: InstanceKey) -> None:
        if deposed:
            harness.deposed.append((failed, promoted))
        raise _LeaderDiedError

    with pytest.raises(_LeaderDiedError):
        await recover(harness, NOT_APPLIED, cluster=SimpleNamespace(depose=die))
    outcome = await _resume_in_later_term(harness)
    assert outcome.has_successor is deposed
    if deposed:
        assert not outcome.opened
        promoted = harness.server(outcome.successor)
        assert [
            replicates_from(server, promoted) for server in harness.replicas if server is not promoted
        ] == [True]
    else:
        assert harness.state() == before
    assert harness.writable() == []


async def _resume_in_later_term(harness: RecoveryHarness) -> ChangeResult:
    env = replace(
        harness.environment(FakeLease(term=8)), cluster=MemoryCluster(harness.deposed, knows_master=True)
    )
    try:
        work = DeadMasterRecovery(env, "c", harness.master.key)
        return await asyncio.wait_for(work.resume(list(harness.journal.entries)), 60)
    finally:
        await env.sessions.close()


async def test_a_promoted_server_that_keeps_its_source_is_detached_if_configured(
    harness: RecoveryHarness,
) -> None:
    await harness.poll_all()
    harness.master.kill()
    outcome = await recover(harness, replace(NOT_APPLIED, detach_promoted=True))
    promoted = harness.server(outcome.successor)
    assert channel(promoted)["Source_Host"] == f"//{harness.master.host}"
    assert channel(promoted)["Source_Port"] == harness.master.port
    assert channel(promoted)["Replica_SQL_Running"] == "Yes"


# DetachLostReplicasAfterMasterFailover


async def test_a_reachable_lost_replica_is_detached(harness: RecoveryHarness) -> None:
    """The replica is lost because its semi-sync plugin is gone when it is to be re-pointed."""
    promoted, lost = harness.replicas
    await harness.poll_all()
    harness.register(promoted, promotion_rule="prefer")
    harness.master.kill()

    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.INTENT, partial(_uninstall_semi_sync, lost))
    outcome = await recover(harness, detach_lost=True)
    assert outcome.successor == promoted.key
    assert set(outcome.failures) == {lost.key}
    detached = channel(lost)
    assert (detached["Source_Host"], detached["Auto_Position"]) == (f"//{harness.master.host}", 1)
    assert detached["Replica_SQL_Running"] == "Yes"
    assert f"{lost.key} is lost and is detached" in harness.journal.messages
    harness.master.start()
    wait_until(lambda: int(channel(lost)["Last_IO_Errno"]) == 2005, describe="it looks for a host //…")
    assert state_of(lost)["source"] == (f"//{harness.master.host}", harness.master.port, 1)


async def _uninstall_semi_sync(server: MySQLServer) -> None:
    await asyncio.to_thread(
        server.execute,
        "SET GLOBAL super_read_only = 0",
        "UNINSTALL PLUGIN rpl_semi_sync_replica",
        "SET GLOBAL super_read_only = 1",
    )


async def test_a_lost_replica_that_uses_a_master_alias_is_detached_also_by_a_later_term(
    harness: RecoveryHarness,
) -> None:
    chosen, lost = harness.replicas
    _set_source_host(lost, "localhost")
    wait_until(lambda: replicates_from(lost, harness.master))
    await harness.poll_all()
    harness.register(harness.master, also_known_as=(InstanceKey("localhost", harness.master.port),))
    harness.register(lost, master_key=harness.master.key)  # as the inventory resolves it
    harness.register(chosen, promotion_rule="prefer")
    harness.master.kill()
    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.INTENT, partial(_uninstall_semi_sync, lost))

    async def run(lease: FakeLease, *, resumed: bool) -> None:
        env = replace(harness.environment(lease), detach_lost=True)
        work = DeadMasterRecovery(env, "c", harness.master.key)
        failed, *replicas = (harness.seen[server.key] for server in harness.topology.servers)
        entries = list(harness.journal.entries)
        running = work.resume(entries) if resumed else work.run(failed, replicas, PromotionPolicy())
        try:
            outcome = await asyncio.wait_for(running, 60)
        finally:
            await env.sessions.close()
        assert (outcome.successor, set(outcome.failures)) == (chosen.key, {lost.key}), outcome

    await run(FakeLease(term=7), resumed=False)
    assert channel(lost)["Source_Host"] == "//localhost"
    _set_source_host(lost, "localhost")
    await run(FakeLease(term=8), resumed=True)
    assert channel(lost)["Source_Host"] == "//localhost", "the journal has the master's aliases"


def _set_source_host(server: MySQLServer, host: str) -> None:
    server.execute("STOP REPLICA", f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}'", "START REPLICA")


async def test_an_unreachable_lost_replica_is_reported_as_not_detached(harness: RecoveryHarness) -> None:
    promoted, lost = harness.replicas
    await harness.poll_all()
    harness.register(promoted, promotion_rule="prefer")
    harness.seen[harness.master.key] = replace(
        harness.seen[harness.master.key], semi_sync_master_enabled=False
    )
    harness.master.kill()
    lost.kill()
    outcome = await recover(harness, detach_lost=True)
    assert set(outcome.failures) == {lost.key}
    assert any(f"{lost.key} is lost and could not be detached: " in line for line in harness.journal.messages)
    assert not any("is detached" in line for line in harness.journal.messages)
    in_parallel(lambda server: server.start(), [lost])
    assert channel(lost)["Source_Host"] == harness.master.host
