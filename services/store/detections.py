"""Failure detections: while one is active, no second one of the same server and actionability.

So a failure that lasts is reported once. An unactionable one (the master is unreachable) does not hide the
actionable one that follows (the master is dead). Detections never delay a recovery: the recovery may be
begun first, and the detection is linked to it afterwards.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from sqlalchemy import ColumnElement, Connection, select, update

from services.host.times import shifted
from services.model.keys import InstanceKey
from services.model.records.recoveries import FailureDetection
from services.store.database import Database
from services.store.recovery_rows import entry_columns, entry_of, find, insert_in_slot, release_detections
from services.store.rows import has_id, is_server, paged
from services.store.schema import FAILURE_DETECTIONS, RECOVERIES

__all__ = ["ActiveDetection", "DetectionStore", "add_detection_in"]

_RECOVERY_FIRST_SECONDS = 5.0
"""A recovery that began at most so long before a detection of the same server belongs to it."""


@dataclass(frozen=True, slots=True)
class ActiveDetection:
    """The active detection of a server, and whether it was added by this call."""

    detection: FailureDetection
    is_new: bool


class DetectionStore:
    def __init__(self, database: Database) -> None:
        self._database = database

    async def add(self, detection: FailureDetection, *, active_seconds: float) -> ActiveDetection:
        """Add a detection, active for so long from its start, unless one is active already."""

        def work(connection: Connection) -> ActiveDetection:
            return add_detection_in(connection, detection, active_seconds)

        return await self._database.write(work)

    async def page(
        self, *, page: int = 0, now: str, detection_id: int | None = None, cluster_alias: str | None = None
    ) -> tuple[FailureDetection, ...]:
        """Detections, newest first, PAGE_SIZE to a page from 0. ``is_active`` is as of ``now``."""
        table = FAILURE_DETECTIONS
        statement = paged(table, page)
        if detection_id is not None:
            statement = statement.where(has_id(table, detection_id))
        if cluster_alias is not None:
            statement = statement.where(table.c.cluster_alias == cluster_alias)
        return await self._database.read(
            lambda connection: tuple(_detection(row, now) for row in connection.execute(statement))
        )


def add_detection_in(
    connection: Connection, detection: FailureDetection, active_seconds: float
) -> ActiveDetection:
    table, now = FAILURE_DETECTIONS, detection.recovery_start_timestamp
    entry = detection.analysis_entry
    release_detections(connection, is_server(table, entry.analyzed_instance_key), table.c.active_until <= now)
    slot = f"{entry.analyzed_instance_key}:{int(detection.is_actionable)}"
    columns = {
        **entry_columns(entry),
        "active_slot": slot,
        "active_until": shifted(now, active_seconds),
        "is_actionable": detection.is_actionable,
        "node_hostname": detection.processing_node_hostname,
        "node_token": detection.processing_node_token,
        "detected_at": now,
        "related_recovery_id": detection.related_recovery_id,
    }
    if connection.execute(select(table.c.id).where(table.c.active_slot == slot)).first() is not None:
        return ActiveDetection(_one(connection, table.c.active_slot == slot, now), is_new=False)
    insert_in_slot(connection, table, columns)
    added = _one(connection, table.c.active_slot == slot, now)
    if detection.is_actionable and _link(connection, added.id, entry.analyzed_instance_key, now):
        added = _one(connection, table.c.id == added.id, now)
    return ActiveDetection(added, is_new=True)


def _link(connection: Connection, number: int, failed: InstanceKey, detected_at: str) -> bool:
    """Link a detection and a recovery that was begun before it. Return whether there is one."""
    since = shifted(detected_at, -_RECOVERY_FIRST_SECONDS)
    unlinked = (RECOVERIES.c.started_at >= since, RECOVERIES.c.last_detection_id == 0)
    recovery = find(connection, detected_at, is_server(RECOVERIES, failed), *unlinked)
    if recovery is None:
        return False
    this, table = FAILURE_DETECTIONS.c.id == number, FAILURE_DETECTIONS
    of_it = RECOVERIES.c.id == recovery.id
    connection.execute(update(RECOVERIES).where(of_it).values(last_detection_id=number))
    connection.execute(update(table).where(this).values(related_recovery_id=recovery.id))
    if recovery.is_successful:
        release_detections(connection, this)
    return True


def _one(connection: Connection, condition: ColumnElement[bool], now: str) -> FailureDetection:
    return _detection(connection.execute(select(FAILURE_DETECTIONS).where(condition)).one(), now)


def _detection(row: Any, now: str) -> FailureDetection:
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
