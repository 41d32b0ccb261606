"""The status of a raft member, as the ``raft-…`` API routes report it."""

from __future__ import annotations

from dataclasses import dataclass

LEADER, FOLLOWER, CANDIDATE, SHUTDOWN = "Leader", "Follower", "Candidate", "Shutdown"
WAITING_FOR_LEADER = "this node is waiting for the raft leader to connect: the other members report a leader"


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """One node's view of a member. ``problem`` explains why the member cannot vote, or is empty."""

    address: str
    is_reached: bool
    version: str
    problem: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatus:
    """The raft status of one node. Members are identified by their ``RaftNodes`` entries, with the port.

    ``state`` is ``Candidate`` if no leader is known, or if this node is a leader without a lease (just
    elected, or without a quorum). It is ``Shutdown`` if the node is not participating in raft.
    """

    bind: str
    advertise: str
    state: str = SHUTDOWN
    leader: str = ""
    leader_uri: str = ""
    peers: tuple[str, ...] = ()
    """The ids of all members."""
    reached: tuple[str, ...] = ()
    """The members that are connected in both directions, plus this node."""
    members: tuple[Member, ...] = ()
    cluster: str = ""
    unready: str = ""
    """The reason why this member cannot vote or is not up to date, even though a leader is known."""
    term: int = 0
    applied_index: int = 0
    notes: tuple[str, ...] = ()
    """Warnings for the operator that do not prevent this node from working."""

    @property
    def is_part_of_quorum(self) -> bool:
        return bool(self.leader) and self.state in (LEADER, FOLLOWER) and not self.unready
