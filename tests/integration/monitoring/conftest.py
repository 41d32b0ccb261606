"""Fixtures for the tests of connections and watchers. A module may define its own ``server``."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from services.mysql.connection import Login
from services.sandbox.binaries import Mysqld
from tests.support.mysql.servers import Stage, StandaloneServer


@pytest.fixture(scope="module")
def server(mysqld: Mysqld) -> Iterator[StandaloneServer]:
    stage = Stage(mysqld)
    yield stage.server()
    stage.clear()


@pytest.fixture
def login(server: StandaloneServer) -> Login:
    return Login(server.user, server.password)
