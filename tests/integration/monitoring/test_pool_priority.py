"""orchestray's sessions ask a thread pool for priority."""

import pytest

from services.mysql.connection import Connection, Login
from tests.support.mysql.general_log import general_log, start_general_log


async def first_row(server, sql):
    async with await Connection.open(server.key, Login(server.user, server.password), timeout=20) as link:
        return (await link.query(sql, timeout=20))[0][0]


async def test_sessions_on_mariadb_have_high_priority(mariadb_server):
    assert await first_row(mariadb_server, "SELECT @@thread_pool_priority AS it") == {"it": "high"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("version", "is_asked"),
    [("8.0.33-25", True), ("8.0.33-0ubuntu0.22.04.2", False), ("8.0.33", False), ("11.4.5-3-MariaDB", False)],
)
async def test_a_version_like_perconas_is_asked_and_may_lack_the_variable(mariadb_stage, version, is_asked):
    """MariaDB announces any version that it is given."""
    server = mariadb_stage.server({"version": version})
    start_general_log(server)
    assert await first_row(server, "SELECT @@time_zone AS it") == {"it": "+00:00"}
    assert bool(general_log(server, "thread_pool_high_prio_mode = 'statements'")) is is_asked
