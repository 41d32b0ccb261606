"""Warms up the statement cache by running a recovery's transactions once and rolling them back.

SQLAlchemy compiles each statement on first use: the first run took 40 ms, and the second 4 ms. The Leader
actor warms up at startup, so that its first failover is not delayed.
"""

from __future__ import annotations

import contextlib

from sqlalchemy import Connection

from services.model.keys import InstanceKey
from services.model.records.recoveries import (
    AnalysisEntry,
    DeposedMaster,
    FailureDetection,
    JournalPhase,
    Recovery,
)
from services.store.clusters import record_promotion
from services.store.database import Database
from services.store.detections import add_detection
from services.store.journal import append_rows
from services.store.recoveries import RecoveryOutcome, begin_recovery, finish_recovery
from services.store.rows import key_columns
from services.store.schema import RECOVERY_JOURNAL, RECOVERY_STEPS

_AT = "2000-01-01T00:00:00Z"
_TERM = 2**62  # higher than any real term, so that no write is refused as stale
_DUMMY = InstanceKey("rehearsal.invalid", 1)


class _RolledBackError(Exception):
    """Raised to roll back the warm-up transaction."""


async def warm_up(database: Database) -> None:
    """Compile the statements of a recovery without storing anything. Raises StoreError."""
    with contextlib.suppress(_RolledBackError):
        await database.write(_simulate_recovery)


def _simulate_recovery(connection: Connection) -> None:
    entry = AnalysisEntry(
        analyzed_instance_key=_DUMMY, analysis="DeadMaster", cluster_name="rehearsal", cluster_id="rehearsal"
    )
    recovery = Recovery(uid="rehearsal", analysis_entry=entry, recovery_start_timestamp=_AT, term=_TERM)
    registered = begin_recovery(connection, recovery, True)
    assert isinstance(registered, Recovery)
    line = {
        "recovery_uid": recovery.uid,
        "term": _TERM,
        "step_no": 1,
        "kind": "rehearsal",
        **key_columns(_DUMMY),
        "phase": JournalPhase.INTENT.value,
        "detail": "",
        "at": _AT,
    }
    for lines in ([line], [line, line]):  # single-row and multi-row inserts are compiled separately
        append_rows(connection, RECOVERY_JOURNAL, lines)
    append_rows(connection, RECOVERY_STEPS, [{"recovery_uid": recovery.uid, "at": _AT, "message": ""}])
    detection = FailureDetection(analysis_entry=entry, is_actionable=True, recovery_start_timestamp=_AT)
    add_detection(connection, detection, 60.0)
    deposed = DeposedMaster(
        cluster_id="rehearsal", key=_DUMMY, deposed_at=_AT, until=_AT, term=_TERM, recovery_uid=recovery.uid
    )
    record_promotion(
        connection,
        cluster_id="rehearsal",
        expected=_DUMMY,
        master=_DUMMY,
        at=_AT,
        term=_TERM,
        deposed=deposed,
    )
    finish_recovery(
        connection, registered, RecoveryOutcome(is_successful=True, successor_key=_DUMMY), _AT, 60.0
    )
    raise _RolledBackError
