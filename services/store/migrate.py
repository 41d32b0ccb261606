"""Creates a SQLite store, and rejects a file that belongs to another program.

These functions block, so call them in a thread. Several processes may prepare one file at once: the first
creates it in one exclusive transaction, while the others wait and then find the schema up to date.
"""

from __future__ import annotations

import os
import sqlite3
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from sqlalchemy import Connection, NullPool, create_engine, inspect, text
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from services.host.files import exists
from services.store.creation import create_schema
from services.store.errors import (
    StoreBusyError,
    StoreError,
    StorePathError,
    StoreSchemaError,
    StoreUnavailableError,
    from_sqlite,
)
from services.store.schema import SCHEMA_VERSION, VERSION_TABLE
from services.store.sqlite import BUSY_LIMIT_SECONDS, sqlite_url

OPEN_LIMIT_SECONDS = 10.0
_RETRY_SECONDS = 0.05

# orchestrator's database can be shared, because none of its table names is used here.
_ORCHESTRATOR_TABLE = "database_instance"


def prepare(path: Path) -> None:
    """Create the store at ``path``, unless it exists. Raises StoreError."""
    try:
        _reject_directory(path)
        path.parent.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise StorePathError(
            f"the store {path} cannot be created ({error.strerror}): create its directory and make it "
            "writable for this user, or configure another file"
        ) from error
    _make_private(path)
    _run_with_retries(path, "rwc", _create)


def _make_private(path: Path) -> None:
    """The store has the secret that signs changes. SQLite gives new journals the mode of the main file."""
    with suppress(OSError):  # it exists, or SQLite reports the cause. Closing an open store would unlock it
        os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
    for suffix in ("", "-wal", "-shm"):
        with suppress(OSError):  # only its owner may change it
            file = Path(f"{path}{suffix}")
            file.chmod(file.stat().st_mode & 0o700)


def verify(path: Path) -> None:
    """Check that the store at ``path`` exists and has the current schema. Raises StoreError."""
    try:
        _reject_directory(path)
        if not exists(path):
            raise StorePathError(f"the store {path} does not exist yet: the leader creates it at startup")
    except OSError as error:
        raise StorePathError(f"the store {path} cannot be read ({error.strerror})") from error
    _run_with_retries(path, "rw", _check_version)


def _reject_directory(path: Path) -> None:
    if exists(path) and path.is_dir():
        raise StorePathError(f"the store {path} is a directory: specify a file instead")


def _run_with_retries(path: Path, mode: str, work: Callable[[Connection, Path], None]) -> None:
    """Run ``work`` on a new connection, retrying for a limited time while another process locks the file."""
    engine = create_engine(
        sqlite_url("sqlite+pysqlite", str(path), mode),
        connect_args={"isolation_level": None, "timeout": BUSY_LIMIT_SECONDS},
        poolclass=NullPool,
    )
    deadline = time.monotonic() + OPEN_LIMIT_SECONDS
    while True:
        try:
            with engine.connect() as connection:
                work(connection, path)
                return
        except (SQLAlchemyError, sqlite3.Error) as error:
            failure = _to_store_error(error, path)
            if not isinstance(failure, StoreBusyError) or time.monotonic() > deadline:
                raise failure from error
        time.sleep(_RETRY_SECONDS)  # SQLite's busy timeout does not apply to a change of journal mode


def _to_store_error(error: Exception, path: Path) -> StoreError:
    if isinstance(error, DBAPIError) and error.orig is not None:
        return from_sqlite(error.orig, str(path))
    if isinstance(error, sqlite3.Error):
        return from_sqlite(error, str(path))
    return StoreUnavailableError(f"the store {path} failed: {error}")


def _create(connection: Connection, path: Path) -> None:
    if _read_version(connection, path):
        return
    journal = connection.exec_driver_sql("PRAGMA journal_mode=WAL").scalar()
    if journal != "wal":
        raise StorePathError(
            f"the store {path} cannot use a write-ahead log on this file system (journal mode {journal}): "
            "put it on a local disk"
        )
    connection.exec_driver_sql("BEGIN EXCLUSIVE")
    if not _read_version(connection, path):  # another process may have created it in the meantime
        create_schema(connection)
    connection.commit()


def _check_version(connection: Connection, path: Path) -> None:
    if not _read_version(connection, path):
        raise StoreSchemaError(f"the store {path} has no tables yet: the leader creates them at startup")


def _read_version(connection: Connection, path: Path) -> str:
    return read_schema_version(
        connection, str(path), what="file", remedy="configure another file for the store"
    )


def read_schema_version(
    connection: Connection, name: str, *, what: str, remedy: str, ours: frozenset[str] = frozenset()
) -> str:
    """Return the store's schema version, or "" if it has no schema yet. Tables in ``ours`` are ignored.

    Raises StoreSchemaError if the schema has another version or belongs to another program. In the latter
    case, the message uses ``what`` ("file" or "database") and ``remedy``.
    """
    tables = set(inspect(connection).get_table_names())
    if VERSION_TABLE not in tables:
        foreign = tables - ours
        if foreign and _ORCHESTRATOR_TABLE not in tables:
            raise StoreSchemaError(
                f"the {what} {name} belongs to another program (it has a table {min(foreign)}): {remedy}"
            )
        return ""
    version = str(connection.execute(text(f"SELECT version_num FROM {VERSION_TABLE}")).scalar() or "")  # noqa: S608
    if version not in ("", SCHEMA_VERSION):
        raise StoreSchemaError(
            f"the store {name} was written by another version (schema {version}; this version supports "
            f"{SCHEMA_VERSION}): run that version, or restore the backup made before the upgrade"
        )
    return version
