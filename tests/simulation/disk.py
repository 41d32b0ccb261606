"""The disk of a simulated raft member. Its contents survive a crash."""

from __future__ import annotations

from services.leadership.consensus.messages import EMPTY_SNAPSHOT, Entry, Snapshot
from services.leadership.consensus.state import LEARNER, HardState, Persist, Stored


class Disk:
    """Each ``write`` is atomic: a crash leaves either all of it or none of it."""

    def __init__(self) -> None:
        self.hard = HardState()
        self.snapshot: Snapshot = EMPTY_SNAPSHOT
        self.base = (0, 0)
        self.entries: dict[int, Entry] = {}
        self.founders: frozenset[str] = frozenset()
        self.extends_leases = False
        self.listed: frozenset[str] = frozenset()

    def write(self, persist: Persist) -> None:
        self.extends_leases |= persist.extends_leases
        self.listed = persist.listed or self.listed
        if persist.hard is not None:
            assert persist.hard.term >= self.hard.term, "terms only grow"
            self.hard = persist.hard
        if persist.snapshot is not None:
            self.snapshot = persist.snapshot
        if persist.base is not None:
            self.base = persist.base
            self.entries = {index: entry for index, entry in self.entries.items() if index > self.base[0]}
        if persist.replace_from is not None:
            for index in range(persist.replace_from, max(self.entries, default=0) + 1):
                self.entries.pop(index, None)
            self.entries.update({entry.index: entry for entry in persist.entries})

    def read(self) -> Stored:
        entries = tuple(self.entries[index] for index in sorted(self.entries))
        founders = frozenset() if self.hard.votes_after == LEARNER else self.founders
        return Stored(
            self.hard, self.snapshot, *self.base, entries, founders, self.extends_leases, self.listed
        )
