"""Converts recoveries to and from rows, and queries recoveries and detections inside a transaction."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import cache
from typing import Any

from sqlalchemy import (
    ColumnElement,
    Connection,
    Insert,
    Select,
    Table,
    Update,
    and_,
    bindparam,
    delete,
    insert,
    or_,
    select,
    update,
)

from services.model.keys import InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY, AnalysisEntry, Recovery
from services.store.rows import is_bound_server, key_columns, key_of, pack_keys, unpack_keys
from services.store.schema import (
    BLOCKED_RECOVERIES,
    FAILURE_DETECTIONS,
    RECOVERIES,
    RECOVERY_JOURNAL,
    RECOVERY_STEPS,
)

_DELETE_BATCH_SIZE = 500


def entry_of(row: Any) -> AnalysisEntry:
    return AnalysisEntry(
        analyzed_instance_key=key_of(row),
        analysis=row.analysis,
        cluster_name=row.cluster_name,
        cluster_alias=row.cluster_alias,
        cluster_id=row.cluster_id,
        count_replicas=row.count_replicas,
        replicas=unpack_keys(row.replicas),
    )


def entry_columns(entry: AnalysisEntry) -> dict[str, Any]:
    return {
        **key_columns(entry.analyzed_instance_key),
        "analysis": entry.analysis,
        "cluster_name": entry.cluster_name,
        "cluster_alias": entry.cluster_alias,
        "cluster_id": entry.cluster_id,
        "count_replicas": entry.count_replicas,
        "replicas": pack_keys(entry.replicas),
    }


def recovery_of(row: Any, now: str) -> Recovery:
    """Build a Recovery from a row. ``now`` is used only to compute ``is_active``."""
    return Recovery(
        id=row.id,
        uid=row.uid,
        analysis_entry=entry_of(row),
        recovery_start_timestamp=row.started_at,
        term=row.term,
        processing_node_hostname=row.node_hostname,
        processing_node_token=row.node_token,
        type=row.type,
        recovery_type=row.recovery_type,
        last_detection_id=row.last_detection_id,
        recovery_end_timestamp=row.ended_at,
        is_successful=row.is_successful,
        successor_key=InstanceKey(row.successor_host, row.successor_port),
        successor_alias=row.successor_alias,
        lost_replicas=unpack_keys(row.lost_replicas),
        participating_instance_keys=unpack_keys(row.participants),
        all_errors=tuple(json.loads(row.errors)),
        blocked_until=row.blocked_until,
        is_active=not row.ended_at or (row.blocked_until > now and not row.acknowledged),
        acknowledged=row.acknowledged,
        acknowledged_at=row.acknowledged_at,
        acknowledged_by=row.acknowledged_by,
        acknowledged_comment=row.acknowledged_comment,
    )


def recovery_columns(recovery: Recovery) -> dict[str, Any]:
    """Return a recovery's column values, except ``id`` and ``active_slot``."""
    return {
        "uid": recovery.uid,
        **entry_columns(recovery.analysis_entry),
        "type": recovery.type,
        "recovery_type": recovery.recovery_type,
        "last_detection_id": recovery.last_detection_id,
        "node_hostname": recovery.processing_node_hostname,
        "node_token": recovery.processing_node_token,
        "term": recovery.term,
        "started_at": recovery.recovery_start_timestamp,
        "ended_at": recovery.recovery_end_timestamp,
        "is_successful": recovery.is_successful,
        "successor_host": recovery.successor_key.hostname,
        "successor_port": recovery.successor_key.port,
        "successor_alias": recovery.successor_alias,
        "lost_replicas": pack_keys(recovery.lost_replicas),
        "participants": pack_keys(recovery.participating_instance_keys),
        "errors": json.dumps(recovery.all_errors),
        "blocked_until": recovery.blocked_until,
        "acknowledged": recovery.acknowledged,
        "acknowledged_at": recovery.acknowledged_at,
        "acknowledged_by": recovery.acknowledged_by,
        "acknowledged_comment": recovery.acknowledged_comment,
    }


def _select_newest(*conditions: ColumnElement[bool]) -> Select[Any]:
    return select(RECOVERIES).where(*conditions).order_by(RECOVERIES.c.id.desc()).limit(1)


