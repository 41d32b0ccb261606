"""The store on a real MySQL or MariaDB server that restarts, hangs, deadlocks or denies access."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import replace

import pytest
from sqlalchemy import Connection, insert, select

from services.config import Secret
from services.host.times import utc_now
from services.leadership.election.lease_election import LeaseElection
from services.mysql.connection import TlsFiles
from services.store.backend import MySQLBackend
from services.store.errors import (
    StoreAccessError,
    StoreBusyError,
    StoreReadOnlyError,
    StoreSchemaError,
    StoreTimeoutError,
    StoreUnavailableError,
)
from services.store.mysql import GUARD_TABLE
from services.store.mysql_session import WRITER_IDLE_SECONDS, Session
from services.store.schema import SETTINGS
from services.store.store import Store
from services.store.warm_up import warm_up
from tests.support.backends.stores import backend_on
from tests.support.hosts.promises import check_speed
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long

LIMIT = 1.0
SLACK = 1.0


@pytest.fixture(params=["mysql", "mariadb"])
def server(request: pytest.FixtureRequest) -> StandaloneServer:
    """Return a server that the test may modify or kill."""
    name = "stage" if request.param == "mysql" else "mariadb_stage"
    stage: Stage = request.getfixturevalue(name)
    return stage.server()


@pytest.fixture
async def store(server: StandaloneServer) -> AsyncIterator[Store]:
    opened = await Store.open(backend_on(server))
    yield opened
    await opened.close()


def write(connection: Connection, name: str = "a") -> None:
    connection.execute(insert(SETTINGS).values(name=name, value=""))


async def setting_names(store: Store) -> list[str]:
    return await store.database.read(
        lambda c: list(c.execute(select(SETTINGS.c.name).order_by(SETTINGS.c.name)).scalars())
    )


def other_session(backend: MySQLBackend) -> Session:
    """Open a session that stands for another process."""
    session = Session(backend, idle_seconds=60, database=backend.database)
    session.connect()
    return session


@pytest.mark.essential
async def test_the_store_reconnects_after_a_server_restart(server: StandaloneServer, store: Store) -> None:
    await store.database.write(write)
    server.restart()
    await store.database.write(lambda c: write(c, "b"))
    assert await setting_names(store) == ["a", "b"]
    assert store.database.last_error == ""


async def test_a_server_that_is_down_fails_every_call_at_once(server: StandaloneServer, store: Store) -> None:
    server.kill()
    for call in (store.database.read(lambda c: None), store.database.write(write)):
        began = time.monotonic()
        with pytest.raises(
            StoreUnavailableError, match=f"{server.port}/orchestray .*(is unreachable|was lost)"
        ):
            await call
        check_speed(time.monotonic() - began, LIMIT)
    assert "is unreachable" in store.database.last_error
    server.start()
    await store.database.write(write)
    assert await setting_names(store) == ["a"]
    assert store.database.last_error == ""


async def test_calls_to_a_hung_server_time_out_and_are_not_executed_later(
    server: StandaloneServer, store: Store
) -> None:
    await store.database.write(write)
    await setting_names(store)
    server.pause()
    for _ in range(3):
        for call in (store.database.read, store.database.write):
            began = time.monotonic()
            with pytest.raises(StoreTimeoutError, match=r"did not respond within 0\.5 s"):
                await call(lambda c: write(c, "late"), limit_seconds=0.5)
            check_speed(time.monotonic() - began, 0.5 + SLACK)
    server.resume()
    await wait_until_async(lambda: _is_readable(store), 10)
    assert await setting_names(store) == ["a"], "a write that timed out is not executed later"


async def _is_readable(store: Store) -> bool:
    try:
        await setting_names(store)
    except StoreUnavailableError:
        return False
    return True


async def test_a_write_is_retried_after_a_deadlock(server: StandaloneServer, store: Store) -> None:
    """Only a client that does not update the guard table first can deadlock with the store."""
    await store.database.write(write)
    with closing(other_session(backend_on(server)).driver) as other:
        other.query("UPDATE settings SET value = 'x' WHERE name = 'a'")
        for number in range(50):  # InnoDB rolls back the transaction that changed fewer rows
            other.query(f"INSERT INTO settings VALUES ('filler {number}', '')")
        attempts = 0

        def work(connection: Connection) -> None:
            nonlocal attempts
            attempts += 1
            write(connection, "b")
            connection.exec_driver_sql("UPDATE settings SET value = 'y' WHERE name = 'a'")

        writing = asyncio.create_task(store.database.write(work))
        await wait_until_async(lambda: attempts == 1, 5)
        waiting = "SELECT trx_id FROM information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT'"
        await wait_until_async(lambda: asyncio.to_thread(server.query, waiting), 5)
        crossing = asyncio.create_task(
            asyncio.to_thread(other.query, f"UPDATE {GUARD_TABLE} SET writes = writes + 1")
        )
        await asyncio.wait_for(crossing, 20)
        other.query("COMMIT")
        await writing
    assert attempts == 2
    assert (await setting_names(store))[:2] == ["a", "b"]


async def test_a_write_blocked_by_a_long_transaction_raises_store_busy(
    server: StandaloneServer, store: Store
) -> None:
    with closing(other_session(backend_on(server)).driver) as other:
        other.query(f"INSERT INTO {GUARD_TABLE} VALUES (1, 1) ON DUPLICATE KEY UPDATE writes = writes + 1")
        with pytest.raises(StoreBusyError, match=r"kept the store .* locked for too long"):
            await store.database.write(write)
        assert await setting_names(store) == [], "reads go on"
        other.query("ROLLBACK")
    await store.database.write(write)


async def test_a_process_paused_in_a_write_blocks_other_writers_only_briefly(
    server: StandaloneServer, store: Store
) -> None:
    """The server closes the paused process's connection after ``wait_timeout``."""
    backend = backend_on(server)
    stopped = Session(backend, idle_seconds=WRITER_IDLE_SECONDS, database=backend.database)
    stopped.connect()
    stopped.driver.query(f"REPLACE INTO {GUARD_TABLE} VALUES (1, 1)")
    began = time.monotonic()

    async def written() -> bool:
        try:
            await store.database.write(write)
        except StoreBusyError:
            return False
        return True

    await wait_until_async(written, 10)
    check_speed(time.monotonic() - began, WRITER_IDLE_SECONDS + SLACK)
    stopped.driver.close()


