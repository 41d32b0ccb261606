"""A move is interrupted at each of its statements. The next term completes it or rolls it back."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

import pytest

from services.changes.operation_run import OperationRun
from services.changes.results import ChangeResult
from services.model.records.recoveries import JournalEntry
from services.mysql.session import FencedSession
from services.planning.plan import Plan
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.fakes import FakeLease, MemoryJournal
from tests.support.changes.replica_moves import Moves, running_topology, without_gtid


class _LeaderDiedError(BaseException):
    """Simulates the death of the Leader. It is a BaseException so that no handler catches it."""


class _LeaderCrash:
    """Makes the Leader die before or after the ``ends_at``-th message that changes a server."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, ends_at: int, *, after: bool) -> None:
        self.sent = 0
        self.has_crashed = False
        send = FencedSession._guarded

        async def guarded(session: FencedSession, statements: Sequence[str], *args: Any, **more: Any) -> Any:
            self.sent += 1
            self._raise_if_crashed(self.sent == ends_at and not after)
            rows = await send(session, statements, *args, **more)
            self._raise_if_crashed(self.sent == ends_at)
            return rows

        async def write(journal: MemoryJournal, entries: Sequence[JournalEntry]) -> None:
            self._raise_if_crashed(False)
            journal.entries += entries

        monkeypatch.setattr(FencedSession, "_guarded", guarded)
        monkeypatch.setattr(MemoryJournal, "write", write)

    def _raise_if_crashed(self, now: bool) -> None:
        """Raise on every call after the crash, because a dead Leader does not even run ``finally`` blocks."""
        self.has_crashed = self.has_crashed or now
        if self.has_crashed:
            raise _LeaderDiedError


@pytest.fixture(scope="module", params=["mysql", "mariadb", "position"])
def topology(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mariadbd" if request.param == "mariadb" else "mysqld")
    if request.param == "position":
        program = without_gtid(program)
    with running_topology(program, TopologySpec(replicas=3)) as topology:
        yield topology


async def _resume_in_next_term(moves: Moves) -> ChangeResult:
    moves.harness.lease = FakeLease(moves.harness.lease.term + 1)
    env = moves.environment()
    try:
        return await OperationRun(env).resume(list(moves.harness.journal.entries))
    finally:
        await env.sessions.close()


async def _interrupt_at_every_message(moves: Moves, there: str, back: str, *, after: bool) -> int:
    """Interrupt two opposite moves at each message in turn, and return the number of interruptions.

    The moves alternate so that there is always something to do.
    """
    count, uninterrupted = 0, set[str]()
    while uninterrupted != {there, back}:
        request, ends_at, before = (there, back)[count % 2], count // 2 + 1, moves.tree()
        plan = await moves.plan(request)
        assert isinstance(plan, Plan), plan
        moves.harness.journal = MemoryJournal()
        moves.harness.lease = FakeLease(moves.harness.lease.term + 1)
        with pytest.MonkeyPatch.context() as patch, suppress(_LeaderDiedError):
            crash = _LeaderCrash(patch, ends_at, after=after)
            await moves.run(plan)
        context = f"{request}, interrupted {'after' if after else 'before'} message {ends_at}"
        if crash.has_crashed:
            outcome = await _resume_in_next_term(moves)
            assert (outcome.error, outcome.failures) == ("", {}), context
        else:
            uninterrupted.add(request)
        assert moves.tree() == moves.planned(before, plan), context
        moves.assert_sound()
        count += 1
    return count - 2


@pytest.mark.parametrize("after", [False, True], ids=["before", "after"])
@pytest.mark.long
async def test_an_interrupted_move_of_one_replica_is_completed(topology: MySQLTopology, after: bool) -> None:
    moves = Moves.fresh(topology)
    assert await _interrupt_at_every_message(moves, "relocate c a", "move-up c", after=after) >= 4


@pytest.mark.long
@pytest.mark.parametrize("after", [False, True], ids=["before", "after"])
async def test_an_interrupted_take_master_is_completed(topology: MySQLTopology, after: bool) -> None:
    moves = Moves.fresh(topology)
    await moves("relocate c a")
    assert await _interrupt_at_every_message(moves, "take-master c", "take-master a", after=after) >= 8
