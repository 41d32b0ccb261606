"""The members and the voters, as two lists that are replicated through the log.

The *members* are those that exchange messages. A quorum is a majority of the *voters*: the newest list in the
log, committed or not; before the first list, the members that founded the log. The leader moves the voters
towards the members. Consecutive lists of voters differ by one member, so that any two of their majorities
overlap. A member with an outdated list has an older log, too, and cannot be elected.

A log has no list of members while one of them runs a release that cannot read it. Until then, each node's
configuration is its list. A snapshot stores the lists of its index in front of the state.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum

from services.leadership.consensus.messages import Entry, Snapshot

__all__ = [
    "ListHistory",
    "ListKind",
    "Members",
    "is_list",
    "majority",
    "next_voters",
    "snapshot_data",
    "split_snapshot_data",
]

Members = frozenset[str]


class ListKind(Enum):
    """The value begins the list's log command, which is never passed to the state machine."""

    VOTERS = b"\0roster\0"
    MEMBERS = b"\0members\0"

    def command(self, members: Members) -> bytes:
        return self.value + "\n".join(sorted(members)).encode()

    def parse(self, command: bytes | None) -> Members | None:
        """Return the list that a command sets, or None for any other command."""
        if command is None or not command.startswith(self.value):
            return None
        return frozenset(command[len(self.value) :].decode().split("\n"))


def is_list(command: bytes) -> bool:
    return any(command.startswith(kind.value) for kind in ListKind)


def majority(members: int) -> int:
    return members // 2 + 1


def snapshot_data(lists: dict[ListKind, Members | None], state: bytes) -> bytes:
    commands = (kind.command(members) for kind in ListKind if (members := lists.get(kind)))
    return b"".join(len(command).to_bytes(4, "big") + command for command in commands) + state


def split_snapshot_data(data: bytes) -> tuple[dict[ListKind, Members | None], bytes]:
    """Return the lists and the state in the data of a snapshot."""
    lists, start = {}, 0
    for kind in ListKind:
        if data.startswith(kind.value, start + 4):
            end = start + 4 + int.from_bytes(data[start : start + 4], "big")
            lists[kind], start = kind.parse(data[start + 4 : end]), end
    return lists, data[start:]


def next_voters(voters: Members, wanted: Members, ready: Members) -> Members:
    """The voters one step closer to ``wanted``; unchanged if no step is possible.

    Only ``ready`` members, which already hold the log, are added: a quorum must not depend on a member that
    still has to copy the log, possibly without a leader to copy it from.
    """
    if gone := sorted(voters - wanted):
        return voters - {gone[0]}
    if new := sorted((wanted - voters) & ready):
        return voters | {new[0]}
    return voters


class ListHistory:
    """The lists of one kind in a log, by index."""

    def __init__(self, kind: ListKind, snapshot: Snapshot, entries: Iterable[Entry]) -> None:
        self._kind = kind
        found = [(entry.index, kind.parse(entry.command)) for entry in entries]
        found.append((snapshot.index, split_snapshot_data(snapshot.data)[0].get(kind)))
        self._lists = sorted(
            ((index, members) for index, members in found if members is not None), key=lambda one: one[0]
        )

    def add(self, entries: Iterable[Entry]) -> None:
        """Entries were appended."""
        for entry in entries:
            if (members := self._kind.parse(entry.command)) is not None:
                self._lists.append((entry.index, members))

    def cut(self, first: int) -> None:
        """Entries from ``first`` on were removed."""
        self._lists = [one for one in self._lists if one[0] < first]

    def at(self, index: int) -> Members | None:
        return next((members for at, members in reversed(self._lists) if at <= index), None)

    @property
    def newest(self) -> tuple[int, Members | None]:
        return self._lists[-1] if self._lists else (0, None)
