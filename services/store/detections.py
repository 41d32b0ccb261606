"""Stores failure detections. Each server has at most one active actionable and one non-actionable detection.

A persistent failure is therefore reported once, and a non-actionable detection (unreachable master) does not
hide the actionable one that follows (dead master). Detections never delay a recovery: the recovery may start
first, and the detection is linked to it afterwards.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from sqlalchemy import ColumnElement, Connection, select, update

from services.host.times import add_seconds
from services.model.keys import InstanceKey
from services.model.records.recoveries import FailureDetection
from services.store.database import StorePart
from services.store.recovery_rows import entry_columns, entry_of, find, insert_in_slot, release_detections
from services.store.rows import has_id, is_server, paged
from services.store.schema import FAILURE_DETECTIONS, RECOVERIES

_LINK_WINDOW_SECONDS = 5.0
"""A detection is linked to a recovery of the same server that started at most this long before it."""


@dataclass(frozen=True, slots=True)
class ActiveDetection:
    """A server's active detection, and whether the current call created it."""

    detection: FailureDetection
    is_new: bool


class DetectionStore(StorePart):
    async def add(self, detection: FailureDetection, *, active_seconds: float) -> ActiveDetection:
        """Add a detection that stays active for ``active_seconds``, unless a matching one is still active."""
        return await self._database.write(
            lambda connection: add_detection(connection, detection, active_seconds)
        )

    async def page(
        self, *, page: int = 0, now: str, detection_id: int | None = None, cluster_alias: str | None = None
    ) -> tuple[FailureDetection, ...]:
        """Return PAGE_SIZE detections, newest first. Pages start at 0, and ``is_active`` is as of ``now``."""
        table = FAILURE_DETECTIONS
        statement = paged(table, page)
        if detection_id is not None:
            statement = statement.where(has_id(table, detection_id))
        if cluster_alias is not None:
            statement = statement.where(table.c.cluster_alias == cluster_alias)
        return await self._read_rows(statement, lambda row: _detection_from_row(row, now))


def add_detection(
    connection: Connection, detection: FailureDetection, active_seconds: float
) -> ActiveDetection:
    table, now = FAILURE_DETECTIONS, detection.recovery_start_timestamp
    entry = detection.analysis_entry
    release_detections(connection, is_server(table, entry.analyzed_instance_key), table.c.active_until <= now)
    slot = f"{entry.analyzed_instance_key}:{int(detection.is_actionable)}"
    columns = {
        **entry_columns(entry),
        "active_slot": slot,
        "active_until": add_seconds(now, active_seconds),
        "is_actionable": detection.is_actionable,
        "node_hostname": detection.processing_node_hostname,
        "node_token": detection.processing_node_token,
        "detected_at": now,
        "related_recovery_id": detection.related_recovery_id,
    }
    if connection.execute(select(table.c.id).where(table.c.active_slot == slot)).first() is not None:
        return ActiveDetection(_read_detection(connection, table.c.active_slot == slot, now), is_new=False)
    insert_in_slot(connection, table, columns)
    added = _read_detection(connection, table.c.active_slot == slot, now)
    if detection.is_actionable and _link_recovery(connection, added.id, entry.analyzed_instance_key, now):
        added = _read_detection(connection, table.c.id == added.id, now)
    return ActiveDetection(added, is_new=True)


def _link_recovery(connection: Connection, detection_id: int, failed: InstanceKey, detected_at: str) -> bool:
    """Link a detection to a recovery that started before it. Return whether such a recovery exists."""
    since = add_seconds(detected_at, -_LINK_WINDOW_SECONDS)
    unlinked = (RECOVERIES.c.started_at >= since, RECOVERIES.c.last_detection_id == 0)
    recovery = find(connection, detected_at, is_server(RECOVERIES, failed), *unlinked)
    if recovery is None:
        return False
    is_detection, table = FAILURE_DETECTIONS.c.id == detection_id, FAILURE_DETECTIONS
    is_recovery = RECOVERIES.c.id == recovery.id
    connection.execute(update(RECOVERIES).where(is_recovery).values(last_detection_id=detection_id))
    connection.execute(update(table).where(is_detection).values(related_recovery_id=recovery.id))
    if recovery.is_successful:
        release_detections(connection, is_detection)
    return True


def _read_detection(connection: Connection, condition: ColumnElement[bool], now: str) -> FailureDetection:
    return _detection_from_row(connection.execute(select(FAILURE_DETECTIONS).where(condition)).one(), now)


def _detection_from_row(row: Any, now: str) -> FailureDetection:
    return FailureDetection(
        id=row.id,
        analysis_entry=entry_of(row),
        is_actionable=row.is_actionable,
        recovery_start_timestamp=row.detected_at,
        processing_node_hostname=row.node_hostname,
        processing_node_token=row.node_token,
        is_active=row.active_slot is not None and row.active_until > now,
        related_recovery_id=row.related_recovery_id,
    )