@pytest.mark.parametrize("rejects", [False, True])
async def test_a_read_only_server_rejects_writes_but_serves_reads(
    server: StandaloneServer, rejects: bool
) -> None:
    server.execute(
        "CREATE DATABASE orchestray",
        "CREATE USER 'orc'@'%' IDENTIFIED BY 'secret'",
        "GRANT ALL PRIVILEGES ON orchestray.* TO 'orc'@'%'",
    )
    limited = backend_on(server, user="orc", password=Secret("secret"), rejects_read_only=rejects)
    store = await Store.open(limited)
    await store.database.write(write)
    before = await store.database.write(_session_id)
    server.execute("SET GLOBAL read_only = ON")
    with pytest.raises(StoreReadOnlyError, match=r"is read-only .*use its master"):
        await store.database.write(lambda c: write(c, "b"))
    assert await setting_names(store) == ["a"], "it can be read"
    server.execute("SET GLOBAL read_only = OFF")
    after = await store.database.write(_session_id)
    assert (after != before) == rejects, "MySQLOrchestratorRejectReadOnly: a new connection"
    await store.close()


def _session_id(connection: Connection) -> int:
    return int(connection.exec_driver_sql("SELECT CONNECTION_ID()").scalar_one())


async def test_access_errors_explain_the_fix_and_hide_the_password(server: StandaloneServer) -> None:
    server.execute("CREATE USER 'orc'@'%' IDENTIFIED BY 'secret'")
    wrong = backend_on(server, user="orc", password=Secret("not-the-secret"))
    with pytest.raises(StoreAccessError, match=r"denied access .*check MySQLOrchestratorUser") as refused:
        await Store.open(wrong)
    assert "not-the-secret" not in str(refused.value)
    assert "not-the-secret" not in repr(wrong)
    right = replace(wrong, password=Secret("secret"))
    with pytest.raises(StoreAccessError, match="create the database, and grant ALL"):
        await Store.open(right)
    server.execute("GRANT ALL PRIVILEGES ON orchestray.* TO 'orc'@'%'")
    await (await Store.open(right)).close()  # this creates the database


