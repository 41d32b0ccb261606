"""Takes part in the election, and reports to gateways and Topology which node acts."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Callable
from dataclasses import replace

from actors.leader.election_events import ElectionEvents
from actors.leader.links import LeaderLinks
from actors.leadership import ElectionMandate, lead_of
from services.config import Settings
from services.host.timeouts import wait_for
from services.leadership.election.election import Election, Leadership
from services.leadership.election.lease_election import LeaseElection
from services.leadership.election.node_heartbeat import NodeHeartbeat
from services.leadership.election.raft_election import RaftElection
from services.model.keys import NO_KEY
from services.model.request_errors import UnavailableError
from services.mysql.session import Mandate
from services.node.other_leaders import OtherLeaders

__all__ = ["ElectionLoop"]

_REPORT_SECONDS = 2.0
_STAND_SECONDS = 1.5


class ElectionLoop:
    """``elected`` is called at the start of each term of this node."""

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
        """``heartbeat``: only with a lease, in a store that other nodes may share."""
        self.election = election
        self._heartbeat = heartbeat
        self._settings = settings
        self._elected = elected
        self._links = links
        self._election_events = ElectionEvents(node_id)
        self._holder = secrets.token_hex(4)
        self.other_leaders = OtherLeaders()
        self._term = 0
        self._acts = asyncio.Event()  # set while this node acts, as of the last step

    def mandate(self) -> Mandate | None:
        """The right to act; None while this node does not."""
        held = self.election.leadership()
        return (
            None
            if held is None
            else ElectionMandate(self.election, self._settings().SetupName, held.term, self._holder)
        )

    async def run(self) -> None:
        """Run this for ever."""
        while True:
            await self.election.wait()
            await self.step()

    async def step(self) -> None:
        await self.election.step()
        held = self.election.leadership()
        self._acts.clear() if held is None else self._acts.set()
        before, self._term = self._term, held.term if held is not None else 0
        if held is not None and held.term != before:
            self._elected(held)
        self.tell_gateways(error=self.election.last_error)
        if self._term != before:
            self._links.send(self.report())

    def tell_gateways(self, *, error: str) -> None:
        held = self.election.leadership() if self._term else None
        raft = self.election.status() if isinstance(self.election, RaftElection) else None
        lead = lead_of(held, self.election.current_holder(), raft, self._heartbeat, error)
        lead = replace(lead, warnings=self.other_leaders.warnings)
        for kind, message in self._election_events.of(lead):
            self._links.events.report(kind, message, NO_KEY, "")
        for gateway in self._links.gateways():
            self._links.send(gateway.lead(lead))

    async def report(self, seconds: float = _REPORT_SECONDS) -> None:
        """Have Topology know whether this node acts. Also called each second: Topology may be a new one."""
        acts = self.mandate() is not None
        self._links.events.topology_is(await self._links.topology.leading(acts, seconds=seconds))

    async def stand(self) -> bool:
        """The lease may have been given back: try to take it now. Whether this node has it."""
        if not isinstance(self.election, LeaseElection):
            raise UnavailableError("the Leader has no lease to stand for")
        self.election.hurry()
        with contextlib.suppress(asyncio.TimeoutError):
            await wait_for(self._acts.wait(), _STAND_SECONDS)
        return self.mandate() is not None
