"""What the store has of failures since a time: detections, recoveries that ended, and acknowledgements."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, Select, bindparam, or_, select

from services.host.times import shifted
from services.model.records.recoveries import OPERATION, AnalysisEntry, AuditEntry, Recovery
from services.planning.operations.kinds import TAKEOVERS
from services.planning.semi_sync.policy_changes import Transition
from services.store.database import Database
from services.store.recovery_rows import entry_of, recovery_of
from services.store.rows import key_of
from services.store.schema import AUDIT_LOG, FAILURE_DETECTIONS, RECOVERIES

__all__ = [
    "FAILURE_ENDED",
    "FAILURE_RETURNED",
    "DetectedFailure",
    "RecentFailures",
    "UnrecoveredFailure",
    "recent_failures",
    "unrecovered_failures",
]

FAILURE_ENDED, FAILURE_RETURNED = "failure-ended", "failure-returned"
"""Types of audit entries. A failure that returns while its detection is active is not detected again."""
_AT_ONCE = 500
_RECOVERY_FIRST_SECONDS = 5.0
"""A detection may be stored after its recovery."""
_REPORTED_OPERATIONS = sorted({*TAKEOVERS, Transition.SUSPEND.value, Transition.RESTORE.value})

# Made once: to make a statement takes longer than to run it.
_DETECTED = (
    select(FAILURE_DETECTIONS)
    .where(FAILURE_DETECTIONS.c.detected_at >= bindparam("since"))
    .order_by(FAILURE_DETECTIONS.c.id)
    .limit(_AT_ONCE)
)
_RECOVERIES = (
    select(RECOVERIES)
    .where(or_(RECOVERIES.c.recovery_type != OPERATION, RECOVERIES.c.type.in_(_REPORTED_OPERATIONS)))
    .order_by(RECOVERIES.c.id)
    .limit(_AT_ONCE)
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
    """Oldest first. A recovery may be in both lists of recoveries."""

    detected: tuple[DetectedFailure, ...]
    ended: tuple[Recovery, ...]
    acknowledged: tuple[Recovery, ...]


async def recent_failures(database: Database, since: str) -> RecentFailures:
    """Raises StoreError."""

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
    """The latest detection of a server that called for a recovery, of which none has succeeded."""

    detected: DetectedFailure
    is_active: bool
    change: AuditEntry | None
    """When it last ended or returned."""


async def unrecovered_failures(database: Database, since: str, now: str) -> tuple[UnrecoveredFailure, ...]:
    """Raises StoreError."""
    found, audit = FAILURE_DETECTIONS, AUDIT_LOG
    detections = (
        select(found).where(found.c.detected_at >= since, found.c.is_actionable).order_by(found.c.id.desc())
    )

    def work(connection: Connection) -> tuple[UnrecoveredFailure, ...]:
        rows = connection.execute(detections.limit(_AT_ONCE)).all()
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
            if recovered.get(key, "") < shifted(row.detected_at, -_RECOVERY_FIRST_SECONDS)
        )

    return await database.read(work)
