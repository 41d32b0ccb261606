"""A member's in-memory raft log, which also tracks the changes not yet written to disk.

The log starts after ``base_index``; earlier entries exist only in the snapshot. The snapshot may overlap the
log, so that a member that is only slightly behind can be sent entries instead of the whole snapshot.
"""

from __future__ import annotations

from collections.abc import Sequence

from services.leadership.consensus.messages import Entry, Snapshot
from services.leadership.consensus.state import ConsensusError, Persist, Stored
from services.leadership.consensus.voters import ListHistory, ListKind


class Log:
    """A sequence of entries with consecutive indexes, starting at 1."""

    def __init__(self, stored: Stored) -> None:
        self.snapshot = stored.snapshot
        self.base_index, self.base_term = stored.base_index, stored.base_term
        self._entries = list(stored.entries)
        self._read_lists()
        self._dirty_from: int | None = None
        self._dirty_base = self._dirty_snapshot = False
        if not self.base_index <= self.snapshot.index <= self.last_index:
            raise ConsensusError(
                f"the log covers entries {self.base_index} to {self.last_index}, but its snapshot ends "
                f"outside that range, at entry {self.snapshot.index}"
            )

    def _read_lists(self) -> None:
        self.voter_history = ListHistory(ListKind.VOTERS, self.snapshot, self._entries)
        self.member_history = ListHistory(ListKind.MEMBERS, self.snapshot, self._entries)

    @property
    def last_index(self) -> int:
        return self._entries[-1].index if self._entries else self.base_index

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.base_term

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, or None if the entry does not exist or has been compacted."""
        if index == self.base_index:
            return self.base_term
        if self.base_index < index <= self.last_index:
            return self._entries[index - self.base_index - 1].term
        return None

    def between(self, first: int, last: int) -> tuple[Entry, ...]:
        """Return the entries from ``first`` to ``last``, inclusive."""
        start = first - self.base_index - 1
        if start < 0:
            raise ConsensusError(f"entry {first} was requested, but the log starts at {self.base_index + 1}")
        return tuple(self._entries[start : last - self.base_index])

    def batch(self, first: int, entries_max: int, bytes_max: int) -> tuple[Entry, ...]:
        """Return as many entries from ``first`` as fit in one message, and at least one if any exist."""
        chosen: list[Entry] = []
        size = 0
        for entry in self.between(first, min(self.last_index, first + entries_max - 1)):
            size += entry.size_bytes
            if chosen and size > bytes_max:
                break
            chosen.append(entry)
        return tuple(chosen)

    def append(self, term: int, command: bytes | None) -> Entry:
        entry = Entry(self.last_index + 1, term, command)
        self._entries.append(entry)
        self.voter_history.add([entry])
        self.member_history.add([entry])
        self._mark_dirty(entry.index)
        return entry

    def conflict_before(self, index: int, commit: int) -> int:
        """Return the index from which the leader should retry after a mismatch at ``index``. The whole term
        of the conflicting entry is skipped."""
        if index > self.last_index:
            return self.last_index
        if index <= commit:
            raise ConsensusError(f"the leader's log conflicts with committed entry {index}")
        term = self.term_at(index)
        while index > max(self.base_index, commit) and self.term_at(index) == term:
            index -= 1
        return index

    def merge(self, entries: Sequence[Entry], commit: int) -> None:
        """Append entries from the leader, which must follow an entry that both logs share. The log is
        truncated only where it conflicts with them."""
        for position, entry in enumerate(entries):
            known = self.term_at(entry.index)
            if known == entry.term:
                continue
            if known is not None:
                if entry.index <= commit:
                    raise ConsensusError(f"the leader tried to overwrite committed entry {entry.index}")
                del self._entries[entry.index - self.base_index - 1 :]
                self.voter_history.cut(entry.index)
                self.member_history.cut(entry.index)
            self._entries.extend(entries[position:])
            self.voter_history.add(entries[position:])
            self.member_history.add(entries[position:])
            self._mark_dirty(entry.index)
            return

    def compact(self, snapshot: Snapshot, keep: int) -> None:
        """Store ``snapshot`` and discard the entries that it covers, except for the last ``keep``."""
        if self.term_at(snapshot.index) != snapshot.term:
            raise ConsensusError(f"the snapshot ends at entry {snapshot.index}, which is not in the log")
        self._set_snapshot(snapshot)
        base = max(self.base_index, snapshot.index - keep)
        term = self.term_at(base)
        if base > self.base_index and term is not None:
            self._entries = self._entries[base - self.base_index :]
            self._rebase(base, term)
        self._read_lists()

    def install(self, snapshot: Snapshot) -> None:
        """Install a leader's snapshot. Existing entries are kept only if they include its last entry."""
        agrees = self.term_at(snapshot.index) == snapshot.term
        self._set_snapshot(snapshot)
        if not agrees:
            self._entries = []
            self._rebase(snapshot.index, snapshot.term)
            self._mark_dirty(snapshot.index + 1)
        self._read_lists()

    def unsaved(self) -> Persist:
        """Return the changes made since the previous call."""
        first = self._dirty_from
        if first is not None:
            first = max(first, self.base_index + 1)
        persist = Persist(
            snapshot=self.snapshot if self._dirty_snapshot else None,
            base=(self.base_index, self.base_term) if self._dirty_base else None,
            replace_from=first,
            entries=() if first is None else self.between(first, self.last_index),
        )
        self._dirty_from, self._dirty_base, self._dirty_snapshot = None, False, False
        return persist

    def _set_snapshot(self, snapshot: Snapshot) -> None:
        self.snapshot, self._dirty_snapshot = snapshot, True

    def _rebase(self, index: int, term: int) -> None:
        self.base_index, self.base_term, self._dirty_base = index, term, True

    def _mark_dirty(self, index: int) -> None:
        self._dirty_from = index if self._dirty_from is None else min(self._dirty_from, index)
