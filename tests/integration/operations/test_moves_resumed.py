"""A move is interrupted at any of its statements: the next term completes it or puts all back."""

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
from tests.support.changes.moving import Moves, ready_servers, without_gtid
from tests.support.changes.recovery_world import FakeMandate, MemoryJournal


class _LeaderDiedError(BaseException):
    """Nothing handles it."""


class _Life:
    """Of a Leader that dies before or after its ``ends_at``-th changing message to a server."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, ends_at: int, *, after: bool) -> None:
        self.sent = 0
        self.is_over = False
        send = FencedSession._guarded

        async def guarded(session: FencedSession, statements: Sequence[str], *args: Any, **more: Any) -> Any:
            self.sent += 1
            self._end(self.sent == ends_at and not after)
            rows = await send(session, statements, *args, **more)
            self._end(self.sent == ends_at)
            return rows

        async def write(journal: MemoryJournal, entries: Sequence[JournalEntry]) -> None:
            self._end(False)
            journal.entries += entries

        monkeypatch.setattr(FencedSession, "_guarded", guarded)
        monkeypatch.setattr(MemoryJournal, "write", write)

    def _end(self, now: bool) -> None:
        """The dead do nothing, not even what is written behind ``finally``."""
        self.is_over = self.is_over or now
        if self.is_over:
            raise _LeaderDiedError


@pytest.fixture(scope="module", params=["mysql", "mariadb", "position"])
def topology(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mariadbd" if request.param == "mariadb" else "mysqld")
    if request.param == "position":
        program = without_gtid(program)
    with ready_servers(program, TopologySpec(replicas=3)) as topology:
        yield topology


async def _resumed(moves: Moves) -> ChangeResult:
    moves.world.mandate = FakeMandate(moves.world.mandate.term + 1)
    env = moves.environment()
    try:
        return await OperationRun(env).resume(list(moves.world.journal.entries))
    finally:
        await env.sessions.close()


async def _every_interruption(moves: Moves, there: str, back: str, *, after: bool) -> int:
    """Both in turns, so that there is always something to do. Returns how many there were."""
    count, whole = 0, set[str]()
    while whole != {there, back}:
        request, ends_at, before = (there, back)[count % 2], count // 2 + 1, moves.tree()
        plan = await moves.plan(request)
        assert isinstance(plan, Plan), plan
        moves.world.journal = MemoryJournal()
        moves.world.mandate = FakeMandate(moves.world.mandate.term + 1)
        with pytest.MonkeyPatch.context() as patch, suppress(_LeaderDiedError):
            life = _Life(patch, ends_at, after=after)
            await moves.run(plan)
        story = f"{request}, interrupted {'after' if after else 'before'} message {ends_at}"
        if life.is_over:
            outcome = await _resumed(moves)
            assert (outcome.error, outcome.failures) == ("", {}), story
        else:
            whole.add(request)
        assert moves.tree() == moves.planned(before, plan), story
        moves.assert_sound()
        count += 1
    return count - 2


@pytest.mark.parametrize("after", [False, True], ids=["before", "after"])
@pytest.mark.long
async def test_one_replica(topology: MySQLTopology, after: bool) -> None:
    moves = Moves.fresh(topology)
    assert await _every_interruption(moves, "relocate c a", "move-up c", after=after) >= 4


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("after", [False, True], ids=["before", "after"])
async def test_a_replica_and_its_source_that_change_places(topology: MySQLTopology, after: bool) -> None:
    moves = Moves.fresh(topology)
    await moves("relocate c a")
    assert await _every_interruption(moves, "take-master c", "take-master a", after=after) >= 8
