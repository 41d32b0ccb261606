"""What monitoring reads of recoveries and takeovers: which have ended, and which nobody acknowledged."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from sqlalchemy import Connection, bindparam, func, or_, select

from services.model.records.recoveries import OPERATION
from services.planning.operations.kinds import TAKEOVERS, kind_of
from services.store.database import Database
from services.store.schema import RECOVERIES

__all__ = ["EndedRecoveries", "EndedRecovery", "ended_recoveries"]

_AT_ONCE = 1000

# Made once: to make a statement takes longer than to run it.
_TABLE = RECOVERIES
_IS_SHOWN = or_(_TABLE.c.recovery_type != OPERATION, _TABLE.c.type.in_(sorted(TAKEOVERS)))
_WHAT = (_TABLE.c.type, _TABLE.c.analysis, _TABLE.c.is_successful)
_ENDED = (
    select(_TABLE.c.uid, _TABLE.c.started_at, _TABLE.c.ended_at, *_WHAT)
    .where(_TABLE.c.ended_at >= bindparam("since"), _IS_SHOWN)
    .order_by(_TABLE.c.ended_at, _TABLE.c.id)
    .limit(_AT_ONCE)
)
_UNACKNOWLEDGED = (
    select(*_WHAT, func.count().label("number"))
    .where(_TABLE.c.acknowledged.is_(False), _TABLE.c.active_slot.is_(None), _IS_SHOWN)
    .group_by(*_WHAT)
)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndedRecovery:
    """``kind`` is the code of the failure, or the name of the takeover."""

    uid: str
    kind: str
    is_successful: bool
    started_at: str
    ended_at: str


@dataclass(frozen=True, slots=True)
class EndedRecoveries:
    """``unacknowledged`` counts all that nobody acknowledged, by kind and success."""

    found: tuple[EndedRecovery, ...]
    unacknowledged: Mapping[tuple[str, bool], int]


async def ended_recoveries(database: Database, since: str) -> EndedRecoveries:
    """Those that ended then or later, in that order, the first thousand. Raises StoreError."""

    def work(connection: Connection) -> EndedRecoveries:
        found = tuple(
            EndedRecovery(
                uid=row.uid,
                kind=_kind(row.type, row.analysis),
                is_successful=bool(row.is_successful),
                started_at=row.started_at,
                ended_at=row.ended_at,
            )
            for row in connection.execute(_ENDED, {"since": since})
        )
        waiting = Counter[tuple[str, bool]]()
        for row in connection.execute(_UNACKNOWLEDGED):
            waiting[_kind(row.type, row.analysis), bool(row.is_successful)] += row.number
        return EndedRecoveries(found, waiting)

    return await database.read(work)


def _kind(what: str, analysis: str) -> str:
    return what if kind_of(what).is_takeover else analysis
