"""What the store has of failures since a time: detections, recoveries that ended, and acknowledgements."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, Select, bindparam, or_, select

from services.planning.durability import Transition
from services.planning.request import TAKEOVERS
from services.store.database import Database
from services.store.recovery_rows import entry_of, recovery_of
from services.store.schema import FAILURE_DETECTIONS, RECOVERIES
from services.topology.records import OPERATION, AnalysisEntry, Recovery

__all__ = ["DetectedFailure", "RecentFailures", "recent_failures"]

_AT_ONCE = 500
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
