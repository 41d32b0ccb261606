"""Stores requested operations alongside recoveries. A cluster runs one operation or recovery at a time."""

from __future__ import annotations

from sqlalchemy import Connection, or_, select

from services.host.times import utc_now
from services.model.keys import InstanceKey
from services.model.records.recoveries import OPERATION, Recovery
from services.planning.operations.kinds import TAKEOVERS
from services.store.database import StorePart
from services.store.errors import ClusterBusyError
from services.store.journal import OpenRecovery, read_journals
from services.store.recovery_rows import (
    find,
    find_by_uid,
    find_running,
    insert_in_slot,
    recovery_columns,
    recovery_of,
)
from services.store.rows import is_server, paged, refuse_stale_term
from services.store.schema import RECOVERIES, RECOVERY_JOURNAL


class OperationStore(StorePart):
    """Operations share the table, journal and lock of recoveries. ``RecoveryStore.resolve`` finishes them."""

    async def begin(self, operation: Recovery) -> Recovery:
        """Register an operation and return it with its id. A repeated call returns the stored operation.

        Raises ClusterBusyError or StaleTermError.
        """
        slot, now = operation.analysis_entry.cluster_id, operation.recovery_start_timestamp
        if not slot:
            raise ValueError(f"operation {operation.uid} has no cluster id, so its cluster cannot be locked")

        def work(connection: Connection) -> Recovery | ClusterBusyError:
            refuse_stale_term(connection, operation.term)
            same = find_by_uid(connection, now, operation.uid)
            if same is not None:
                return same
            running = find_running(connection, now, slot)
            if running is not None:
                return ClusterBusyError(running)
            insert_in_slot(connection, RECOVERIES, {**recovery_columns(operation), "active_slot": slot})
            registered = find_by_uid(connection, now, operation.uid)
            assert registered is not None
            return registered

        registered = await self._database.write(work)
        if isinstance(registered, ClusterBusyError):
            raise registered
        return registered

    async def latest(self, name: str, key: InstanceKey) -> Recovery | None:
        """Return the most recent operation with the given name on the given server."""
        conditions = (RECOVERIES.c.type == name, is_server(RECOVERIES, key))
        return await self._database.read(lambda connection: find(connection, utc_now(), *conditions))

    async def page(self, *, uid: str = "", page: int = 0, now: str) -> tuple[OpenRecovery, ...]:
        """Return one page of running and finished operations with their journals, newest first.

        Takeovers are included. Pages hold PAGE_SIZE rows and start at 0. ``uid`` selects one operation.
        """
        operation = or_(RECOVERIES.c.recovery_type == OPERATION, RECOVERIES.c.type.in_(sorted(TAKEOVERS)))
        statement = paged(RECOVERIES, page).where(operation)
        if uid:
            statement = statement.where(RECOVERIES.c.uid == uid)

        def work(connection: Connection) -> tuple[OpenRecovery, ...]:
            operations = [recovery_of(row, now) for row in connection.execute(statement)]
            table = RECOVERY_JOURNAL
            on_page = table.c.recovery_uid.in_([record.uid for record in operations])
            entries = read_journals(connection, select(table).where(on_page).order_by(table.c.id))
            return tuple(OpenRecovery(record, tuple(entries[record.uid])) for record in operations)

        return await self._database.read(work)
