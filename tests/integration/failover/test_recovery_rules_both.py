"""The rules of recovery (docs/recovery.md) whose scenario is the same on MySQL and MariaDB.

The other scenarios are in ``test_recovery_rules.py`` and ``test_recovery_rules_mariadb.py``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from services.changes.step_errors import RecoveryInterruptedError
from services.model.records.recoveries import JournalPhase
from services.mysql.session import FencedSession, MandateOverError
from services.planning.eligibility import PromotionPolicy
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.recovery_rules import await_received, comes_back, is_mariadb
from tests.support.changes.recovery_world import FakeMandate, Shared, World, has_all, login_of, state_of
from tests.support.mysql.servers import connect, wait_until

_LONG_ON_MARIADB = pytest.mark.parametrize(
    "world", ["mysql", pytest.param("mariadb", marks=pytest.mark.long)], indirect=True
)


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[Shared]:
    shared = Shared(mysqld, TopologySpec(semi_sync="lossless"))
    yield shared
    shared.stop()


@pytest.fixture(params=["mysql", "mariadb"])
def world(request: pytest.FixtureRequest) -> World:
    """Return a master and three lossless semi-sync replicas with ``app.t``. MySQL servers are reused."""
    if request.param == "mysql":
        world = World(request.getfixturevalue("shared").topology())
    else:
        world = World(request.getfixturevalue("make_mariadb_topology")())
    world.create_table()
    return world


def _master_returns_with_row(world: World, row: int) -> None:
    """Make the old master restart during the recovery and commit a transaction that no replica has."""
    alone = world.master.flavour.to_dialect("SET GLOBAL rpl_semi_sync_source_enabled = 0")
    comes_back(world, alone, f"INSERT INTO app.t VALUES ({row})")


# Relay logs are applied first (rule 1)


async def test_transactions_only_in_relay_logs_are_applied_before_the_promotion(world: World) -> None:
    """On MariaDB, every relay log would be lost if the receivers were stopped first."""
    world.stop_appliers()
    world.write(*range(1, 21))
    await world.look()
    world.master.kill()
    assert all(world.rows(server) == set() for server in world.replicas), "they are in relay logs only"
    outcome = await world.recover()
    world.assert_sound(outcome, rows=range(1, 21), stopped=world.replicas)


# The new master gets the most complete data (rule 2)


async def test_the_candidate_first_catches_up_from_a_replica_that_may_not_be_promoted(
    world: World,
) -> None:
    ahead = world.replicas[0]
    world.only_receives(ahead)
    world.lag_until_drained(ahead)
    world.write(1, 2, 3)
    await world.look()
    world.register(ahead, promotion_rule="must_not")
    world.master.kill()
    outcome = await world.recover()
    assert outcome.successor != ahead.key
    assert StepKind.COVER.value in world.journal.kinds()
    world.assert_sound(outcome, rows=(1, 2, 3))


@_LONG_ON_MARIADB
async def test_the_most_advanced_replica_is_promoted(world: World) -> None:
    ahead = world.replicas[2]
    world.only_receives(ahead)
    world.write(1, 2, 3)
    await world.look()
    world.master.kill()
    outcome = await world.recover()
    assert outcome.successor == ahead.key
    assert StepKind.COVER.value not in world.journal.kinds()
    world.assert_sound(outcome, rows=(1, 2, 3))


# Unreachable replicas (rule 3)


@pytest.mark.parametrize("how", ["hangs", "is down"])
async def test_failover_is_refused_if_a_semi_sync_replica_is_unreachable(world: World, how: str) -> None:
    gone = world.replicas[1]
    world.write(1)
    await world.look()
    world.master.kill()
    others = [server for server in world.replicas if server is not gone]
    before = world.state(*others)
    if how == "hangs":
        gone.pause()
    else:
        gone.kill()
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert outcome.refusal.rule == "rule 3"
    assert str(gone.key) in outcome.refusal.reason
    assert outcome.refusal.loss
    assert world.state(*others) == before, "an abort undoes everything"
    assert all(state_of(server)["receives"] for server in others)
    assert world.deposed == []


# Terms (rule 6)


@_LONG_ON_MARIADB
async def test_a_newer_term_cancels_the_recovery_before_the_candidate_is_writable(world: World) -> None:
    await world.look()
    world.master.kill()
    newer = FakeMandate(term=8)
    taken: list[FencedSession] = []

    async def take_over() -> None:
        for server in world.replicas:
            taken.append(await FencedSession.open(server.key, login_of(world.topology), newer))

    world.journal.at(StepKind.OPEN, JournalPhase.INTENT, take_over)
    with pytest.raises((MandateOverError, RecoveryInterruptedError), match=r"whether|newer|guard"):
        await world.recover()
    assert world.writable() == []
    assert world.deposed == []
    for session in taken:
        await session.close()
    outcome = await world.resume(FakeMandate(term=8))
    assert not outcome.has_successor
    assert world.writable() == []


# Rolling back (rule 9)


async def test_an_aborted_recovery_rolls_back_all_its_changes(world: World) -> None:
    """The catch-up from another replica, the appliers' states and the semi-sync settings are all restored."""
    ahead, chosen, other = world.replicas
    chosen.execute(chosen.flavour.to_dialect("SET GLOBAL rpl_semi_sync_source_timeout = 77777"))
    if not is_mariadb(world):  # MariaDB has no wait count
        chosen.execute("SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 3")
    world.only_receives(ahead)
    world.lag_until_drained(ahead)
    world.stop_appliers(other)
    world.write(1, 2)
    await world.look()
    world.register(ahead, promotion_rule="must_not")
    world.register(other, promotion_rule="must_not")
    world.master.kill()
    before = world.state()

    _master_returns_with_row(world, 9)
    outcome = await world.recover()
    assert not outcome.has_successor
    assert StepKind.COVER.value in world.journal.kinds()
    assert StepKind.SEMI_SYNC_SOURCE.value in world.journal.kinds()
    assert "has 1 extra transaction" in " ".join(outcome.errors)
    assert world.state(*world.replicas) == before
    assert world.writable() == [world.master]


