"""Stores the audit log, and purges old audit entries, detections and recoveries."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from sqlalchemy import Connection, Delete, Table, Update, delete, insert, select

from services.host.times import add_seconds
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry
from services.store.database import StorePart
from services.store.history import HistoryFilter, HistoryRow, audit_entry_of, read_history
from services.store.recovery_rows import delete_recoveries
from services.store.rows import execute_counted, is_server, key_columns, paged, upsert
from services.store.schema import AUDIT_LOG, FAILURE_DETECTIONS, RECOVERIES

_DAY_SECONDS = 86_400
_BATCH_SIZE = 500


class AuditStore(StorePart):
    async def add(self, entry: AuditEntry) -> None:
        await self._database.write(lambda connection: write_audit_entries(connection, [entry]))

    async def page(self, *, page: int = 0, instance: InstanceKey | None = None) -> tuple[AuditEntry, ...]:
        """Return one page of PAGE_SIZE audit entries, newest first. Pages are numbered from 0."""
        table = AUDIT_LOG
        statement = paged(table, page)
        if instance is not None:
            statement = statement.where(is_server(table, instance))
        return await self._read_rows(statement, audit_entry_of)

    async def after(self, last: int) -> tuple[AuditEntry, ...]:
        """Return the next batch of audit entries with an id greater than ``last``, oldest first."""
        statement = select(AUDIT_LOG).where(AUDIT_LOG.c.id > last).order_by(AUDIT_LOG.c.id).limit(_BATCH_SIZE)
        return await self._read_rows(statement, audit_entry_of)

    async def history(self, which: HistoryFilter) -> tuple[HistoryRow, ...]:
        """Return the matching audit entries, detections and recoveries as one list, newest first."""
        return await self._database.read(lambda connection: read_history(connection, which))

    async def purge(self, now: str, *, days: float) -> int:
        """Delete audit entries, detections and recoveries (with steps and journal) older than ``days``.

        Recoveries that are running or still block their cluster are kept.
        Returns the number of deleted rows, not counting steps and journal entries.
        """
        before = add_seconds(now, -days * _DAY_SECONDS)
        entries = delete(AUDIT_LOG).where(AUDIT_LOG.c.at < before)
        detections = delete(FAILURE_DETECTIONS).where(
            FAILURE_DETECTIONS.c.detected_at < before, FAILURE_DETECTIONS.c.active_until <= now
        )
        recoveries = (
            RECOVERIES.c.active_slot.is_(None),
            RECOVERIES.c.ended_at < before,
            RECOVERIES.c.blocked_until <= now,
        )

        def work(connection: Connection) -> int:
            removed = execute_counted(connection, entries) + execute_counted(connection, detections)
            return removed + delete_recoveries(connection, *recoveries)

        return await self._database.write(work)


def write_audit_entries(connection: Connection, entries: Iterable[AuditEntry | None]) -> None:
    """Write audit entries in the same transaction as the change they describe. None values are skipped."""
    rows = [
        {**key_columns(entry.instance), "at": entry.at, "type": entry.type, "message": entry.message}
        for entry in entries
        if entry is not None
    ]
    if rows:
        connection.execute(insert(AUDIT_LOG), rows)


def upsert_with_audit(
    table: Table, row: Mapping[str, Any], audit: AuditEntry | None
) -> Callable[[Connection], None]:
    def work(connection: Connection) -> None:
        upsert(connection, table, [row])
        write_audit_entries(connection, [audit])

    return work


def change_with_audit(statement: Update | Delete, audit: AuditEntry | None) -> Callable[[Connection], bool]:
    """Build a transaction that runs a statement, audits it if a row matched, and returns whether one did."""

    def work(connection: Connection) -> bool:
        matched = execute_counted(connection, statement) > 0
        if matched:
            write_audit_entries(connection, [audit])
        return matched

    return work
