"""Merges audit entries, detections and recoveries into one chronological history."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Column, ColumnElement, Connection, Table, or_, select

from services.model.keys import InstanceKey
from services.model.records.recoveries import OPERATION, AuditEntry, FailureDetection, Recovery
from services.store.recovery_rows import entry_of, recovery_of
from services.store.rows import key_of
from services.store.schema import AUDIT_LOG, FAILURE_DETECTIONS, RECOVERIES

HISTORY_PAGE = 50
_MAX_SEARCH_LENGTH = 200

HistoryRow = AuditEntry | FailureDetection | Recovery


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryFilter:
    """A history filter. A row must match all the given criteria."""

    text: str = ""
    """Case-insensitive text to find in a message, a type, or the name of a server or cluster."""
    since: str = ""
    until: str = ""
    servers: Sequence[InstanceKey] | None = None
    """The servers to include. None selects all rows, including those that concern no server."""
    cluster_id: str = ""
    """Selects this cluster's recoveries and detections, whichever server was its master at the time."""
    types: Sequence[str] = ()
    """The audit entry types to include, or to exclude if ``without_types`` is set. Empty selects all."""
    without_types: bool = False
    audit: bool = True
    detections: bool = True
    recoveries: bool = True
    skip: int = 0
    """The number of rows with the timestamp ``until`` that the caller has already received."""


def read_history(connection: Connection, which: HistoryFilter) -> tuple[HistoryRow, ...]:
    """Return up to HISTORY_PAGE matching rows, newest first."""
    merged: list[tuple[str, int, int, HistoryRow]] = []
    if which.audit:
        table = AUDIT_LOG
        texts: tuple[Column[Any], ...] = (table.c.message, table.c.type, table.c.host)
        chosen = table.c.type.not_in(which.types) if which.without_types else table.c.type.in_(which.types)
        more: tuple[ColumnElement[bool], ...] = (chosen,) if which.types else ()
        for row in _select_matching(connection, table, table.c.at, which, texts=texts, more=more):
            merged.append((row.at, 0, row.id, audit_entry_of(row)))
    if which.detections:
        table = FAILURE_DETECTIONS
        texts = (table.c.cluster_alias, table.c.analysis, table.c.host)
        for row in _select_matching(connection, table, table.c.detected_at, which, texts=texts):
            detection = FailureDetection(
                id=row.id,
                analysis_entry=entry_of(row),
                is_actionable=row.is_actionable,
                recovery_start_timestamp=row.detected_at,
                related_recovery_id=row.related_recovery_id,
            )
            merged.append((row.detected_at, 1, row.id, detection))
    if which.recoveries:
        table = RECOVERIES
        texts = (table.c.cluster_alias, table.c.type, table.c.host, table.c.successor_host)
        more = (table.c.recovery_type != OPERATION,)  # operations already appear in the audit log
        for row in _select_matching(connection, table, table.c.started_at, which, texts=texts, more=more):
            merged.append((row.started_at, 2, row.id, recovery_of(row, row.started_at)))
    merged.sort(key=lambda item: item[:3], reverse=True)
    return tuple(row for *_, row in merged[which.skip : which.skip + HISTORY_PAGE])


def audit_entry_of(row: Any) -> AuditEntry:
    return AuditEntry(id=row.id, at=row.at, type=row.type, instance=key_of(row), message=row.message)


def _select_matching(
    connection: Connection,
    table: Table,
    at: Column[Any],
    which: HistoryFilter,
    *,
    texts: Sequence[Column[Any]],
    more: Sequence[ColumnElement[bool]] = (),
) -> Sequence[Any]:
    conditions = [*more]
    if which.since:
        conditions.append(at >= which.since)
    if which.until:
        conditions.append(at <= which.until)
    if which.text:
        text = which.text[:_MAX_SEARCH_LENGTH]
        conditions.append(or_(*(column.icontains(text, autoescape=True) for column in texts)))
    if which.servers is not None:
        if "cluster_id" in table.c and which.cluster_id:
            conditions.append(table.c.cluster_id == which.cluster_id)
        else:
            hosts = sorted({key.hostname for key in which.servers})
            ports = sorted({key.port for key in which.servers})
            conditions += [table.c.host.in_(hosts), table.c.port.in_(ports)]
    statement = select(table).where(*conditions).order_by(at.desc(), table.c.id.desc())
    return connection.execute(statement.limit(HISTORY_PAGE + which.skip)).all()
