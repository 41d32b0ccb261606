"""The disk of one member: term, vote, log and snapshot in an SQLite file of their own, used by a thread of
its own.

* A `Persist` is written in one transaction, which is on disk (WAL, ``synchronous=FULL``) when ``write``
  returns.
* No second process can open the file: it is locked exclusively until ``close``.
* The file contains the member's id, so that a copied file gives no other member its votes. Each row has a
  checksum.
* A file that is missing or empty makes the member a learner. Any other file that cannot be read is an error,
  which names the file and what to do. The state is never guessed.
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
from typing import TypeVar

from services.leadership.consensus.learners import configuration_error
from services.leadership.consensus.messages import EMPTY_SNAPSHOT, Entry, Snapshot
from services.leadership.consensus.state import LEARNER, HardState, Persist, Stored
from services.leadership.consensus.voters import ListHistory, ListKind
from services.leadership.raft.errors import StorageError

__all__ = ["Storage"]

T = TypeVar("T")

_VERSION = 1
_VERSION_WITH_MEMBERS = 2
"""Set with the first list of members in the log, which earlier releases cannot apply."""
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
_TO_REPLACE = (
    "stop this node, move the file (and its -wal) away and start it: it then learns everything from the "
    "others and votes again after that. Never do this on a majority of the nodes at once"
)


class Storage:
    """``open``, then ``write`` one after another, then ``close``. Each raises StorageError."""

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
        """``for_recovery`` accepts a log with which this member could not take part."""
        return await self._run(lambda: self._open(for_recovery=for_recovery))

    async def retire(self, by: str) -> StorageError:
        """Remember that the member ``by`` has recovered the cluster without this one. Returns the error."""
        await self._run(lambda: self._note({"retired_by": by}))
        return self._retired(by)

    def _retired(self, by: str) -> StorageError:
        return StorageError(
            f"{by} has recovered the raft cluster without this node, so {self._file} is obsolete: stop this "
            "node, move RaftDataDir away, start it, and run "
            f"`orchestray raft add {self._node_id}`",
            repairable=False,
        )

    def foreign_store(self) -> StorageError:
        return StorageError(
            f"{self._file} and this node's store come from different raft clusters: {_TO_REPLACE}",
            repairable=False,
        )

    def outdated(self, last_index: int, applied_index: int) -> StorageError:
        """The error for a log that lacks entries which the store has applied: an older copy has replaced
        it."""
        return StorageError(
            f"{self._file} ends at entry {last_index}, but this node has applied entry {applied_index}: it "
            "is an older copy. A member that has lost its votes and acknowledged entries can cause a "
            f"second leader or lost changes; {_TO_REPLACE}",
            repairable=False,
        )

    async def write(self, persist: Persist) -> None:
        """Also stores a new value of ``cluster``, in the same transaction."""
        await self._run(lambda: self._write(persist))

    @property
    def is_cluster_saved(self) -> bool:
        return self.cluster == self._saved_cluster

    async def close(self) -> None:
        """Release the file. It can be opened again."""
        await self._run(self._close)

    def end(self) -> None:
        """Release the thread, after ``close``. Call nothing afterwards."""
        self._thread.shutdown(wait=False)

    async def _run(self, work: Callable[[], T]) -> T:
        def named() -> T:
            try:
                return work()
            except (sqlite3.Error, OSError, OverflowError) as error:
                raise self._as_storage_error(error) from error

        return await asyncio.get_running_loop().run_in_executor(self._thread, named)

    # What runs in the thread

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
        with _transaction(connection):  # takes the lock, which lasts
            self._prepare(connection)
        notes = dict(connection.execute("SELECT name, value FROM notes").fetchall())
        self.cluster = self._saved_cluster = notes.get("cluster", "")
        stored = replace(self._read(connection), listed=frozenset(notes.get("listed", "").split()))
        if not for_recovery:
            if "retired_by" in notes:
                raise self._retired(notes["retired_by"])
            self._check_members(stored)
        return stored

    def _prepare(self, connection: sqlite3.Connection) -> None:
        (version,) = connection.execute("PRAGMA user_version").fetchone()
        if version == 0 and not connection.execute("SELECT name FROM sqlite_master").fetchall():
            for statement in _SCHEMA:
                connection.execute(statement)
        elif version not in (_VERSION, _VERSION_WITH_MEMBERS):
            raise StorageError(
                f"{self._file} is not a raft log that this release can read: run the one that wrote it, "
                f"or {_TO_REPLACE}"
            )
        connection.execute(_NOTES)  # earlier releases ignore this table

    def _read(self, connection: sqlite3.Connection) -> Stored:
        (check,) = connection.execute("PRAGMA quick_check(1)").fetchone()
        if check != "ok":
            raise self._corrupt(check)
        row = connection.execute(
            "SELECT node_id, members, term, voted_for, votes_after, base_index, base_term, crc FROM member"
        ).fetchone()
        entries = self._read_entries(connection)
        snapshot = self._read_snapshot(connection)
        if row is None:
            if entries or snapshot is not EMPTY_SNAPSHOT:
                raise self._corrupt("its log belongs to no member")
            self._hard, self._base, self._founders = HardState(), (0, 0), self._configured
            return Stored()
        node_id, members, term, voted_for, votes_after, base_index, base_term, crc = row
        if crc != _crc(*row[:-1]):
            raise self._corrupt("the checksum of its term and vote is wrong")
        self._check_owner(node_id)
        self._hard, self._base = HardState(term, voted_for, votes_after), (base_index, base_term)
        founders = frozenset() if votes_after == LEARNER else frozenset(map(str, json.loads(members)))
        self._founders = founders or self._configured
        indexes = [entry.index for entry in entries]
        last = base_index + len(indexes)
        if indexes != list(range(base_index + 1, last + 1)) or not base_index <= snapshot.index <= last:
            raise self._corrupt(f"its log after {base_index}, with a snapshot at {snapshot.index}, has gaps")
        extends = connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'extends_leases'").fetchall()
        return Stored(self._hard, snapshot, base_index, base_term, tuple(entries), founders, bool(extends))

    def _check_owner(self, node_id: str) -> None:
        if node_id != self._node_id:
            raise StorageError(
                f"{self._file} belongs to the raft member {node_id}, this is {self._node_id}: two members "
                "with the same votes could elect two leaders. Give this node its own directory, or its "
                f"former name; or {_TO_REPLACE}"
            )

    def _check_members(self, stored: Stored) -> None:
        """A configuration matters only if it is a proposal, or if the log has no list of members."""
        is_ignored = stored.listed == self._configured and _has_members(stored.snapshot, stored.entries)
        if is_ignored or stored.hard.votes_after == LEARNER:
            return
        members = ListHistory(ListKind.VOTERS, stored.snapshot, stored.entries).newest[1] or self._founders
        error = configuration_error(members, self._configured)
        if error:
            raise StorageError(
                f"the voting raft members in {self._file} are {', '.join(sorted(members))}: {error}. "
                "Change fewer of them at a time in RaftNodes; if the others are gone for good, run "
                "`orchestray raft recover`"
            )

    def _read_entries(self, connection: sqlite3.Connection) -> list[Entry]:
        entries = []
        for index, term, command, crc in connection.execute(
            "SELECT idx, term, command, crc FROM log ORDER BY idx"
        ):
            if crc != _crc(index, term, command):
                raise self._corrupt(f"the checksum of entry {index} is wrong")
            entries.append(Entry(index, term, command))
        return entries

    def _read_snapshot(self, connection: sqlite3.Connection) -> Snapshot:
        row = connection.execute("SELECT idx, term, data, crc FROM snapshot").fetchone()
        if row is None:
            return EMPTY_SNAPSHOT
        if row[3] != _crc(*row[:3]):
            raise self._corrupt("the checksum of its snapshot is wrong")
        return Snapshot(*row[:3])

    def _write(self, persist: Persist) -> None:
        connection = self._connection
        if connection is None:
            raise StorageError(f"{self._file} is not open")
        hard, base = persist.hard or self._hard, persist.base or self._base
        cluster = self.cluster
        with _transaction(connection):
            if cluster != self._saved_cluster:
                self._note({"cluster": cluster})
                connection.execute("DELETE FROM notes WHERE name = 'retired_by'")
            if persist.listed is not None:
                self._note({"listed": " ".join(sorted(persist.listed))})
            if _has_members(persist.snapshot or EMPTY_SNAPSHOT, persist.entries):
                connection.execute(f"PRAGMA user_version = {_VERSION_WITH_MEMBERS}")
            if persist.extends_leases:  # an empty table as a flag: earlier releases can still read the file
                connection.execute("CREATE TABLE IF NOT EXISTS extends_leases (unused INTEGER)")
            if persist.snapshot is not None:
                one = (persist.snapshot.index, persist.snapshot.term, persist.snapshot.data)
                connection.execute("REPLACE INTO snapshot VALUES (1, ?, ?, ?, ?)", (*one, _crc(*one)))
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

    def _note(self, notes: dict[str, str]) -> None:
        assert self._connection is not None
        self._connection.executemany("REPLACE INTO notes VALUES (?, ?)", notes.items())

    def _close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    # Errors

    def _corrupt(self, what: str) -> StorageError:
        return StorageError(f"{self._file} is corrupt ({what}): {_TO_REPLACE}")

    def _as_storage_error(self, error: Exception) -> StorageError:
        text = str(error)
        name = getattr(error, "sqlite_errorname", "")
        if "locked" in text:
            return StorageError(
                f"{self._file} is used by another process: end it, two members must not share a log"
            )
        if "full" in text:
            return StorageError(
                f"the disk of {self._file} is full: free some space, raft then continues by itself"
            )
        if "FSYNC" in name:
            return StorageError(
                f"{self._file} could not be written to disk ({text}): the disk may have lost data. "
                f"Check it, then {_TO_REPLACE}",
                repairable=False,
            )
        if "malformed" in text or "not a database" in text or isinstance(error, OverflowError):
            return self._corrupt(text)
        return StorageError(
            f"{self._file} cannot be used ({text or error!r}): check the disk and its permissions"
        )


@contextlib.contextmanager
def _transaction(connection: sqlite3.Connection) -> Iterator[None]:
    """All or nothing; with the write lock from the beginning."""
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


def _has_members(snapshot: Snapshot, entries: Iterable[Entry]) -> bool:
    return ListHistory(ListKind.MEMBERS, snapshot, entries).newest[1] is not None
