"""Creates the tables of a new store."""

from __future__ import annotations

import re
from collections.abc import Callable

from sqlalchemy import (
    Column,
    Connection,
    Index,
    MetaData,
    PrimaryKeyConstraint,
    String,
    Table,
    insert,
    inspect,
)
from sqlalchemy.exc import DBAPIError
from sqlalchemy.schema import CreateIndex, CreateTable
from sqlalchemy.sql import Executable
from sqlalchemy.sql.expression import text

from services.store.mysql_errors import DONE_ALREADY, error_number
from services.store.schema import METADATA, SCHEMA_VERSION, VERSION_TABLE

_VERSION = Table(
    VERSION_TABLE,
    MetaData(),
    Column("version_num", String(32), nullable=False),
    PrimaryKeyConstraint("version_num", name=f"{VERSION_TABLE}_pkc"),
)


def create_schema(connection: Connection, progressed: Callable[[], None] = lambda: None) -> None:
    """Create missing tables and indexes, then record the version. Calls ``progressed`` after each change.

    DDL commits implicitly on MySQL, so this function also completes an interrupted or concurrent attempt.
    """

    def execute(statement: Executable) -> None:
        try:
            connection.execute(statement)
        except DBAPIError as error:
            if error_number(error.orig) not in DONE_ALREADY:
                raise
        else:
            progressed()

    schema = inspect(connection)
    existing = set(schema.get_table_names())
    for table in (_VERSION, *METADATA.sorted_tables):  # the version table marks the database as orchestray's
        indexes: set[str | None] = set()
        if table.name in existing:
            indexes = {index["name"] for index in schema.get_indexes(table.name)}
        elif connection.dialect.name == "sqlite":
            execute(CreateTable(table))
        else:
            execute(_create_table_with_indexes(table, connection))
            continue
        for index in _indexes_of(table):
            if index.name not in indexes:
                execute(CreateIndex(index))
    connection.execute(insert(_VERSION).values(version_num=SCHEMA_VERSION))


def _indexes_of(table: Table) -> list[Index]:
    return sorted(table.indexes, key=lambda index: str(index.name))


def _create_table_with_indexes(table: Table, connection: Connection) -> Executable:
    """Return one statement that creates the table and its indexes, and that is harmless if repeated.

    Multi-primary Group Replication does not serialize DDL. If two nodes create the same table or index at
    once, each member fails to apply the other's statement and leaves the group.
    """
    head, _, rest = str(CreateTable(table, if_not_exists=True).compile(connection)).partition("(")
    statements = (str(CreateIndex(index).compile(connection)) for index in _indexes_of(table))
    indexes = "".join(re.sub(r"^CREATE (.*?) ON \S+ (.*)", r"\1 \2, ", sql) for sql in statements)
    return text(f"{head}({indexes}{rest}")
