"""The rules of recovery (docs/concepts/failover.md) whose scenario is the same on MySQL and MariaDB.

The other scenarios are in ``test_recovery_rules.py`` and ``test_recovery_rules_mariadb.py``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from services.changes.step_errors import RecoveryInterruptedError
from services.model.records.recoveries import JournalPhase
from services.mysql.session import FencedSession, LeaseEndedError
from services.planning.eligibility import PromotionPolicy
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.changes.recovery_rules import await_received, is_mariadb, restart_master_during_recovery
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import has_executed, state_of
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

_LONG_ON_MARIADB = pytest.mark.parametrize(
    "harness", ["mysql", pytest.param("mariadb", marks=pytest.mark.long)], indirect=True
)


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(semi_sync="lossless"))
    yield shared
    shared.stop()


@pytest.fixture(params=["mysql", "mariadb"])
def harness(request: pytest.FixtureRequest) -> RecoveryHarness:
    """Return a master and three lossless semi-sync replicas with ``app.t``. MySQL servers are reused."""
    if request.param == "mysql":
        harness = RecoveryHarness(request.getfixturevalue("shared").topology())
    else:
        harness = RecoveryHarness(request.getfixturevalue("make_mariadb_topology")())
    harness.create_table()
    return harness


def _master_returns_with_row(harness: RecoveryHarness, row: int) -> None:
    """Make the old master restart during the recovery and commit a transaction that no replica has."""
    alone = harness.master.flavour.to_dialect("SET GLOBAL rpl_semi_sync_source_enabled = 0")
    restart_master_during_recovery(harness, alone, f"INSERT INTO app.t VALUES ({row})")


# Relay logs are applied first (rule 1)


@pytest.mark.essential
async def test_transactions_only_in_relay_logs_are_applied_before_the_promotion(
    harness: RecoveryHarness,
) -> None:
    """On MariaDB, every relay log would be lost if the receivers were stopped first."""
    harness.stop_appliers()
    harness.write(*range(1, 21))
    await harness.poll_all()
    harness.master.kill()
    assert all(harness.rows(server) == set() for server in harness.replicas), "they are in relay logs only"
    outcome = await harness.recover()
    harness.assert_sound(outcome, rows=range(1, 21), stopped=harness.replicas)


# The new master gets the most complete data (rule 2)


async def test_the_candidate_first_catches_up_from_a_replica_that_may_not_be_promoted(
    harness: RecoveryHarness,
) -> None:
    ahead = harness.replicas[0]
    harness.replicate_only_to(ahead)
    harness.lag_until_drained(ahead)
    harness.write(1, 2, 3)
    await harness.poll_all()
    harness.register(ahead, promotion_rule="must_not")
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.successor != ahead.key
    assert StepKind.FETCH_MISSING.value in harness.journal.kinds()
    harness.assert_sound(outcome, rows=(1, 2, 3))


@_LONG_ON_MARIADB
async def test_the_most_advanced_replica_is_promoted(harness: RecoveryHarness) -> None:
    ahead = harness.replicas[2]
    harness.replicate_only_to(ahead)
    harness.write(1, 2, 3)
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.successor == ahead.key
    assert StepKind.FETCH_MISSING.value not in harness.journal.kinds()
    harness.assert_sound(outcome, rows=(1, 2, 3))


# Unreachable replicas (rule 3)


@pytest.mark.essential
@pytest.mark.parametrize("how", ["hangs", "is down"])
async def test_failover_is_refused_if_a_semi_sync_replica_is_unreachable(
    harness: RecoveryHarness, how: str
) -> None:
    gone = harness.replicas[1]
    harness.write(1)
    await harness.poll_all()
    harness.master.kill()
    others = [server for server in harness.replicas if server is not gone]
    before = harness.state(*others)
    if how == "hangs":
        gone.pause()
    else:
        gone.kill()
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert outcome.refusal.rule == "rule 3"
    assert str(gone.key) in outcome.refusal.reason
    assert outcome.refusal.loss
    assert harness.state(*others) == before, "an abort undoes everything"
    assert all(state_of(server)["receives"] for server in others)
    assert harness.deposed == []


# Terms (rule 6)


@_LONG_ON_MARIADB
async def test_a_newer_term_cancels_the_recovery_before_the_candidate_is_writable(
    harness: RecoveryHarness,
) -> None:
    await harness.poll_all()
    harness.master.kill()
    newer = FakeLease(term=8)
    taken: list[FencedSession] = []

    async def take_over() -> None:
        for server in harness.replicas:
            taken.append(await FencedSession.open(server.key, login_of(harness.topology), newer))

    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.INTENT, take_over)
    with pytest.raises((LeaseEndedError, RecoveryInterruptedError), match=r"whether|newer|guard"):
        await harness.recover()
    assert harness.writable() == []
    assert harness.deposed == []
    for session in taken:
        await session.close()
    outcome = await harness.resume(FakeLease(term=8))
    assert not outcome.has_successor
    assert harness.writable() == []


# Rolling back (rule 9)


async def test_an_aborted_recovery_rolls_back_all_its_changes(harness: RecoveryHarness) -> None:
    """The catch-up from another replica, the appliers' states and the semi-sync settings are all restored."""
    ahead, chosen, other = harness.replicas
    chosen.execute(chosen.flavour.to_dialect("SET GLOBAL rpl_semi_sync_source_timeout = 77777"))
    if not is_mariadb(harness):  # MariaDB has no wait count
        chosen.execute("SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 3")
    harness.replicate_only_to(ahead)
    harness.lag_until_drained(ahead)
    harness.stop_appliers(other)
    harness.write(1, 2)
    await harness.poll_all()
    harness.register(ahead, promotion_rule="must_not")
    harness.register(other, promotion_rule="must_not")
    harness.master.kill()
    before = harness.state()

    _master_returns_with_row(harness, 9)
    outcome = await harness.recover()
    assert not outcome.has_successor
    assert StepKind.FETCH_MISSING.value in harness.journal.kinds()
    assert StepKind.SEMI_SYNC_SOURCE.value in harness.journal.kinds()
    assert "has 1 extra transaction" in " ".join(outcome.errors)
    assert harness.state(*harness.replicas) == before
    assert harness.writable() == [harness.master]


