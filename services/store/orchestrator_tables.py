"""Reads orchestrator's tables without changing them, so that a rollback to orchestrator remains possible.

Tables and columns vary between versions, so they are looked up by name, and missing ones are skipped.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from sqlalchemy import Connection, NullPool, column, create_engine, inspect, literal, select, table, text
from sqlalchemy.exc import DBAPIError

from services.model.downtime_kinds import LOST_IN_RECOVERY
from services.store.backend import Backend, SQLiteBackend
from services.store.errors import StoreUnusableError
from services.store.mysql import MySQLDatabase
from services.store.orchestrator_rows import KINDS, Tables
from services.store.sqlite import sqlite_url

LIMIT_SECONDS = 30.0  # for thousands of servers on a slow disk
_SERVERS = "database_instance"
_SKIPPED_TABLES = {
    "audit": "audit",
    "topology_failure_detection": "detections",
    "topology_recovery_steps": "recovery steps",
    "host_attributes": "host attributes",
    "kv_store": "key-value pairs",
    "access_token": "access tokens",
}


@dataclass(frozen=True, slots=True)
class OrchestratorData:
    tables: Tables
    left: tuple[str, ...]
    """Descriptions of the data that exists but is not imported."""


async def read_backend(backend: Backend) -> OrchestratorData:
    """Read orchestrator's tables from a backend. Raises StoreError."""
    if isinstance(backend, SQLiteBackend):
        contents = await asyncio.to_thread(_read_file, str(backend.path))
    else:
        database = MySQLDatabase(backend, read_only=True)
        try:
            contents = await database.read(read_tables, limit_seconds=LIMIT_SECONDS)
        finally:
            await database.close()
    if contents is None:
        raise StoreUnusableError(f"{backend.endpoint} has no table {_SERVERS}: use orchestrator's backend")
    return contents


def _read_file(path: str) -> OrchestratorData | None:
    try:
        with create_engine(sqlite_url("sqlite", path, "ro"), poolclass=NullPool).connect() as connection:
            return read_tables(connection)
    except DBAPIError as error:
        raise StoreUnusableError(f"{path} cannot be read: {error.orig} (SQLite3DataFile)") from None


def read_tables(connection: Connection) -> OrchestratorData | None:
    """Read orchestrator's tables. Returns None if the database is not an orchestrator backend."""
    names = set(inspect(connection).get_table_names())
    if _SERVERS not in names:
        return None
    if connection.dialect.name != "sqlite":  # timestamps are returned in the session's time zone
        connection.exec_driver_sql("SET time_zone = '+00:00'")
    tables: Tables = {}
    for name in (name for name in KINDS if name in names):
        # Avoid reflection, which warns about column types that it does not know.
        with connection.execute(select(text("*")).select_from(table(name)).limit(0)) as empty:
            existing = set(map(str.lower, empty.keys()))
        columns = sorted(existing.intersection(KINDS[name].columns.split()) or existing)
        tables[name] = [
            {key: "" if value is None else str(value) for key, value in zip(columns, row, strict=True)}
            for row in connection.execute(table(name, *map(column, columns)).select())
        ]
    left = (
        what
        for name, what in _SKIPPED_TABLES.items()
        if name in names and connection.execute(select(literal(1)).select_from(table(name)).limit(1)).first()
    )
    return OrchestratorData(tables, (*_drop_obsolete_rows(tables), *left))


def _drop_obsolete_rows(tables: Tables) -> list[str]:
    """Remove acknowledged recoveries and aliases of former clusters, and describe the removed rows."""
    clusters = {row["cluster_name"] for row in tables[_SERVERS] if "cluster_name" in row}
    downtimes = tables.get("database_instance_downtime", ())
    # Keep the recovery of a master that is still lost: it shows which server replaced that master.
    lost = {_server_of(row) for row in downtimes if row.get("reason") == LOST_IN_RECOVERY}
    dropped = []
    for name, field, present, what in (
        ("topology_recovery", "acknowledged", {"0"}, "acknowledged recoveries"),
        ("cluster_alias_override", "cluster_name", clusters, "aliases of former clusters"),
    ):
        rows = tables.get(name, [])
        kept = [row for row in rows if not present or row.get(field) in present or _server_of(row) in lost]
        if len(kept) < len(rows):
            tables[name] = kept
            dropped.append(f"{len(rows) - len(kept)} {what}")
    return dropped


def _server_of(row: dict[str, str]) -> tuple[str, str]:
    return row.get("hostname", ""), row.get("port", "")
