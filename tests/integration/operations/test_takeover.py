"""Planned takeovers on real servers: which server ends up writable, the write outage, and no lost writes."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

import pymysql
import pytest

from services.changes.step_errors import ExecutionError
from services.model.records.recoveries import JournalPhase
from services.mysql.session import LeaseEndedError
from services.planning.operations.takeover import END_TRANSACTIONS
from services.planning.step_kinds import StepKind
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.changes.takeovers import resume, take_over
from tests.support.hosts.promises import check_speed
from tests.support.mysql.replica_setup import replicate
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.mysql.writing_client import WritingClient, writing
from tests.support.waiting import wait_until

MAX_OUTAGE_SECONDS = 2.0
"""No failed takeover may leave a cluster without a writable server for this long."""


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(replicas=2, semi_sync="lossless"))
    yield shared
    shared.stop()


@pytest.fixture
def harness(shared: ReusableTopology) -> RecoveryHarness:
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    return harness


@pytest.fixture
def client(harness: RecoveryHarness) -> Iterator[WritingClient]:
    with writing(harness.topology.servers, harness.topology.accounts.application) as client:
        wait_until(lambda: len(client.acknowledged_at) > 50)
        yield client


def assert_healthy(harness: RecoveryHarness, client: WritingClient, master: MySQLServer) -> None:
    """Assert that only ``master`` is writable, all running servers are its replicas, and no write is lost."""
    before = len(client.acknowledged[master.port])
    wait_until(lambda: len(client.acknowledged[master.port]) > before + 20, describe=f"writes on {master}")
    assert harness.writable() == [master]
    running = [server for server in harness.topology.servers if server.is_running]
    for server in running:
        if server is not master:
            wait_until(
                lambda server=server: replicates_from(server, master), describe=f"{server} follows {master}"
            )
    client.stop()
    for server in running:
        wait_until(lambda server=server: not client.missing_on(server), describe=f"rows on {server}")


async def test_a_takeover_promotes_the_replica_and_loses_no_writes(
    harness: RecoveryHarness, client: WritingClient
) -> None:
    old, new = harness.master, harness.replicas[0]
    outcome = await take_over(harness, new.key)
    assert (outcome.error, outcome.successor, outcome.failures) == ("", new.key, {})
    assert_healthy(harness, client, new)
    assert old.variable("super_read_only") == "1"
    check_speed(client.longest_gap, 0.5)


async def test_a_takeover_is_abandoned_if_the_old_master_cannot_replicate_from_the_new(
    harness: RecoveryHarness, client: WritingClient
) -> None:
    """The candidate refuses the replication account, which is detected before writes are stopped."""
    harness.timing = replace(harness.timing, connect_replica=0.5)
    _lock_replication_account(harness, harness.replicas[0], "LOCK")
    outcome = await take_over(harness, harness.replicas[0].key)
    _lock_replication_account(harness, harness.replicas[0], "UNLOCK")
    assert "it cannot replicate from" in outcome.error
    assert StepKind.SWITCH.value not in harness.journal.kinds()
    assert_healthy(harness, client, harness.master)
    assert harness.master.query("SHOW REPLICA STATUS") == []


def _lock_replication_account(harness: RecoveryHarness, server: MySQLServer, action: str) -> None:
    server.execute(
        "SET SESSION sql_log_bin = 0",
        "SET GLOBAL super_read_only = 0",
        f"ALTER USER '{harness.topology.accounts.replication.user}'@'%' ACCOUNT {action}",
        "SET GLOBAL super_read_only = 1",
    )


async def test_the_old_master_stays_writable_if_the_candidate_dies(
    harness: RecoveryHarness, client: WritingClient
) -> None:
    candidate = harness.replicas[0]

    async def die() -> None:
        candidate.kill()

    harness.journal.at(StepKind.SWITCH, JournalPhase.INTENT, die)
    outcome = await take_over(harness, candidate.key)
    assert outcome.error
    assert_healthy(harness, client, harness.master)
    check_speed(client.longest_gap, MAX_OUTAGE_SECONDS)


@contextmanager
def long_statement(
    server: MySQLServer, harness: RecoveryHarness, seconds: int = 4
) -> Iterator[threading.Thread]:
    """Run a slow INSERT as the application."""

    def run() -> None:
        connection = connect(server, harness.topology.accounts.application, timeout_seconds=20)
        with suppress(pymysql.Error), connection.cursor() as cursor:
            cursor.execute(f"INSERT INTO app.t SELECT 99 + SLEEP({seconds})")

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    running = "SELECT 1 FROM information_schema.processlist WHERE INFO LIKE 'INSERT INTO app.t SELECT 99%'"
    wait_until(lambda: server.query(running))
    yield thread
    thread.join(20)


@pytest.mark.long
async def test_a_takeover_is_abandoned_if_setting_read_only_blocks(
    harness: RecoveryHarness, client: WritingClient
) -> None:
    """The blocking statement begins after the last check for long statements."""
    held, statements = long_statement(harness.master, harness, seconds=12), []

    async def hold() -> None:
        statements.append(held.__enter__())

    harness.journal.at(StepKind.SWITCH, JournalPhase.INTENT, hold)
    outcome = await take_over(harness, harness.replicas[0].key)
    assert statements[0].is_alive(), "the takeover waited for the statement"
    assert "could not be set read-only within 0.3 s: session " in outcome.error
    assert " of app@" in outcome.error
    assert_healthy(harness, client, harness.master)
    check_speed(client.longest_gap, MAX_OUTAGE_SECONDS)
    held.__exit__(None, None, None)


@pytest.mark.long
async def test_a_blocking_statement_is_reported_before_writes_stop(
    harness: RecoveryHarness, client: WritingClient
) -> None:
    harness.timing = replace(harness.timing, obstacles=0.2)
    with long_statement(harness.master, harness):
        await asyncio.sleep(1.5)
        outcome = await take_over(harness, harness.replicas[0].key)
        assert "could not be set read-only at once: session " in outcome.error
        assert "has been running a statement for " in outcome.error
        assert StepKind.SWITCH.value not in harness.journal.kinds()
        check_speed(client.longest_gap, 0.5)  # writes went on
        outcome = await take_over(harness, harness.replicas[0].key, argument=END_TRANSACTIONS)
        assert (outcome.error, outcome.successor) == ("", harness.replicas[0].key)
    assert_healthy(harness, client, harness.replicas[0])
    assert 99 not in harness.rows(harness.replicas[0])


async def test_the_next_leader_rolls_back_a_takeover_that_left_no_server_writable(
    harness: RecoveryHarness, client: WritingClient
) -> None:
    """The next term makes the old master writable again, because the new master never was writable."""
    candidate = harness.replicas[0]

    async def hold_back() -> None:
        candidate.execute("STOP REPLICA SQL_THREAD")
        # Without a transaction that the candidate has yet to apply, the switch would succeed.
        harness.master.execute("INSERT INTO app.t VALUES (98)")

    harness.journal.at(StepKind.SWITCH, JournalPhase.INTENT, hold_back)
    taking = asyncio.ensure_future(take_over(harness, candidate.key))
    await asyncio.to_thread(wait_until, lambda: not harness.writable(), describe="the master is read-only")
    harness.lease.seconds = 0
    with pytest.raises((ExecutionError, LeaseEndedError)):
        await taking
    assert harness.writable() == []
    outcome = await resume(harness, FakeLease(term=8))
    assert "interrupted before the new master was writable" in outcome.error
    candidate.execute("START REPLICA SQL_THREAD")
    assert_healthy(harness, client, harness.master)


async def test_the_next_leader_completes_a_takeover_whose_new_master_is_writable(
    harness: RecoveryHarness, client: WritingClient
) -> None:
    new = harness.replicas[0]

    async def end() -> None:
        harness.lease.seconds = 0
        raise LeaseEndedError("the Leader is gone")

    harness.journal.at(StepKind.SEMI_SYNC_SOURCE_OFF, JournalPhase.INTENT, end)
    with pytest.raises(LeaseEndedError):
        pytest.fail(str(await take_over(harness, new.key)))
    outcome = await resume(harness, FakeLease(term=8))
    assert (outcome.error, outcome.successor, outcome.failures) == ("", new.key, {})
    assert_healthy(harness, client, new)
    check_speed(client.longest_gap, 0.5)  # the new master accepts writes before the takeover is resumed


async def test_a_new_master_that_dies_with_the_leader_is_left_to_a_recovery(harness: RecoveryHarness) -> None:
    """The new master may have acknowledged writes, so the old master, now its replica, stays read-only."""
    old, new = harness.master, harness.replicas[0]

    async def end() -> None:
        new.kill()
        harness.lease.seconds = 0
        raise LeaseEndedError("the Leader is gone")

    harness.journal.at(StepKind.SEMI_SYNC_SOURCE_OFF, JournalPhase.INTENT, end)
    with pytest.raises(LeaseEndedError):
        pytest.fail(str(await take_over(harness, new.key)))
    outcome = await resume(harness, FakeLease(term=8))
    assert outcome.successor == new.key
    assert harness.deposed[-1] == (old.key, new.key)
    assert harness.writable() == []
    (channel,) = old.query("SHOW REPLICA STATUS")
    assert channel["Source_Port"] == new.port


async def test_an_old_master_that_dies_with_the_leader_is_left_to_a_recovery(
    harness: RecoveryHarness,
) -> None:
    """The other replicas keep replicating from the candidate, so that it can be promoted."""
    old, new, third = harness.topology.servers

    async def end() -> None:
        old.kill()
        harness.lease.seconds = 0
        raise LeaseEndedError("the Leader is gone")

    harness.journal.at(StepKind.SWITCH, JournalPhase.INTENT, end)
    with pytest.raises(LeaseEndedError):
        pytest.fail(str(await take_over(harness, new.key)))
    outcome = await resume(harness, FakeLease(term=8))
    assert f"{old.key} is now unreachable" in outcome.error
    assert replicates_from(third, new)


@pytest.mark.long
async def test_co_masters_change_roles_and_stay_a_pair(
    harness: RecoveryHarness, client: WritingClient
) -> None:
    first, second = harness.master, harness.replicas[0]
    replicate(harness.topology, first, second)
    outcome = await take_over(harness, second.key)
    assert (outcome.successor, outcome.failures) == (second.key, {})
    assert replicates_from(second, first)
    assert_healthy(harness, client, second)
