"""The schema works on every backend and matches the result of the migrations."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from alembic.autogenerate import compare_metadata
from alembic.config import Config
from alembic.migration import MigrationContext
from alembic.script import ScriptDirectory
from sqlalchemy import NullPool, String, Table, Text, UniqueConstraint, create_engine
from sqlalchemy.dialects import mysql
from sqlalchemy.schema import CreateTable

from services.store.backend import Backend, SQLiteBackend
from services.store.creation import create_schema
from services.store.migrate import MIGRATIONS, run_migrations
from services.store.rows import upsert_statement
from services.store.schema import KNOWN_INSTANCES, METADATA, SCHEMA_VERSION, VERSION_TABLE


@pytest.fixture
def backend(path: Path) -> Backend:
    return SQLiteBackend(path)


INNODB_INDEX_BYTES = 3072
UTF8MB4_BYTES = 4

TABLES = METADATA.sorted_tables


def test_the_schema_version_matches_the_newest_migration() -> None:
    config = Config()
    config.set_main_option("script_location", str(MIGRATIONS))
    config.set_main_option("path_separator", "os")
    assert ScriptDirectory.from_config(config).get_heads() == [SCHEMA_VERSION]


@pytest.mark.parametrize("make", [run_migrations, create_schema])
def test_a_migrated_and_a_new_store_have_the_tables_that_the_code_uses(path: Path, make) -> None:
    with create_engine(f"sqlite:///{path}", poolclass=NullPool).begin() as connection:
        make(connection)
        context = MigrationContext.configure(
            connection, opts={"version_table": VERSION_TABLE, "compare_type": True}
        )
        assert compare_metadata(context, METADATA) == []
    with closing(sqlite3.connect(path)) as file:
        definitions = dict(
            file.execute("SELECT name, sql FROM sqlite_master WHERE type = 'table'").fetchall()
        )
    for table in TABLES:  # the comparison above does not check these properties
        assert ("AUTOINCREMENT" in definitions[table.name]) == bool(
            table.dialect_options["sqlite"]["autoincrement"]
        )
        assert "REFERENCES" not in definitions[table.name]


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
