"""Defines the status that a node reports about itself and about the leader."""

from __future__ import annotations

from dataclasses import dataclass, field

from services.leadership.raft.status import MemberStatus
from services.model.node_fault import NodeFault


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeIdentity:
    """An orchestray node as seen by the other nodes. Times are in UTC, such as ``2026-11-22T20:46:24Z``."""

    hostname: str = ""
    token: str = ""
    app_version: str = ""
    first_seen_active: str = ""
    last_seen_active: str = ""
    db_backend: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatus:
    """The state of this node at the time of the call.

    ``is_leader`` is computed each time from the deadline of the term: a node whose Leader process is paused
    stops being the leader without receiving any message.
    """

    hostname: str
    token: str  # 64 hex digits, new with each process
    app_version: str
    db_backend: str  # file of the SQLite backend, or host:port
    is_leader: bool
    active_node: NodeIdentity = NodeIdentity()
    available_nodes: tuple[NodeIdentity, ...] = ()
    healthy: bool = True
    error: str = ""
    warnings: tuple[str, ...] = ()
    faults: tuple[NodeFault, ...] = ()
    """The errors and warnings that would make a failover by this node fail."""
    raft: MemberStatus | None = None
    """This node's status as a raft member, or None without raft."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderInfo:
    """The current leader, as far as this node knows. Names are node ids or raft member addresses."""

    me: str
    """The name of this node."""
    node: str = ""
    """The name of the leader, or "" if no leader is known."""
    uri: str = ""
    """The URI of the leader's HTTP interface, or "" if unknown."""
    term: int = 0
    lease_seconds: float = field(default=0.0, compare=False)
    """The time left on this node's lease unless it is renewed, or 0 if this node is not the leader."""


def vital_host(status: NodeStatus) -> str:
    """Return the name of this node's host if no node could lead without it, and otherwise ""."""
    if (raft := status.raft) is not None:
        others = [name for name in raft.peers if name != raft.advertise and name in raft.reached]
        is_vital = 2 * len(others) <= len(raft.peers)
    else:
        is_vital = all(node.hostname == status.hostname for node in status.available_nodes)
    return status.hostname if is_vital else ""