def _select_blocking(is_same: ColumnElement[bool]) -> Select[Any]:
    table = RECOVERIES
    was_promoted = and_(
        table.c.successor_host == bindparam("host"), table.c.successor_port == bindparam("port")
    )
    return _select_newest(
        table.c.blocked_until > bindparam("now"),
        table.c.acknowledged.is_(False),
        table.c.type == bindparam("type"),
        or_(is_same, was_promoted),
    )


# Built once, because these statements delay a failover, and building them takes longer than running them.
_BY_UID = _select_newest(RECOVERIES.c.uid == bindparam("uid"))
_RUNNING = _select_newest(RECOVERIES.c.active_slot == bindparam("slot"))
_BLOCKING_CLUSTER = _select_blocking(RECOVERIES.c.cluster_id == bindparam("cluster_id"))
_BLOCKING_SERVER = _select_blocking(is_bound_server(RECOVERIES))


def _fetch_recovery(
    connection: Connection, now: str, statement: Select[Any], values: Mapping[str, object] | None = None
) -> Recovery | None:
    row = connection.execute(statement, values).first()
    return None if row is None else recovery_of(row, now)


def find(connection: Connection, now: str, *conditions: ColumnElement[bool]) -> Recovery | None:
    """Return the newest recovery that matches all the conditions."""
    return _fetch_recovery(connection, now, _select_newest(*conditions))


def find_by_uid(connection: Connection, now: str, uid: str) -> Recovery | None:
    return _fetch_recovery(connection, now, _BY_UID, {"uid": uid})


def find_running(connection: Connection, now: str, slot: str) -> Recovery | None:
    return _fetch_recovery(connection, now, _RUNNING, {"slot": slot})


def find_blocking(connection: Connection, now: str, recovery: Recovery) -> Recovery | None:
    """Return the finished recovery, if any, that blocks the given automatic recovery.

    A blocking recovery has the same type, and either promoted the server that has failed or ran in the same
    cluster. If the new recovery promotes no server, "same cluster" is narrowed to the same failed server.
    """
    entry = recovery.analysis_entry
    values = {"now": now, "type": recovery.type, **key_columns(entry.analyzed_instance_key)}
    if recovery.recovery_type == NOT_MASTER_RECOVERY:
        return _fetch_recovery(connection, now, _BLOCKING_SERVER, values)
    return _fetch_recovery(connection, now, _BLOCKING_CLUSTER, {**values, "cluster_id": entry.cluster_id})


def insert_in_slot(connection: Connection, table: Table, row: Mapping[str, Any]) -> None:
    """Insert a row whose ``active_slot`` is free on this server, clearing the slot first on MySQL.

    After a split brain the slot may be taken on the other server, where a duplicate key stops replication.
    """
    free, add = _slot_statements(table)
    if connection.dialect.name != "sqlite":
        connection.execute(free, {"slot": row["active_slot"]})
    connection.execute(add, [row])


@cache
def _slot_statements(table: Table) -> tuple[Update, Insert]:
    return update(table).where(table.c.active_slot == bindparam("slot")).values(active_slot=None), insert(
        table
    )


def release_detections(connection: Connection, *conditions: ColumnElement[bool]) -> None:
    """End the active period of the detections that match all the conditions."""
    active = FAILURE_DETECTIONS.c.active_slot.is_not(None)
    connection.execute(update(FAILURE_DETECTIONS).where(active, *conditions).values(active_slot=None))


def delete_recoveries(connection: Connection, *conditions: ColumnElement[bool]) -> int:
    """Delete the matching recoveries with their steps and journals, and return how many were deleted.

    Rows are deleted by key, because a DELETE with a subquery is unsafe with ``binlog_format=STATEMENT``.
    """
    rows = connection.execute(select(RECOVERIES.c.id, RECOVERIES.c.uid).where(*conditions)).all()
    for start in range(0, len(rows), _DELETE_BATCH_SIZE):
        batch = rows[start : start + _DELETE_BATCH_SIZE]
        ids, uids = [row.id for row in batch], [row.uid for row in batch]
        for table in (RECOVERY_STEPS, RECOVERY_JOURNAL):
            connection.execute(delete(table).where(table.c.recovery_uid.in_(uids)))
        blocked = BLOCKED_RECOVERIES.c.blocking_recovery_id.in_(ids)
        connection.execute(delete(BLOCKED_RECOVERIES).where(blocked))
        connection.execute(delete(RECOVERIES).where(RECOVERIES.c.id.in_(ids)))
    return len(rows)
