"""The schema works on every backend and matches that of every release."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest
from sqlalchemy import NullPool, String, Table, Text, UniqueConstraint, create_engine, inspect
from sqlalchemy.dialects import mysql
from sqlalchemy.schema import CreateTable

from services.store.backend import Backend, SQLiteBackend
from services.store.creation import create_schema
from services.store.rows import upsert_statement
from services.store.schema import KNOWN_INSTANCES, METADATA, VERSION_TABLE
from tests.support.paths import ROOT


@pytest.fixture
def backend(path: Path) -> Backend:
    return SQLiteBackend(path)


INNODB_INDEX_BYTES = 3072
UTF8MB4_BYTES = 4

TABLES = METADATA.sorted_tables
RELEASED = ROOT / "tests" / "data" / "released"


def describe(path: Path) -> dict[str, object]:
    with create_engine(f"sqlite:///{path}", poolclass=NullPool).connect() as connection:
        found, sql = inspect(connection), connection.exec_driver_sql
        tables = {
            name: (
                sorted((one["name"], str(one["type"]), one["nullable"]) for one in found.get_columns(name)),
                found.get_pk_constraint(name)["constrained_columns"],
                sorted(
                    one["column_names"]
                    for one in (*found.get_indexes(name), *found.get_unique_constraints(name))
                ),
                "AUTOINCREMENT" in sql("SELECT sql FROM sqlite_master WHERE name = ?", (name,)).scalar_one(),
            )
            for name in found.get_table_names()
        }
        return tables | {"version": sql(f"SELECT * FROM {VERSION_TABLE}").scalar_one()}


@pytest.mark.parametrize(
    "stored", sorted(RELEASED.glob("*/orchestray.db.gz")), ids=lambda file: file.parent.name
)
def test_a_new_store_has_the_tables_of_each_release(path: Path, stored: Path) -> None:
    """Otherwise the stores of that release would need a migration."""
    with create_engine(f"sqlite:///{path}", poolclass=NullPool).begin() as connection:
        create_schema(connection)
    (released := path.with_name("released.db")).write_bytes(gzip.decompress(stored.read_bytes()))
    assert describe(path) == describe(released)


@pytest.mark.parametrize("table", TABLES, ids=lambda table: table.name)
def test_each_table_has_a_primary_key_and_no_foreign_keys(table: Table) -> None:
    """A multi-primary group refuses tables without a primary key or with cascading foreign keys."""
    assert len(table.primary_key) > 0
    assert table.foreign_keys == set()


@pytest.mark.parametrize("table", TABLES, ids=lambda table: table.name)
def test_every_index_fits_innodbs_key_length_limit(table: Table) -> None:
    uniques = [c for c in table.constraints if isinstance(c, UniqueConstraint)]
    for columns in (
        [*table.primary_key],
        *([*u.columns] for u in uniques),
        *([*i.columns] for i in table.indexes),
    ):
        length = 0
        for column in columns:
            assert not isinstance(column.type, Text), f"{column} cannot be indexed in MySQL without a length"
            length += (column.type.length or 0) * UTF8MB4_BYTES if isinstance(column.type, String) else 8
        assert 0 < length <= INNODB_INDEX_BYTES


@pytest.mark.parametrize("table", TABLES, ids=lambda table: table.name)
def test_tables_use_a_binary_collation_on_mysql(table: Table) -> None:
    statement = str(CreateTable(table).compile(dialect=mysql.dialect()))
    assert "COLLATE utf8mb4_bin" in statement
    assert "CHARSET=utf8mb4" in statement


def test_an_upsert_uses_on_duplicate_key_update_on_mysql() -> None:
    statement = str(upsert_statement(KNOWN_INSTANCES, "mysql").compile(dialect=mysql.dialect()))
    assert "ON DUPLICATE KEY UPDATE facts = " in statement
    assert "host = " not in statement, "a key stays as it is"
