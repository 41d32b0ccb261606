"""Backends for store tests: a SQLite file, or a database on a server that all tests share."""

from __future__ import annotations

import pickle
from collections.abc import Iterator
from pathlib import Path

import pytest

from services.config import Secret
from services.store import mysql_pool
from services.store.backend import Backend, MySQLBackend, SQLiteBackend
from services.store.mysql import GUARD_TABLE
from services.store.mysql_migrate import prepare_mysql
from services.store.schema import METADATA
from tests.support.backends.ndb_rules import under_ndb_rules
from tests.support.mysql.servers import StandaloneServer

FLAVOURS = ("sqlite", "mysql", "mariadb")
WITH_NDB_RULES = (
    "sqlite",
    "mysql",
    *(pytest.param(kind, marks=pytest.mark.long) for kind in ("mariadb", "ndb-rules", "distant")),
)
SERVERS = {"mysql": "mysql_server", "mariadb": "statement_server"}
"""The server fixture for each flavour. MariaDB's uses statement-based logging, to expose unsafe statements.
"""
SLOW_TEST_FLAVOURS = ("sqlite", "mysql", pytest.param("mariadb", marks=pytest.mark.long))
"""The flavours for slow tests of whole processes. Other tests cover the differences between the servers."""
_DATABASE = "orchestray"
_AUTO_INCREMENT_TABLES = [
    name for name, table in METADATA.tables.items() if table.autoincrement_column is not None
]
_prepared: set[MySQLBackend] = set()


def backend_on(server: StandaloneServer, database: str = _DATABASE, **fields: object) -> MySQLBackend:
    """Return the backend settings for a database on this server. The database need not exist yet."""
    return MySQLBackend(
        **{  # type: ignore[arg-type]
            "host": server.host,
            "port": server.port,
            "database": database,
            "user": server.user,
            "password": Secret(server.password),
            **fields,
        }
    )


def empty_backend(server: StandaloneServer) -> MySQLBackend:
    """Empty and return the database that all tests share, because creating its schema takes a second."""
    backend = backend_on(server)
    if backend not in _prepared:
        server.execute(
            "SET GLOBAL innodb_flush_log_at_trx_commit = 0", "SET GLOBAL sync_binlog = 0"
        )  # tests need no durability across a power loss
        prepare_mysql(backend)
        _prepared.add(backend)
    server.execute(
        "SET SESSION foreign_key_checks = 0",
        *(f"DELETE FROM {backend.database}.{name}" for name in (*METADATA.tables, GUARD_TABLE)),
        *(f"ALTER TABLE {backend.database}.{name} AUTO_INCREMENT = 1" for name in _AUTO_INCREMENT_TABLES),
    )
    return backend


def backend_for(request: pytest.FixtureRequest, file: Path) -> Iterator[Backend]:
    """Yield the backend for a fixture that is parametrized with `WITH_NDB_RULES`."""
    if request.param == "sqlite":
        yield SQLiteBackend(file)
    elif request.param in SERVERS:
        yield empty_backend(request.getfixturevalue(SERVERS[request.param]))
    elif request.param == "distant":  # statements are pipelined, and writes grouped
        request.getfixturevalue("monkeypatch").setattr(mysql_pool, "_DISTANT_SECONDS", 0.0)
        yield empty_backend(request.getfixturevalue("mysql_server"))
    else:
        with under_ndb_rules(empty_backend(request.getfixturevalue("mysql_server"))) as backend:
            yield backend


def encode_backend(backend: Backend) -> str:
    """Encode a backend as a command-line argument for a test subprocess."""
    return pickle.dumps(backend).hex()


def decode_backend(text: str) -> Backend:
    found = pickle.loads(bytes.fromhex(text))
    assert isinstance(found, (SQLiteBackend, MySQLBackend))
    return found
