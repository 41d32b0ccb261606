"""Detects a store on an NDB Cluster SQL node whose tables are not shared with the other SQL nodes."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from sqlalchemy import Connection

from services.store.schema import METADATA

__all__ = ["check_table_engines", "local_tables_warning"]

_NDB = "ndbcluster"
_ENGINES = "SELECT LOWER(ENGINE) FROM information_schema.ENGINES WHERE SUPPORT IN ('YES', 'DEFAULT')"
_TABLES = "SELECT TABLE_NAME, LOWER(ENGINE) FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE()"


def check_table_engines(connection: Connection) -> str:
    engines = connection.exec_driver_sql(_ENGINES).scalars().all()
    return local_tables_warning(engines, {row[0]: row[1] for row in connection.exec_driver_sql(_TABLES)})


def local_tables_warning(engines: Collection[str], tables: Mapping[str, str]) -> str:
    """Return a warning if an NDB SQL node has non-NDB store tables. ``tables`` maps names to engines."""
    ours = (name for name in tables if name in METADATA.tables or name.startswith("orchestray_"))
    local = sorted(name for name in ours if tables[name] != _NDB)
    if _NDB not in engines or not local:
        return ""
    return (
        f"MySQLOrchestratorTableEngine: the backend is an NDB SQL node, but {len(local)} of the store's "
        f"tables, such as {local[0]}, exist on that node only, so a node that uses another SQL node would "
        "elect a second leader: set this key to NDB, and run ALTER TABLE … ENGINE = NDB for each table"
    )
