"""The ``store`` and ``backend`` fixtures run a test on SQLite, MySQL, MariaDB and under NDB's rules.

The last two need ``--long``. A module that tests only one backend overrides ``backend``.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import Connection, Engine, event

from services.store.backend import Backend
from services.store.store import Store
from tests.support.backends.stores import WITH_NDB_RULES, backend_for


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "orchestray.db"


@pytest.fixture(params=WITH_NDB_RULES)
def backend(request: pytest.FixtureRequest, path: Path) -> Iterator[Backend]:
    yield from backend_for(request, path)


@pytest.fixture
async def store(backend: Backend) -> AsyncIterator[Store]:
    opened = await Store.open(backend)
    yield opened
    await opened.close()


UNSAFE_STATEMENT = 1592


@pytest.fixture(autouse=True)
def unsafe_statements() -> Iterator[list[str]]:
    """Fail the test on any statement that is unsafe for ``binlog_format=STATEMENT``.

    An active-active pair of backend servers uses that format.
    """
    unsafe: list[str] = []

    def collect_warnings(connection: Connection, cursor: Any, statement: str, *_rest: object) -> None:
        # COMMIT does not clear the warnings of the previous statement.
        if connection.dialect.name == "mysql" and not statement.startswith(("SELECT", "COMMIT")):
            warnings = cursor.connection.show_warnings()
            unsafe.extend(statement for warning in warnings if warning[1] == UNSAFE_STATEMENT)

    event.listen(Engine, "after_cursor_execute", collect_warnings)
    yield unsafe
    event.remove(Engine, "after_cursor_execute", collect_warnings)
    assert unsafe == []
