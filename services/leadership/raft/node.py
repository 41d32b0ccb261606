"""The commands of a raft member: proposals, leadership transfer and membership changes.

When ``propose`` returns, the command is committed, durable on a majority, and applied locally. Otherwise the
error gives the outcome: not applied (`NotLeadingError`, `BusyError`, `ProposalLostError`), unknown
(`CommitUnconfirmedError`), or committed without effect (`CommandFailedError`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from services.host import round_trips
from services.host.clock import boottime
from services.host.timeouts import wait_for
from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import Entry
from services.leadership.consensus.state import NotLeadingError as CoreNotLeadingError
from services.leadership.consensus.state import Role
from services.leadership.raft.applier import StateMachine
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.driver import Driver
from services.leadership.raft.errors import (
    BusyError,
    CommitUnconfirmedError,
    NotLeadingError,
    RaftConfigurationError,
    RaftError,
)
from services.leadership.raft.member_changes import MEMBERS_QUERY, members_reply
from services.leadership.raft.member_queries import QueryHandler, refuse_queries
from services.leadership.raft.wire import COMMAND_BYTES_MAX

_BACKLOG_MAX = 1024
_YIELD_SECONDS = 3.0
_REMOVE_QUERY = b"remove "
_REMOVED = b"removed"


class RaftNode(Driver):
    """A raft member. The caller must hold the node's file lock; the log's own lock is only a safeguard."""

    def __init__(
        self,
        config: RaftConfig,
        machine: StateMachine,
        *,
        clock: Callable[[], float] = boottime,
        changed: Callable[[], None] = lambda: None,
        answer: QueryHandler = refuse_queries,
    ) -> None:
        """Create the member. ``changed`` is called when the leader or term changes, or when this member gains
        or loses the leader lease. ``answer`` handles queries from other members."""
        super().__init__(config, machine, clock=clock, changed=changed, answer=self._handle_query)
        self._handle_other_query = answer

    async def query(self, query: bytes, *, seconds: float, on_reply: Callable[[str, bytes], bool]) -> None:
        """Query all other members, bypassing the log. See `MemberQueries.send`."""
        others = self.members - {self.config.node_id}
        await self._peers.queries.send(others, query, seconds=seconds, on_reply=on_reply)

    async def use_credentials(self, config: RaftConfig) -> None:
        """Switch to the secrets and TLS files in ``config``, or keep the current ones if that fails."""
        try:
            await self._peers.use_credentials(config)
        except RaftConfigurationError as error:
            self._credential_warnings = (f"raft is still using the previous TLS files: {error}",)
        else:
            self._credential_warnings = ()

    # Commands

    async def propose(self, command: bytes, *, timeout_seconds: float = 5.0) -> object:
        """Commit and apply a command, and return the result from the local state machine."""
        if len(command) > COMMAND_BYTES_MAX:
            raise RaftError(f"the command has {len(command)} bytes, above the limit of {COMMAND_BYTES_MAX}")
        if self._applier.backlog >= _BACKLOG_MAX:
            raise BusyError(f"{_BACKLOG_MAX} commands are waiting: try again later")
        try:
            entry = self._running_core().propose(command)
        except CoreNotLeadingError:
            raise NotLeadingError(self.leader) from None
        return await self._wait_until_applied(entry, timeout_seconds)

    async def _wait_until_applied(self, entry: Entry, timeout_seconds: float) -> object:
        result = self._applier.wait_for(entry)
        self._wake.set()
        try:
            return await wait_for(result, timeout_seconds)
        except TimeoutError:
            raise CommitUnconfirmedError(
                f"entry {entry.index} was not committed within {timeout_seconds:g} s, but may commit later"
            ) from None
        finally:
            self._applier.forget(entry)

    async def yield_to(self, member: str) -> None:
        """Transfer leadership to ``member``, and wait until this node steps down. Then check ``leader``."""
        if member not in self.members:
            raise RaftError(f"{member} is not a raft member: choose from {', '.join(sorted(self.members))}")
        core = self._running_core()
        if member == self.config.node_id and core.role is Role.LEADER:
            return
        peer = self._peers.members.get(member)
        if core.role is Role.LEADER and peer is not None and not peer.connected:
            raise RaftError(
                f"{member} is unreachable and cannot become the leader: {peer.error or 'not connected yet'}"
            )
        if core.role is Role.LEADER and member not in self._successors(core):
            raise RaftError(f"{member} cannot become the leader: it is not responding, or is not a voter yet")
        self._run_leader_command(lambda: core.transfer(member, self._clock()))
        await self._wait_for_leader_change(lambda: core is not self._core or core.role is not Role.LEADER)

    async def hand_over(self) -> None:
        """Transfer leadership to the most up-to-date voter, if there is one and this member is the leader."""
        core = self._core
        if core is not None and (able := self._successors(core)):
            with contextlib.suppress(RaftError):
                await self.yield_to(able[0])

    def step_down(self) -> None:
        """Give up leadership to force a new election, which this member may win again."""
        core = self._running_core()
        self._run_leader_command(lambda: core.step_down(self._clock()))

    async def snapshot(self) -> None:
        """Request a snapshot, which is taken once the committed entries have been applied."""
        self._applier.request_snapshot()

    def _run_leader_command(self, command: Callable[[], None]) -> None:
        try:
            command()
        except CoreNotLeadingError:
            raise NotLeadingError(self.leader) from None
        self._wake.set()

    def _running_core(self) -> Raft:
        if self._core is None:
            raise RaftError(f"this node is not participating in raft: {self._error}")
        return self._core

    # Membership changes

    async def change_member(self, member: str, *, is_member: bool) -> None:
        """Add or remove a member. A new member can vote once it has copied the log. Raises RaftError."""
        if member != self.config.node_id or is_member:
            if (entry := await self._changes.append(member, is_member=is_member)) is not None:
                await self._wait_until_applied(entry, _YIELD_SECONDS + round_trips.allowance(3))
            return
        self._changes.wanted(member, is_member=False)
        for _ in range(2):  # on a busy host, a transfer can time out, or this member can win again
            if self.leader in (None, member):
                await self.hand_over()
                await self._wait_for_leader_change(lambda: self.leader not in (None, member))
        replies: list[bytes] = []

        def collect_reply(_member: str, reply: bytes) -> bool:
            replies.append(reply)
            return True

        query, seconds = _REMOVE_QUERY + member.encode(), 3 * _YIELD_SECONDS
        await self._peers.queries.send({self.leader or ""}, query, seconds=seconds, on_reply=collect_reply)
        if replies != [_REMOVED]:
            raise RaftError(replies[0].decode() if replies else "no other member became leader: try again")

    async def _wait_for_leader_change(self, condition: Callable[[], bool]) -> None:
        deadline = (
            self._clock() + _YIELD_SECONDS + self.config.timing.extension_max + round_trips.allowance(2)
        )
        while not condition() and self._clock() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(self.config.timing.heartbeat / 4)

    async def _handle_query(self, query: bytes) -> bytes:
        if query == MEMBERS_QUERY:
            return members_reply(self.members)
        if not query.startswith(_REMOVE_QUERY):
            return await self._handle_other_query(query)
        member = query.removeprefix(_REMOVE_QUERY).decode()
        await self._wait_for_leader_change(lambda: self._is_ready_to_remove(member))
        try:
            await self.change_member(member, is_member=False)
        except RaftError as error:
            return str(error).encode()
        return _REMOVED

    def _is_ready_to_remove(self, member: str) -> bool:
        """Return whether all other connected peers have replied, which takes a new leader one round trip."""
        core = self._leading_core()
        reached = {peer.member for peer in self.peers() if peer.can_send and peer.can_receive}
        return core is not None and reached - {member} <= core.answering(self._clock())