async def test_the_database_of_another_program_is_left_alone(server: StandaloneServer) -> None:
    server.execute("CREATE DATABASE orchestray", "CREATE TABLE orchestray.dashboards (id INT PRIMARY KEY)")
    with pytest.raises(StoreSchemaError, match=r"belongs to another program .*dashboards"):
        await Store.open(backend_on(server))


async def test_several_nodes_can_create_the_store_concurrently(server: StandaloneServer) -> None:
    stores = await asyncio.gather(*(Store.open(backend_on(server)) for _ in range(4)))
    for number, store in enumerate(stores):
        await store.database.write(lambda c, n=number: write(c, str(n)))  # type: ignore[misc]
    assert await setting_names(stores[0]) == ["0", "1", "2", "3"]
    for store in stores:
        await store.close()


async def test_an_interrupted_creation_is_completed(server: StandaloneServer) -> None:
    backend = backend_on(server)
    await (await Store.open(backend)).close()
    server.execute(
        "DELETE FROM orchestray.orchestray_schema",
        "DROP TABLE orchestray.lease",
        "DROP INDEX ix_audit_log_host ON orchestray.audit_log",
    )
    store = await Store.open(backend)
    await LeaseElection(store.database, "a").step()
    indexes = server.query("SHOW INDEX FROM orchestray.audit_log")
    assert "ix_audit_log_host" in {row["Key_name"] for row in indexes}
    await store.close()


async def test_no_schema_is_created_if_opened_read_only_or_told_to_skip_updates(
    server: StandaloneServer,
) -> None:
    with pytest.raises(StoreAccessError, match="does not exist or is not accessible"):
        await Store.open(backend_on(server), read_only=True)
    server.execute("CREATE DATABASE orchestray")
    skipping = backend_on(server, deploys_schema=False)
    with pytest.raises(StoreSchemaError, match=r"has no tables yet.*SkipOrchestratorDatabaseUpdate"):
        await Store.open(skipping)
    assert server.query("SHOW TABLES FROM orchestray") == []


async def test_no_statement_reads_the_server_clock(server: StandaloneServer, store: Store) -> None:
    """A clock that jumps, or differs between servers, therefore has no effect."""
    start_general_log(server)
    for election in (LeaseElection(store.database, "a"), LeaseElection(store.database, "b")):
        await election.step()
        await election.step()
        await election.release()
    await warm_up(store.database)
    await store.audit.purge(utc_now(), days=1)
    server.execute("SET GLOBAL general_log = OFF")
    statements = [entry.text for entry in general_log(server) if entry.command in ("Query", "Execute")]
    assert any("UPDATE lease" in text for text in statements)
    clock_function = re.compile(
        r"\b(NOW|SYSDATE|CURRENT_\w+|CURDATE|CURTIME|UNIX_TIMESTAMP|UTC_\w+|LOCALTIME\w*)\b"
    )
    assert [text for text in statements if clock_function.search(text)] == []


async def test_the_store_connects_over_tls_and_explains_tls_errors(stage: Stage) -> None:
    server = stage.server()  # its certificates are generated at its first start
    ca = str(server.data_directory / "ca.pem")
    backend = backend_on(server, tls=TlsFiles(ca=ca))
    server.execute("CREATE USER 'orc'@'%' IDENTIFIED BY 'secret' REQUIRE SSL")
    server.execute("GRANT ALL PRIVILEGES ON orchestray.* TO 'orc'@'%'")
    over_tls = replace(backend, user="orc", password=Secret("secret"))
    store = await Store.open(over_tls)
    assert await store.database.write(lambda c: c.exec_driver_sql("SHOW STATUS LIKE 'Ssl_cipher'").one()[1])
    await store.close()
    with pytest.raises(StoreAccessError, match="MySQLOrchestratorSSLCAFile"):
        await Store.open(replace(backend, tls=TlsFiles(ca="/none.pem")))
    with pytest.raises(StoreAccessError, match="denied access"):
        await Store.open(replace(over_tls, tls=None))
    server.execute("SET GLOBAL require_secure_transport = ON")
    with pytest.raises(StoreAccessError, match="set MySQLOrchestratorUseMutualTLS"):
        await Store.open(replace(backend, tls=None))
