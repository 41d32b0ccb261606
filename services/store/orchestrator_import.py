"""Imports registrations from orchestrator, at the first start on its database or with ``orchestray import``.

Existing registrations are left unchanged, so an import can be repeated safely.

With raft, each member imports its own store at first start, before raft starts. A new raft log is seeded with
the state of its first leader (``replicated_store.raft_state``), so that member's import applies to all.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import replace

from sqlalchemy import ColumnElement, Connection, insert, select, update

from services.config import Settings
from services.host.times import utc_now
from services.model.records.recoveries import AuditEntry
from services.store.audit import write_audit_entries
from services.store.database import StorePart
from services.store.orchestrator_rows import KINDS, Ours, convert_tables
from services.store.orchestrator_tables import LIMIT_SECONDS, read_tables
from services.store.rows import execute_counted
from services.store.schema import AUDIT_LOG, CLUSTERS, KNOWN_INSTANCES, RAFT_STATE, RECOVERIES

_FIRST_START = "take-over"
"""The type of the audit entry that records the import at first start."""
_BATCH_SIZE = 500


class ImportStore(StorePart):
    """Imports orchestrator's data into the store. Its methods raise StoreError."""

    async def add(self, rows: str, audit: AuditEntry) -> dict[str, int]:
        """Import the rows from `convert_tables`, given as JSON. Returns the number of new rows per table."""

        def work(connection: Connection) -> dict[str, int]:
            added = _import_rows(connection, json.loads(rows))
            if any(added.values()):
                write_audit_entries(
                    connection, [replace(audit, message="; ".join(import_report(added)) + audit.message)]
                )
            return added

        return await self._database.write(work)

    async def on_first_start(self, settings: Settings) -> tuple[str, ...]:
        """Import once from orchestrator's tables in the same database. Returns log lines if it imported."""
        source = await self._database.read(
            lambda connection: None if _is_in_use(connection) else read_tables(connection),
            limit_seconds=LIMIT_SECONDS,
        )
        if source is None:
            return ()
        now = utc_now()
        rows, unreadable = convert_tables(source.tables, settings, now)

        def work(connection: Connection) -> tuple[str, ...]:
            if _is_in_use(connection):  # another node imported first
                return ()
            lines = import_report(_import_rows(connection, rows), unreadable.items(), source.left)
            write_audit_entries(connection, [AuditEntry(at=now, type=_FIRST_START, message="; ".join(lines))])
            return lines

        return await self._database.write(work, limit_seconds=LIMIT_SECONDS)


def import_report(
    added: Mapping[str, int], unreadable: Iterable[tuple[str, int]] = (), left: Iterable[str] = ()
) -> tuple[str, ...]:
    names = sorted(KINDS, key=lambda name: KINDS[name].table is not KNOWN_INSTANCES)
    counts = [f"{added[name]} {KINDS[name].what}" for name in names if added.get(name) and KINDS[name].what]
    lines = [f"imported from orchestrator's tables: {', '.join(counts) or 'no new registrations'}"]
    if others := [*left, *(f"{number} unreadable rows of {name}" for name, number in unreadable)]:
        lines.append(f"not imported from orchestrator's tables: {', '.join(others)}")
    if added.get("global_recovery_disable"):
        lines.append(
            "recoveries are globally disabled, as in orchestrator; enable-global-recoveries enables them"
        )
    return tuple(lines)


def _import_rows(connection: Connection, rows: Mapping[str, list[Ours]]) -> dict[str, int]:
    return {
        name: sum(
            _insert_missing(connection, name, items[at : at + _BATCH_SIZE])
            for at in range(0, len(items), _BATCH_SIZE)
        )
        for name, items in rows.items()
    }


def _insert_missing(connection: Connection, name: str, rows: list[Ours]) -> int:
    table, identity = KINDS[name].table, KINDS[name].identity.split()
    given = {tuple(row[column] for column in identity): row for row in rows}
    similar = table.c[identity[0]].in_({key[0] for key in given})
    existing = set(map(tuple, connection.execute(select(*(table.c[col] for col in identity)).where(similar))))
    new, named = [row for key, row in given.items() if key not in existing], 0
    if table is CLUSTERS:
        for key in existing & given.keys():
            unnamed = update(CLUSTERS).where(_has_master(*key), CLUSTERS.c.alias == "")
            named += execute_counted(connection, unnamed.values(alias=given[key]["alias"]))
    if table is RECOVERIES:
        for row in new:
            of_successor = select(CLUSTERS.c.id).where(
                _has_master(row["successor_host"], row["successor_port"])
            )
            row["cluster_id"] = min(connection.execute(of_successor).scalars(), default=row["cluster_id"])
    if new:
        connection.execute(insert(table), new)
    return len(new) + named


def _has_master(host: str, port: int) -> ColumnElement[bool]:
    return (CLUSTERS.c.master_host == host) & (CLUSTERS.c.master_port == port)


def _is_in_use(connection: Connection) -> bool:
    """Return whether the store already has orchestray data, has had an import, or follows a raft log."""
    return any(
        connection.execute(statement.limit(1)).first() is not None
        for statement in (
            select(KNOWN_INSTANCES.c.host),
            select(AUDIT_LOG.c.id).where(AUDIT_LOG.c.type == _FIRST_START),
            select(RAFT_STATE.c.one).where(RAFT_STATE.c.log_id != ""),
        )
    )
