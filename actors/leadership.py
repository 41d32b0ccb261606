"""The election state that the Leader sends to gateways, and conversion of its deadlines to other hosts.

Deadlines use CLOCK_BOOTTIME on the Leader's host. A gateway on another host requests that time and assumes
that it was read when the request was sent. A converted deadline may thus be slightly early, but never late.
"""

from __future__ import annotations

from dataclasses import dataclass

from services.host.clock import boot_id, boottime
from services.leadership.raft.status import MemberStatus
from services.store.nodes import NodeRow

Clock = tuple[str, float]
"""A clock reading: the host's boot id and the number of seconds since that boot."""


def read_local_clock() -> Clock:
    return boot_id(), boottime()


@dataclass(frozen=True, slots=True, kw_only=True)
class Lead:
    """The election state as seen by this node.

    ``deadline`` is a CLOCK_BOOTTIME value for the boot id ``boot``, or 0 if this node is not the leader.
    """

    term: int = 0
    deadline: float = 0.0
    boot: str = ""
    holder: str = ""
    holder_term: int = 0
    """The term of the lease holder or raft leader, as far as this node knows."""
    error: str = ""
    warnings: tuple[str, ...] = ()
    uri: str = ""
    """The URI at which other nodes reach the leader's HTTP API, or empty if unknown."""
    raft: MemberStatus | None = None
    """The status of this node's raft member, or None without raft."""
    holder_row: NodeRow | None = None
    """The row that the lease holder wrote about itself in a shared store."""
    others: tuple[NodeRow, ...] = ()
    """The other live nodes that share the store."""


class LeaderClock:
    """Converts times from the Leader's clock to this host's clock."""

    def __init__(self) -> None:
        self._boot, self._ahead_seconds = boot_id(), 0.0

    def measured(self, sent_at: float, answer: Clock) -> None:
        """Update the clock offset from the Leader's reply to a request sent at local time ``sent_at``."""
        boot, leader_time = answer
        self._boot, self._ahead_seconds = boot, 0.0 if boot == boot_id() else leader_time - sent_at

    def local_deadline(self, lead: Lead) -> float:
        """Return the deadline in local time (possibly slightly early), or 0 if the offset is unknown."""
        return lead.deadline - self._ahead_seconds if lead.boot == self._boot else 0.0
