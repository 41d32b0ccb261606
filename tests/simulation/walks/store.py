"""The product's store on an in-memory SQLite database. It has no threads, so it follows the virtual clock."""

from __future__ import annotations

import asyncio
import atexit
import sqlite3
import tempfile
from collections.abc import Callable
from contextlib import closing
from functools import cache
from pathlib import Path

from sqlalchemy import Connection, create_engine
from sqlalchemy.pool import StaticPool

from services.store.database import CALL_LIMIT_SECONDS, Database
from services.store.errors import StoreUnavailableError
from services.store.migrate import prepare
from services.store.store import Store

_WRITE_SECONDS = 0.002


@cache
def _template() -> sqlite3.Connection:
    template = sqlite3.connect(":memory:")
    atexit.register(template.close)
    with tempfile.TemporaryDirectory() as folder:
        prepare(path := Path(folder) / "store.db")
        with closing(sqlite3.connect(path)) as file:
            file.backup(template)
    return template


@cache
def _shared_connection() -> Connection:
    """Return the connection that all walks use in turn, so that each statement is compiled only once."""
    connection = create_engine("sqlite://", poolclass=StaticPool).connect()
    atexit.register(connection.engine.dispose)
    connection.connection.driver_connection.execute("PRAGMA foreign_keys=ON")
    return connection


def empty_store() -> None:
    """Delete what the previous walk has stored."""
    _template().backup(_shared_connection().connection.driver_connection)


def open_store() -> Store:
    return Store(_InlineDatabase("memory", read_only=False))


class _InlineDatabase(Database):
    last_error = ""
    _is_closed = False

    async def read[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        return self._run(work)

    async def write[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        await asyncio.sleep(_WRITE_SECONDS)
        return self._run(work)

    def _run[T](self, work: Callable[[Connection], T]) -> T:
        if self._is_closed:
            raise StoreUnavailableError("the node is down")
        with _shared_connection().begin() as transaction:
            return work(transaction.connection)

    async def close(self) -> None:
        self._is_closed = True
