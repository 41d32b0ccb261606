"""Leader election based on raft. A member is active once it wins an election and commits its term to the log.

* A new leader proposes the initial state (only if the log is new) and then its term. Once the term is applied
  locally, so is every earlier entry. The node refreshes its in-memory state (``prepare``) before it leads.
* A restarted member is a follower, and becomes active only in a term that it wins after the restart.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any

import structlog

from services.host import round_trips
from services.host.timeouts import wait_for
from services.leadership.consensus.state import Role
from services.leadership.election.election import Leadership, LeaseHolder
from services.leadership.election.raft_status import build_member_status
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.errors import CommitUnconfirmedError, RaftError
from services.leadership.raft.member_queries import QueryHandler, refuse_queries
from services.leadership.raft.node import RaftNode
from services.leadership.raft.status import MemberStatus
from services.leadership.replicated_store.state_machine import CommandResult, StoreStateMachine
from services.leadership.replicated_store.store import as_store_error
from services.store.database import Database
from services.store.errors import StoreError, StoreUnavailableError

_log = structlog.get_logger(__name__)
_RENEW_SECONDS = 0.15  # interval for reporting the deadline, which lies half a second ahead
_FOLLOW_SECONDS = 1.0
_ANNOUNCE_SECONDS = 2.0
_FOUNDING_SECONDS = 5.0
_DATA_QUERY = b"has-data"
_PREPARE_SECONDS = 0.5
_LAPSE_SECONDS = 1.5
"""The delay before a leader whose deadline has passed is reported as a follower. It steps down by then."""


class RaftElection:
    """Runs this node's raft member. Call ``start`` first. ``uri`` is the node's HTTP address."""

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
        """``applied`` receives each store part that any node changes. ``answer`` handles peer queries."""
        self._uri, self._prepare, self._answer = uri, prepare, answer
        self._machine = StoreStateMachine(database, config.node_id, changed=applied)
        self._changed = asyncio.Event()
        self.node = RaftNode(config, self._machine, changed=self._changed.set, answer=self._handle_query)
        self._announced_term = 0
        self._error = ""

    async def start(self) -> None:
        """Start the raft member. Raises RaftConfigurationError."""
        await self.node.start()

    # the Election interface

    @property
    def last_error(self) -> str:
        state = self.node.state()
        return state.error or (self._error if state.role is Role.LEADER else "")

    def leadership(self) -> Leadership | None:
        held = self.node.leadership()
        if held is None or held.term != self._announced_term:
            return None
        return Leadership(held.term, held.deadline)

    def current_holder(self) -> LeaseHolder | None:
        leader = self.node.leader
        return None if leader is None else LeaseHolder(leader, self.node.state().term)

    @property
    def leader_uri(self) -> str:
        """Return the leader's HTTP address, or an empty string until the leader has announced its term."""
        led, leader = self._machine.leader, self.node.leader
        return led.uri if leader is not None and led.member == leader else ""

    async def step(self) -> None:
        """Announce a newly won term. If the deadline has passed, wait until leadership is renewed or lost."""
        held = self.node.leadership()
        if held is not None and held.term != self._announced_term:
            await self._begin_term(held.term)
        elif held is None and self._is_leader_in(self._announced_term):
            with contextlib.suppress(TimeoutError):
                await wait_for(self._wait_for_renewal(), _LAPSE_SECONDS)

    def _is_leader_in(self, term: int) -> bool:
        state = self.node.state()
        return state.role is Role.LEADER and state.term == term and not state.error

    async def _wait_for_renewal(self) -> None:
        while self.node.leadership() is None and self._is_leader_in(self._announced_term):
            self._changed.clear()
            await self._changed.wait()

    async def _begin_term(self, term: int) -> None:
        try:
            if founder := await self._better_founder():
                await self.node.yield_to(founder)
                return
            for command in await self._machine.first_commands():
                await self._commit(command, _FOUNDING_SECONDS)
            await self._commit(self._machine.term_command(term, self._uri))
        except (RaftError, StoreError) as error:
            self._error = f"this node was elected for term {term} but is not active yet: {error}"
            _log.warning("elected, but the term could not be announced", term=term, reason=str(error))
            return
        self._error = ""
        with contextlib.suppress(TimeoutError):
            await wait_for(self._prepare(), _PREPARE_SECONDS)
        self._announced_term = term
        _log.info("elected", member=self.node.config.node_id, term=term)

    async def _better_founder(self) -> str:
        """Return a member whose store would be overwritten if this one began the log with its empty store."""
        holders = []

        def note(member: str, reply: bytes) -> bool:
            holders.extend([member] if reply else [])
            return bool(holders)

        if not (self._machine.log_id or await self._machine.has_data()):
            await self.node.query(_DATA_QUERY, seconds=_FOUNDING_SECONDS, on_reply=note)
        return next(iter(holders), "")

    async def _handle_query(self, query: bytes) -> bytes:
        if query == _DATA_QUERY:
            return b"yes" if await self._machine.has_data() else b""
        return await self._answer(query)

    async def _commit(self, command: bytes, seconds: float = _ANNOUNCE_SECONDS) -> Any:
        outcome = await self.node.propose(command, timeout_seconds=seconds + round_trips.allowance(3))
        assert isinstance(outcome, CommandResult)
        return outcome.result()

    async def wait(self) -> None:
        seconds = _FOLLOW_SECONDS if self.node.leadership() is None else _RENEW_SECONDS
        with contextlib.suppress(TimeoutError):
            await wait_for(self._changed.wait(), seconds)
        self._changed.clear()

    def superseded(self, term: int, where: str) -> None:
        """Step down. The newer term belongs to another setup, or this member has yet to learn of it."""
        if self._is_leader_in(term):
            _log.error("another setup with this SetupName is active on the server", server=where, term=term)
            with contextlib.suppress(RaftError):
                self.node.step_down()

    def rivalled(self, term: int, where: str) -> None:
        self.superseded(term, where)

    async def stand_down(self) -> None:
        with contextlib.suppress(RaftError):
            self.node.step_down()

    async def release(self) -> None:
        """Transfer leadership, then stop this member."""
        await self.node.hand_over()
        await self.node.stop()

    # commands

    async def propose(self, command: bytes) -> Any:
        """Commit a command and return or raise the result of applying it locally. Raises StoreError."""
        if not self._is_leader_in(self._announced_term):  # if only the deadline has passed, raft decides
            leader = self.node.leader
            raise StoreUnavailableError(f"nothing was done: {leader or 'no node'} is the leader")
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
        return build_member_status(
            self.node, is_leader=self.leadership() is not None, leader_uri=self.leader_uri
        )
