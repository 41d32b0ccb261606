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
from tests.support.changes.operated import carry_out
from tests.support.changes.recovery_world import FakeMandate, Shared, World, follows
from tests.support.mysql.servers import wait_until


class _LeaderDiedError(BaseException):
    """Simulates the death of the Leader. It is a BaseException so that no handler catches it."""


@pytest.fixture(scope="module")
def shared(mysqld: Mysqld) -> Iterator[Shared]:
    shared = Shared(mysqld, TopologySpec(replicas=1))
    yield shared
    shared.stop()


@pytest.fixture
def world(shared: Shared) -> World:
    world = World(shared.topology())
    world.create_table()
    return world


def _crash_leader_before(monkeypatch: pytest.MonkeyPatch, pattern: str) -> None:
    """Make the Leader die just before it sends a statement that matches ``pattern``."""
    act = FencedSession.act

    async def act_or_crash(session: FencedSession, *statements: str, **more: Any) -> Sequence[Row]:
        if any(re.match(pattern, statement) for statement in statements):
            raise _LeaderDiedError
        return await act(session, *statements, **more)

    monkeypatch.setattr(FencedSession, "act", act_or_crash)


async def _resume_in_next_term(world: World) -> ChangeResult:
    env = world.environment(FakeMandate(term=world.mandate.term + 1))
    try:
        return await OperationRun(replace(env, state=replace(env.state, decided={}))).resume(
            world.journal.entries
        )
    finally:
        await env.sessions.close()


def _executed_gtids(server: MySQLServer) -> GtidSet:
    return GtidSet.parse(server.variable("gtid_executed"))


@pytest.mark.long
async def test_reset_master_interrupted_before_setting_gtid_purged_is_completed(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    (replica,) = world.replicas
    replica.execute(
        "SET GLOBAL super_read_only = 0", "CREATE DATABASE errant", "SET GLOBAL super_read_only = 1"
    )
    with monkeypatch.context() as patch:
        _crash_leader_before(patch, "SET GLOBAL gtid_purged")
        with pytest.raises(_LeaderDiedError):
            await carry_out(world, "gtid-errant-reset-master", replica)
    assert not _executed_gtids(replica), "it would begin with the first transaction of its source"
    outcome = await _resume_in_next_term(world)
    assert (outcome.error, outcome.failures) == ("", {})
    assert _executed_gtids(replica) == _executed_gtids(world.master)
    world.write(1)
    wait_until(lambda: follows(replica, world.master) and world.rows(replica) == {1})


async def test_a_resumed_skip_query_does_not_skip_a_second_transaction(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first failed transaction was skipped when the Leader died, and the next one fails too."""
    (replica,) = world.replicas
    replica.execute(
        "SET SESSION sql_log_bin = 0", "SET GLOBAL super_read_only = 0", "INSERT INTO app.t VALUES (1), (2)"
    )
    world.write(1, 2)
    wait_until(lambda: replica.query("SHOW REPLICA STATUS")[0]["Last_SQL_Errno"])
    with monkeypatch.context() as patch:
        _crash_leader_before(patch, "START REPLICA$")
        with pytest.raises(_LeaderDiedError):
            await carry_out(world, "skip-query", replica)
    # Outcomes are journalled with the next intents: a crash after the skip leaves none.
    world.journal.entries = [entry for entry in world.journal.entries if entry.phase is not JournalPhase.DONE]
    await _resume_in_next_term(world)
    wait_until(lambda: replica.query("SHOW REPLICA STATUS")[0]["Last_SQL_Errno"])
    left = _executed_gtids(world.master) - _executed_gtids(replica)
    assert left.count == 1, "only one of the two was skipped"