# Forced failovers (rule 10)


async def test_a_forced_failover_accepts_the_loss_that_the_refusal_reported(world: World) -> None:
    ahead = world.replicas[0]
    world.write(1)
    await_received(world)
    world.only_receives(ahead)
    world.write(2)
    await world.look()
    world.master.kill()
    ahead.kill()
    refused = await world.recover()
    assert refused.refusal is not None
    assert "at least 1 transaction" in refused.refusal.loss
    outcome = await world.recover(PromotionPolicy(forced=True))
    world.assert_sound(outcome, rows=(1,), lost=(ahead,))


# Semi-sync on the new master (rule 11)


async def test_semi_sync_is_enabled_before_the_new_master_is_writable(world: World) -> None:
    await world.look()
    world.master.kill()
    seen: list[dict[str, object]] = []

    async def record_candidate_state() -> None:
        plan = next(entry for entry in reversed(world.journal.entries) if entry.kind == "plan")
        seen.append(state_of(world.server(plan.instance)))

    world.journal.at(StepKind.OPEN, JournalPhase.INTENT, record_candidate_state)
    outcome = await world.recover()
    (state,) = seen
    named = world.master.flavour.to_dialect
    assert state["read_only"] == "1"
    assert state[named("rpl_semi_sync_source_enabled")] == "ON"
    assert state[named("rpl_semi_sync_source_wait_point")] == "AFTER_SYNC"
    timeout_ms = world.seen[world.master.key].semi_sync_master_timeout_ms
    assert state[named("rpl_semi_sync_source_timeout")] == str(timeout_ms)
    if is_mariadb(world):
        assert timeout_ms == 2**64 - 1
    else:
        assert state["rpl_semi_sync_source_wait_for_replica_count"] == "1"
    promoted = world.assert_sound(outcome)
    wait_until(lambda: promoted.status(named("Rpl_semi_sync_source_clients")) == "2")
    assert promoted.status(named("Rpl_semi_sync_source_status")) == "ON"


# The old master is rechecked (rule 12)


@_LONG_ON_MARIADB
async def test_an_old_master_that_returns_with_extra_transactions_stays_the_master(world: World) -> None:
    world.write(1)
    await world.look()
    world.master.kill()
    before = world.state()

    _master_returns_with_row(world, 2)
    outcome = await world.recover()
    assert not outcome.has_successor
    assert "the master is not dead" in " ".join(outcome.errors)
    assert world.state(*world.replicas) == before
    assert world.writable() == [world.master]
    assert world.deposed == []
    wait_until(lambda: all(world.rows(server) == {1, 2} for server in world.replicas), 15)
    if not is_mariadb(world):
        executed = world.master.variable("gtid_executed")
        wait_until(lambda: all(has_all(server, executed) for server in world.replicas), 15)


async def test_an_old_master_with_a_commit_waiting_for_semi_sync_stays_the_master(
    world: World,
) -> None:
    """The IO threads are stopped, so its first commit hangs and holds the lock that fencing needs."""
    await world.look()
    world.master.kill()
    before = world.state()
    hanging: list[asyncio.Task[None]] = []

    async def come_back_and_hang() -> None:
        await asyncio.to_thread(world.master.start)
        hanging.append(asyncio.ensure_future(asyncio.to_thread(_insert_ignoring_errors, world, 3)))
        await asyncio.to_thread(wait_until, lambda: _waits_for_acknowledgement(world.master))

    world.journal.at(StepKind.DIAL_OLD_MASTER, JournalPhase.INTENT, come_back_and_hang)
    outcome = await world.recover()
    await asyncio.wait_for(hanging[0], 10)
    assert not outcome.has_successor, "the hung commit is in its binary log, so it is ahead of the candidate"
    if not is_mariadb(world):
        assert "it is reachable again and has 1 extra transaction" in " ".join(outcome.errors)
    assert world.state(*world.replicas) == before
    assert world.writable() == [world.master]
    wait_until(lambda: all(3 in world.rows(server) for server in world.topology.servers), 15)


def _insert_ignoring_errors(world: World, row: int) -> None:
    account = world.topology.accounts.application
    try:
        with connect(world.master, account) as session, session.cursor() as cursor:
            cursor.execute(f"INSERT INTO app.t VALUES ({row})")
    except Exception:  # the connection is killed
        return


def _waits_for_acknowledgement(server: MySQLServer) -> bool:
    return any("semi-sync ACK" in str(row["State"]) for row in server.query("SHOW PROCESSLIST"))
