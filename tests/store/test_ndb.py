"""NDB Cluster as a backend: the limits in the 8.0 manual, the table engine, and schema creation."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from sqlalchemy import String, Text, UniqueConstraint

from services.config import Settings
from services.store import mysql_migrate
from services.store.backend import backend_of
from services.store.errors import StoreError
from services.store.mysql import GUARD_TABLE, local_tables_warning
from services.store.mysql_migrate import prepare_mysql
from services.store.schema import METADATA
from services.store.store import Store
from tests.support.backends.ndb_rules import under_ndb_rules
from tests.support.backends.stores import backend_on

TABLES = METADATA.sorted_tables


def size_of(column):
    """Return a column's size in bytes in utf8mb4. A row holds 256 bytes of a TEXT, plus a header."""
    if isinstance(column.type, Text):
        return 256 + 16
    return 4 * column.type.length + 4 if isinstance(column.type, String) else 8


def unique_keys(table):
    return [constraint for constraint in table.constraints if isinstance(constraint, UniqueConstraint)]


@pytest.mark.parametrize("table", TABLES, ids=lambda table: table.name)
def test_each_table_is_within_ndbs_limits(table):
    keys = [table.primary_key, *unique_keys(table), *table.indexes]
    assert sum(map(size_of, table.columns)) <= 30_000
    assert len(table.columns) + len(keys) <= 512
    for key in keys:
        assert 0 < len(key.columns) <= 32
        assert sum(map(size_of, key.columns)) <= 3072
        assert not any(isinstance(column.type, Text) for column in key.columns)


def test_the_schema_fits_the_default_configuration_of_a_data_node():
    """Each TEXT column has a hidden table of five columns."""
    texts = sum(isinstance(column.type, Text) for table in TABLES for column in table.columns)
    unique = sum(len(unique_keys(table)) for table in TABLES)
    assert len(TABLES) + texts <= 128  # MaxNoOfTables
    assert sum(len(table.columns) for table in TABLES) + 5 * texts <= 1000  # MaxNoOfAttributes
    assert sum(1 + len(table.indexes) for table in TABLES) + unique <= 128  # MaxNoOfOrderedIndexes
    assert unique <= 64  # MaxNoOfUniqueHashIndexes


def test_the_table_engine_setting_selects_engine_and_isolation_level():
    backend = backend_of(Settings(BackendDB="mysql", MySQLOrchestratorTableEngine="NDB"))
    assert (backend.engine, backend.isolation) == ("NDB", "READ COMMITTED")


async def test_every_table_gets_the_configured_engine(statement_server):
    """Aria stands in for NDB here, as an engine other than the default."""
    store = await Store.open(backend_on(statement_server, "other_engine", engine="Aria"))
    assert await store.database.warning() == ""
    await store.close()
    found = statement_server.query("SHOW TABLE STATUS FROM other_engine")
    statement_server.execute("DROP DATABASE other_engine")
    assert {row["Engine"] for row in found} == {"Aria"} and len(found) > len(TABLES)


async def test_a_server_without_ndb_is_refused_with_the_name_of_the_setting(mysql_server):
    mysql_server.execute("CREATE DATABASE no_ndb")
    with pytest.raises(StoreError, match="MySQLOrchestratorTableEngine"):
        await Store.open(backend_on(mysql_server, "no_ndb", engine="NDB"))


def test_non_ndb_tables_on_an_sql_node_cause_a_warning():
    tables = {"lease": "innodb", "orchestray_writes": "innodb", "clusters": "ndbcluster", "other": "innodb"}
    assert "2 of the store's tables, such as lease," in local_tables_warning(("innodb", "ndbcluster"), tables)
    assert local_tables_warning(("innodb",), tables) == ""
    assert local_tables_warning(("innodb", "ndbcluster"), dict.fromkeys(tables, "ndbcluster")) == ""


def definitions(server, database):
    """Return each table's columns, keys and options as an unordered set of lines."""
    tables = [next(iter(row.values())) for row in server.query(f"SHOW TABLES FROM {database}")]
    texts = {name: server.query(f"SHOW CREATE TABLE {database}.{name}")[0]["Create Table"] for name in tables}
    texts.pop(GUARD_TABLE, None)
    return {name: {line.rstrip(",") for line in text.splitlines()} for name, text in texts.items()}


@pytest.fixture
def new_backend(mysql_server):
    mysql_server.execute("CREATE DATABASE made")
    yield backend_on(mysql_server, "made")
    mysql_server.execute("DROP DATABASE made")


@pytest.fixture(scope="module")
def ordinary(mysql_server):
    mysql_server.execute("CREATE DATABASE ordinary")
    prepare_mysql(backend_on(mysql_server, "ordinary"))
    yield definitions(mysql_server, "ordinary")
    mysql_server.execute("DROP DATABASE ordinary")


def test_a_store_that_is_created_under_ndbs_rules_equals_an_ordinary_one(new_backend, mysql_server, ordinary):
    with under_ndb_rules(new_backend) as backend:
        prepare_mysql(backend)
    assert definitions(mysql_server, "made") == ordinary


def test_two_nodes_create_the_store_together_however_long_it_takes(
    new_backend, mysql_server, ordinary, monkeypatch
):
    monkeypatch.setattr(mysql_migrate, "OPEN_LIMIT_SECONDS", 3.0)
    began = time.monotonic()
    per_table = 3.0 / len(ordinary)  # so that the delays alone exceed the limit
    with under_ndb_rules(new_backend, ddl_seconds=per_table) as backend, ThreadPoolExecutor() as nodes:
        list(nodes.map(prepare_mysql, [backend, backend]))
    assert time.monotonic() - began > 3.0
    assert definitions(mysql_server, "made") == ordinary
