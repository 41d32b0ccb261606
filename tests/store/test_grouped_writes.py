"""Writes that wait go together in one transaction of SQLite, and none suffers from another's failure."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import Connection, insert

from services.store.backend import Backend, SQLiteBackend
from services.store.errors import StoreTimeoutError
from services.store.schema import SETTINGS
from services.store.store import Store

FOREVER = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"


@pytest.fixture
def backend(path: Path) -> Backend:
    return SQLiteBackend(path)


def note(name: str) -> Any:
    def work(connection: Connection) -> str:
        connection.execute(insert(SETTINGS).values(name=name, value=""))
        return name

    return work


async def names(store: Store) -> list[str]:
    return await store.database.read(
        lambda c: [row.name for row in c.exec_driver_sql("SELECT name FROM settings ORDER BY rowid")]
    )


async def statements(store: Store) -> list[str]:
    """What the writer's connection executes from now on."""
    found: list[str] = []

    def trace(connection: Connection) -> None:
        driver: Any = connection.connection.driver_connection
        driver.set_trace_callback(found.append)

    await store.database.write(trace)
    found.clear()
    return found


async def test_those_that_wait_are_committed_together_and_in_order(store: Store) -> None:
    executed = await statements(store)
    wanted = [f"{number:02}" for number in range(30)]
    assert await asyncio.gather(*(store.database.write(note(name)) for name in wanted)) == wanted
    assert await names(store) == wanted
    assert executed.count("COMMIT") == 2, "the first waits for nobody; the others wait for it"


async def test_one_that_fails_fails_alone(store: Store) -> None:
    await store.database.write(note("b"))

    def refused(connection: Connection) -> None:
        note("undone")(connection)
        raise LookupError("on the way")

    works = [note("a"), refused, note("c")]
    results = await asyncio.gather(*map(store.database.write, works), return_exceptions=True)
    assert [results[0], results[2]] == ["a", "c"]
    assert isinstance(results[1], LookupError)
    assert await names(store) == ["b", "a", "c"]


async def test_one_without_end_is_stopped_at_its_own_limit(store: Store) -> None:
    def endless(connection: Connection) -> None:
        note("undone")(connection)
        connection.exec_driver_sql(FOREVER)

    began = time.monotonic()
    results = await asyncio.gather(
        store.database.write(note("a")),
        store.database.write(endless, limit_seconds=0.3),
        store.database.write(note("c")),
        return_exceptions=True,
    )
    assert time.monotonic() - began < 2
    assert isinstance(results[1], StoreTimeoutError)
    assert [results[0], results[2]] == ["a", "c"]
    assert await names(store) == ["a", "c"]
