"""Dumps and restores the full replicated state, for snapshots and for seeding a new log.

All tables are replicated except those in LOCAL. For known servers, only the host and port are replicated,
because each member polls the servers itself.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable, Mapping
from typing import Any

from sqlalchemy import Connection, Table, delete, func, insert, select

from services.model.keys import InstanceKey
from services.store.rows import is_server, upsert
from services.store.schema import (
    KNOWN_INSTANCES,
    LEASE,
    METADATA,
    NODES,
    RAFT_NUMBERS,
    RAFT_STATE,
    SETTINGS,
    SHARED_SECRETS,
)

LOCAL = frozenset({KNOWN_INSTANCES.name, NODES.name, RAFT_STATE.name, SHARED_SECRETS.name})
"""Tables that are not replicated: this node's poll results and log position, and shared-store tables."""
NUMBERED: dict[str, Table] = {
    table.name: table
    for table in METADATA.sorted_tables
    if "id" in table.c and table.c.id.autoincrement is True
}
"""Auto-increment tables. With raft, their ids come from RAFT_NUMBERS so that they match on all members."""
_FORMAT = 1
_ROWS_PER_LINE = 200
_REPLICATED = [table for table in METADATA.sorted_tables if table.name not in LOCAL]
"""The replicated tables in foreign key order, referenced tables first."""


def has_data(connection: Connection) -> bool:
    """Return whether a node has worked with this store, or has imported into it."""
    tables = (table for table in _REPLICATED if table not in (LEASE, RAFT_NUMBERS, SETTINGS))
    return any(connection.execute(select(table).limit(1)).first() for table in tables)


def dump(connection: Connection, *, lease: bool = True) -> dict[str, Any]:
    """Return the replicated state."""
    tables = {}
    for table in _REPLICATED:
        if table is not RAFT_NUMBERS and (lease or table is not LEASE):
            names = [column.name for column in table.columns]
            rows = [list(row) for row in connection.execute(select(table))]
            tables[table.name] = {"columns": names, "rows": rows}
    tables[RAFT_NUMBERS.name] = {"columns": ["name", "last"], "rows": _last_ids(connection)}
    keys = select(KNOWN_INSTANCES.c.host, KNOWN_INSTANCES.c.port)
    return {"format": _FORMAT, "tables": tables, "known": [list(row) for row in connection.execute(keys)]}


def _last_ids(connection: Connection) -> list[list[Any]]:
    """Return the highest id assigned in each table, even if that row has been deleted."""
    given = {row.name: row.last for row in connection.execute(select(RAFT_NUMBERS))}
    return [
        [name, max(given.get(name, 0), connection.execute(select(func.max(table.c.id))).scalar() or 0)]
        for name, table in NUMBERED.items()
    ]


def replace_all(connection: Connection, dumped: Mapping[str, Any]) -> None:
    """Replace the replicated state with a dump. Poll results are kept for the servers that the dump lists."""
    if dumped["format"] != _FORMAT:
        raise ValueError(f"snapshot format {dumped['format']} is not supported by this version")
    tables = dumped["tables"]
    for table in reversed(_REPLICATED):
        connection.execute(delete(table))
    for table in _REPLICATED:
        table_dump = tables.get(table.name)
        if table_dump is not None and table_dump["rows"]:
            rows = [dict(zip(table_dump["columns"], row, strict=True)) for row in table_dump["rows"]]
            connection.execute(insert(table), rows)
    _set_known_servers(connection, dumped["known"])


def _set_known_servers(connection: Connection, keys: Iterable[Iterable[Any]]) -> None:
    table = KNOWN_INSTANCES
    wanted = {(host, port) for host, port in keys}
    existing = {(row.host, row.port) for row in connection.execute(select(table.c.host, table.c.port))}
    for host, port in existing - wanted:
        connection.execute(delete(table).where(is_server(table, InstanceKey(host, port))))
    unseen = {"facts": "", "cluster_id": "", "last_seen": ""}
    upsert(connection, table, [{"host": host, "port": port, **unseen} for host, port in wanted - existing])


def pack(dumped: Mapping[str, Any]) -> bytes:
    """Serialize and compress a dump. Rows are encoded in batches to avoid blocking other threads."""
    head = {name: value for name, value in dumped.items() if name != "tables"}
    lines = [json.dumps(head)]
    for name, table in dumped["tables"].items():
        rows = table["rows"]
        for start in range(0, max(1, len(rows)), _ROWS_PER_LINE):
            lines.append(json.dumps([name, table["columns"], rows[start : start + _ROWS_PER_LINE]]))
    return zlib.compress("\n".join(lines).encode())


def unpack(data: bytes) -> dict[str, Any]:
    """Decode the output of ``pack``. Raises ValueError."""
    try:
        head, *lines = zlib.decompress(data).decode().split("\n")
    except zlib.error as error:
        raise ValueError(f"the snapshot cannot be decompressed: {error}") from error
    tables: dict[str, dict[str, Any]] = {}
    for line in lines:
        name, columns, rows = json.loads(line)
        tables.setdefault(name, {"columns": columns, "rows": []})["rows"] += rows
    return {**json.loads(head), "tables": tables}
