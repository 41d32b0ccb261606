"""Operations on one server that are interrupted in the middle, and completed by the next term."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

import pytest

from services.changes.operation_run import OperationRun
from services.changes.results import ChangeResult
from services.model.gtid import GtidSet
from services.model.records.recoveries import JournalPhase
from services.mysql.connection import Row
from services.mysql.session import FencedSession
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.changes.fakes import FakeLease
from tests.support.changes.operation_runner import run_operation
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.reusable_topology import ReusableTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.waiting import wait_until


class _LeaderDiedError(BaseException):
    """Simulates the death of the Leader. It is a BaseException so that no handler catches it."""


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[ReusableTopology]:
    shared = ReusableTopology(mysqld, TopologySpec(replicas=1))
    yield shared
    shared.stop()


@pytest.fixture
def harness(shared: ReusableTopology) -> RecoveryHarness:
    harness = RecoveryHarness(shared.topology())
    harness.create_table()
    return harness


def _crash_leader_before(monkeypatch: pytest.MonkeyPatch, pattern: str) -> None:
    """Make the Leader die just before it sends a statement that matches ``pattern``."""
    act = FencedSession.act

    async def act_or_crash(session: FencedSession, *statements: str, **more: Any) -> Sequence[Row]:
        if any(re.match(pattern, statement) for statement in statements):
            raise _LeaderDiedError
        return await act(session, *statements, **more)

    monkeypatch.setattr(FencedSession, "act", act_or_crash)


async def _resume_in_next_term(harness: RecoveryHarness) -> ChangeResult:
    env = harness.environment(FakeLease(term=harness.lease.term + 1))
    try:
        return await OperationRun(replace(env, state=replace(env.state, decided={}))).resume(
            harness.journal.entries
        )
    finally:
        await env.sessions.close()


def _executed_gtids(server: MySQLServer) -> GtidSet:
    return GtidSet.parse(server.variable("gtid_executed"))


@pytest.mark.long
async def test_reset_master_interrupted_before_setting_gtid_purged_is_completed(
    harness: RecoveryHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    (replica,) = harness.replicas
    replica.execute(
        "SET GLOBAL super_read_only = 0", "CREATE DATABASE errant", "SET GLOBAL super_read_only = 1"
    )
    with monkeypatch.context() as patch:
        _crash_leader_before(patch, "SET GLOBAL gtid_purged")
        with pytest.raises(_LeaderDiedError):
            await run_operation(harness, "gtid-errant-reset-master", replica)
    assert not _executed_gtids(replica), "it would begin with the first transaction of its source"
    outcome = await _resume_in_next_term(harness)
    assert (outcome.error, outcome.failures) == ("", {})
    assert _executed_gtids(replica) == _executed_gtids(harness.master)
    harness.write(1)
    wait_until(lambda: replicates_from(replica, harness.master) and harness.rows(replica) == {1})


async def test_a_resumed_skip_query_does_not_skip_a_second_transaction(
    harness: RecoveryHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first failed transaction was skipped when the Leader died, and the next one fails too."""
    (replica,) = harness.replicas
    replica.execute(
        "SET SESSION sql_log_bin = 0", "SET GLOBAL super_read_only = 0", "INSERT INTO app.t VALUES (1), (2)"
    )
    harness.write(1, 2)
    wait_until(lambda: replica.query("SHOW REPLICA STATUS")[0]["Last_SQL_Errno"])
    with monkeypatch.context() as patch:
        _crash_leader_before(patch, "START REPLICA$")
        with pytest.raises(_LeaderDiedError):
            await run_operation(harness, "skip-query", replica)
    # Outcomes are journalled with the next intents: a crash after the skip leaves none.
    harness.journal.entries = [
        entry for entry in harness.journal.entries if entry.phase is not JournalPhase.DONE
    ]
    await _resume_in_next_term(harness)
    wait_until(lambda: replica.query("SHOW REPLICA STATUS")[0]["Last_SQL_Errno"])
    left = _executed_gtids(harness.master) - _executed_gtids(replica)
    assert left.count == 1, "only one of the two was skipped"
