"""What the Leader reports to gateways about the election, and the Leader's clock as seen from other hosts.

Deadlines are times on the Leader's host (CLOCK_BOOTTIME). A gateway elsewhere requests the time there and
takes the answer for the time at which it sent the request: a deadline ends somewhat early for it, never late.
"""

from __future__ import annotations

from dataclasses import dataclass

from services.host.clock import boot_id, boottime
from services.leadership.election.election import Election, Holder, Leadership
from services.leadership.election.node_heartbeat import NodeHeartbeat
from services.leadership.raft.status import MemberStatus
from services.model.keys import InstanceKey
from services.store.nodes import NodeRow

__all__ = ["Clock", "ElectionMandate", "Lead", "LeaderClock", "clock_here", "lead_of"]

Clock = tuple[str, float]
"""Which boot of which host, and the seconds since it."""


def clock_here() -> Clock:
    return boot_id(), boottime()


class ElectionMandate:
    """The right to act under one term of the election."""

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
    """Who leads. ``deadline`` is on the CLOCK_BOOTTIME of the boot ``boot``; 0: this node does not lead."""

    term: int = 0
    deadline: float = 0.0
    boot: str = ""
    holder: str = ""
    holder_term: int = 0
    """Of the node that holds the lease or leads the raft members, as far as this node knows."""
    error: str = ""
    warnings: tuple[str, ...] = ()
    uri: str = ""
    """Where other nodes reach the HTTP interface of the node that leads; empty if that is not known."""
    raft: MemberStatus | None = None
    """Of the raft member; None without raft."""
    holder_row: NodeRow | None = None
    """What the holder of a lease in a shared store wrote of itself."""
    others: tuple[NodeRow, ...] = ()
    """The other nodes on a shared store that live."""


def lead_of(
    held: Leadership | None,
    holder: Holder | None,
    raft: MemberStatus | None,
    heartbeat: NodeHeartbeat | None,
    error: str,
) -> Lead:
    """The state of the election now. ``heartbeat``: only with a lease in a store."""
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
    """The Leader's clock as seen from this host."""

    def __init__(self) -> None:
        self._boot, self._ahead_seconds = boot_id(), 0.0

    def measured(self, sent_at: float, answer: Clock) -> None:
        """The time was requested at ``sent_at`` of this host's clock."""
        boot, there = answer
        self._boot, self._ahead_seconds = boot, 0.0 if boot == boot_id() else there - sent_at

    def here(self, lead: Lead) -> float:
        """The deadline on this host's clock, or somewhat before; 0 while that is not known."""
        return lead.deadline - self._ahead_seconds if lead.boot == self._boot else 0.0
