"""Runs this node's part in leader election, and reports the result to the gateways and Topology."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Callable

from actors.leader.links import LeaderLinks
from actors.leadership import Lead
from services.config import Settings
from services.host.clock import boot_id, boottime
from services.host.timeouts import wait_for
from services.leadership.election.election import Election, Leadership
from services.leadership.election.lease_election import LeaseElection
from services.leadership.election.node_heartbeat import NodeHeartbeat
from services.leadership.election.raft_election import RaftElection
from services.model.keys import NO_KEY, InstanceKey
from services.model.request_errors import UnavailableError
from services.mysql.session import LeaderLease
from services.node.other_leaders import SecondLeaderDetector

_REPORT_SECONDS = 2.0
_ACQUIRE_SECONDS = 1.5
_MIN_PROBLEM_SECONDS = 2.0
"""Problems that clear sooner than this are normal during an election and are not reported."""

ElectionEvent = tuple[str, str]
"""The kind and message of an event."""


def other_leader(lead: Lead, node_id: str) -> str:
    """Return the leader's name if another node is known to be the leader, otherwise an empty string."""
    raft = lead.raft
    if raft is not None:
        return raft.leader if raft.is_part_of_quorum and raft.leader != raft.advertise else ""
    if lead.holder in ("", node_id):
        return ""
    return lead.holder_row.host if lead.holder_row else lead.holder


class ElectionEvents:
    """Turns the election state after each step into events, and reports each event only once."""

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        self._term = 0
        self._other = ("", 0)
        self._since: dict[str, float] = {}
        self._reported: set[str] = set()

    def of(self, lead: Lead) -> tuple[ElectionEvent, ...]:
        return (*self._leader_events(lead), *self._raft_events(lead))

    def _leader_events(self, lead: Lead) -> list[ElectionEvent]:
        other = (other_leader(lead, self._node_id), lead.holder_term)
        before, self._term = self._term, lead.term
        if lead.term:
            self._other = ("", 0)
            return [("leader", f"leads with term {lead.term}")] if lead.term != before else []
        events = []
        if before:
            why = lead.error or (f"{other[0]} took over" if other[0] else "no other node has taken over yet")
            events.append(("leader", f"is no longer the leader: {why}"))
        if other[0] and other != self._other:
            events.append(("leader", f"{other[0]} is the leader (term {other[1]})"))
            self._other = other
        return events

    def _raft_events(self, lead: Lead) -> list[ElectionEvent]:
        """Report new and resolved problems. A problem's key omits the reason, which may vary by retry."""
        now = boottime()
        notes = {note.partition(": ")[0]: note for note in (lead.raft.notes if lead.raft else lead.warnings)}
        self._since = {key: self._since.get(key, now) for key in notes}
        lasting = {key for key, since in self._since.items() if now - since >= _MIN_PROBLEM_SECONDS}
        kind = "raft" if lead.raft else "leader"
        events = [(kind, notes[key]) for key in notes if key in lasting - self._reported]
        events += [(kind, f"resolved: {key}") for key in sorted(self._reported - notes.keys())]
        self._reported = (self._reported & notes.keys()) | lasting
        return events


class _ElectionLease:
    """This node's authority to change servers during one election term."""

    def __init__(self, election: Election, setup: str, term: int, holder: str) -> None:
        self.setup = setup
        self.term = term
        self.holder = holder
        self._election = election

    def remaining_seconds(self) -> float:
        held = self._election.leadership()
        return held.deadline - boottime() if held is not None and held.term == self.term else 0.0

    def superseded(self, where: InstanceKey) -> None:
        self._election.superseded(self.term, str(where))

    def rivalled(self, where: InstanceKey) -> None:
        self._election.rivalled(self.term, str(where))


class ElectionLoop:
    """Drives the election, and calls ``elected`` whenever this node begins a term as leader."""

    def __init__(
        self,
        node_id: str,
        election: Election,
        heartbeat: NodeHeartbeat | None,
        links: LeaderLinks,
        *,
        settings: Callable[[], Settings],
        elected: Callable[[Leadership], None],
    ) -> None:
        """``heartbeat`` is given only with a lease, whose store may be shared with other nodes."""
        self.election = election
        self._heartbeat = heartbeat
        self._settings = settings
        self._elected = elected
        self._links = links
        self._election_events = ElectionEvents(node_id)
        self._holder = secrets.token_hex(4)
        self.other_leaders = SecondLeaderDetector()
        self.differences: tuple[str, ...] = ()
        """Warnings about the raft members whose settings differ."""
        self._term = 0
        self._is_leader = asyncio.Event()  # reflects the last election step

    def lease(self) -> LeaderLease | None:
        """Return the lease for the current term, or None if this node is not the leader."""
        held = self.election.leadership()
        if held is None:
            return None
        return _ElectionLease(self.election, self._settings().SetupName, held.term, self._holder)

    async def run(self) -> None:
        while True:
            await self.election.wait()
            await self.step()

    async def step(self) -> None:
        await self.election.step()
        held = self.election.leadership()
        self._is_leader.clear() if held is None else self._is_leader.set()
        before, self._term = self._term, held.term if held is not None else 0
        if held is not None and held.term != before:
            self._elected(held)
        self.notify_gateways(error=self.election.last_error)
        if self._term != before:
            self._links.send(self.report())

    def notify_gateways(self, *, error: str) -> None:
        lead = self._election_state(error)
        for kind, message in self._election_events.of(lead):
            self._links.events.report(kind, message, NO_KEY, "")
        for gateway in self._links.gateways():
            self._links.send(gateway.lead(lead))

    def _election_state(self, error: str) -> Lead:
        held = self.election.leadership() if self._term else None
        raft = self.election.status() if isinstance(self.election, RaftElection) else None
        holder, heartbeat = self.election.current_holder(), self._heartbeat
        node_id = holder.node_id if holder else ""
        row = heartbeat.row_of(node_id) if heartbeat else None
        return Lead(
            term=held.term if held else 0,
            deadline=held.deadline if held else 0.0,
            boot=boot_id(),
            holder=node_id,
            holder_term=holder.term if holder else 0,
            error=error or (heartbeat.last_error if heartbeat else ""),
            warnings=(*self.other_leaders.warnings, *self.differences),
            uri=raft.leader_uri if raft else row.uri if row else "",
            raft=raft,
            holder_row=row,
            others=heartbeat.others() if heartbeat else (),
        )

    async def report(self, seconds: float = _REPORT_SECONDS) -> None:
        """Send this node's leader status to Topology. Repeated every second in case Topology restarted."""
        is_leader = self.lease() is not None
        self._links.events.set_topology_run(await self._links.topology.leading(is_leader, seconds=seconds))

    async def stand(self) -> bool:
        """Try to acquire the lease now, as it may have been released. Return whether this node holds it."""
        if not isinstance(self.election, LeaseElection):
            raise UnavailableError("cannot acquire the lease: this node does not use lease-based election")
        self.election.wake_up()
        with contextlib.suppress(TimeoutError):
            await wait_for(self._is_leader.wait(), _ACQUIRE_SECONDS)
        return self.lease() is not None
