"""Importing orchestrator's own tables at the first start, from a SQLite file or a MySQL database."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from sqlalchemy import Connection, delete, text, update

from services.config import Settings
from services.host.times import seconds_until, utc_now
from services.model.keys import InstanceKey
from services.store.backend import Backend, SQLiteBackend
from services.store.errors import ClusterBlockedError
from services.store.orchestrator_tables import read_backend, read_tables
from services.store.schema import HOSTNAME_UNRESOLVES, RAFT_STATE
from services.store.store import Store
from tests.support.backends.stores import FLAVOURS, SERVERS, backend_on
from tests.support.mysql.servers import StandaloneServer
from tests.support.outside.orchestrator_store import MASTER, REPLICA, content, make_tables

pytestmark = pytest.mark.long

DATABASE = "orchestrator"
KEYS = [InstanceKey(*MASTER), InstanceKey(*REPLICA)]
HOUR = 3600.0


@pytest.fixture(params=FLAVOURS)
def backend(request: pytest.FixtureRequest, path: Path) -> Iterator[Backend]:
    if request.param == "sqlite":
        yield SQLiteBackend(path)
        return
    server: StandaloneServer = request.getfixturevalue(SERVERS[request.param])
    server.execute(f"DROP DATABASE IF EXISTS {DATABASE}")
    yield backend_on(server, DATABASE)
    server.execute(f"DROP DATABASE {DATABASE}")


@pytest.fixture
async def store(backend: Backend) -> AsyncIterator[Store]:
    opened = await Store.open(backend)
    yield opened
    await opened.close()


async def test_servers_rules_downtimes_tags_and_the_switch_are_imported(store: Store) -> None:
    await store.database.write(make_tables)
    before = await store.database.read(content)
    assert await store.imports.on_first_start(Settings()) == (
        "imported from orchestrator's tables: 2 servers, 1 promotion rules, 1 downtimes, 1 maintenances, "
        "1 tags, 1 members of pools, 1 cluster aliases, 1 unacknowledged recoveries",
        "not imported from orchestrator's tables: 1 acknowledged recoveries, 1 aliases of former clusters, "
        "audit, 1 unreadable rows of database_instance",
        "recoveries are globally disabled, as in orchestrator; enable-global-recoveries enables them",
    )
    now = utc_now()
    assert list(await store.instances.unobserved()) == KEYS
    (rule,) = await store.registrations.candidates(now)
    assert (rule.key, rule.promotion_rule) == (KEYS[1], "must_not")
    assert HOUR - 60 < seconds_until(rule.expires_at) <= HOUR
    (downtime,) = await store.registrations.downtimes(now)
    assert (downtime.key, downtime.owner, downtime.reason) == (KEYS[1], "ann", "disk's end")
    assert 4.9 * HOUR < seconds_until(downtime.ends_at) <= 5 * HOUR
    assert [(tag.key, tag.name, tag.value) for tag in await store.tags.tags()] == [
        (KEYS[1], "role", "backup")
    ]
    assert [(cluster.master_key, cluster.alias) for cluster in await store.clusters.load()] == [
        (KEYS[0], "shop")
    ]
    assert not await store.registrations.recoveries_enabled()
    assert [
        (maintenance.key, maintenance.reason) for maintenance in await store.registrations.maintenances(now)
    ] == [(KEYS[1], "a/b")]
    assert [(member.key, member.pool) for member in await store.pools.members(now)] == [(KEYS[1], "reads")]
    (entry,) = await store.audit.page()
    assert "2 servers" in entry.message
    assert await store.database.read(content) == before, "orchestrator's tables are untouched"


async def test_registered_host_names_are_imported(store: Store) -> None:
    await store.database.write(make_tables)
    registered = text("INSERT INTO hostname_unresolve VALUES ('db1.example', 'vip.example')")
    await store.database.write(lambda connection: connection.execute(registered).close())
    assert "1 registered host names" in (await store.imports.on_first_start(Settings()))[0]
    stored = await store.database.read(
        lambda connection: connection.execute(HOSTNAME_UNRESOLVES.select()).all()
    )
    assert [(row.host, row.unresolved_host) for row in stored] == [("db1.example", "vip.example")]


async def test_the_import_runs_once(store: Store) -> None:
    await store.database.write(make_tables)
    assert await store.imports.on_first_start(Settings())
    await store.registrations.enable_recoveries()
    await store.instances.forget(KEYS)
    assert await store.imports.on_first_start(Settings()) == ()
    assert await store.registrations.recoveries_enabled()
    assert await store.instances.load_all() == ()


async def test_a_store_in_use_imports_nothing(store: Store) -> None:
    await store.instances.add([InstanceKey("other", 3306)])
    await store.database.write(make_tables)
    assert await store.imports.on_first_start(Settings()) == ()
    assert await store.registrations.recoveries_enabled()


async def test_a_store_that_follows_a_raft_log_imports_nothing(store: Store) -> None:
    await store.database.write(make_tables)
    row = {"one": 1, "member": "a", "log_id": "", "applied_index": 0}
    await store.database.write(lambda connection: connection.execute(RAFT_STATE.insert(), [row]))
    await store.database.write(lambda c: c.execute(update(RAFT_STATE).values(log_id="a log")))
    assert await store.imports.on_first_start(Settings()) == ()
    await store.database.write(lambda connection: connection.execute(delete(RAFT_STATE)))
    assert await store.imports.on_first_start(Settings())


async def test_tables_with_fewer_columns_are_imported_as_far_as_possible(store: Store) -> None:
    def create_old_tables(connection: Connection) -> None:
        connection.execute(text("CREATE TABLE database_instance (Hostname varchar(128), Port int)"))
        connection.execute(text("INSERT INTO database_instance VALUES ('db1.example', 3306)"))
        connection.execute(text("CREATE TABLE candidate_database_instance (hostname varchar(128), port int)"))
        connection.execute(text("INSERT INTO candidate_database_instance VALUES ('db1.example', 3306)"))
        connection.execute(text("CREATE TABLE database_instance_downtime (hostname varchar(128), port int)"))
        connection.execute(text("INSERT INTO database_instance_downtime VALUES ('db1.example', 3306)"))

    await store.database.write(create_old_tables)
    messages = await store.imports.on_first_start(Settings())
    assert messages[0].endswith(": 1 servers, 1 promotion rules")
    assert messages[1].endswith(": 1 unreadable rows of database_instance_downtime")


async def test_without_orchestrators_tables_nothing_happens(store: Store) -> None:
    assert await store.imports.on_first_start(Settings()) == ()
    assert await store.audit.page() == ()


async def test_a_recovery_by_orchestrator_still_blocks_the_next(store: Store) -> None:
    await store.database.write(make_tables)
    await store.imports.on_first_start(Settings())
    (imported,) = await store.recoveries.page(now=utc_now())
    assert (imported.uid, imported.successor_key, imported.acknowledged) == ("2:b", KEYS[0], False)
    assert 0.4 * HOUR < seconds_until(imported.blocked_until) <= 0.5 * HOUR
    entry = replace(imported.analysis_entry, analyzed_instance_key=KEYS[0], cluster_id="found later")
    with pytest.raises(ClusterBlockedError):
        await store.recoveries.begin(
            replace(imported, uid="3:c", analysis_entry=entry, recovery_start_timestamp=utc_now())
        )


async def test_orchestrators_tables_are_read_through_a_separate_connection(
    store: Store, backend: Backend
) -> None:
    await store.database.write(make_tables)
    found = await read_backend(backend)
    assert found.tables["database_instance_pool"] == [
        {"hostname": REPLICA[0], "port": "3307", "pool": "reads"}
    ]


async def test_times_do_not_depend_on_the_servers_zone(store: Store, backend: Backend) -> None:
    def read(connection: Connection) -> object:
        if connection.dialect.name != "sqlite":
            connection.exec_driver_sql("SET time_zone = '-08:00'")
        return read_tables(connection)

    await store.database.write(make_tables)
    assert await store.database.read(read) == await read_backend(backend)
