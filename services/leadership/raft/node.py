"""The commands of a raft member: proposals, handing the leadership over, and changes of members.

If ``propose`` returns, the command is committed, on the disks of a majority, and applied here. An error says
whether it was done: not (`NotLeadingError`, `BusyError`, `ProposalLostError`), unknown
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

__all__ = ["RaftNode"]

_BACKLOG_MAX = 1024
_YIELD_SECONDS = 3.0
_REMOVE_QUERY = b"remove "
_REMOVED = b"removed"


class RaftNode(Driver):
    """One member. The caller holds the node's file lock; the lock of the log protects against one that does
    not."""

    def __init__(
        self,
        config: RaftConfig,
        machine: StateMachine,
        *,
        clock: Callable[[], float] = boottime,
        changed: Callable[[], None] = lambda: None,
        answer: QueryHandler = refuse_queries,
    ) -> None:
        """``changed`` is called when the leader or the term changes, or this member gains or loses the right
        to act. ``answer`` replies to queries of other members."""
        super().__init__(config, machine, clock=clock, changed=changed, answer=self._answer)
        self._answer_others = answer

    async def query(self, query: bytes, *, seconds: float, on_reply: Callable[[str, bytes], bool]) -> None:
        """Query all other members, outside the log. See `MemberQueries.send`."""
        others = self.members - {self.config.node_id}
        await self._peers.queries.send(others, query, seconds=seconds, on_reply=on_reply)

    def use_credentials(self, config: RaftConfig) -> None:
        """Continue with the secrets and TLS files of ``config``, unless they are unusable."""
        try:
            self._peers.use_credentials(config)
        except RaftConfigurationError as error:
            self._unused_credentials = (f"raft keeps its former TLS files: {error}",)
        else:
            self._unused_credentials = ()

    # Commands

    async def propose(self, command: bytes, *, timeout_seconds: float = 5.0) -> object:
        """Commit and apply a command. Returns the result of the state machine here."""
        if len(command) > COMMAND_BYTES_MAX:
            raise RaftError(f"a command of {len(command)} bytes, at most {COMMAND_BYTES_MAX} are allowed")
        if self._applier.backlog >= _BACKLOG_MAX:
            raise BusyError(f"{_BACKLOG_MAX} commands are waiting: try again later")
        try:
            entry = self._running_core().propose(command)
        except CoreNotLeadingError:
            raise NotLeadingError(self.leader) from None
        return await self._applied(entry, timeout_seconds)

    async def _applied(self, entry: Entry, timeout_seconds: float) -> object:
        result = self._applier.wait_for(entry)
        self._wake.set()
        try:
            return await wait_for(result, timeout_seconds)
        except asyncio.TimeoutError:
            raise CommitUnconfirmedError(
                f"not committed within {timeout_seconds:g} s: it may still be, as entry {entry.index}"
            ) from None
        finally:
            self._applier.forget(entry)

    async def yield_to(self, member: str) -> None:
        """Hand the leadership over. Returns when this member does not lead any more; see ``leader`` then."""
        if member not in self.members:
            raise RaftError(f"{member} is not a raft member: these are {', '.join(sorted(self.members))}")
        core = self._running_core()
        if member == self.config.node_id and core.role is Role.LEADER:
            return
        peer = self._peers.members.get(member)
        if core.role is Role.LEADER and peer is not None and not peer.connected:
            raise RaftError(
                f"{member} is not reached and cannot lead now: {peer.error or 'not connected yet'}"
            )
        if core.role is Role.LEADER and member not in self._successors(core):
            raise RaftError(f"{member} cannot lead now: it does not answer, or has no vote yet")
        self._command(lambda: core.transfer(member, self._clock()))
        await self._await_leader(lambda: core is not self._core or core.role is not Role.LEADER)

    async def hand_over(self) -> None:
        """Let the voter with most of the log lead, if this member leads and there is one."""
        core = self._core
        if core is not None and (able := self._successors(core)):
            with contextlib.suppress(RaftError):
                await self.yield_to(able[0])

    def step_down(self) -> None:
        """Stop leading. The members elect a leader, perhaps this one again."""
        core = self._running_core()
        self._command(lambda: core.step_down(self._clock()))

    async def snapshot(self) -> None:
        """Take a snapshot soon, when the committed entries have been applied."""
        self._applier.request_snapshot()

    def _command(self, command: Callable[[], None]) -> None:
        try:
            command()
        except CoreNotLeadingError:
            raise NotLeadingError(self.leader) from None
        self._wake.set()

    def _running_core(self) -> Raft:
        if self._core is None:
            raise RaftError(f"this node takes no part in raft now: {self._error}")
        return self._core

    # Changes of members

    async def change_member(self, member: str, *, is_member: bool) -> None:
        """Add or remove a member. A new one votes once it has the log. Raises RaftError."""
        if member != self.config.node_id or is_member:
            if (entry := await self._changes.append(member, is_member=is_member)) is not None:
                await self._applied(entry, _YIELD_SECONDS + round_trips.allowance(3))
            return
        self._changes.wanted(member, is_member=False)
        await self.hand_over()
        await self._await_leader(lambda: self.leader not in (None, member))
        replies: list[bytes] = []

        def replied(_member: str, reply: bytes) -> bool:
            replies.append(reply)
            return True

        query, seconds = _REMOVE_QUERY + member.encode(), 2 * _YIELD_SECONDS
        await self._peers.queries.send({self.leader or ""}, query, seconds=seconds, on_reply=replied)
        if replies != [_REMOVED]:
            raise RaftError(replies[0].decode() if replies else "no other member took over: try again")

    async def _await_leader(self, is_there: Callable[[], bool]) -> None:
        deadline = self._clock() + _YIELD_SECONDS + round_trips.allowance(6)
        while not is_there() and self._clock() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(self.config.timing.heartbeat / 4)

    async def _answer(self, query: bytes) -> bytes:
        if query == MEMBERS_QUERY:
            return members_reply(self.members)
        if not query.startswith(_REMOVE_QUERY):
            return await self._answer_others(query)
        member = query.removeprefix(_REMOVE_QUERY).decode()
        await self._await_leader(lambda: self._is_settled_without(member))
        try:
            await self.change_member(member, is_member=False)
        except RaftError as error:
            return str(error).encode()
        return _REMOVED

    def _is_settled_without(self, member: str) -> bool:
        """A new leader knows only after a round trip which of the others answer."""
        core = self._leading_core()
        reached = {one.member for one in self.peers() if one.can_send and one.can_receive}
        return core is not None and reached - {member} <= core.answering(self._clock())
