"""Queued writes share one SQLite transaction, and a failing write does not affect the others."""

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
from tests.support.hosts.promises import check_speed

ENDLESS_QUERY = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"


@pytest.fixture
def backend(path: Path) -> Backend:
    return SQLiteBackend(path)


def insert_setting(name: str) -> Any:
    def work(connection: Connection) -> str:
        connection.execute(insert(SETTINGS).values(name=name, value=""))
        return name

    return work


async def setting_names(store: Store) -> list[str]:
    return await store.database.read(
        lambda c: [row.name for row in c.exec_driver_sql("SELECT name FROM settings ORDER BY rowid")]
    )


async def trace_statements(store: Store) -> list[str]:
    """Return a list that collects the statements of the writer's connection from now on."""
    found: list[str] = []

    def trace(connection: Connection) -> None:
        driver: Any = connection.connection.driver_connection
        driver.set_trace_callback(found.append)

    await store.database.write(trace)
    found.clear()
    return found


async def test_queued_writes_are_committed_together_and_in_order(store: Store) -> None:
    executed = await trace_statements(store)
    wanted = [f"{number:02}" for number in range(30)]
    assert await asyncio.gather(*(store.database.write(insert_setting(name)) for name in wanted)) == wanted
    assert await setting_names(store) == wanted
    assert executed.count("COMMIT") == 2, "the first write commits alone, the rest together"


async def test_a_failing_write_does_not_affect_the_rest_of_its_group(store: Store) -> None:
    await store.database.write(insert_setting("b"))

    def refused(connection: Connection) -> None:
        insert_setting("undone")(connection)
        raise LookupError("on the way")

    works = [insert_setting("a"), refused, insert_setting("c")]
    results = await asyncio.gather(*map(store.database.write, works), return_exceptions=True)
    assert [results[0], results[2]] == ["a", "c"]
    assert isinstance(results[1], LookupError)
    assert await setting_names(store) == ["b", "a", "c"]


async def test_an_endless_write_times_out_without_affecting_the_rest_of_its_group(store: Store) -> None:
    def endless(connection: Connection) -> None:
        insert_setting("undone")(connection)
        connection.exec_driver_sql(ENDLESS_QUERY)

    began = time.monotonic()
    results = await asyncio.gather(
        store.database.write(insert_setting("a")),
        store.database.write(endless, limit_seconds=0.3),
        store.database.write(insert_setting("c")),
        return_exceptions=True,
    )
    check_speed(time.monotonic() - began, 2)
    assert isinstance(results[1], StoreTimeoutError)
    assert [results[0], results[2]] == ["a", "c"]
    assert await setting_names(store) == ["a", "c"]
