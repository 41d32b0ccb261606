"""Shared by the parts of the store: values to columns and back, upserts, the check of the term.

All of it runs inside a transaction of ``database.Database``.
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

__all__ = [
    "IS_COUNTED",
    "NEWEST_TERM",
    "PAGE_SIZE",
    "affected",
    "has_id",
    "is_bound_server",
    "is_server",
    "key_columns",
    "key_of",
    "pack_keys",
    "paged",
    "refuse_older",
    "refuse_stale_term",
    "unpack_keys",
    "upsert",
    "upsert_statement",
]

PAGE_SIZE = 20
"""Rows of a page of an audit, as the API has them."""
_LARGEST = 2**63 - 1  # that a database takes
NEWEST_TERM = select(LEASE.c.term)
IS_COUNTED = "is_counted"
"""Execution option of a change whose row count is read."""


def key_columns(key: InstanceKey) -> dict[str, Any]:
    return {"host": key.hostname, "port": key.port}


def key_of(row: Any) -> InstanceKey:
    return InstanceKey(row.host, row.port)


def is_server(table: Table, key: InstanceKey) -> ColumnElement[bool]:
    """The condition that a row of ``table`` is about ``key``."""
    return and_(table.c.host == key.hostname, table.c.port == key.port)


def is_bound_server(table: Table) -> ColumnElement[bool]:
    """The same for a statement that is built once, and executed with `key_columns`."""
    return and_(table.c.host == bindparam("host"), table.c.port == bindparam("port"))


def has_id(table: Table, number: int) -> ColumnElement[bool]:
    return table.c.id == number if 0 <= number <= _LARGEST else false()


def paged(table: Table, page: int) -> Select[Any]:
    """Page ``page``, from 0, of the rows of ``table``, newest first."""
    offset = min(max(page, 0) * PAGE_SIZE, _LARGEST)
    return select(table).order_by(table.c.id.desc()).limit(PAGE_SIZE).offset(offset)


def pack_keys(keys: Iterable[InstanceKey]) -> str:
    return json.dumps([[key.hostname, key.port] for key in keys], separators=(",", ":"))


def unpack_keys(text: str) -> tuple[InstanceKey, ...]:
    return tuple(InstanceKey(host, port) for host, port in json.loads(text))


def affected(
    connection: Connection, statement: Update | Delete, values: Mapping[str, Any] | None = None
) -> int:
    """Execute a change and return how many rows it found. Other changes may be deferred, without a count."""
    return connection.execute(statement.execution_options(**{IS_COUNTED: True}), values).rowcount


def upsert(connection: Connection, table: Table, rows: Sequence[Mapping[str, Any]]) -> None:
    """Write whole rows: new ones, and over those with the same primary key."""
    if rows:
        connection.execute(upsert_statement(table, connection.dialect.name), list(rows))


@cache
def upsert_statement(table: Table, dialect: str) -> Insert:
    """The one statement that has no common form; ``dialect`` is SQLAlchemy's name of the database."""
    values = [column.name for column in table.columns if not column.primary_key]
    if dialect == "sqlite":
        sqlite = sqlite_insert(table)
        return sqlite.on_conflict_do_update(
            index_elements=list(table.primary_key), set_={name: sqlite.excluded[name] for name in values}
        )
    mysql = mysql_insert(table)
    return mysql.on_duplicate_key_update({name: mysql.inserted[name] for name in values})


def refuse_stale_term(connection: Connection, term: int) -> None:
    """Refuse a change by the leader of an older term. Raises StaleTermError.

    Writes are serial, and taking the lease is one, so no node becomes leader before this transaction ends.
    In raft the newest leader proposed the row (``replicated_store.raft_state``). Without it, any term passes.
    """
    refuse_older(term, connection.execute(NEWEST_TERM).scalar())


def refuse_older(term: int, newest: int | None) -> None:
    """The same, for a caller that has read `NEWEST_TERM` along with other values."""
    if newest is not None and newest > term:
        raise StaleTermError(term, newest)
