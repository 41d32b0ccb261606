"""The entry point to the store. Each process opens it once, and closes it on exit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from os import PathLike
from pathlib import Path

from sqlalchemy import Connection

from services.model.keys import InstanceKey
from services.model.records.registrations import RecoveriesDisabled
from services.store.audit import AuditStore
from services.store.backend import Backend, MySQLBackend, SQLiteBackend
from services.store.cluster_records import ClusterRecordStore
from services.store.clusters import ClusterStore
from services.store.database import Database
from services.store.detections import DetectionStore
from services.store.durability_records import DurabilityStore
from services.store.errors import StoreBusyError
from services.store.instances import InstanceStore
from services.store.journal import JournalStore, OpenRecovery, read_open_recoveries
from services.store.migrate import OPEN_LIMIT_SECONDS, prepare, verify
from services.store.mysql import MySQLDatabase
from services.store.mysql_migrate import prepare_mysql, verify_mysql
from services.store.nodes import NodeStore
from services.store.operations import OperationStore
from services.store.orchestrator_import import ImportStore
from services.store.recoveries import RecoveryStore
from services.store.recovery_switches import active_switches
from services.store.registrations import RegistrationStore
from services.store.sqlite import SQLiteDatabase
from services.store.tags_and_pools import AttributeStore, PoolStore, TagStore
from services.store.tokens import TokenStore
from services.store.witnesses import WitnessStore, read_open_witnesses

_OPEN_GRACE_SECONDS = 5.0
_CREATION_SECONDS = 600.0


@dataclass(frozen=True, slots=True)
class PendingWork:
    """The leader's pending work: recovery switches, open recoveries, and witnesses to restore by cluster."""

    recoveries_off: tuple[RecoveriesDisabled, ...]
    recoveries: tuple[OpenRecovery, ...]
    witnesses: Mapping[str, tuple[InstanceKey, int]]


class Store:
    """Groups the store's parts by subject. Every method of a part has a timeout and raises StoreError."""

    def __init__(self, database: Database) -> None:
        self.database = database
        self.instances = InstanceStore(database)
        self.clusters = ClusterStore(database)
        self.registrations = RegistrationStore(database)
        self.tags = TagStore(database)
        self.pools = PoolStore(database)
        self.attributes = AttributeStore(database)
        self.recoveries = RecoveryStore(database)
        self.operations = OperationStore(database)
        self.journal = JournalStore(database)
        self.detections = DetectionStore(database)
        self.audit = AuditStore(database)
        self.witnesses = WitnessStore(database)
        self.durability = DurabilityStore(database)
        self.cluster_records = ClusterRecordStore(database)
        self.tokens = TokenStore(database)
        self.imports = ImportStore(database)
        self.nodes = NodeStore(database)

    @classmethod
    async def open(cls, backend: Backend | str | PathLike[str], *, read_only: bool = False) -> Store:
        """Open the store, first creating it if needed. A path means a SQLite file.

        With ``read_only``, the store must already exist. Raises StoreError.
        """
        if not isinstance(backend, Backend):
            backend = SQLiteBackend(Path(backend))
        if isinstance(backend, SQLiteBackend):
            file = backend.path.absolute()
            await _run_prepare(str(file), partial(verify if read_only else prepare, file))
            return cls(SQLiteDatabase(str(file), read_only=read_only))
        await _prepare_mysql(backend, read_only)
        return cls(MySQLDatabase(backend, read_only=read_only))

    @classmethod
    async def open_when_reached(cls, backend: Backend, *, read_only: bool = False) -> Store:
        """Open the store even if its MySQL backend is down. A MySQL schema is prepared on first use."""
        if isinstance(backend, SQLiteBackend):
            return await cls.open(backend, read_only=read_only)
        return cls(
            MySQLDatabase(backend, read_only=read_only, prepare=partial(_prepare_mysql, backend, read_only))
        )

    async def unfinished(self, now: str) -> PendingWork:
        """Read the leader's pending work in one transaction, as this runs every second. Raises StoreError."""

        def work(connection: Connection) -> PendingWork:
            off = active_switches(connection, now)
            return PendingWork(off, read_open_recoveries(connection), read_open_witnesses(connection))

        return await self.database.read(work)

    async def close(self) -> None:
        await self.database.close()


async def _prepare_mysql(backend: MySQLBackend, read_only: bool) -> None:
    """Prepare or verify a MySQL store. Its creation times out by itself if it stops making progress."""
    await _run_prepare(
        backend.name, partial(verify_mysql if read_only else prepare_mysql, backend), _CREATION_SECONDS
    )


async def _run_prepare(name: str, work: Callable[[], None], seconds: float = OPEN_LIMIT_SECONDS) -> None:
    opening = asyncio.create_task(asyncio.to_thread(work))
    done, _ = await asyncio.wait({opening}, timeout=seconds + _OPEN_GRACE_SECONDS)
    if not done:
        raise StoreBusyError(f"opening the store {name} timed out: check whether its disk or server is hung")
    opening.result()
