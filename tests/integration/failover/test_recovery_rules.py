"""The rules of recovery (docs/concepts/failover.md) on real MySQL servers, grouped by rule.

Scenarios that are the same on MariaDB are in ``test_recovery_rules_common.py``, and those that need a store
are in ``test_coordinator.py``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from services.changes.executor import Executor
from services.model.records.recoveries import JournalPhase
from services.mysql.session import LeaseEndedError
from services.planning.eligibility import PromotionPolicy
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.changes.recovery_rules import await_received, restart_master_during_recovery
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from, state_of
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

_UNINSTALL_SEMI_SYNC_SOURCE = (
    "SET GLOBAL super_read_only = 0",
    "UNINSTALL PLUGIN rpl_semi_sync_source",
    "SET GLOBAL super_read_only = 1",
)
"""After these statements, a server cannot be a semi-sync source."""


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(semi_sync="lossless"))
    yield shared
    shared.stop()


@pytest.fixture
def harness(shared: ReusableTopology) -> RecoveryHarness:
    """Return a master and three replicas with lossless semi-sync, and a table ``app.t`` on all of them."""
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    return harness


def _insert_conflicting_row(server: MySQLServer, row: int) -> None:
    """Insert a local row that will cause a duplicate key error in the applier."""
    server.execute(
        "SET GLOBAL super_read_only = 0",
        "SET SESSION sql_log_bin = 0",
        f"INSERT INTO app.t VALUES ({row})",
        "SET GLOBAL super_read_only = 1",
    )


# Relay logs are applied first (rule 1)


async def test_a_candidate_with_a_failed_applier_is_replaced_by_an_equally_complete_one(
    harness: RecoveryHarness,
) -> None:
    stuck = harness.replicas[0]
    _insert_conflicting_row(stuck, 5)
    harness.write(5, 6)
    await harness.poll_all()
    harness.register(stuck, promotion_rule="must")
    await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.has_successor
    promoted = harness.server(outcome.successor)
    assert promoted is not stuck
    assert harness.rows(promoted) == {5, 6}
    assert "error 1062" in outcome.failures[stuck.key]
    assert harness.writable() == [promoted]


async def test_failover_is_refused_if_the_only_copy_of_a_transaction_cannot_be_applied(
    harness: RecoveryHarness,
) -> None:
    stuck, *others = harness.replicas
    _insert_conflicting_row(stuck, 5)
    harness.replicate_only_to(stuck)
    harness.write(5)
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert "cannot supply it: its SQL thread stopped with an error" in outcome.refusal.reason
    assert harness.state() == before
    assert all(5 not in harness.rows(server) for server in others)


async def test_repointing_does_not_discard_a_relay_log_that_is_ahead_of_the_new_source(
    harness: RecoveryHarness,
) -> None:
    """No plan contains such a step, but the step also refuses, in case of a bug or manual interference."""
    source, holder, _ = harness.replicas
    harness.replicate_only_to(holder)
    harness.stop_appliers(holder)
    harness.write(1)
    harness.master.kill()
    step = Step(
        number=1, stage=1, kind=StepKind.REPOINT, instance=holder.key, source=source.key, required=False
    )
    env = harness.environment()
    failures = await Executor(env).run([step])
    await env.sessions.close()
    assert "its relay log has transactions that" in failures[holder.key]
    assert state_of(holder)["source"] == (harness.master.host, harness.master.port, 1)
    holder.execute("START REPLICA SQL_THREAD")
    wait_until(lambda: harness.rows(holder) == {1})


# The new master gets the most complete data (rule 2)


async def test_a_replica_with_errant_transactions_is_repointed_instead_of_promoted(
    harness: RecoveryHarness,
) -> None:
    errant = min(harness.replicas, key=lambda server: server.key)  # it would win a tie
    make_writable, set_read_only = (f"SET GLOBAL super_read_only = {value}" for value in (0, 1))
    errant.execute(make_writable, "CREATE DATABASE its_own", set_read_only)
    harness.write(1)
    await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.successor != errant.key
    assert any(f"candidate {errant.key}" in line and "errant" in line for line in harness.journal.messages)
    harness.assert_sound(outcome, rows=(1,))


# Unreachable replicas (rule 3)


@pytest.mark.parametrize("how", ["hangs", "is down"])
async def test_without_lossless_semi_sync_an_unreachable_replica_is_reported_as_lost(
    harness: RecoveryHarness, how: str
) -> None:
    harness.master.execute("SET GLOBAL rpl_semi_sync_source_timeout = 1000")
    gone = harness.replicas[1]
    harness.write(1)
    await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    if how == "hangs":
        gone.pause()
    else:
        gone.kill()
    outcome = await harness.recover(PromotionPolicy(gives_up_unreachable=True))
    if how == "hangs":
        gone.resume()
    others = [server for server in harness.replicas if server is not gone]
    promoted = harness.server(outcome.successor)
    assert promoted in others
    assert set(outcome.failures) == {gone.key}
    assert any(str(gone.key) in line and "is lost" in line for line in harness.journal.messages)
    (follower,) = (server for server in others if server is not promoted)
    wait_until(lambda: replicates_from(follower, promoted))
    assert gone not in harness.writable()


async def test_a_replica_that_dies_after_its_io_thread_was_stopped_is_reported_as_lost(
    harness: RecoveryHarness,
) -> None:
    """The promotion continues, because the replica can no longer acknowledge and its GTIDs were read."""
    harness.write(1)
    await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    dies = max(harness.replicas, key=lambda server: server.key)

    async def die() -> None:
        await asyncio.to_thread(dies.kill)

    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.INTENT, die)
    outcome = await harness.recover()
    harness.assert_sound(outcome, rows=(1,), lost=(dies,))


# Terms and the expected master (rule 6)


async def test_a_recovery_stops_when_its_lease_expires_and_the_next_term_rolls_it_back(
    harness: RecoveryHarness,
) -> None:
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()

    async def expire_lease() -> None:
        harness.lease.seconds = 0.0

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, expire_lease)
    with pytest.raises(LeaseEndedError):
        await harness.recover()
    assert harness.writable() == []
    assert StepKind.MAKE_WRITABLE.value not in harness.journal.kinds()
    outcome = await harness.resume(FakeLease(term=8))
    assert not outcome.has_successor
    assert harness.state() == before, "the next term rolls back the changes"


@pytest.mark.parametrize("was_seen_stopped", [False, True])
async def test_failover_is_refused_if_a_replica_was_promoted_manually(
    harness: RecoveryHarness, was_seen_stopped: bool
) -> None:
    by_hand, other, third = harness.replicas
    if was_seen_stopped:  # polled in the middle of the other failover
        other.execute("STOP REPLICA IO_THREAD")
    await harness.poll_all()
    harness.master.kill()
    account = harness.topology.accounts.replication
    by_hand.execute("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0")
    other.execute(
        "STOP REPLICA",
        f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{by_hand.host}', SOURCE_PORT = {by_hand.port}, "
        f"SOURCE_USER = '{account.user}', SOURCE_PASSWORD = '{account.password}'",
        "START REPLICA",
    )
    wait_until(lambda: replicates_from(other, by_hand))
    before = harness.state()
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert outcome.refusal.rule == "rule 6"
    assert harness.writable() == [by_hand]
    assert harness.state() == before
    wait_until(lambda: replicates_from(other, by_hand))
    assert state_of(third)["receives"]


async def test_failover_is_refused_if_a_manually_promoted_replica_has_no_replicas_yet(
    harness: RecoveryHarness,
) -> None:
    """The promoted replica is writable and has no replication channel.

    Semi-sync is disabled, so the refusal cannot be caused by a missing semi-sync replica.
    """
    harness.master.execute("SET GLOBAL rpl_semi_sync_source_enabled = OFF")
    await harness.poll_all()
    harness.master.kill()
    by_hand = harness.replicas[0]
    by_hand.execute("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0")
    outcome = await harness.recover()
    assert outcome.refusal is not None
    assert f"{by_hand.key} is no longer a replica" in outcome.refusal.reason
    assert harness.writable() == [by_hand]


# The old master is fenced before it is read (rule 8)


async def test_the_old_master_is_set_read_only_before_its_gtid_set_is_read(harness: RecoveryHarness) -> None:
    await harness.poll_all()
    harness.master.kill()

    async def come_back() -> None:
        await asyncio.to_thread(harness.master.start)
        await asyncio.to_thread(start_general_log, harness.master)

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, come_back)
    outcome = await harness.recover()
    assert outcome.has_successor, outcome
    texts = [entry.text for entry in general_log(harness.master)]
    set_read_only_at = next(
        place for place, text in enumerate(texts) if "SET GLOBAL super_read_only = 1" in text
    )
    gtid_read_at = next(place for place, text in enumerate(texts) if "gtid_executed" in text)
    assert set_read_only_at < gtid_read_at
    assert harness.master.variable("super_read_only") == "1"


# The order of promotion and re-pointing (rule 9)


async def test_no_replica_is_repointed_before_the_candidate_is_writable(harness: RecoveryHarness) -> None:
    await harness.poll_all()
    harness.master.kill()
    sources: list[object] = []

    async def record_sources() -> None:
        sources.extend(state["source"] for state in harness.state().values())

    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.INTENT, record_sources)
    outcome = await harness.recover()
    assert sources == [(harness.master.host, harness.master.port, 1)] * 3
    made_writable = harness.journal.order(StepKind.MAKE_WRITABLE, JournalPhase.DONE)
    assert made_writable < harness.journal.order(StepKind.REPOINT, JournalPhase.INTENT)
    harness.assert_sound(outcome)


# Semi-sync on the new master (rule 11)


async def test_a_candidate_without_the_semi_sync_plugin_is_replaced_by_the_next(
    harness: RecoveryHarness,
) -> None:
    unable = harness.replicas[0]
    unable.execute(*_UNINSTALL_SEMI_SYNC_SOURCE)
    harness.write(1)
    await harness.poll_all()
    harness.register(unable, promotion_rule="must")
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.successor != unable.key
    assert any(
        "next candidate after a failure: semi-sync-source" in line for line in harness.journal.messages
    )
    harness.assert_sound(outcome, rows=(1,))


async def test_the_recovery_is_rolled_back_if_no_candidate_can_run_semi_sync(
    harness: RecoveryHarness,
) -> None:
    for server in harness.replicas:
        server.execute(*_UNINSTALL_SEMI_SYNC_SOURCE)
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()
    outcome = await harness.recover()
    assert not outcome.has_successor
    assert harness.state() == before
    assert harness.writable() == []
    assert "--accept-loss" in " ".join(outcome.errors)
    harness.assert_sound(await harness.recover(PromotionPolicy(forced=True)))


async def test_writes_do_not_hang_after_the_only_semi_sync_replica_is_promoted(
    harness: RecoveryHarness,
) -> None:
    only, *others = harness.replicas
    off = "SET GLOBAL rpl_semi_sync_replica_enabled = OFF"
    for server in others:
        server.execute(off, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
    wait_until(lambda: harness.master.status("Rpl_semi_sync_source_clients") == "1")
    harness.write(1)
    await harness.poll_all()
    harness.register(only, promotion_rule="must")
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.successor == only.key
    harness.assert_sound(outcome, rows=(1,))  # this includes a write


# The old master is rechecked (rule 12)


async def test_an_old_master_that_returns_without_extra_transactions_is_fenced(
    harness: RecoveryHarness,
) -> None:
    harness.write(1)
    await_received(harness)
    await harness.poll_all()
    harness.master.kill()
    client: list[Any] = []

    async def come_back() -> None:
        await asyncio.to_thread(harness.master.start)
        account = harness.topology.accounts.application
        client.append(await asyncio.to_thread(connect, harness.master, account))

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, come_back)
    outcome = await harness.recover()
    assert harness.deposed == [(harness.master.key, outcome.successor)]
    assert harness.master.variable("super_read_only") == "1"
    promoted = harness.assert_sound(outcome, rows=(1,))
    assert promoted is not harness.master
    sessions = harness.master.query("SELECT USER AS user FROM information_schema.processlist")
    assert not [row for row in sessions if row["user"] == harness.topology.accounts.application.user]
    assert any(
        "it is now read-only and has no extra transactions" in line for line in harness.journal.messages
    )
    client[0].close()


async def test_an_old_master_that_rejects_the_login_counts_as_alive(harness: RecoveryHarness) -> None:
    await harness.poll_all()
    harness.master.kill()
    before = harness.state()
    user = harness.topology.accounts.orchestray.user

    async def come_back_and_refuse() -> None:
        await asyncio.to_thread(harness.master.start)
        await asyncio.to_thread(
            harness.master.execute, "SET SESSION sql_log_bin = 0", f"ALTER USER '{user}'@'%' ACCOUNT LOCK"
        )

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, come_back_and_refuse)
    try:
        outcome = await harness.recover()
    finally:
        harness.master.execute("SET SESSION sql_log_bin = 0", f"ALTER USER '{user}'@'%' ACCOUNT UNLOCK")
    assert not outcome.has_successor
    assert "the master is not dead" in " ".join(outcome.errors)
    assert harness.state(*harness.replicas) == before
    assert harness.writable() == [harness.master]


async def test_a_fenced_old_master_is_made_writable_again_if_no_replica_can_be_promoted(
    harness: RecoveryHarness,
) -> None:
    """It has no extra transactions, so it is fenced. Then no candidate can run semi-sync."""
    for server in harness.replicas:
        server.execute(*_UNINSTALL_SEMI_SYNC_SOURCE)
    await harness.poll_all()
    harness.master.kill()

    restart_master_during_recovery(harness)
    outcome = await harness.recover()
    assert not outcome.has_successor
    assert any("it is now read-only" in line for line in harness.journal.messages), "it was fenced"
    assert harness.writable() == [harness.master]


async def test_a_later_term_makes_a_fenced_old_master_writable_again(harness: RecoveryHarness) -> None:
    """The leader dies after fencing the old master and before making the candidate writable."""
    await harness.poll_all()
    harness.master.kill()

    async def die() -> None:
        raise _LeaderDiedError

    restart_master_during_recovery(harness)
    harness.journal.at(StepKind.MAKE_WRITABLE, JournalPhase.INTENT, die)
    with pytest.raises(_LeaderDiedError):
        await harness.recover()
    assert harness.writable() == []
    outcome = await harness.resume(FakeLease(term=8))
    assert not outcome.has_successor
    assert harness.writable() == [harness.master]


class _LeaderDiedError(Exception):
    """Simulates the leader's death, as far as the servers can tell."""


