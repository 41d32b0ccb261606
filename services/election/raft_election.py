"""The election of a raft member: it may act when raft says so, and all members know its term.

* A new leader first proposes the beginning of the log, if it is the first leader of all, and then its term.
  When that is applied here, so is everything that was committed before. Then the node's own picture is
  brought up to date (``prepare``), and only then the member acts.
* After a restart a member is a follower: it acts only in a term that it has won since.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any

import structlog

from services.consensus.state import Role
from services.election.election import Holder, Leadership
from services.host import round_trips
from services.raft.config import RaftConfig
from services.raft.errors import CommitUnconfirmedError, RaftError
from services.raft.member_queries import QueryHandler, refuse_queries
from services.raft.node import RaftNode, RaftState
from services.raft.status import CANDIDATE, FOLLOWER, LEADER, SHUTDOWN, MemberStatus
from services.replicated_store.state_machine import CommandResult, StoreMachine
from services.replicated_store.store import as_store_error
from services.store.database import Database
from services.store.errors import StoreError, StoreUnavailableError

__all__ = ["RaftElection"]

_log = structlog.get_logger(__name__)
_RENEW_SECONDS = 0.15  # how often a deadline is reported, which is half a second ahead
_FOLLOW_SECONDS = 1.0
_ANNOUNCE_SECONDS = 2.0
_PREPARE_SECONDS = 0.5
_LAPSE_SECONDS = 1.5
"""A leader without the right to act is reported as a follower only after this time: by then it has stepped
down."""

_LOCKED_OUT = (
    "raft members have different secrets. Without RaftSecret it is derived from the MySQL password at the "
    "start, so a restart after a password change locks a member out: restart the other members too, and set "
    "the same RaftSecret on all of them"
)


class RaftElection:
    """Call ``start`` first. ``uri`` is the address of this node's HTTP interface."""

    def __init__(
        self,
        config: RaftConfig,
        database: Database,
        *,
        uri: str,
        prepare: Callable[[], Awaitable[None]],
        applied: Callable[[str], None] = lambda part: None,
        answer: QueryHandler = refuse_queries,
    ) -> None:
        """``applied`` is called with the part of the store that was changed, on whichever node. ``answer``
        replies to queries of other members."""
        self._uri, self._prepare = uri, prepare
        self._machine = StoreMachine(database, config.node_id, changed=applied)
        self._changed = asyncio.Event()
        self.node = RaftNode(config, self._machine, changed=self._changed.set, answer=answer)
        self._announced_term = 0
        self._error = ""

    async def start(self) -> None:
        """Raises RaftConfigurationError."""
        await self.node.start()

    # as an election

    @property
    def last_error(self) -> str:
        return self.node.state().error or self._error

    def leadership(self) -> Leadership | None:
        held = self.node.leadership()
        if held is None or held.term != self._announced_term:
            return None
        return Leadership(held.term, held.deadline)

    def current_holder(self) -> Holder | None:
        leader = self.node.leader
        return None if leader is None else Holder(leader, self.node.state().term)

    @property
    def leader_uri(self) -> str:
        """The HTTP address of the leader, or empty until it has announced its term."""
        led, leader = self._machine.leader, self.node.leader
        return led.uri if leader is not None and led.member == leader else ""

    async def step(self) -> None:
        """Announce a term that was won. If the right to act has lapsed for a moment, wait until it is back or
        lost."""
        held = self.node.leadership()
        if held is not None and held.term != self._announced_term:
            await self._begin_term(held.term)
        elif held is None and self._leads_in(self._announced_term):
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._lapsed(), _LAPSE_SECONDS)

    def _leads_in(self, term: int) -> bool:
        state = self.node.state()
        return state.role is Role.LEADER and state.term == term and not state.error

    async def _lapsed(self) -> None:
        while self.node.leadership() is None and self._leads_in(self._announced_term):
            self._changed.clear()
            await self._changed.wait()

    async def _begin_term(self, term: int) -> None:
        try:
            beginning = await self._machine.first_command()
            if beginning is not None:
                await self._agree(beginning)
            await self._agree(self._machine.term_command(term, self._uri))
        except (RaftError, StoreError) as error:
            self._error = f"this node was elected for term {term} and cannot act yet: {error}"
            _log.warning("elected, but the term could not be announced", term=term, reason=str(error))
            return
        self._error = ""
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self._prepare(), _PREPARE_SECONDS)
        self._announced_term = term
        _log.info("elected", member=self.node.config.node_id, term=term)

    async def _agree(self, command: bytes) -> Any:
        outcome = await self.node.propose(
            command, timeout_seconds=_ANNOUNCE_SECONDS + round_trips.allowance(3)
        )
        assert isinstance(outcome, CommandResult)
        return outcome.result()

    async def wait(self) -> None:
        seconds = _FOLLOW_SECONDS if self.node.leadership() is None else _RENEW_SECONDS
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self._changed.wait(), seconds)
        self._changed.clear()

    def superseded(self, term: int, where: str) -> None:
        """Members have the same terms: a newer one on a server belongs to another setup, or this member is
        behind and learns it from the others."""
        if self._leads_in(term):
            _log.error(
                "another setup with this SetupName is active there, with a higher term",
                server=where,
                term=term,
            )
            with contextlib.suppress(RaftError):
                self.node.step_down()

    async def stand_down(self) -> None:
        with contextlib.suppress(RaftError):
            self.node.step_down()

    async def release(self) -> None:
        """Hand over, then stop this member."""
        await self.hand_over()
        await self.node.stop()

    async def hand_over(self) -> None:
        """Let the member lead that has most of the log, if this one leads."""
        ready = [peer for peer in self.node.peers() if peer.can_send and peer.match_index is not None]
        if ready and self.node.state().role is Role.LEADER:
            with contextlib.suppress(RaftError):
                await self.node.yield_to(max(ready, key=lambda peer: peer.match_index or 0).member)

    # commands

    async def propose(self, command: bytes) -> Any:
        """For ``replicated_store.store``: what applying it here returned or raised. Raises StoreError."""
        if not self._leads_in(
            self._announced_term
        ):  # if the right to act has only lapsed for a moment, raft decides
            leader = self.node.leader
            raise StoreUnavailableError(f"nothing was done: {leader or 'no node'} leads")
        try:
            outcome = await self.node.propose(command)
        except RaftError as error:
            raise as_store_error(error) from error
        assert isinstance(outcome, CommandResult)
        try:
            return outcome.result()
        except CommitUnconfirmedError as error:
            raise as_store_error(error) from error

    # status

    def status(self) -> MemberStatus:
        state, config = self.node.state(), self.node.config
        reached = [peer.member for peer in self.node.peers() if peer.can_send and peer.can_receive]
        return MemberStatus(
            bind=str(config.bind),
            advertise=config.node_id,
            state=self._state(state),
            leader=state.leader or "",
            leader_uri=self.leader_uri,
            peers=tuple(sorted(config.members)),
            reached=tuple(sorted((config.node_id, *reached))),
            term=state.term,
            applied_index=state.applied_index,
            notes=self._notes(state),
        )

    def _state(self, state: RaftState) -> str:
        if not state.takes_part:
            return SHUTDOWN
        if state.role is Role.LEADER:
            return LEADER if self.leadership() is not None else CANDIDATE
        return FOLLOWER if state.leader is not None else CANDIDATE

    def _notes(self, state: RaftState) -> tuple[str, ...]:
        notes = []
        if state.takes_part and state.leader is None:
            notes.append("raft has no leader: no node can recover a master")
        for peer in self.node.peers():
            if not (peer.can_send and peer.can_receive):
                notes.append(
                    f"{peer.member} is not reached: {peer.error or 'it cannot connect to this node'}"
                )
        notes.extend(self.node.connection_problems())
        if any("another secret" in note for note in notes):
            notes.append(_LOCKED_OUT)
        if state.is_learner:
            waits = f"; waiting for {', '.join(state.waits_for)}" if state.waits_for else ""
            notes.append(f"this raft member is new or has lost its log: it votes when it has a copy{waits}")
        elif state.takes_part and set(state.voters) != set(self.node.config.members):
            voting = ", ".join(state.voters)
            notes.append(f"the voting raft members are {voting} until all nodes have the same RaftNodes")
        if state.failed_commands:
            number, last = state.failed_commands, state.last_failures[-1]
            notes.append(f"{number} committed changes could not be applied: {last}")
        return tuple(notes)
