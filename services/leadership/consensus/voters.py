"""The member list and the voter list, both of which are replicated through the log.

*Members* exchange messages, and a majority of the *voters* forms a quorum. The voters are given by the latest
voter list in the log, committed or not, or by the founding members if there is no list. The leader adjusts
the voters to match the members, one at a time, so that majorities of consecutive lists always overlap. A
member with an outdated list also has an outdated log, and cannot be elected.

No member list is written while any member runs a release that cannot read it. Until then, each node uses its
own configuration. A snapshot stores the lists that were in effect at its index, followed by the state.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum

from services.leadership.consensus.messages import Entry, Snapshot

Members = frozenset[str]


class ListKind(Enum):
    """The type of a list. Its value prefixes the log command, which the state machine never sees."""

    VOTERS = b"\0roster\0"
    MEMBERS = b"\0members\0"

    def command(self, members: Members) -> bytes:
        return self.value + "\n".join(sorted(members)).encode()

    def parse(self, command: bytes | None) -> Members | None:
        """Return the list that a command sets, or None for any other command."""
        if command is None or not command.startswith(self.value):
            return None
        return frozenset(command[len(self.value) :].decode().split("\n"))


def is_membership_command(command: bytes) -> bool:
    return any(command.startswith(kind.value) for kind in ListKind)


def majority(members: int) -> int:
    return members // 2 + 1


def snapshot_data(lists: dict[ListKind, Members | None], state: bytes) -> bytes:
    commands = (kind.command(members) for kind in ListKind if (members := lists.get(kind)))
    return b"".join(len(command).to_bytes(4, "big") + command for command in commands) + state


def split_snapshot_data(data: bytes) -> tuple[dict[ListKind, Members | None], bytes]:
    lists, start = {}, 0
    for kind in ListKind:
        if data.startswith(kind.value, start + 4):
            end = start + 4 + int.from_bytes(data[start : start + 4], "big")
            lists[kind], start = kind.parse(data[start + 4 : end]), end
    return lists, data[start:]


def next_voters(voters: Members, wanted: Members, ready: Members) -> Members:
    """Return the voters after one step towards ``wanted``, or unchanged if no step is possible.

    Only ``ready`` members, which already have the log, are added. A quorum must not depend on a member that
    still has to copy the log, because there may be no leader to copy it from.
    """
    if gone := sorted(voters - wanted):
        return voters - {gone[0]}
    if new := sorted((wanted - voters) & ready):
        return voters | {new[0]}
    return voters


class ListHistory:
    """The successive voter lists or member lists in a log, ordered by index."""

    def __init__(self, kind: ListKind, snapshot: Snapshot, entries: Iterable[Entry]) -> None:
        self._kind = kind
        parsed = [(entry.index, kind.parse(entry.command)) for entry in entries]
        parsed.append((snapshot.index, split_snapshot_data(snapshot.data)[0].get(kind)))
        self._lists = sorted(
            ((index, members) for index, members in parsed if members is not None), key=lambda item: item[0]
        )

    def add(self, entries: Iterable[Entry]) -> None:
        for entry in entries:
            if (members := self._kind.parse(entry.command)) is not None:
                self._lists.append((entry.index, members))

    def cut(self, first: int) -> None:
        """Discard the lists at index ``first`` and later, after the log was truncated."""
        self._lists = [item for item in self._lists if item[0] < first]

    def at(self, index: int) -> Members | None:
        return next((members for at, members in reversed(self._lists) if at <= index), None)

    @property
    def newest(self) -> tuple[int, Members | None]:
        return self._lists[-1] if self._lists else (0, None)
