"""The state that a raft member reports about itself and its peers."""

from __future__ import annotations

import math
from dataclasses import dataclass

from services.leadership.consensus.state import Role

_BEHIND_SECONDS = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftState:
    """The state of the local member. ``error`` describes the current problem, if any."""

    node_id: str
    role: Role
    term: int
    leader: str | None
    members: tuple[str, ...]
    voters: tuple[str, ...]
    cluster: str
    has_member_list: bool  # the log holds a committed list, which overrides the configuration
    is_learner: bool
    is_behind: bool
    waits_for: tuple[str, ...]  # members whose reply a learner is waiting for
    commit_index: int
    applied_index: int
    last_index: int
    failed_commands: int
    last_failures: tuple[str, ...]
    takes_part: bool  # whether the member votes and stores the log
    error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerState:
    """The local view of another member. ``version`` is empty until the peer has connected."""

    member: str
    address: str
    can_send: bool
    can_receive: bool
    error: str
    match_index: int | None  # the highest index replicated on the peer; known only to the leader
    version: str
    is_learner: bool
    answers: bool  # a process is listening at the address, even if it refuses this member
    problem: str  # as announced by the peer
    has_leader: bool  # as announced by the peer or, if it has not connected, in the outgoing handshake


class CatchUpTracker:
    """Tracks when a member was last up to date with the leader's commit index."""

    def __init__(self) -> None:
        self._target, self._target_at = 0, -math.inf
        self._current_at = -math.inf
        self._has_backlog = False

    def note(self, applied: int, committed: int, now: float) -> None:
        """Record progress while a leader is known. ``committed`` is 0 until the leader has reported it."""
        self._has_backlog = not committed or applied < committed
        if not self._has_backlog:
            self._current_at, self._target = now, 0
            return
        if self._target and applied >= self._target:
            self._current_at, self._target = self._target_at, 0
        if not self._target:
            self._target, self._target_at = committed, now

    def is_behind(self, now: float) -> bool:
        return self._has_backlog and now - self._current_at > _BEHIND_SECONDS
