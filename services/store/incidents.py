"""Reads the failures since a given time: detections, finished recoveries and acknowledgements."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, Select, bindparam, or_, select

from services.host.times import add_seconds
from services.model.records.recoveries import OPERATION, AnalysisEntry, AuditEntry, Recovery
from services.planning.operations.kinds import TAKEOVERS
from services.planning.semi_sync.transitions import Transition
from services.store.database import Database
from services.store.recovery_rows import entry_of, recovery_of
from services.store.rows import key_of
from services.store.schema import AUDIT_LOG, FAILURE_DETECTIONS, RECOVERIES

FAILURE_ENDED, FAILURE_RETURNED = "failure-ended", "failure-returned"
"""Audit entry types. A failure that recurs while its detection is active is not detected again."""
_BATCH_SIZE = 500
_DETECTION_DELAY_SECONDS = 5.0
"""A detection may be stored up to this long after its recovery."""
_REPORTED_OPERATIONS = sorted({*TAKEOVERS, Transition.SUSPEND.value, Transition.RESTORE.value})

# Built once, because building a statement takes longer than running it.
_DETECTED = (
    select(FAILURE_DETECTIONS)
    .where(FAILURE_DETECTIONS.c.detected_at >= bindparam("since"))
    .order_by(FAILURE_DETECTIONS.c.id)
    .limit(_BATCH_SIZE)
)
_RECOVERIES = (
    select(RECOVERIES)
    .where(or_(RECOVERIES.c.recovery_type != OPERATION, RECOVERIES.c.type.in_(_REPORTED_OPERATIONS)))
    .order_by(RECOVERIES.c.id)
    .limit(_BATCH_SIZE)
)
_ENDED = _RECOVERIES.where(RECOVERIES.c.ended_at >= bindparam("since"))
_ACKNOWLEDGED = _RECOVERIES.where(RECOVERIES.c.acknowledged_at >= bindparam("since"))


@dataclass(frozen=True, slots=True)
class DetectedFailure:
    id: int
    at: str
    entry: AnalysisEntry
    is_actionable: bool


@dataclass(frozen=True, slots=True)
class RecentFailures:
    """Recent detections and recoveries, oldest first. A recovery may be both ended and acknowledged."""

    detected: tuple[DetectedFailure, ...]
    ended: tuple[Recovery, ...]
    acknowledged: tuple[Recovery, ...]


async def recent_failures(database: Database, since: str) -> RecentFailures:
    """Return the detections, finished recoveries and acknowledgements since a time. Raises StoreError."""

    def work(connection: Connection) -> RecentFailures:
        def read(statement: Select[Any]) -> Sequence[Any]:
            return connection.execute(statement, {"since": since}).all()

        return RecentFailures(
            tuple(
                DetectedFailure(row.id, row.detected_at, entry_of(row), bool(row.is_actionable))
                for row in read(_DETECTED)
            ),
            tuple(recovery_of(row, since) for row in read(_ENDED)),
            tuple(recovery_of(row, since) for row in read(_ACKNOWLEDGED)),
        )

    return await database.read(work)


@dataclass(frozen=True, slots=True)
class UnrecoveredFailure:
    """A server's latest actionable detection, for which no recovery has succeeded."""

    detected: DetectedFailure
    is_active: bool
    change: AuditEntry | None
    """The audit entry that records when the failure last ended or recurred."""


async def unrecovered_failures(database: Database, since: str, now: str) -> tuple[UnrecoveredFailure, ...]:
    """Return the failures detected since a time that have no successful recovery. Raises StoreError."""
    table, audit = FAILURE_DETECTIONS, AUDIT_LOG
    detections = (
        select(table).where(table.c.detected_at >= since, table.c.is_actionable).order_by(table.c.id.desc())
    )

    def work(connection: Connection) -> tuple[UnrecoveredFailure, ...]:
        rows = connection.execute(detections.limit(_BATCH_SIZE)).all()
        latest = {key_of(row): row for row in reversed(rows)}
        if not latest:
            return ()
        ended = select(RECOVERIES).where(RECOVERIES.c.ended_at >= since, RECOVERIES.c.is_successful)
        recovered = {
            key_of(row): row.ended_at
            for row in connection.execute(
                ended.where(RECOVERIES.c.recovery_type != OPERATION).order_by(RECOVERIES.c.id)
            )
        }
        noted = select(audit).where(audit.c.at >= since, audit.c.type.in_((FAILURE_ENDED, FAILURE_RETURNED)))
        changes = {
            key_of(row): AuditEntry(id=row.id, at=row.at, type=row.type)
            for row in connection.execute(noted.order_by(audit.c.id))
        }
        return tuple(
            UnrecoveredFailure(
                DetectedFailure(row.id, row.detected_at, entry_of(row), True),
                row.active_slot is not None and row.active_until > now,
                change if (change := changes.get(key)) and change.at > row.detected_at else None,
            )
            for key, row in latest.items()
            if recovered.get(key, "") < add_seconds(row.detected_at, -_DETECTION_DELAY_SECONDS)
        )

    return await database.read(work)
