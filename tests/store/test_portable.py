"""Behaviour that needs explicit handling to be the same on SQLite, MySQL and MariaDB."""

from __future__ import annotations

import asyncio
import os

import pytest
from sqlalchemy import Connection, insert, inspect, update

from services.model.records.registrations import CandidateRule
from services.store.backend import Backend, MySQLBackend
from services.store.clusters import StoredCluster
from services.store.errors import StaleTermError, StoreRefusedError
from services.store.instances import KnownInstance
from services.store.lease import Lease, read, replace
from services.store.mysql import GUARD_TABLE
from services.store.schema import METADATA, SETTINGS, VERSION_TABLE
from services.store.store import Store
from tests.store.samples import MASTER, REPLICA, T0, recovery
from tests.support.backends.pairs import WITH_PAIR


async def test_a_new_store_has_all_tables(store: Store, backend: Backend) -> None:
    tables = await store.database.read(lambda c: set(inspect(c).get_table_names()))
    engines_own = {GUARD_TABLE} if isinstance(backend, MySQLBackend) else {"sqlite_sequence"}
    assert tables - engines_own == {*METADATA.tables, VERSION_TABLE}


async def test_long_unicode_texts_are_stored_unchanged(store: Store) -> None:
    written = (KnownInstance(MASTER, "1"), KnownInstance(REPLICA, "☃😀" * 30_000))
    await store.instances.upsert_many(written)
    assert await store.instances.load_all() == written


async def test_texts_are_compared_as_bytes(store: Store) -> None:
    for name in ("c", "C", "\u0107"):
        await store.clusters.create(StoredCluster(id=name, master_key=MASTER))
    assert len(await store.clusters.load()) == 3


async def test_an_update_counts_matched_rows_not_changed_rows(store: Store) -> None:
    await store.clusters.create(StoredCluster(id="c", master_key=MASTER))
    for _ in range(2):
        assert await store.clusters.set_alias("c", "a")
    assert not await store.clusters.set_alias("none", "a")


async def test_the_lease_is_a_compare_and_set_that_fences(store: Store) -> None:
    first, second = Lease("a", 1, 1, 3000), Lease("b", 2, 2, 3000)
    for expected, new, done in (
        (None, first, True),
        (None, second, False),
        (second, second, False),
        (first, second, True),
        (first, second, False),
    ):
        assert await store.database.write(lambda c, e=expected, n=new: replace(c, e, n)) is done  # type: ignore[misc]
    assert await store.database.read(read) == second
    with pytest.raises(StaleTermError):
        await store.recoveries.begin(recovery(term=1))


async def test_an_overlong_value_is_never_truncated(store: Store, backend: Backend) -> None:
    """SQLite stores the whole value, and MySQL refuses it."""
    rule = CandidateRule(
        key=MASTER, promotion_rule="x" * 65, last_suggested=T0, expires_at="2030-01-01T00:00:00Z"
    )
    if isinstance(backend, MySQLBackend):
        with pytest.raises(StoreRefusedError, match="a value is too long"):
            await store.registrations.register_candidate(rule)
        assert await store.registrations.candidates(T0) == ()
    else:
        await store.registrations.register_candidate(rule)


async def test_the_unsafe_statements_fixture_detects_an_unsafe_statement(
    store: Store, backend: Backend, request: pytest.FixtureRequest, unsafe_statements: list[str]
) -> None:
    if "mariadb" not in request.node.name:
        pytest.skip("its binary log has other formats")
    if os.environ.get(WITH_PAIR):
        pytest.skip("the pair would differ, as it should")
    await store.registrations.disable_recoveries()

    def work(connection: Connection) -> None:
        connection.exec_driver_sql("UPDATE settings SET value = UUID() LIMIT 1")

    await store.database.write(work)
    assert set(unsafe_statements) == {"UPDATE settings SET value = UUID() LIMIT 1"}
    unsafe_statements.clear()


async def test_a_failed_transaction_is_rolled_back(store: Store) -> None:
    def work(connection: Connection) -> None:
        connection.execute(insert(SETTINGS).values(name="a", value=""))
        raise LookupError("on the way")

    with pytest.raises(LookupError):
        await store.database.write(work)
    assert await store.database.read(lambda c: c.execute(SETTINGS.select()).all()) == []


async def test_concurrent_writes_of_one_process_lose_no_updates(store: Store) -> None:
    """Each transaction reads and then writes, so an update would be lost if two overlapped."""

    def increment(connection: Connection) -> None:
        value = connection.execute(SETTINGS.select().with_only_columns(SETTINGS.c.value)).scalar() or "0"
        if value == "0":
            connection.execute(insert(SETTINGS).values(name="n", value="1"))
        else:
            connection.execute(update(SETTINGS).values(value=str(int(value) + 1)))

    await asyncio.gather(*(store.database.write(increment) for _ in range(20)))
    assert await store.database.read(lambda c: c.execute(SETTINGS.select()).one().value) == "20"
