"""Creates the store on a MySQL or MariaDB server, as ``migrate`` does for a SQLite file.

These functions block, so call them in a thread. Nodes that start together are serialized by ``GET_LOCK``.
That lock does not span the servers of a Galera cluster or a multi-primary group, so there nodes create it
concurrently, and a node retries if another changed the schema. DDL commits implicitly, so an interrupted
attempt is completed by the next one. The timeout restarts whenever the schema grows, because DDL is
slow on NDB and over high-latency links.
"""

from __future__ import annotations

import contextlib
import hashlib
import random
import time
from collections.abc import Callable, Iterator
from typing import Any

import pymysql
from sqlalchemy import Connection, NullPool, create_engine
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from services.store.backend import MySQLBackend
from services.store.creation import create_schema
from services.store.errors import (
    StoreAccessError,
    StoreBusyError,
    StoreError,
    StoreSchemaError,
    StoreUnavailableError,
    StoreUnusableError,
)
from services.store.migrate import OPEN_LIMIT_SECONDS, read_schema_version
from services.store.mysql import GUARD_TABLE
from services.store.mysql_errors import (
    CONCURRENT_DDL,
    LOST,
    NO_SUCH_DATABASE,
    NOT_READY,
    error_number,
    from_mysql,
)
from services.store.mysql_pool import tls_error_message
from services.store.mysql_session import Session

_OWN_TABLES = frozenset({GUARD_TABLE})
_IDLE_SECONDS = 60
_RETRY_SECONDS = 0.1
_GUARD_DDL = f"CREATE TABLE IF NOT EXISTS {GUARD_TABLE} (id INT NOT NULL PRIMARY KEY, writes BIGINT NOT NULL)"


_SIZE = "SELECT COUNT(*) FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = DATABASE()"


class _StallTimer:
    """A timer that expires when nothing has been added to the schema for `OPEN_LIMIT_SECONDS`."""

    def __init__(self) -> None:
        self._size = 0
        self.renew()

    def renew(self) -> None:
        self._deadline = time.monotonic() + OPEN_LIMIT_SECONDS

    def check_progress(self, connection: Connection) -> None:
        """Restart the timer if another node has added to the schema."""
        size = connection.exec_driver_sql(_SIZE).scalar_one()
        connection.rollback()
        if size > self._size:
            self._size = size
            self.renew()

    @property
    def is_expired(self) -> bool:
        return time.monotonic() > self._deadline


def prepare_mysql(backend: MySQLBackend) -> None:
    """Create the store, unless it exists. Raises StoreError."""
    _run_with_retries(backend, _create if backend.deploys_schema else _check_version, may_create=True)


def verify_mysql(backend: MySQLBackend) -> None:
    """Check that the store exists and has the current schema. Raises StoreError."""
    _run_with_retries(backend, _check_version, may_create=False)


def _run_with_retries(
    backend: MySQLBackend, work: Callable[[Connection, MySQLBackend, _StallTimer], None], *, may_create: bool
) -> None:
    """Run ``work`` on a new connection, retrying for a limited time after errors that may be temporary."""
    timer = _StallTimer()
    while True:
        try:
            with _connection(backend) as connection:
                work(connection, backend, timer)
                return
        except (SQLAlchemyError, pymysql.err.MySQLError) as error:
            raised = error.orig if isinstance(error, DBAPIError) else error
            number = error_number(raised)
            failure: StoreError = from_mysql(raised, backend.name)
        except OSError as error:
            raise StoreAccessError(tls_error_message(backend, error)) from error
        if may_create and number in NO_SUCH_DATABASE:
            _create_database(backend, failure)
            may_create = False
            continue
        is_temporary = isinstance(failure, StoreBusyError) or number in LOST | NOT_READY | CONCURRENT_DDL
        if not is_temporary or timer.is_expired:
            raise failure
        time.sleep(random.uniform(1, 4) * _RETRY_SECONDS)  # noqa: S311 - so that two nodes do not collide again


@contextlib.contextmanager
def _connection(backend: MySQLBackend) -> Iterator[Connection]:
    session = Session(backend, idle_seconds=_IDLE_SECONDS, database=backend.database)
    session.connect()
    engine = create_engine(
        "mysql+pymysql://", creator=lambda: session.driver, poolclass=NullPool, hide_parameters=True
    )
    with contextlib.closing(session.driver), engine.connect() as connection:
        yield connection


def _create_database(backend: MySQLBackend, refused: StoreError) -> None:
    """Create the database. If the account lacks the privilege, raise ``refused``, which explains the fix."""
    name = backend.database.replace("`", "``")
    try:
        session = Session(backend, idle_seconds=_IDLE_SECONDS, database=None)
        session.connect()
        with contextlib.closing(session.driver), session.driver.cursor() as cursor:
            cursor.execute(
                f"CREATE DATABASE IF NOT EXISTS `{name}` CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"
            )
    except pymysql.err.MySQLError as error:
        failure = from_mysql(error, backend.name)
        raise (refused if isinstance(failure, StoreUnusableError) else failure) from error


def _create(connection: Connection, backend: MySQLBackend, timer: _StallTimer) -> None:
    if _read_version(connection, backend.name):
        return
    with _schema_lock(connection, backend, timer):
        if not _read_version(connection, backend.name):  # recheck under lock
            connection.exec_driver_sql(_GUARD_DDL)
            create_schema(connection, timer.renew)
            connection.commit()


def _check_version(connection: Connection, backend: MySQLBackend, _timer: _StallTimer) -> None:
    if not _read_version(connection, backend.name):
        raise StoreSchemaError(
            f"the store {backend.name} has no tables yet: a node's leader creates them at startup, unless "
            "SkipOrchestratorDatabaseUpdate is set"
        )


def _read_version(connection: Connection, name: str) -> str:
    """Return the schema version, or "" if there is none. Raises StoreSchemaError for a foreign schema."""
    remedy = "set MySQLOrchestratorDatabase to another database"
    version = read_schema_version(connection, name, what="database", remedy=remedy, ours=_OWN_TABLES)
    connection.rollback()  # so that the next read sees fresh data
    return version


@contextlib.contextmanager
def _schema_lock(connection: Connection, backend: MySQLBackend, timer: _StallTimer) -> Iterator[None]:
    name = "orchestray:" + hashlib.sha256(backend.database.encode()).hexdigest()[:32]
    held: Any = 0
    while held == 0:
        timer.check_progress(connection)
        if timer.is_expired:
            raise StoreUnavailableError(
                f"another node is preparing the store {backend.name} but is making no progress: try again"
            )
        held = None
        with contextlib.suppress(DBAPIError):  # the cluster may not support GET_LOCK
            held = connection.exec_driver_sql(f"SELECT GET_LOCK('{name}', 1)").scalar()
    try:
        yield
    finally:
        if held:
            with contextlib.suppress(SQLAlchemyError):
                connection.exec_driver_sql(f"DO RELEASE_LOCK('{name}')")
