"""What a raft member reports about itself and its peers."""

from __future__ import annotations

import math
from dataclasses import dataclass

from services.leadership.consensus.state import Role

__all__ = ["CatchingUp", "PeerState", "RaftState"]

_BEHIND_SECONDS = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftState:
    """The state of this member. ``error`` says what to repair, or is empty."""

    node_id: str
    role: Role
    term: int
    leader: str | None
    members: tuple[str, ...]
    voters: tuple[str, ...]
    cluster: str
    is_upgraded: bool  # all members have run this release, so the log may use all that it understands
    is_learner: bool
    is_behind: bool
    waits_for: tuple[str, ...]  # members whose answer a learner needs
    commit_index: int
    applied_index: int
    last_index: int
    snapshot_index: int
    failed_commands: int
    last_failures: tuple[str, ...]
    takes_part: bool  # whether it votes and keeps the log
    error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerState:
    """Another member, as seen from this one. ``version`` is empty for an earlier release."""

    member: str
    address: str
    can_send: bool
    can_receive: bool
    error: str
    match_index: int | None  # the index up to which it has the log; None if this member does not lead
    version: str
    is_learner: bool
    answers: bool  # a process listens there, even if it refuses this member
    problem: str  # as it has announced


class CatchingUp:
    """Tells whether a member has applied what its leader had committed a moment ago."""

    def __init__(self) -> None:
        self._target, self._since = 0, -math.inf

    def note(self, applied: int, committed: int, now: float) -> None:
        if not self._target:
            self._target = committed
        if self._target and applied >= self._target:
            self._target, self._since = committed, math.inf if applied >= committed else now
        elif self._since == math.inf:
            self._since = now

    def is_behind(self, now: float) -> bool:
        return now - self._since > _BEHIND_SECONDS
