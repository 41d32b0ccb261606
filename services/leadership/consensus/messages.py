"""Raft protocol messages, log entries and snapshots. The names follow the raft paper.

A message travels as an array of its tag and its fields, so their order is part of the protocol.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from services.model.value import Value

_Seconds = Annotated[float, Meta(ge=0, le=86400)]


class _Array(Value, frozen=True, array_like=True, forbid_unknown_fields=True):
    pass


class Entry(_Array, frozen=True):
    """A log entry. ``command`` is None in the no-op entry that starts a leader's term."""

    index: int
    term: int
    command: bytes | None

    @property
    def size_bytes(self) -> int:
        return len(self.command or b"") + 32


class Snapshot(_Array, frozen=True):
    """The state after applying entry ``index``. A snapshot replaces all entries up to that index."""

    index: int
    term: int
    data: bytes


EMPTY_SNAPSHOT = Snapshot(0, 0, b"")


class RequestVote(_Array, frozen=True, tag=1):
    """A candidate's request for a vote in ``term``.

    ``pre`` marks a pre-vote, which changes no state. ``transfer`` means that the previous term's leader
    requested the election and gave up its lease, so its followers may vote immediately.
    """

    term: int
    last_index: int
    last_term: int
    pre: bool = False
    transfer: bool = False


class RequestVoteReply(_Array, frozen=True, tag=2):
    """The reply to a RequestVote. ``term`` is the voter's term, and ``for_term`` is the requested term."""

    term: int
    for_term: int
    granted: bool
    pre: bool = False


class AppendEntries(_Array, frozen=True, tag=3):
    """Carries the entries after ``previous_index`` and the commit index. A heartbeat has no entries."""

    term: int
    seq: int
    previous_index: int
    previous_term: int
    entries: tuple[Entry, ...]
    commit: int
    extension: _Seconds = 0.0  # requested lease extension, in seconds


class InstallSnapshot(_Array, frozen=True, tag=5):
    """Carries a snapshot to a member that needs entries the leader has already compacted."""

    term: int
    seq: int
    snapshot: Snapshot


class AppendReply(_Array, frozen=True, tag=4):
    """The reply to the AppendEntries or InstallSnapshot message numbered ``seq``.

    If ``accepted`` is true, the member has the leader's log on disk up to ``index``. Otherwise the leader
    must retry from ``index``. Replies from learners do not count towards a majority.
    """

    term: int
    seq: int
    accepted: bool
    index: int
    is_voter: bool
    extension: _Seconds = 0.0  # granted lease extension, in seconds


class TimeoutNow(_Array, frozen=True, tag=6):
    """Tells the leader's chosen successor to start an election immediately."""

    term: int


class Inquiry(_Array, frozen=True, tag=7):
    """A learner's request for the state of another member. The ``nonce`` changes with every restart."""

    nonce: int


class InquiryReply(_Array, frozen=True, tag=8):
    """The reply to an Inquiry. ``votes_after`` comes from the sender's `HardState`. If ``leads`` is true, the
    sender is the leader of ``term`` and its log ends at ``last_index``."""

    nonce: int
    term: int
    votes_after: int
    leads: bool
    last_index: int


type Message = (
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
    """A message together with the stable id of its recipient."""

    to: str
    message: Message
