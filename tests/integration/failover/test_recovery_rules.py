"""The rules of recovery (docs/recovery.md) on real MySQL servers, grouped by rule.

Scenarios that are the same on MariaDB are in ``test_recovery_rules_both.py``, and those that need a store are
in ``test_coordinator.py``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from services.changes.executor import Executor
from services.model.records.recoveries import JournalPhase
from services.mysql.session import MandateOverError
from services.planning.eligibility import PromotionPolicy
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.recovery_rules import await_received, comes_back
from tests.support.changes.recovery_world import (
    FakeMandate,
    Shared,
    World,
    follows,
    state_of,
)
from tests.support.mysql.servers import connect, general_log, start_general_log, wait_until

_UNINSTALL_SEMI_SYNC_SOURCE = (
    "SET GLOBAL super_read_only = 0",
    "UNINSTALL PLUGIN rpl_semi_sync_source",
    "SET GLOBAL super_read_only = 1",
)
"""After these statements, a server cannot be a semi-sync source."""


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[Shared]:
    shared = Shared(mysqld, TopologySpec(semi_sync="lossless"))
    yield shared
    shared.stop()


@pytest.fixture
def world(shared: Shared) -> World:
    """Return a master and three replicas with lossless semi-sync, and a table ``app.t`` on all of them."""
    world = World(shared.topology())
    world.create_table()
    return world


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
    world: World,
) -> None:
    stuck = world.replicas[0]
    _insert_conflicting_row(stuck, 5)
    world.write(5, 6)
    await world.look()
    world.register(stuck, promotion_rule="must")
    await_received(world)
    await world.look()
    world.master.kill()
    outcome = await world.recover()
    assert outcome.has_successor
    promoted = world.server(outcome.successor)
    assert promoted is not stuck
    assert world.rows(promoted) == {5, 6}
    assert "error 1062" in outcome.failures[stuck.key]
    assert world.writable() == [promoted]


async def test_failover_is_refused_if_the_only_copy_of_a_transaction_cannot_be_applied(world: World) -> None:
    stuck, *others = world.replicas
    _insert_conflicting_row(stuck, 5)
    world.only_receives(stuck)
    world.write(5)
    await world.look()
    world.master.kill()
    before = world.state()
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert "cannot supply it: its SQL thread stopped with an error" in outcome.refusal.reason
    assert world.state() == before
    assert all(5 not in world.rows(server) for server in others)


@pytest.mark.long
async def test_repointing_does_not_discard_a_relay_log_that_is_ahead_of_the_new_source(
    world: World,
) -> None:
    """No plan contains such a step, but the step also refuses, in case of a bug or manual interference."""
    source, holder, _ = world.replicas
    world.only_receives(holder)
    world.stop_appliers(holder)
    world.write(1)
    world.master.kill()
    step = Step(
        number=1, stage=1, kind=StepKind.REPOINT, instance=holder.key, source=source.key, required=False
    )
    env = world.environment()
    failures = await Executor(env).run([step])
    await env.sessions.close()
    assert "its relay log has transactions that" in failures[holder.key]
    assert state_of(holder)["source"] == (world.master.host, world.master.port, 1)
    holder.execute("START REPLICA SQL_THREAD")
    wait_until(lambda: world.rows(holder) == {1})


# The new master gets the most complete data (rule 2)


async def test_a_replica_with_errant_transactions_is_repointed_instead_of_promoted(world: World) -> None:
    errant = min(world.replicas, key=lambda server: server.key)  # it would win a tie
    make_writable, set_read_only = (f"SET GLOBAL super_read_only = {value}" for value in (0, 1))
    errant.execute(make_writable, "CREATE DATABASE its_own", set_read_only)
    world.write(1)
    await_received(world)
    await world.look()
    world.master.kill()
    outcome = await world.recover()
    assert outcome.successor != errant.key
    assert any(f"candidate {errant.key}" in line and "errant" in line for line in world.journal.said)
    world.assert_sound(outcome, rows=(1,))


# Unreachable replicas (rule 3)


@pytest.mark.parametrize("how", ["hangs", "is down"])
async def test_without_lossless_semi_sync_an_unreachable_replica_is_reported_as_lost(
    world: World, how: str
) -> None:
    world.master.execute("SET GLOBAL rpl_semi_sync_source_timeout = 1000")
    gone = world.replicas[1]
    world.write(1)
    await_received(world)
    await world.look()
    world.master.kill()
    if how == "hangs":
        gone.pause()
    else:
        gone.kill()
    outcome = await world.recover()
    if how == "hangs":
        gone.resume()
    others = [server for server in world.replicas if server is not gone]
    promoted = world.server(outcome.successor)
    assert promoted in others
    assert set(outcome.failures) == {gone.key}
    assert any(str(gone.key) in line and "is lost" in line for line in world.journal.said)
    (follower,) = (server for server in others if server is not promoted)
    wait_until(lambda: follows(follower, promoted))
    assert gone not in world.writable()


async def test_a_replica_that_dies_after_its_io_thread_was_stopped_is_reported_as_lost(world: World) -> None:
    """The promotion continues, because the replica can no longer acknowledge and its GTIDs were read."""
    world.write(1)
    await_received(world)
    await world.look()
    world.master.kill()
    dies = max(world.replicas, key=lambda server: server.key)

    async def die() -> None:
        await asyncio.to_thread(dies.kill)

    world.journal.at(StepKind.OPEN, JournalPhase.INTENT, die)
    outcome = await world.recover()
    world.assert_sound(outcome, rows=(1,), lost=(dies,))


# Terms and the expected master (rule 6)


async def test_a_recovery_stops_when_its_mandate_expires_and_the_next_term_rolls_it_back(
    world: World,
) -> None:
    await world.look()
    world.master.kill()
    before = world.state()

    async def expire_mandate() -> None:
        world.mandate.seconds = 0.0

    world.journal.at(StepKind.DIAL_OLD_MASTER, JournalPhase.INTENT, expire_mandate)
    with pytest.raises(MandateOverError):
        await world.recover()
    assert world.writable() == []
    assert StepKind.OPEN.value not in world.journal.kinds()
    outcome = await world.resume(FakeMandate(term=8))
    assert not outcome.has_successor
    assert world.state() == before, "the next term rolls back the changes"


@pytest.mark.parametrize("was_seen_stopped", [False, True])
async def test_failover_is_refused_if_a_replica_was_promoted_manually(
    world: World, was_seen_stopped: bool
) -> None:
    by_hand, other, third = world.replicas
    if was_seen_stopped:  # polled in the middle of the other failover
        other.execute("STOP REPLICA IO_THREAD")
    await world.look()
    world.master.kill()
    account = world.topology.accounts.replication
    by_hand.execute("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0")
    other.execute(
        "STOP REPLICA",
        f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{by_hand.host}', SOURCE_PORT = {by_hand.port}, "
        f"SOURCE_USER = '{account.user}', SOURCE_PASSWORD = '{account.password}'",
        "START REPLICA",
    )
    wait_until(lambda: follows(other, by_hand))
    before = world.state()
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert outcome.refusal.rule == "rule 6"
    assert world.writable() == [by_hand]
    assert world.state() == before
    wait_until(lambda: follows(other, by_hand))
    assert state_of(third)["receives"]


async def test_failover_is_refused_if_a_manually_promoted_replica_has_no_replicas_yet(world: World) -> None:
    """It is writable and has no channel. Without semi-sync, no replica has to be reachable."""
    world.master.execute("SET GLOBAL rpl_semi_sync_source_enabled = OFF")
    await world.look()
    world.master.kill()
    by_hand = world.replicas[0]
    by_hand.execute("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0")
    outcome = await world.recover()
    assert outcome.refusal is not None
    assert f"{by_hand.key} is no longer a replica" in outcome.refusal.reason
    assert world.writable() == [by_hand]


# The old master is fenced before it is read (rule 8)


async def test_the_old_master_is_set_read_only_before_its_gtid_set_is_read(world: World) -> None:
    await world.look()
    world.master.kill()

    async def come_back() -> None:
        await asyncio.to_thread(world.master.start)
        await asyncio.to_thread(start_general_log, world.master)

    world.journal.at(StepKind.DIAL_OLD_MASTER, JournalPhase.INTENT, come_back)
    outcome = await world.recover()
    assert outcome.has_successor, outcome
    texts = [entry.text for entry in general_log(world.master)]
    set_read_only_at = next(
        place for place, text in enumerate(texts) if "SET GLOBAL super_read_only = 1" in text
    )
    gtid_read_at = next(place for place, text in enumerate(texts) if "gtid_executed" in text)
    assert set_read_only_at < gtid_read_at
    assert world.master.variable("super_read_only") == "1"


# The order of promotion and re-pointing (rule 9)


async def test_no_replica_is_repointed_before_the_candidate_is_writable(world: World) -> None:
    await world.look()
    world.master.kill()
    sources: list[object] = []

    async def record_sources() -> None:
        sources.extend(state["source"] for state in world.state().values())

    world.journal.at(StepKind.OPEN, JournalPhase.INTENT, record_sources)
    outcome = await world.recover()
    assert sources == [(world.master.host, world.master.port, 1)] * 3
    made_writable = world.journal.order(StepKind.OPEN, JournalPhase.DONE)
    assert made_writable < world.journal.order(StepKind.REPOINT, JournalPhase.INTENT)
    world.assert_sound(outcome)


# Semi-sync on the new master (rule 11)


async def test_a_candidate_without_the_semi_sync_plugin_is_replaced_by_the_next(world: World) -> None:
    unable = world.replicas[0]
    unable.execute(*_UNINSTALL_SEMI_SYNC_SOURCE)
    world.write(1)
    await world.look()
    world.register(unable, promotion_rule="must")
    world.master.kill()
    outcome = await world.recover()
    assert outcome.successor != unable.key
    assert any("next candidate after a failure: semi-sync-source" in line for line in world.journal.said)
    world.assert_sound(outcome, rows=(1,))


async def test_the_recovery_is_rolled_back_if_no_candidate_can_run_semi_sync(world: World) -> None:
    for server in world.replicas:
        server.execute(*_UNINSTALL_SEMI_SYNC_SOURCE)
    await world.look()
    world.master.kill()
    before = world.state()
    outcome = await world.recover()
    assert not outcome.has_successor
    assert world.state() == before
    assert world.writable() == []
    assert "--accept-loss" in " ".join(outcome.errors)
    world.assert_sound(await world.recover(PromotionPolicy(forced=True)))


async def test_writes_do_not_hang_after_the_only_semi_sync_replica_is_promoted(
    world: World,
) -> None:
    only, *others = world.replicas
    off = "SET GLOBAL rpl_semi_sync_replica_enabled = OFF"
    for server in others:
        server.execute(off, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
    wait_until(lambda: world.master.status("Rpl_semi_sync_source_clients") == "1")
    world.write(1)
    await world.look()
    world.register(only, promotion_rule="must")
    world.master.kill()
    outcome = await world.recover()
    assert outcome.successor == only.key
    world.assert_sound(outcome, rows=(1,))  # this includes a write


# The old master is rechecked (rule 12)


async def test_an_old_master_that_returns_without_extra_transactions_is_fenced(world: World) -> None:
    world.write(1)
    await_received(world)
    await world.look()
    world.master.kill()
    client: list[Any] = []

    async def come_back() -> None:
        await asyncio.to_thread(world.master.start)
        account = world.topology.accounts.application
        client.append(await asyncio.to_thread(connect, world.master, account))

    world.journal.at(StepKind.DIAL_OLD_MASTER, JournalPhase.INTENT, come_back)
    outcome = await world.recover()
    assert world.deposed == [(world.master.key, outcome.successor)]
    assert world.master.variable("super_read_only") == "1"
    promoted = world.assert_sound(outcome, rows=(1,))
    assert promoted is not world.master
    sessions = world.master.query("SELECT USER AS user FROM information_schema.processlist")
    assert not [row for row in sessions if row["user"] == world.topology.accounts.application.user]
    assert any("it is now read-only and has no extra transactions" in line for line in world.journal.said)
    client[0].close()


async def test_an_old_master_that_rejects_the_login_counts_as_alive(world: World) -> None:
    await world.look()
    world.master.kill()
    before = world.state()
    user = world.topology.accounts.orchestray.user

    async def come_back_and_refuse() -> None:
        await asyncio.to_thread(world.master.start)
        await asyncio.to_thread(
            world.master.execute, "SET SESSION sql_log_bin = 0", f"ALTER USER '{user}'@'%' ACCOUNT LOCK"
        )

    world.journal.at(StepKind.DIAL_OLD_MASTER, JournalPhase.INTENT, come_back_and_refuse)
    try:
        outcome = await world.recover()
    finally:
        world.master.execute("SET SESSION sql_log_bin = 0", f"ALTER USER '{user}'@'%' ACCOUNT UNLOCK")
    assert not outcome.has_successor
    assert "the master is not dead" in " ".join(outcome.errors)
    assert world.state(*world.replicas) == before
    assert world.writable() == [world.master]


async def test_a_fenced_old_master_is_made_writable_again_if_no_replica_can_be_promoted(world: World) -> None:
    """It has no extra transactions, so it is fenced. Then no candidate can run semi-sync."""
    for server in world.replicas:
        server.execute(*_UNINSTALL_SEMI_SYNC_SOURCE)
    await world.look()
    world.master.kill()

    comes_back(world)
    outcome = await world.recover()
    assert not outcome.has_successor
    assert any("it is now read-only" in line for line in world.journal.said), "it was fenced"
    assert world.writable() == [world.master]


async def test_a_later_term_makes_a_fenced_old_master_writable_again(world: World) -> None:
    """The leader dies after fencing the old master and before making the candidate writable."""
    await world.look()
    world.master.kill()

    async def die() -> None:
        raise _LeaderDiedError

    comes_back(world)
    world.journal.at(StepKind.OPEN, JournalPhase.INTENT, die)
    with pytest.raises(_LeaderDiedError):
        await world.recover()
    assert world.writable() == []
    outcome = await world.resume(FakeMandate(term=8))
    assert not outcome.has_successor
    assert world.writable() == [world.master]


class _LeaderDiedError(Exception):
    """Simulates the leader's death, as far as the servers can tell."""


