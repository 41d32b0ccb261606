"""The election state that the Leader sends to gateways, and conversion of its deadlines to other hosts.

Deadlines use CLOCK_BOOTTIME on the Leader's host. A gateway on another host requests that time and assumes
that it was read when the request was sent. A converted deadline may thus be slightly early, but never late.
"""

from __future__ import annotations

from dataclasses import dataclass

from services.host.clock import boot_id, boottime
from services.leadership.election.election import Election, Leadership, LeaseHolder
from services.leadership.election.node_heartbeat import NodeHeartbeat
from services.leadership.raft.status import MemberStatus
from services.model.keys import InstanceKey
from services.store.nodes import NodeRow

__all__ = ["Clock", "ElectionMandate", "Lead", "LeaderClock", "build_election_state", "read_local_clock"]

Clock = tuple[str, float]
"""A clock reading: the host's boot id and the number of seconds since that boot."""


def read_local_clock() -> Clock:
    return boot_id(), boottime()


class ElectionMandate:
    """This node's authority to change servers during one election term."""

    def __init__(self, election: Election, setup: str, term: int, holder: str) -> None:
        self._holder = holder
        self._election = election
        self._setup = setup
        self._term = term

    @property
    def setup(self) -> str:
        return self._setup

    @property
    def term(self) -> int:
        return self._term

    def remaining_seconds(self) -> float:
        held = self._election.leadership()
        return held.deadline - boottime() if held is not None and held.term == self._term else 0.0

    @property
    def holder(self) -> str:
        return self._holder

    def superseded(self, where: InstanceKey) -> None:
        self._election.superseded(self._term, str(where))

    def rivalled(self, where: InstanceKey) -> None:
        self._election.rivalled(self._term, str(where))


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


def build_election_state(
    held: Leadership | None,
    holder: LeaseHolder | None,
    raft: MemberStatus | None,
    heartbeat: NodeHeartbeat | None,
    error: str,
) -> Lead:
    """Build the current election state. ``heartbeat`` is given only if the election uses a lease."""
    node_id = holder.node_id if holder else ""
    row = heartbeat.row_of(node_id) if heartbeat else None
    uri = raft.leader_uri if raft else row.uri if row else ""
    return Lead(
        term=held.term if held else 0,
        deadline=held.deadline if held else 0.0,
        boot=boot_id(),
        holder=node_id,
        holder_term=holder.term if holder else 0,
        error=error or (heartbeat.last_error if heartbeat else ""),
        uri=uri,
        raft=raft,
        holder_row=row,
        others=heartbeat.others() if heartbeat else (),
    )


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
