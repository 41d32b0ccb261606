"""Write-behind stores the newest state of each server, and never blocks the caller."""

from __future__ import annotations

import asyncio
import sqlite3
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import closing
from pathlib import Path

import pytest

from services.model.keys import InstanceKey
from services.store import sqlite
from services.store.backend import Backend, SQLiteBackend
from services.store.instances import KnownInstance
from services.store.store import Store
from services.store.write_behind import WriteBehind
from tests.support.waiting import MARGIN, wait_until_async


@pytest.fixture
def backend(path: Path) -> Backend:
    return SQLiteBackend(path)


def known(port: int, facts: str = "") -> KnownInstance:
    return KnownInstance(InstanceKey("h", port), facts)


class FakeStore:
    """A store whose writes can be blocked or made to fail."""

    def __init__(self) -> None:
        self.rows: dict[InstanceKey, str] = {}
        self.batches: list[int] = []
        self.open = asyncio.Event()
        self.open.set()
        self.fails = False
        self.waiting = False

    async def save(self, instances: Sequence[KnownInstance]) -> None:
        self.waiting = True
        await self.open.wait()
        self.waiting = False
        if self.fails:
            raise OSError("no disk")
        self.batches.append(len(instances))
        self.rows.update({instance.key: instance.facts for instance in instances})


@pytest.fixture
def target() -> FakeStore:
    return FakeStore()


@pytest.fixture
async def writer(target: FakeStore) -> AsyncIterator[WriteBehind]:
    writer = WriteBehind(target.save, limit=10, batch=4, pause_seconds=0.01, retry_seconds=0.01)
    writer.start()
    yield writer
    target.open.set()
    await writer.close(1)


async def test_only_the_newest_state_of_each_server_is_written(
    target: FakeStore, writer: WriteBehind
) -> None:
    for n in range(100):
        writer.put(known(n % 3, f"{n}"))
    await wait_until_async(lambda: writer.pending == 0)
    assert target.batches == [3]
    assert sorted(target.rows.values()) == ["97", "98", "99"]


async def test_a_put_during_a_write_does_not_make_the_reported_wait_negative(
    target: FakeStore, writer: WriteBehind
) -> None:
    writes: list[tuple[int, float, float]] = []
    writer.on_write = lambda count, waited, took: writes.append((count, waited, took))
    target.open.clear()
    writer.put(known(1))
    await wait_until_async(lambda: target.waiting)
    writer.put(known(2))
    target.open.set()
    await wait_until_async(lambda: writer.pending == 0)
    assert [count for count, _, _ in writes] == [1, 1]
    assert all(waited >= 0 for _, waited, _ in writes), writes


async def test_servers_are_written_in_batches(target: FakeStore, writer: WriteBehind) -> None:
    for n in range(10):
        writer.put(known(n))
    await wait_until_async(lambda: writer.pending == 0)
    assert target.batches == [4, 4, 2]


async def test_a_failed_write_is_reported_and_retried_without_overwriting_newer_state(
    target: FakeStore, writer: WriteBehind
) -> None:
    target.open.clear()
    target.fails = True
    writer.put(known(1, "old"))
    writer.put(known(2, "kept"))
    await wait_until_async(lambda: target.waiting)
    writer.put(known(1, "new"))
    target.open.set()
    await wait_until_async(lambda: not writer.healthy)
    assert writer.last_error == "OSError: no disk"
    assert writer.pending == 2
    target.fails = False
    await wait_until_async(lambda: writer.healthy and writer.pending == 0)
    assert target.rows == {known(1).key: "new", known(2).key: "kept"}


async def test_the_queue_is_bounded_and_counts_what_it_dropped(
    target: FakeStore, writer: WriteBehind
) -> None:
    target.open.clear()
    target.fails = True
    writer.put(known(0))
    await wait_until_async(lambda: target.waiting)
    for n in range(1, 15):
        writer.put(known(n))
    target.open.set()
    await wait_until_async(lambda: not writer.healthy)
    target.fails = False
    await wait_until_async(lambda: writer.pending == 0)
    assert sorted(key.port for key in target.rows) == list(range(5, 15)), "the oldest are dropped first"
    assert writer.dropped == 5


async def test_a_discarded_server_is_not_written_even_after_a_failure(
    target: FakeStore, writer: WriteBehind
) -> None:
    target.open.clear()
    target.fails = True
    writer.put(known(1))
    writer.put(known(2))
    await wait_until_async(lambda: target.waiting)
    writer.put(known(3))
    writer.discard(known(1).key)
    writer.discard(known(3).key)
    target.open.set()
    await wait_until_async(lambda: not writer.healthy)
    target.fails = False
    await wait_until_async(lambda: writer.pending == 0)
    assert list(target.rows) == [known(2).key]


async def test_closing_writes_the_pending_servers(target: FakeStore) -> None:
    writer = WriteBehind(target.save, pause_seconds=60)
    writer.start()
    writer.put(known(1))
    await asyncio.wait_for(writer.close(), 30)
    assert list(target.rows) == [known(1).key]


@pytest.mark.parametrize("how", ["fails", "hangs"])
async def test_closing_returns_in_time_if_the_store_fails_or_hangs(target: FakeStore, how: str) -> None:
    writer = WriteBehind(target.save, pause_seconds=0)
    writer.start()
    if how == "fails":
        target.fails = True
    else:
        target.open.clear()
    writer.put(known(1))
    await asyncio.wait_for(writer.close(0.1), 2 * MARGIN)


async def test_put_does_not_block_while_the_store_is_locked(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sqlite, "BUSY_LIMIT_SECONDS", 0.1)
    store = await Store.open(path)
    writer = WriteBehind(store.instances.upsert_many, pause_seconds=0.01, retry_seconds=0.01)
    writer.start()
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        blocked = 0.0
        for n in range(200):
            began = time.monotonic()
            writer.put(known(n % 10, f"{n}"))
            blocked += time.monotonic() - began
            await asyncio.sleep(0)
        await wait_until_async(lambda: not writer.healthy)
        assert blocked < 10, "200 waits for the lock would take 20 s"
        assert "locked by another process" in writer.last_error
        other.execute("ROLLBACK")
    await wait_until_async(lambda: writer.healthy and writer.pending == 0)
    assert sorted(int(instance.facts) for instance in await store.instances.load_all()) == list(
        range(190, 200)
    )
    await writer.close()
    await store.close()


async def test_a_flush_writes_every_batch_without_the_background_task(target: FakeStore) -> None:
    writer = WriteBehind(target.save, batch=4)
    for port in range(9):
        writer.put(known(port))
    await writer.flush()
    assert (target.batches, writer.pending) == ([4, 4, 1], 0)
