"""``services.leadership.raft.storage`` reads back its writes and refuses damaged or foreign logs."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import AsyncIterator
from pathlib import Path
from random import Random

import pytest

from services.leadership.consensus.messages import Entry, Snapshot
from services.leadership.consensus.state import HardState, Persist, Stored
from services.leadership.consensus.voters import ListKind
from services.leadership.raft.errors import StorageError
from services.leadership.raft.storage import Storage
from tests.simulation.disk import Disk

MEMBERS = frozenset("abc")


@pytest.fixture
async def storage(tmp_path: Path) -> AsyncIterator[Storage]:
    storage = Storage(tmp_path / "log" / "raft.db", "a", MEMBERS)
    yield storage
    await storage.close()
    storage.end()


async def reopen(file: Path, node_id: str = "a", members: frozenset[str] = MEMBERS) -> Stored:
    storage = Storage(file, node_id, members)
    try:
        return await storage.open()
    finally:
        await storage.close()
        storage.end()


async def test_a_missing_file_opens_as_an_empty_log(storage: Storage) -> None:
    assert await storage.open() == Stored()


async def test_random_writes_are_read_back_as_from_the_simulated_disk(
    storage: Storage, tmp_path: Path
) -> None:
    random, disk = Random(1), Disk()
    disk.founders = MEMBERS
    await storage.open()
    last, term = 0, 1
    for _ in range(150):
        term += random.random() < 0.2
        first = max(disk.base[0] + 1, disk.snapshot.index + 1, last + 1 - random.choice((0, 0, 1, 3)))
        entries = tuple(
            Entry(index, term, random.choice((None, b"x", b"\x00" * 10)))
            for index in range(first, first + random.randint(0, 4))
        )
        persist = Persist(HardState(term, random.choice((None, "a", "b")), 0), None, None, first, entries)
        disk.write(persist)
        await storage.write(persist)
        last = max(disk.entries, default=disk.base[0])
        if random.random() < 0.2 and last > disk.snapshot.index:
            kept = disk.entries[last]
            compacted = Persist(snapshot=Snapshot(last, kept.term, b"state"), base=(last, kept.term))
            disk.write(compacted)
            await storage.write(compacted)
    await storage.close()
    assert await reopen(tmp_path / "log" / "raft.db") == disk.read()


async def write_sample_log(storage: Storage) -> None:
    await storage.open()
    await storage.write(Persist(HardState(3, "b", 0), None, None, 1, (Entry(1, 3, b"x"), Entry(2, 3, b"y"))))
    await storage.close()


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE member SET voted_for = NULL",
        "UPDATE member SET term = 2",
        "UPDATE log SET command = 'z' WHERE idx = 2",
        "DELETE FROM log WHERE idx = 1",
        "DELETE FROM member",
        "DROP TABLE log",
    ],
)
async def test_a_damaged_log_raises_an_error_that_names_the_file(
    storage: Storage, tmp_path: Path, damage: str
) -> None:
    await write_sample_log(storage)
    file = tmp_path / "log" / "raft.db"
    with contextlib.closing(sqlite3.connect(file)) as connection, connection:
        connection.execute(damage)
    with pytest.raises(StorageError, match=str(file)):
        await reopen(file)


async def test_the_log_of_another_member_is_not_used(storage: Storage, tmp_path: Path) -> None:
    await write_sample_log(storage)
    with pytest.raises(StorageError, match="belongs to the raft member a"):
        await reopen(tmp_path / "log" / "raft.db", node_id="b")


async def test_replacing_too_many_members_at_once_is_refused(storage: Storage, tmp_path: Path) -> None:
    await write_sample_log(storage)
    file = tmp_path / "log" / "raft.db"
    with pytest.raises(StorageError, match="Change fewer"):
        await reopen(file, members=frozenset("axy"))
    stored = await reopen(file, members=frozenset("abcde"))
    assert (stored.hard, stored.founders) == (HardState(3, "b", 0), MEMBERS)


async def test_the_voters_in_the_log_take_precedence_over_the_configuration(
    storage: Storage, tmp_path: Path
) -> None:
    await write_sample_log(storage)
    await storage.open()
    changed = Entry(3, 3, ListKind.VOTERS.command(frozenset("axy")))
    await storage.write(Persist(None, None, None, 3, (changed,)))
    await storage.close()
    file = tmp_path / "log" / "raft.db"
    assert (await reopen(file, members=frozenset("axz"))).entries[-1] == changed
    with pytest.raises(StorageError, match=r"the voting raft members in .* are a, x, y"):
        await reopen(file)


async def test_an_open_log_cannot_be_opened_a_second_time(storage: Storage, tmp_path: Path) -> None:
    await storage.open()
    with pytest.raises(StorageError, match="used by another process"):
        await reopen(tmp_path / "log" / "raft.db")


async def test_a_failed_write_is_rolled_back(storage: Storage, tmp_path: Path) -> None:
    await write_sample_log(storage)
    await storage.open()
    twice = Persist(HardState(9, None, 0), None, None, 3, (Entry(3, 9, b"x"), Entry(3, 9, b"x")))
    with pytest.raises(StorageError):
        await storage.write(twice)
    await storage.close()
    assert (await reopen(tmp_path / "log" / "raft.db")).hard == HardState(3, "b", 0)
