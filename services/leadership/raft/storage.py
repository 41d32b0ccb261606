"""Stores a member's term, vote, log and snapshot in a dedicated SQLite file, accessed from one thread.

* Each `Persist` is written in one transaction, which is durable (WAL, ``synchronous=FULL``) when ``write``
  returns.
* The file is locked exclusively until ``close``, so no other process can open it.
* The file records the member's id, so that no other member can reuse its votes. Every row has a checksum.
* A missing or empty file makes the member a learner. Any other unreadable file causes an error that names
  the file and the fix. The state is never guessed.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import sqlite3
import zlib
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from services.leadership.consensus.learners import configuration_error
from services.leadership.consensus.messages import EMPTY_SNAPSHOT, Entry, Snapshot
from services.leadership.consensus.state import LEARNER, HardState, Persist, Stored
from services.leadership.consensus.voters import ListHistory, ListKind
from services.leadership.raft.errors import StorageError

_VERSION = 2
_READABLE_VERSIONS = (1, _VERSION)
_NOTES = "CREATE TABLE IF NOT EXISTS notes (name TEXT PRIMARY KEY, value TEXT NOT NULL)"
_SCHEMA = (
    "CREATE TABLE member (one INTEGER PRIMARY KEY CHECK (one = 1), node_id TEXT NOT NULL,"
    " members TEXT NOT NULL, term INTEGER NOT NULL, voted_for TEXT, votes_after INTEGER NOT NULL,"
    " base_index INTEGER NOT NULL, base_term INTEGER NOT NULL, crc INTEGER NOT NULL)",
    "CREATE TABLE log (idx INTEGER PRIMARY KEY, term INTEGER NOT NULL, command BLOB, crc INTEGER NOT NULL)",
    "CREATE TABLE snapshot (one INTEGER PRIMARY KEY CHECK (one = 1), idx INTEGER NOT NULL,"
    " term INTEGER NOT NULL, data BLOB NOT NULL, crc INTEGER NOT NULL)",
    f"PRAGMA user_version = {_VERSION}",
)
_HOW_TO_REPLACE = (
    "stop this node, move the file (and its -wal) away and start the node again: it will copy the log from "
    "the other members and then resume voting. Never do this on a majority of the nodes at once"
)


class Storage:
    """The raft log file. Call ``open``, ``write`` and ``close`` in sequence; each may raise StorageError."""

    def __init__(self, file: Path, node_id: str, members: frozenset[str]) -> None:
        self._file = file
        self._node_id = node_id
        self._configured = self._founders = members
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="raft-storage")
        self._connection: sqlite3.Connection | None = None
        self._hard = HardState()
        self._base = (0, 0)
        self.cluster = self._saved_cluster = ""
        """The id of the cluster that the log belongs to; empty until it is known."""

    async def open(self, *, for_recovery: bool = False) -> Stored:
        """Open the file and load the state. ``for_recovery`` skips the retirement and membership checks."""
        return await self._run(lambda: self._open(for_recovery=for_recovery))

    async def retire(self, by: str) -> StorageError:
        """Record that the member ``by`` has recovered the cluster without this node, and return the error."""
        await self._run(lambda: self._write_notes({"retired_by": by}))
        return self._retired_error(by)

    def _retired_error(self, by: str) -> StorageError:
        return StorageError(
            f"{by} has recovered the raft cluster without this node, so {self._file} is obsolete: stop this "
            "node, move RaftDataDir away, start it, and run "
            f"`orchestray raft add {self._node_id}`",
            repairable=False,
        )

    def cluster_mismatch_error(self) -> StorageError:
        return StorageError(
            f"{self._file} and this node's store come from different raft clusters: {_HOW_TO_REPLACE}",
            repairable=False,
        )

    def outdated(self, last_index: int, applied_index: int) -> StorageError:
        """Return the error for a log that was replaced by an older copy, and is behind the store."""
        return StorageError(
            f"{self._file} is an older copy: it ends at entry {last_index}, but this node has applied entry "
            f"{applied_index}. A member that has lost its votes and acknowledged entries can cause a "
            f"second leader or lost changes; {_HOW_TO_REPLACE}",
            repairable=False,
        )

    async def write(self, persist: Persist) -> None:
        """Write the changes, and any new value of ``cluster``, in one transaction."""
        await self._run(lambda: self._write(persist))

    @property
    def is_cluster_saved(self) -> bool:
        return self.cluster == self._saved_cluster

    async def close(self) -> None:
        """Close and unlock the file. It can be opened again."""
        await self._run(self._close)

    def end(self) -> None:
        """Shut down the storage thread after ``close``. The object cannot be used afterwards."""
        self._thread.shutdown(wait=False)

    async def _run[T](self, work: Callable[[], T]) -> T:
        def translate_errors() -> T:
            try:
                return work()
            except (sqlite3.Error, OSError, OverflowError) as error:
                raise self._as_storage_error(error) from error

        return await asyncio.get_running_loop().run_in_executor(self._thread, translate_errors)

    # Methods that run in the storage thread

    def _open(self, *, for_recovery: bool) -> Stored:
        self._close()
        self._file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        connection = sqlite3.connect(
            self._file, timeout=0.2, isolation_level=None, check_same_thread=False, cached_statements=32
        )
        self._connection = connection
        self._file.chmod(0o600)
        for setting in ("locking_mode = EXCLUSIVE", "journal_mode = WAL", "synchronous = FULL"):
            connection.execute(f"PRAGMA {setting}").fetchall()
        with _transaction(connection):  # takes the exclusive lock, which is held until the file is closed
            self._ensure_schema(connection)
        notes = dict(connection.execute("SELECT name, value FROM notes").fetchall())
        self.cluster = self._saved_cluster = notes.get("cluster", "")
        stored = replace(self._read(connection), listed=frozenset(notes.get("listed", "").split()))
        if not for_recovery:
            if "retired_by" in notes:
                raise self._retired_error(notes["retired_by"])
            self._check_members(stored)
        return stored

    def _ensure_schema(self, connection: sqlite3.Connection) -> None:
        (version,) = connection.execute("PRAGMA user_version").fetchone()
        if version == 0 and not connection.execute("SELECT name FROM sqlite_master").fetchall():
            for statement in _SCHEMA:
                connection.execute(statement)
        elif version not in _READABLE_VERSIONS:
            raise StorageError(
                f"{self._file} is not a raft log that this release can read: run the release that wrote it, "
                f"or {_HOW_TO_REPLACE}"
            )
        connection.execute(_NOTES)

    def _read(self, connection: sqlite3.Connection) -> Stored:
        (check,) = connection.execute("PRAGMA quick_check(1)").fetchone()
        if check != "ok":
            raise self._corruption_error(check)
        row = connection.execute(
            "SELECT node_id, members, term, voted_for, votes_after, base_index, base_term, crc FROM member"
        ).fetchone()
        entries = self._read_entries(connection)
        snapshot = self._read_snapshot(connection)
        if row is None:
            if entries or snapshot is not EMPTY_SNAPSHOT:
                raise self._corruption_error("it has a log but no member record")
            self._hard, self._base, self._founders = HardState(), (0, 0), self._configured
            return Stored()
        node_id, members, term, voted_for, votes_after, base_index, base_term, crc = row
        if crc != _crc(*row[:-1]):
            raise self._corruption_error("the checksum of its term and vote is wrong")
        self._check_owner(node_id)
        self._hard, self._base = HardState(term, voted_for, votes_after), (base_index, base_term)
        founders = frozenset() if votes_after == LEARNER else frozenset(map(str, json.loads(members)))
        self._founders = founders or self._configured
        indexes = [entry.index for entry in entries]
        last = base_index + len(indexes)
        if indexes != list(range(base_index + 1, last + 1)) or not base_index <= snapshot.index <= last:
            raise self._corruption_error(
                f"gaps in the log after entry {base_index}, snapshot at {snapshot.index}"
            )
        extends = connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'extends_leases'").fetchall()
        return Stored(self._hard, snapshot, base_index, base_term, tuple(entries), founders, bool(extends))

    def _check_owner(self, node_id: str) -> None:
        if node_id != self._node_id:
            raise StorageError(
                f"{self._file} belongs to the raft member {node_id}, but this node is {self._node_id}: "
                "sharing votes could elect two leaders. Give this node its own directory, or restore its "
                f"former name; or {_HOW_TO_REPLACE}"
            )

    def _check_members(self, stored: Stored) -> None:
        """Validate the configured members, if they were edited or the log has no member list."""
        is_ignored = stored.listed == self._configured and _has_member_list(stored.snapshot, stored.entries)
        if is_ignored or stored.hard.votes_after == LEARNER:
            return
        members = ListHistory(ListKind.VOTERS, stored.snapshot, stored.entries).newest[1] or self._founders
        error = configuration_error(members, self._configured)
        if error:
            raise StorageError(
                f"the voting raft members in {self._file} are {', '.join(sorted(members))}: {error}. "
                "Change fewer members at a time in RaftNodes; if the others are permanently lost, run "
                "`orchestray raft recover`"
            )

    def _read_entries(self, connection: sqlite3.Connection) -> list[Entry]:
        entries = []
        for index, term, command, crc in connection.execute(
            "SELECT idx, term, command, crc FROM log ORDER BY idx"
        ):
            if crc != _crc(index, term, command):
                raise self._corruption_error(f"the checksum of entry {index} is wrong")
            entries.append(Entry(index, term, command))
        return entries

    def _read_snapshot(self, connection: sqlite3.Connection) -> Snapshot:
        row = connection.execute("SELECT idx, term, data, crc FROM snapshot").fetchone()
        if row is None:
            return EMPTY_SNAPSHOT
        if row[3] != _crc(*row[:3]):
            raise self._corruption_error("the checksum of its snapshot is wrong")
        return Snapshot(*row[:3])

    def _write(self, persist: Persist) -> None:
        connection = self._connection
        if connection is None:
            raise StorageError(f"{self._file} is not open")
        hard, base = persist.hard or self._hard, persist.base or self._base
        cluster = self.cluster
        with _transaction(connection):
            if cluster != self._saved_cluster:
                self._write_notes({"cluster": cluster})
                connection.execute("DELETE FROM notes WHERE name = 'retired_by'")
            if persist.listed is not None:
                self._write_notes({"listed": " ".join(sorted(persist.listed))})
            if persist.extends_leases:  # the table is a flag
                connection.execute("CREATE TABLE IF NOT EXISTS extends_leases (unused INTEGER)")
            if persist.snapshot is not None:
                values = (persist.snapshot.index, persist.snapshot.term, persist.snapshot.data)
                connection.execute("REPLACE INTO snapshot VALUES (1, ?, ?, ?, ?)", (*values, _crc(*values)))
            if persist.base is not None:
                connection.execute("DELETE FROM log WHERE idx <= ?", (base[0],))
            if persist.replace_from is not None:
                connection.execute("DELETE FROM log WHERE idx >= ?", (persist.replace_from,))
                rows = [(entry.index, entry.term, entry.command) for entry in persist.entries]
                connection.executemany(
                    "INSERT INTO log VALUES (?, ?, ?, ?)", [(*row, _crc(*row)) for row in rows]
                )
            members = json.dumps(sorted(self._founders))
            owner = (self._node_id, members, hard.term, hard.voted_for, hard.votes_after, *base)
            if persist.hard is not None or persist.base is not None:
                connection.execute(
                    "REPLACE INTO member VALUES (1, ?, ?, ?, ?, ?, ?, ?, ?)", (*owner, _crc(*owner))
                )
        self._hard, self._base, self._saved_cluster = hard, base, cluster

    def _write_notes(self, notes: dict[str, str]) -> None:
        assert self._connection is not None
        self._connection.executemany("REPLACE INTO notes VALUES (?, ?)", notes.items())

    def _close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    # Errors

    def _corruption_error(self, what: str) -> StorageError:
        return StorageError(f"{self._file} is corrupt ({what}): {_HOW_TO_REPLACE}")

    def _as_storage_error(self, error: Exception) -> StorageError:
        text = str(error)
        name = getattr(error, "sqlite_errorname", "")
        if "locked" in text:
            return StorageError(
                f"{self._file} is used by another process: stop that process, as members cannot share a log"
            )
        if "full" in text:
            return StorageError(
                f"the disk holding {self._file} is full: free some space, and raft will resume automatically"
            )
        if "FSYNC" in name:
            return StorageError(
                f"{self._file} could not be written to disk ({text}): the disk may have lost data. "
                f"Check the disk, then {_HOW_TO_REPLACE}",
                repairable=False,
            )
        if "malformed" in text or "not a database" in text or isinstance(error, OverflowError):
            return self._corruption_error(text)
        return StorageError(
            f"{self._file} cannot be used ({text or error!r}): check the disk and its permissions"
        )


@contextlib.contextmanager
def _transaction(connection: sqlite3.Connection) -> Iterator[None]:
    """Run the block in a transaction that takes the write lock immediately."""
    connection.execute("BEGIN IMMEDIATE")
    try:
        yield
        connection.execute("COMMIT")
    except BaseException:
        if connection.in_transaction:
            with contextlib.suppress(sqlite3.Error):
                connection.execute("ROLLBACK")
        raise


def _crc(*values: object) -> int:
    crc = 0
    for value in values:
        data = value if isinstance(value, bytes) else repr(value).encode()
        crc = zlib.crc32(data, zlib.crc32(len(data).to_bytes(8, "big"), crc))
    return crc


def _has_member_list(snapshot: Snapshot, entries: Iterable[Entry]) -> bool:
    return ListHistory(ListKind.MEMBERS, snapshot, entries).newest[1] is not None
