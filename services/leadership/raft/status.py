"""The state of a raft member in the terms of the API, for the ``raft-…`` routes."""

from __future__ import annotations

from dataclasses import dataclass

__all__ = ["CANDIDATE", "FOLLOWER", "LEADER", "SHUTDOWN", "Member", "MemberStatus"]

LEADER, FOLLOWER, CANDIDATE, SHUTDOWN = "Leader", "Follower", "Candidate", "Shutdown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A member, as one node sees it. ``problem`` says why it cannot vote now, or is empty."""

    address: str
    is_reached: bool
    version: str
    problem: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatus:
    """Members are named by their entries in ``RaftNodes``, with a port.

    ``state`` is ``Candidate`` for a leader that may not act (it has just been elected, or has lost its
    quorum), and for a member that knows no leader; ``Shutdown`` for one that takes no part in raft.
    """

    bind: str
    advertise: str
    state: str = SHUTDOWN
    leader: str = ""
    leader_uri: str = ""
    peers: tuple[str, ...] = ()
    """All members."""
    reached: tuple[str, ...] = ()
    """The members that are connected both ways, including this one."""
    members: tuple[Member, ...] = ()
    cluster: str = ""
    unready: str = ""
    """Why this member cannot vote, or lacks the leader's state, although it has a leader."""
    term: int = 0
    applied_index: int = 0
    notes: tuple[str, ...] = ()
    """Problems that an operator should know, although this node works."""

    @property
    def is_part_of_quorum(self) -> bool:
        return bool(self.leader) and self.state in (LEADER, FOLLOWER) and not self.unready
