"""Upgrading a store with an older schema keeps all its rows and their ids."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from sqlalchemy import Connection, NullPool, create_engine, inspect

from services.host.times import add_seconds
from services.model.records.recoveries import DeposedMaster, JournalEntry, JournalPhase
from services.store.backend import Backend, MySQLBackend, SQLiteBackend
from services.store.clusters import StoredCluster
from services.store.errors import UnknownRecoveryError
from services.store.migrate import run_migrations
from services.store.recoveries import RecoveryFilter, RecoveryOutcome
from services.store.store import Store
from tests.store.samples import MASTER, OTHER, REPLICA, T0, entry, recovery
from tests.support.backends.stores import FLAVOURS, SERVERS, backend_on
from tests.support.mysql.servers import StandaloneServer

DAY = 86_400
DATABASE = "orchestray_old"


@pytest.fixture(params=FLAVOURS)
def backend(request: pytest.FixtureRequest, path: Path) -> Iterator[Backend]:
    if request.param == "sqlite":
        yield SQLiteBackend(path)
        return
    server: StandaloneServer = request.getfixturevalue(SERVERS[request.param])
    server.execute(
        f"DROP DATABASE IF EXISTS {DATABASE}",
        f"CREATE DATABASE {DATABASE} CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
    )
    yield backend_on(server, DATABASE)
    server.execute(f"DROP DATABASE {DATABASE}")


def run_in_transaction(backend: Backend, work: Callable[[Connection], None]) -> None:
    if isinstance(backend, MySQLBackend):
        address = f"{backend.user}:{backend.password.reveal()}@{backend.host}:{backend.port}/{DATABASE}"
        engine = create_engine(f"mysql+pymysql://{address}", poolclass=NullPool)
    else:
        engine = create_engine(f"sqlite:///{backend.path}", poolclass=NullPool)
    with engine.begin() as connection:
        work(connection)


def count_foreign_keys(connection: Connection) -> int:
    return sum(len(keys) for keys in inspect(connection).get_multi_foreign_keys().values())


def create_version_0002(connection: Connection) -> None:
    """Create schema 0002 with a recovery and its related rows, then delete the step with the highest id."""
    run_migrations(connection, "0002")
    assert count_foreign_keys(connection) == 4
    recovery_row = (
        "INSERT INTO recoveries VALUES ({id}, 'u{id}', NULL, 'c1', 'm', 'a', 'm.example', 3306, "
        "'DeadMaster', 0, '[]', 't', 'r', 0, 'n', 'k', 1, '{at}', '{at}', 1, '', 0, '', "
        "'[]', '[]', '[]', '', 0, '', '', '')"
    )
    for statement in (
        recovery_row.format(id=7, at=T0),
        f"INSERT INTO recovery_steps VALUES (3, 'u7', '{T0}', 'one'), (9, 'u7', '{T0}', 'two')",
        f"INSERT INTO recovery_journal VALUES (5, 'u7', 1, 1, 'k', 'm.example', 3306, 'intent', '', '{T0}')",
        f"INSERT INTO blocked_recoveries VALUES ('m.example', 3306, 'm', 'DeadMaster', '{T0}', 7)",
        "INSERT INTO clusters VALUES ('c1', 'm.example', 3306, '', '', '')",
        f"INSERT INTO deposed_masters VALUES ('c1', 'r.example', 3306, '{T0}', '{T0}', 1, 'u7', '', '')",
        "DELETE FROM recovery_steps WHERE id = 9",
    ):
        connection.exec_driver_sql(statement)


async def test_an_upgrade_drops_foreign_keys_and_keeps_rows_and_id_counters(backend: Backend) -> None:
    run_in_transaction(backend, create_version_0002)
    store = await Store.open(backend)
    assert await store.database.read(count_foreign_keys) == 0
    assert [(step.id, step.message) for step in await store.journal.steps("u7")] == [(3, "one")]
    assert [row.id for row in await store.journal.entries("u7")] == [5]
    assert [deposed.key for deposed in await store.clusters.deposed_masters()] == [REPLICA]
    await store.journal.add_step("u7", "three", at=T0)
    assert [step.id for step in await store.journal.steps("u7")][-1] > 9, "a number is not given twice"
    indexes = await store.database.read(lambda c: inspect(c).get_indexes("recovery_journal"))
    assert ["recovery_uid"] in [index["column_names"] for index in indexes]
    await store.close()


async def test_dependent_rows_are_deleted_with_their_recovery_or_cluster(backend: Backend) -> None:
    store = await Store.open(backend)
    kept = await store.recoveries.begin(recovery("2:kept", about=entry(cluster_id="c2", failed=OTHER)))
    gone = await store.recoveries.begin(recovery("1:gone"))
    for begun in (kept, gone):
        await store.journal.add_step(begun.uid, "a step", at=T0)
        intent = JournalEntry(
            recovery_uid=begun.uid,
            term=1,
            step_no=1,
            kind="k",
            instance=MASTER,
            phase=JournalPhase.INTENT,
            detail="",
            at=T0,
        )
        await store.journal.write(intent)
    await store.recoveries.resolve(
        gone.uid, RecoveryOutcome(is_successful=False), at=T0, term=1, block_seconds=0
    )
    assert await store.audit.purge(add_seconds(T0, 9 * DAY), days=7) == 1
    assert [stored.uid for stored in await store.recoveries.page(RecoveryFilter(), now=T0)] == [kept.uid]
    for uid, count in ((kept.uid, 1), (gone.uid, 0)):
        assert (len(await store.journal.steps(uid)), len(await store.journal.entries(uid))) == (count, count)
    with pytest.raises(UnknownRecoveryError):
        await store.journal.add_step(gone.uid, "late", at=T0)
    await store.clusters.create(StoredCluster(id="c1", master_key=MASTER))
    deposed = DeposedMaster(
        cluster_id="c1", key=REPLICA, deposed_at=T0, until=T0, term=1, recovery_uid=gone.uid
    )
    await store.clusters.promote("c1", expected=MASTER, master=OTHER, at=T0, term=1, deposed=deposed)
    await store.clusters.forget("c1")
    assert await store.clusters.deposed_masters() == ()
    await store.close()
