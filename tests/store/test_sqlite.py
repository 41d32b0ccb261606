"""Transactions on SQLite are time-limited and atomic, and readers run concurrently with the writer."""

from __future__ import annotations

import asyncio
import sqlite3
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import Connection, insert

from services.store import sqlite
from services.store.backend import Backend, SQLiteBackend
from services.store.errors import StoreBusyError, StorePathError, StoreTimeoutError
from services.store.instances import KnownInstance
from services.store.schema import SETTINGS
from services.store.store import Store
from tests.store.samples import MASTER, REPLICA, start_python_process
from tests.support.hosts.promises import check_speed
from tests.support.waiting import wait_until_async


@pytest.fixture
def backend(path: Path) -> Backend:
    return SQLiteBackend(path)


ENDLESS_QUERY = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"


def insert_setting(connection: Connection, name: str = "a") -> None:
    connection.execute(insert(SETTINGS).values(name=name, value=""))


async def setting_names(store: Store) -> list[str]:
    return await store.database.read(
        lambda c: [row.name for row in c.exec_driver_sql("SELECT name FROM settings ORDER BY name")]
    )


@contextmanager
def locked_by_another_connection(path: Path) -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        yield other


async def test_a_transaction_that_raises_is_rolled_back(store: Store) -> None:
    def work(connection: Connection) -> None:
        insert_setting(connection)
        raise LookupError("on the way")

    with pytest.raises(LookupError):
        await store.database.write(work)
    assert await setting_names(store) == []


@pytest.mark.parametrize("kind", ["read", "write"])
async def test_an_endless_statement_is_interrupted_at_the_time_limit(store: Store, kind: str) -> None:
    def work(connection: Connection) -> None:
        if kind == "write":
            insert_setting(connection, "undone")
        connection.exec_driver_sql(ENDLESS_QUERY)

    run = getattr(store.database, kind)
    began = time.monotonic()
    with pytest.raises(StoreTimeoutError):
        await run(work, limit_seconds=0.2)
    check_speed(time.monotonic() - began, 2, lambda: "interrupted, not waited for")
    await store.database.write(insert_setting)
    assert await setting_names(store) == ["a"], "rolled back, and the connection is still usable"


async def test_a_transaction_is_interrupted_if_its_caller_is_cancelled(store: Store) -> None:
    began = threading.Event()

    def work(connection: Connection) -> None:
        began.set()
        connection.exec_driver_sql(ENDLESS_QUERY)

    task = asyncio.create_task(store.database.write(work, limit_seconds=600))
    await wait_until_async(began.is_set)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await asyncio.wait_for(store.database.write(insert_setting), 30)


async def test_a_writer_waits_for_a_locked_file_and_then_reports_the_lock(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sqlite, "BUSY_LIMIT_SECONDS", 0.2)
    store = await Store.open(path)
    with locked_by_another_connection(path) as other:
        began = time.monotonic()
        with pytest.raises(StoreBusyError, match=f"{path} is locked by another process"):
            await store.database.write(insert_setting)
        assert time.monotonic() - began >= 0.2
    await store.close()

    monkeypatch.setattr(sqlite, "BUSY_LIMIT_SECONDS", 60.0)  # the lock is released long before this
    store = await Store.open(path)
    with locked_by_another_connection(path) as other:
        waiting = asyncio.create_task(store.database.write(insert_setting))
        await asyncio.sleep(0.05)
        assert not waiting.done()
        other.execute("ROLLBACK")
        await waiting
    assert await setting_names(store) == ["a"]
    await store.close()


async def test_the_time_limit_applies_while_the_file_is_locked(path: Path, store: Store) -> None:
    with locked_by_another_connection(path):
        began = time.monotonic()
        with pytest.raises(StoreTimeoutError, match=r"did not respond within 0\.2 s"):
            await store.database.write(insert_setting, limit_seconds=0.2)
        check_speed(time.monotonic() - began, 1)
    await store.database.write(insert_setting)


