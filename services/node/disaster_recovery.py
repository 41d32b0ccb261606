"""Backs up and restores a node's store, and recovers raft from one survivor. Only backups run online."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from sqlalchemy import Connection, select

from services.config import Settings
from services.leadership.raft.admission import original_cluster_id
from services.leadership.raft.errors import StorageError
from services.leadership.raft.from_settings import raft_config
from services.leadership.raft.recovery import (
    TERMS_SKIPPED,
    LogSummary,
    bootstrap_cluster,
    new_cluster_id,
    read_log_summary,
    recover,
)
from services.leadership.raft.running_members import require_cluster_down
from services.leadership.replicated_store.backup import (
    Backup,
    BackupError,
    create_backup,
    is_in_use,
    newest_term,
    restore_backup,
    write_backup,
)
from services.leadership.replicated_store.raft_state import RaftStateStore
from services.leadership.replicated_store.snapshot import dump, pack
from services.store.backend import backend_of
from services.store.database import Database
from services.store.schema import NODES
from services.store.store import Store

_FULL_COPY_SECONDS = 600.0
_HEARTBEATS_SECONDS = 2.5


@contextlib.asynccontextmanager
async def _open_database(settings: Settings, *, read_only: bool = False) -> AsyncIterator[Database]:
    store = await Store.open(backend_of(settings), read_only=read_only)
    try:
        yield store.database
    finally:
        await store.close()


async def back_up(settings: Settings, file: Path) -> tuple[Backup, str]:
    """Write a consistent backup of the store to a file. Return the backup and its checksum."""
    async with _open_database(settings, read_only=True) as database:
        backup = await database.read(create_backup, limit_seconds=_FULL_COPY_SECONDS)
    if settings.RaftEnabled and not backup.log_id:
        raise BackupError("this raft member has no copy of the state yet: back up a healthy member instead")
    return backup, write_backup(backup, file)


async def restore(settings: Settings, backup: Backup, *, replaces: bool) -> None:
    """Restore a backup. With raft, this node founds a new cluster. The caller must hold the node's lock."""
    survivor = LogSummary("", 0, 0, ())
    if settings.RaftEnabled:
        with contextlib.suppress(StorageError):  # a damaged log may be the reason for the restore
            survivor = await read_log_summary(raft_config(settings))
        await require_cluster_down(raft_config(settings), survivor.others)
    async with _open_database(settings) as database:
        if not settings.uses_sqlite:
            await _refuse_running_nodes(database)
        if not replaces and (survivor.last_index or await database.read(is_in_use)):
            raise BackupError(f"the store {database.path} is not empty: back it up, then add --replace")
        term = max(backup.term, survivor.term, await database.read(newest_term)) + TERMS_SKIPPED
        await database.write(
            lambda connection: restore_backup(connection, backup, term), limit_seconds=_FULL_COPY_SECONDS
        )
        if settings.RaftEnabled:
            cluster = new_cluster_id(survivor.cluster or backup.log_id)
            state = await database.read(dump, limit_seconds=_FULL_COPY_SECONDS)
            await bootstrap_cluster(
                raft_config(settings), cluster, term, pack({**state, "log_id": original_cluster_id(cluster)})
            )


async def _refuse_running_nodes(database: Database) -> None:
    def heartbeats(connection: Connection) -> set[tuple[str, str, int]]:
        return {(row.host, row.node_id, row.counter) for row in connection.execute(select(NODES))}

    before = await database.read(heartbeats)
    await asyncio.sleep(_HEARTBEATS_SECONDS if before else 0)
    if running := sorted({host for host, _, _ in await database.read(heartbeats) - before}):
        raise BackupError(
            f"orchestray is still running on {', '.join(running)} with this store: stop all nodes first"
        )


async def recover_raft(settings: Settings) -> LogSummary:
    """Recover raft from this member, and describe its former log. The caller must hold the node's lock."""
    config = raft_config(settings)
    survivor = await read_log_summary(config)
    await require_cluster_down(config, survivor.others)
    log_id = ""
    if survivor.last_index and not survivor.cluster:
        async with _open_database(settings, read_only=True) as database:
            log_id = await RaftStateStore(database).log_id()
    await recover(config, log_id)
    return survivor
