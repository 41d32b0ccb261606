"""Store backups. All backends use the same format: a JSON header line with a checksum, then the state."""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sqlalchemy import Connection, delete, select, update

from services.host.files import replace_file
from services.host.times import utc_now
from services.leadership.replicated_store.snapshot import dump, pack, replace_all, unpack
from services.store.lease import NAME, read
from services.store.rows import upsert
from services.store.schema import (
    CLUSTERS,
    KNOWN_INSTANCES,
    LEASE,
    NODES,
    RAFT_STATE,
    RECOVERIES,
    SCHEMA_VERSION,
)
from services.version import VERSION

_KIND = "orchestray backup"
_HEADER_BYTES_MAX = 4096
_INTERRUPTED = "the store was restored from a backup that was taken while this recovery was running"


class BackupError(Exception):
    """A backup cannot be read or written. The message names the file and how to fix the problem."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    made_at: str
    term: int
    log_id: str
    """The id of the raft log, or an empty string without raft."""
    nodes: list[dict[str, Any]]
    """The nodes that shared the store. If the store moves, the new leader checks whether they still lead."""
    state: dict[str, Any]

    @property
    def servers(self) -> int:
        return len(self.state["known"])


def newest_term(connection: Connection) -> int:
    lease = read(connection)
    return 0 if lease is None else lease.term


def create_backup(connection: Connection) -> Backup:
    log_id = connection.execute(select(RAFT_STATE.c.log_id)).scalar() or ""
    return Backup(
        made_at=utc_now(),
        term=newest_term(connection),
        log_id=log_id,
        nodes=[dict(row) for row in connection.execute(select(NODES)).mappings()],
        state=dump(connection, lease=False),
    )


def is_in_use(connection: Connection) -> bool:
    return any(
        connection.execute(select(table).limit(1)).first()
        for table in (KNOWN_INSTANCES, CLUSTERS, RECOVERIES)
    )


def restore_backup(connection: Connection, backup: Backup, term: int) -> None:
    """Replace the contents of the store with a backup. Subsequent terms will be higher than ``term``.

    Stored poll results are discarded and running recoveries are ended, because both are out of date.
    """
    connection.execute(delete(KNOWN_INSTANCES))
    connection.execute(delete(RAFT_STATE))
    replace_all(connection, backup.state)
    upsert(connection, LEASE, [{"name": NAME, "node_id": "", "term": term, "counter": 1, "length_ms": 0}])
    upsert(connection, NODES, backup.nodes)
    ended = {"active_slot": None, "ended_at": backup.made_at, "errors": json.dumps([_INTERRUPTED])}
    connection.execute(update(RECOVERIES).where(RECOVERIES.c.active_slot.is_not(None)).values(ended))


def write_backup(backup: Backup, file: Path) -> str:
    """Write the backup atomically with mode 600, and return its checksum. Raises BackupError."""
    facts = {"made_at": backup.made_at, "term": backup.term, "log_id": backup.log_id, "nodes": backup.nodes}
    body = pack({**backup.state, "backup": facts})
    checksum = hashlib.sha256(body).hexdigest()
    header = {"kind": _KIND, "version": VERSION, "schema": SCHEMA_VERSION, "sha256": checksum}
    try:
        replace_file(file, json.dumps(header).encode() + b"\n" + body)
    except OSError as error:
        raise BackupError(f"{file} cannot be written: {error.strerror}") from None
    return checksum


def read_backup(file: Path) -> Backup:
    """Read and verify a backup file. Raises BackupError."""
    try:
        with file.open("rb") as source:
            header = _header(source.readline(_HEADER_BYTES_MAX), file)
            body = source.read()
    except OSError as error:
        raise BackupError(f"{file} cannot be read: {error.strerror}") from None
    if hashlib.sha256(body).hexdigest() != header.get("sha256"):
        raise BackupError(f"{file} is damaged or incomplete (checksum mismatch): use another backup")
    if str(header.get("schema")) > SCHEMA_VERSION:
        raise BackupError(
            f"{file} was written by orchestray {header.get('version')}: restore it with that version"
        )
    state = unpack(body)
    return Backup(**state.pop("backup"), state=state)


def _header(line: bytes, file: Path) -> dict[str, Any]:
    try:
        header = json.loads(line)
    except ValueError:
        header = None
    if not isinstance(header, dict) or header.get("kind") != _KIND:
        raise BackupError(f"{file} was not written by `orchestray backup`")
    return header