# Topologies with an intermediate master


@pytest.fixture(scope="module")
def tree(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    tree = ReusableTopology(mysqld, TopologySpec(semi_sync="lossless", replicas=2, below_last=1))
    yield tree
    tree.stop()


async def test_a_repointed_intermediate_master_keeps_its_replica(tree: ReusableTopology) -> None:
    harness = RecoveryHarness(tree.topology())
    harness.create_table()
    harness.write(1)
    (leaf,), intermediate = harness.topology.below, harness.replicas[-1]
    await harness.poll_all()
    harness.register(intermediate, promotion_rule="must_not")
    harness.master.kill()
    outcome = await harness.recover()
    promoted = harness.assert_sound(outcome, rows=(1,))
    assert promoted is harness.replicas[0]
    assert replicates_from(leaf, intermediate)
    wait_until(lambda: harness.rows(leaf) == {1, 4711})


async def test_a_promoted_intermediate_master_keeps_its_replica(tree: ReusableTopology) -> None:
    harness = RecoveryHarness(tree.topology())
    harness.create_table()
    harness.write(1)
    (leaf,), intermediate = harness.topology.below, harness.replicas[-1]
    await harness.poll_all()
    policy = PromotionPolicy(designated=intermediate.key)
    harness.master.kill()
    outcome = await harness.recover(policy)
    promoted = harness.assert_sound(outcome, rows=(1,))
    assert promoted is intermediate
    wait_until(lambda: replicates_from(leaf, intermediate) and harness.rows(leaf) == {1, 4711})