# Topologies with an intermediate master


@pytest.fixture(scope="module")
def tree(mysqld: Mysqld) -> Iterator[Shared]:
    tree = Shared(mysqld, TopologySpec(semi_sync="lossless", replicas=2, below_last=1))
    yield tree
    tree.stop()


async def test_a_repointed_intermediate_master_keeps_its_replica(tree: Shared) -> None:
    world = World(tree.topology())
    world.create_table()
    world.write(1)
    (leaf,), intermediate = world.topology.below, world.replicas[-1]
    await world.look()
    world.register(intermediate, promotion_rule="must_not")
    world.master.kill()
    outcome = await world.recover()
    promoted = world.assert_sound(outcome, rows=(1,))
    assert promoted is world.replicas[0]
    assert follows(leaf, intermediate)
    wait_until(lambda: world.rows(leaf) == {1, 4711})


async def test_a_promoted_intermediate_master_keeps_its_replica(tree: Shared) -> None:
    world = World(tree.topology())
    world.create_table()
    world.write(1)
    (leaf,), intermediate = world.topology.below, world.replicas[-1]
    await world.look()
    policy = PromotionPolicy(designated=intermediate.key)
    world.master.kill()
    outcome = await world.recover(policy)
    promoted = world.assert_sound(outcome, rows=(1,))
    assert promoted is intermediate
    wait_until(lambda: follows(leaf, intermediate) and world.rows(leaf) == {1, 4711})
