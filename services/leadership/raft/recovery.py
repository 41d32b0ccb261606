"""Disaster recovery: turns a stopped member into a new single-node cluster that refuses former members."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import AsyncIterator
from dataclasses import dataclass

from services.host.files import exists
from services.leadership.consensus.log import Log
from services.leadership.consensus.messages import Entry, Snapshot
from services.leadership.consensus.state import HardState, Persist, Stored
from services.leadership.consensus.voters import ListKind, snapshot_data
from services.leadership.raft.admission import recovered_cluster_id
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.errors import StorageError
from services.leadership.raft.storage import Storage

TERMS_SKIPPED = 32
"""The number of terms that a recovery skips, because the lost members may have reached later terms. A leader
detects the locks of terms up to twice this far ahead."""


@dataclass(frozen=True, slots=True)
class LogSummary:
    cluster: str
    term: int
    last_index: int
    others: tuple[str, ...]


@contextlib.asynccontextmanager
async def _open_storage(config: RaftConfig) -> AsyncIterator[tuple[Storage, Stored]]:
    storage = Storage(config.file, config.node_id, frozenset(config.members))
    try:
        yield storage, await storage.open(for_recovery=True)
    finally:
        await storage.close()
        storage.end()


def new_cluster_id(former: str) -> str:
    return recovered_cluster_id(secrets.token_hex(16), former)


async def read_log_summary(config: RaftConfig) -> LogSummary:
    """Read a summary of the local log. Raises StorageError if the log is unreadable or still in use."""
    if not exists(config.file):
        return LogSummary("", 0, 0, ())
    async with _open_storage(config) as (storage, stored):
        log = Log(stored)
        members = log.member_history.newest[1] or frozenset(config.members)
        return LogSummary(
            storage.cluster, stored.hard.term, log.last_index, tuple(sorted(members - {config.node_id}))
        )


async def recover(config: RaftConfig, log_id: str) -> None:
    """Make this node the only member, which will commit its entire log. Raises StorageError.

    ``log_id`` is the cluster id from the store, which is needed if an earlier release wrote the log.
    """
    async with _open_storage(config) as (storage, stored):
        last, term = Log(stored).last_index, stored.hard.term + TERMS_SKIPPED
        if not (former := storage.cluster or log_id) or not last:
            raise StorageError(
                f"{config.file} contains no raft log: run this on another member, or use `orchestray restore`"
            )
        alone = frozenset({config.node_id})
        entries = tuple(
            Entry(last + at, term, kind.command(alone)) for at, kind in enumerate(ListKind, start=1)
        )
        storage.cluster = new_cluster_id(former)
        await storage.write(
            Persist(
                HardState(term, config.node_id, term),
                None,
                None,
                last + 1,
                entries,
                listed=frozenset(config.members),
            )
        )


async def bootstrap_cluster(config: RaftConfig, cluster: str, term: int, state: bytes) -> None:
    """Create a single-node cluster, replacing the local log with one that starts from ``state``."""
    for suffix in ("", "-wal"):
        config.file.with_name(config.file.name + suffix).unlink(missing_ok=True)
    snapshot = Snapshot(1, term, snapshot_data(dict.fromkeys(ListKind, frozenset({config.node_id})), state))
    async with _open_storage(config) as (storage, _):
        storage.cluster = cluster
        await storage.write(
            Persist(
                HardState(term, config.node_id, term), snapshot, (1, term), listed=frozenset(config.members)
            )
        )
