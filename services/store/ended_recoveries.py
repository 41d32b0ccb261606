"""Reads finished and unacknowledged recoveries and takeovers for monitoring."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from sqlalchemy import Connection, bindparam, func, or_, select

from services.model.records.recoveries import OPERATION
from services.planning.operations.kinds import TAKEOVERS, kind_of
from services.store.database import Database
from services.store.schema import RECOVERIES

_BATCH_SIZE = 1000

# Built once, because building a statement takes longer than running it.
_TABLE = RECOVERIES
_IS_SHOWN = or_(_TABLE.c.recovery_type != OPERATION, _TABLE.c.type.in_(sorted(TAKEOVERS)))
_KIND_COLUMNS = (_TABLE.c.type, _TABLE.c.analysis, _TABLE.c.is_successful)
_ENDED = (
    select(_TABLE.c.uid, _TABLE.c.started_at, _TABLE.c.ended_at, *_KIND_COLUMNS)
    .where(_TABLE.c.ended_at >= bindparam("since"), _IS_SHOWN)
    .order_by(_TABLE.c.ended_at, _TABLE.c.id)
    .limit(_BATCH_SIZE)
)
_UNACKNOWLEDGED = (
    select(*_KIND_COLUMNS, func.count().label("number"))
    .where(_TABLE.c.acknowledged.is_(False), _TABLE.c.active_slot.is_(None), _IS_SHOWN)
    .group_by(*_KIND_COLUMNS)
)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndedRecovery:
    """A finished recovery or takeover. ``kind`` is the failure's analysis code or the takeover's name."""

    uid: str
    kind: str
    is_successful: bool
    started_at: str
    ended_at: str


@dataclass(frozen=True, slots=True)
class EndedRecoveries:
    """Recently finished recoveries, and the count of all unacknowledged ones by kind and success."""

    found: tuple[EndedRecovery, ...]
    unacknowledged: Mapping[tuple[str, bool], int]


async def ended_recoveries(database: Database, since: str) -> EndedRecoveries:
    """Return the first 1000 recoveries that ended at or after ``since``, by end time. Raises StoreError."""

    def work(connection: Connection) -> EndedRecoveries:
        ended = tuple(
            EndedRecovery(
                uid=row.uid,
                kind=_kind(row.type, row.analysis),
                is_successful=bool(row.is_successful),
                started_at=row.started_at,
                ended_at=row.ended_at,
            )
            for row in connection.execute(_ENDED, {"since": since})
        )
        unacknowledged = Counter[tuple[str, bool]]()
        for row in connection.execute(_UNACKNOWLEDGED):
            unacknowledged[_kind(row.type, row.analysis), bool(row.is_successful)] += row.number
        return EndedRecoveries(ended, unacknowledged)

    return await database.read(work)


def _kind(recovery_type: str, analysis: str) -> str:
    return recovery_type if kind_of(recovery_type).is_takeover else analysis