# Forced failovers (rule 10)


async def test_a_forced_failover_accepts_the_loss_that_the_refusal_reported(harness: RecoveryHarness) -> None:
    ahead = harness.replicas[0]
    harness.write(1)
    await_received(harness)
    harness.replicate_only_to(ahead)
    harness.write(2)
    await harness.poll_all()
    harness.master.kill()
    ahead.kill()
    refused = await harness.recover()
    assert refused.refusal is not None
    assert "at least 1 transaction" in refused.refusal.loss
    outcome = await harness.recover(PromotionPolicy(forced=True))
    harness.assert_sound(outcome, rows=(1,), lost=(ahead,))


# Semi-sync on the new master (rule 11)


async def test_semi_sync_is_enabled_before_the_new_master_is_writable(harness: RecoveryHarness) -> None:
    await harness.poll_all()
    harness.master.kill()
    seen: list[dict[str, object]] = []

    async def record_candidate_state() -> None:
        plan = next(entry for entry in reversed(harness.journal.entries) if entry.kind == "plan")
        seen.append(state_of(harness.server(plan.instance)))

    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.INTENT, record_candidate_state)
    outcome = await harness.recover()
    (state,) = seen
    named = harness.master.flavour.to_dialect
    assert state["read_only"] == "1"
    assert state[named("rpl_semi_sync_source_enabled")] == "ON"
    assert state[named("rpl_semi_sync_source_wait_point")] == "AFTER_SYNC"
    timeout_ms = harness.seen[harness.master.key].semi_sync_master_timeout_ms
    assert state[named("rpl_semi_sync_source_timeout")] == str(timeout_ms)
    if is_mariadb(harness):
        assert timeout_ms == 2**64 - 1
    else:
        assert state["rpl_semi_sync_source_wait_for_replica_count"] == "1"
    promoted = harness.assert_sound(outcome)
    wait_until(lambda: promoted.status(named("Rpl_semi_sync_source_clients")) == "2")
    assert promoted.status(named("Rpl_semi_sync_source_status")) == "ON"


# The old master is rechecked (rule 12)


@_LONG_ON_MARIADB
async def test_an_old_master_that_returns_with_extra_transactions_stays_the_master(
    harness: RecoveryHarness,
) -> None:
    harness.write(1)
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()

    _master_returns_with_row(harness, 2)
    outcome = await harness.recover()
    assert not outcome.has_successor
    assert "the master is not dead" in " ".join(outcome.errors)
    assert harness.state(*harness.replicas) == before
    assert harness.writable() == [harness.master]
    assert harness.deposed == []
    wait_until(lambda: all(harness.rows(server) == {1, 2} for server in harness.replicas), 15)
    if not is_mariadb(harness):
        executed = harness.master.variable("gtid_executed")
        wait_until(lambda: all(has_executed(server, executed) for server in harness.replicas), 15)


async def test_an_old_master_with_a_commit_waiting_for_semi_sync_stays_the_master(
    harness: RecoveryHarness,
) -> None:
    """The IO threads are stopped, so its first commit hangs and holds the lock that fencing needs."""
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()
    hanging: list[asyncio.Task[None]] = []

    async def come_back_and_hang() -> None:
        await asyncio.to_thread(harness.master.start)
        hanging.append(asyncio.ensure_future(asyncio.to_thread(_insert_ignoring_errors, harness, 3)))
        await asyncio.to_thread(wait_until, lambda: _waits_for_acknowledgement(harness.master))

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, come_back_and_hang)
    outcome = await harness.recover()
    await asyncio.wait_for(hanging[0], 10)
    assert not outcome.has_successor, "the hung commit is in its binary log, so it is ahead of the candidate"
    if not is_mariadb(harness):
        assert "it is reachable again and has 1 extra transaction" in " ".join(outcome.errors)
    assert harness.state(*harness.replicas) == before
    assert harness.writable() == [harness.master]
    wait_until(lambda: all(3 in harness.rows(server) for server in harness.topology.servers), 15)


def _insert_ignoring_errors(harness: RecoveryHarness, row: int) -> None:
    account = harness.topology.accounts.application
    try:
        with connect(harness.master, account) as session, session.cursor() as cursor:
            cursor.execute(f"INSERT INTO app.t VALUES ({row})")
    except Exception:  # the connection is killed
        return


def _waits_for_acknowledgement(server: MySQLServer) -> bool:
    return any("semi-sync ACK" in str(row["State"]) for row in server.query("SHOW PROCESSLIST"))
