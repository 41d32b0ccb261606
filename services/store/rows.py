"""Helpers shared across the store: column conversion, upserts and the leader term check.

They all run inside a transaction of ``database.Database``.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import Any

from sqlalchemy import ColumnElement, Connection, Select, Table, and_, bindparam, false, select
from sqlalchemy.dialects.mysql import insert as mysql_insert
from sqlalchemy.dialects.sqlite import insert as sqlite_insert
from sqlalchemy.sql.dml import Delete, Insert, Update

from services.model.keys import InstanceKey
from services.store.errors import StaleTermError
from services.store.schema import LEASE

PAGE_SIZE = 20
"""The number of rows per page in the API's audit listings."""
_MAX_BIGINT = 2**63 - 1
NEWEST_TERM = select(LEASE.c.term)
IS_COUNTED = "is_counted"
"""The execution option that marks a statement whose row count is needed."""


def key_columns(key: InstanceKey) -> dict[str, Any]:
    return {"host": key.hostname, "port": key.port}


def key_of(row: Any) -> InstanceKey:
    return InstanceKey(row.host, row.port)


def is_server(table: Table, key: InstanceKey) -> ColumnElement[bool]:
    return and_(table.c.host == key.hostname, table.c.port == key.port)


def is_bound_server(table: Table) -> ColumnElement[bool]:
    """Return the `is_server` condition with bind parameters, to be filled from `key_columns`."""
    return and_(table.c.host == bindparam("host"), table.c.port == bindparam("port"))


def has_id(table: Table, number: int) -> ColumnElement[bool]:
    return table.c.id == number if 0 <= number <= _MAX_BIGINT else false()


def paged(table: Table, page: int) -> Select[Any]:
    """Return a query for one page of a table's rows, newest first. Pages are numbered from 0."""
    offset = min(max(page, 0) * PAGE_SIZE, _MAX_BIGINT)
    return select(table).order_by(table.c.id.desc()).limit(PAGE_SIZE).offset(offset)


def pack_keys(keys: Iterable[InstanceKey]) -> str:
    return json.dumps([[key.hostname, key.port] for key in keys], separators=(",", ":"))


def unpack_keys(text: str) -> tuple[InstanceKey, ...]:
    return tuple(InstanceKey(host, port) for host, port in json.loads(text))


def execute_counted(
    connection: Connection, statement: Update | Delete, values: Mapping[str, Any] | None = None
) -> int:
    """Execute a write at once and return the matched row count. Other writes may be deferred, uncounted."""
    return connection.execute(statement.execution_options(**{IS_COUNTED: True}), values).rowcount


def upsert(connection: Connection, table: Table, rows: Sequence[Mapping[str, Any]]) -> None:
    """Insert complete rows, replacing any existing rows with the same primary key."""
    if rows:
        connection.execute(upsert_statement(table, connection.dialect.name), list(rows))


@cache
def upsert_statement(table: Table, dialect: str) -> Insert:
    """Build an upsert for the given SQLAlchemy dialect. This is the only statement with no portable form."""
    values = [column.name for column in table.columns if not column.primary_key]
    if dialect == "sqlite":
        sqlite = sqlite_insert(table)
        return sqlite.on_conflict_do_update(
            index_elements=list(table.primary_key), set_={name: sqlite.excluded[name] for name in values}
        )
    mysql = mysql_insert(table)
    return mysql.on_duplicate_key_update({name: mysql.inserted[name] for name in values})


def refuse_stale_term(connection: Connection, term: int) -> None:
    """Raise StaleTermError if a leader has been elected in a term newer than ``term``.

    Writes are serialized, including taking the lease, so no node becomes leader before this transaction ends.
    With raft, each new leader writes the lease (``replicated_store.raft_state``). No lease means no check.
    """
    check_term(term, connection.execute(NEWEST_TERM).scalar())


def check_term(term: int, newest: int | None) -> None:
    """Raise StaleTermError for an outdated term. This is for callers that have already read `NEWEST_TERM`."""
    if newest is not None and newest > term:
        raise StaleTermError(term, newest)