@pytest.fixture
async def disk_hangs(store: Store) -> AsyncIterator[threading.Event]:
    """Make ``SELECT hang()`` block the writer's connection until the yielded event is set."""
    released = threading.Event()

    def prepare(connection: Connection) -> None:
        driver: Any = connection.connection.driver_connection
        driver.create_function("hang", 0, lambda: released.wait(30) and None)

    await store.database.write(prepare)
    yield released
    released.set()


async def test_calls_time_out_if_the_disk_hangs(store: Store, disk_hangs: threading.Event) -> None:
    def work(connection: Connection) -> None:
        insert_setting(connection, "undone")
        connection.exec_driver_sql("SELECT hang()")

    began = time.monotonic()
    for call in (work, insert_setting, insert_setting):
        with pytest.raises(StoreTimeoutError, match=r"did not respond within 0\.2 s"):
            await store.database.write(call, limit_seconds=0.2)
    check_speed(time.monotonic() - began, 2)
    assert await setting_names(store) == [], "reads go on"
    assert "did not respond" in store.database.last_error
    disk_hangs.set()
    await store.database.write(lambda c: insert_setting(c, "next"))
    assert await setting_names(store) == ["next"], "timed-out writes are not applied later"
    assert store.database.last_error == ""


async def test_a_reader_neither_waits_for_a_writer_nor_sees_half_of_its_work(
    path: Path, store: Store
) -> None:
    """The gateway reads the file that the leader writes."""
    await store.instances.upsert_many([KnownInstance(MASTER, "old")])
    gateway = await Store.open(path, read_only=True)
    with locked_by_another_connection(path) as other:
        other.execute("UPDATE known_instances SET facts = 'new'")
        seen = await gateway.database.read(_facts, limit_seconds=1)
        assert seen == ["old"]
        other.execute("COMMIT")
    assert await gateway.database.read(_facts) == ["new"]
    await gateway.close()


def _facts(connection: Connection) -> list[str]:
    return [row.facts for row in connection.exec_driver_sql("SELECT facts FROM known_instances")]


async def test_a_read_is_one_consistent_view(path: Path, store: Store) -> None:
    def twice(connection: Connection) -> tuple[list[str], list[str]]:
        before = _facts(connection)
        with closing(sqlite3.connect(path)) as other, other:
            other.execute("INSERT INTO known_instances VALUES ('h', 1, 'x', '', '')")
        return before, _facts(connection)

    assert await store.database.read(twice) == ([], [])
    assert len(await store.instances.load_all()) == 1


async def test_a_read_only_store_refuses_writes(path: Path, store: Store) -> None:
    gateway = await Store.open(path, read_only=True)
    with pytest.raises(StorePathError, match="opened in read-only mode"):
        await gateway.instances.upsert_many([KnownInstance(REPLICA, "{}")])
    with pytest.raises(StorePathError, match="is not writable"):
        await gateway.database.read(insert_setting)
    await gateway.close()
    assert await setting_names(store) == []


DIE_AFTER_A_COMMIT = """
    import asyncio, os, signal, sys
    from services.store.instances import KnownInstance
    from services.store.store import Store
    from services.model.keys import InstanceKey

    async def main():
        store = await Store.open(sys.argv[1])
        for port in range(1, 4):
            await store.instances.upsert_many([KnownInstance(InstanceKey("h", port), "{}")])
        await store.database.write(half)

    def half(connection):
        connection.exec_driver_sql("DELETE FROM known_instances")
        os.kill(os.getpid(), signal.SIGKILL)

    asyncio.run(main())
"""


async def test_only_committed_transactions_survive_a_killed_process(path: Path) -> None:
    process = start_python_process(DIE_AFTER_A_COMMIT, str(path))
    await asyncio.to_thread(process.communicate, None, 30)
    assert process.returncode == -9
    store = await Store.open(path)
    assert [known.key.port for known in await store.instances.load_all()] == [1, 2, 3]
    await store.close()
