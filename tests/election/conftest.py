"""The ``backend`` fixture runs a test on SQLite, MySQL, MariaDB and under NDB's rules."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from services.store.backend import Backend
from tests.support.backends.stores import WITH_NDB_RULES, backend_for


@pytest.fixture(params=WITH_NDB_RULES)
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Backend]:
    yield from backend_for(request, tmp_path / "store.db")
