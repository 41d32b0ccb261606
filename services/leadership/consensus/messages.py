"""The messages between members, and the log entries and snapshots in them. The names are those of the raft
paper."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

__all__ = [
    "EMPTY_SNAPSHOT",
    "AppendEntries",
    "AppendReply",
    "Entry",
    "Envelope",
    "Inquiry",
    "InquiryReply",
    "InstallSnapshot",
    "Message",
    "RequestVote",
    "RequestVoteReply",
    "Snapshot",
    "TimeoutNow",
]


@dataclass(frozen=True, slots=True)
class Entry:
    """One entry of the log. ``command`` is None for the entry with which a leader begins its term."""

    index: int
    term: int
    command: bytes | None

    @property
    def size_bytes(self) -> int:
        return len(self.command or b"") + 32


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state after the entry at ``index``. It replaces all entries up to it."""

    index: int
    term: int
    data: bytes


EMPTY_SNAPSHOT = Snapshot(0, 0, b"")


@dataclass(frozen=True, slots=True)
class RequestVote:
    """A candidate requests a vote in ``term``.

    With ``pre`` it only asks whether it would get one, and no state changes. With ``transfer`` the leader of
    the term before has requested the election and has given up its lease, so its followers may vote at once.
    """

    term: int
    last_index: int
    last_term: int
    pre: bool = False
    transfer: bool = False


@dataclass(frozen=True, slots=True)
class RequestVoteReply:
    """``term`` is the voter's own, ``for_term`` that of the request."""

    term: int
    for_term: int
    granted: bool
    pre: bool = False


@dataclass(frozen=True, slots=True)
class AppendEntries:
    """The entries after ``previous_index``, and the leader's commit index. Without entries, a heartbeat."""

    term: int
    seq: int
    previous_index: int
    previous_term: int
    entries: tuple[Entry, ...]
    commit: int
    extension: float = 0.0  # of the lease, in seconds: requested


@dataclass(frozen=True, slots=True)
class InstallSnapshot:
    """A snapshot, for a member that needs entries which the leader's log no longer has."""

    term: int
    seq: int
    snapshot: Snapshot


@dataclass(frozen=True, slots=True)
class AppendReply:
    """The answer to the AppendEntries or InstallSnapshot with the number ``seq``.

    If ``accepted``, the member's log is on disk and equal to the leader's up to ``index``; if not, the leader
    has to try again from there. A learner is no voter: its answers count for no majority.
    """

    term: int
    seq: int
    accepted: bool
    index: int
    is_voter: bool
    extension: float = 0.0  # of the lease, in seconds: granted


@dataclass(frozen=True, slots=True)
class TimeoutNow:
    """The leader hands over to the receiver, which starts an election at once."""

    term: int


@dataclass(frozen=True, slots=True)
class Inquiry:
    """A member without a vote queries the state of all others. Each start of the sender has another
    ``nonce``."""

    nonce: int


@dataclass(frozen=True, slots=True)
class InquiryReply:
    """``votes_after`` as in `HardState`. If the member ``leads`` in ``term``, its log ends at
    ``last_index``."""

    nonce: int
    term: int
    votes_after: int
    leads: bool
    last_index: int


Message: TypeAlias = (
    RequestVote
    | RequestVoteReply
    | AppendEntries
    | InstallSnapshot
    | AppendReply
    | TimeoutNow
    | Inquiry
    | InquiryReply
)


@dataclass(frozen=True, slots=True)
class Envelope:
    """A message and the stable id of its receiver."""

    to: str
    message: Message
