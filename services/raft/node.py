"""One raft member: it connects the core with the clock, the disk and the peers, in the order that the core
demands.

``start``, then ``propose``, ``leadership``, ``state``; ``stop``. It guarantees:

* If ``propose`` returns, the command is committed, on the disks of a majority, and applied here. An error
  says whether it was done: not (`NotLeadingError`, `BusyError`, `ProposalLostError`), unknown
  (`CommitUnconfirmedError`), or committed without effect (`CommandFailedError`).
* ``leadership()`` is computed from the clock at each call, and never overlaps with another member's.
* If the state machine cannot work now, this member applies nothing and does not lead, but still votes and
  keeps the log. It hands the leadership over and starts no election.
* If the disk fails, the core is discarded with everything it knew, and nothing more is sent. Each second the
  member tries to start again from what is on the disk. ``state().error`` says what to repair.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from random import SystemRandom

import structlog

from services.consensus.core import Raft
from services.consensus.messages import Message
from services.consensus.state import ConsensusError, Leadership, Ready, Role
from services.consensus.state import NotLeadingError as CoreNotLeadingError
from services.host import round_trips
from services.host.clock import boottime
from services.raft.applier import Applier, StateMachine
from services.raft.cancellation import cancel_and_wait
from services.raft.config import RaftConfig
from services.raft.configuration_check import answering_configuration_query, have_same_members
from services.raft.errors import BusyError, CommitUnconfirmedError, NotLeadingError, RaftError, StorageError
from services.raft.member_queries import QueryHandler, refuse_queries
from services.raft.peers import Peers
from services.raft.storage import Storage
from services.raft.wire import COMMAND_BYTES_MAX

__all__ = ["PeerState", "RaftNode", "RaftState"]

_log = structlog.get_logger(__name__)

_BACKLOG_MAX = 1024
_RESTART_SECONDS = 1.0
_DISK_STALLS_SECONDS = 1.0
_YIELD_SECONDS = 3.0
_ADAPT_SECONDS = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftState:
    """The state of this member. ``error`` says what to repair, or is empty."""

    node_id: str
    role: Role
    term: int
    leader: str | None
    voters: tuple[str, ...]
    is_learner: bool
    waits_for: tuple[str, ...]  # members whose answer a learner needs
    commit_index: int
    applied_index: int
    last_index: int
    snapshot_index: int
    failed_commands: int
    last_failures: tuple[str, ...]
    takes_part: bool  # whether it votes and keeps the log
    error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerState:
    """Another member, as seen from this one."""

    member: str
    address: str
    can_send: bool
    can_receive: bool
    error: str
    match_index: int | None  # the index up to which it has the log; None if this member does not lead


class RaftNode:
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
        self.config = config
        self._clock = clock
        self._changed = changed
        self._reported: tuple[object, ...] = ()
        self._core: Raft | None = None
        self._error = "not started"
        self._wake = asyncio.Event()
        self._writing_since: float | None = None
        self._failure: ConsensusError | None = None
        self._storage = Storage(config.file, config.node_id, frozenset(config.members))
        self._applier = Applier(
            machine, snapshot_every=config.snapshot_every, keep=config.keep_entries, wake=self._wake.set
        )
        self._peers = Peers(
            config, self._receive, answering_configuration_query(frozenset(config.members), answer)
        )
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Raises RaftConfigurationError, but no error if the disk fails: see ``state``."""
        await self._peers.start()
        works = (self._run(), self._applier.run(), self._adapt_voters())
        self._tasks = [asyncio.ensure_future(work) for work in works]

    async def stop(self) -> None:
        """The others elect a leader as if this member had died. Call ``yield_to`` first to avoid the gap."""
        self._error = "stopped"
        await cancel_and_wait(self._tasks)
        await self._peers.stop()
        self._discard_core()
        with contextlib.suppress(StorageError):
            await self._storage.close()
        self._storage.end()

    # State

    def leadership(self) -> Leadership | None:
        """The right to act as of now, or None. Its deadline is a time of ``boottime``."""
        if self._core is None or self._failure is not None or self._applier.blocked_reason:
            return None
        return self._core.leadership(self._clock())

    @property
    def leader(self) -> str | None:
        """The id of the leader, as far as this member knows."""
        return None if self._core is None or self._stall else self._core.leader

    @property
    def _stall(self) -> str:
        """Why this member cannot answer now, or empty."""
        stalls = self._clock() - self._writing_since if self._writing_since is not None else 0.0
        if stalls <= _DISK_STALLS_SECONDS:
            return ""
        return f"the disk of {self.config.file} hangs: it has not finished a write for {stalls:.0f} s"

    def state(self) -> RaftState:
        core = self._core
        return RaftState(
            node_id=self.config.node_id,
            role=Role.FOLLOWER if core is None else core.role,
            term=0 if core is None else core.hard.term,
            leader=self.leader,
            voters=() if core is None else tuple(sorted(core.voters)),
            is_learner=core is not None and core.is_learner,
            waits_for=tuple(sorted(core.inquiries.unanswered))
            if core is not None and core.is_learner
            else (),
            commit_index=0 if core is None else core.commit_index,
            applied_index=self._applier.at,
            last_index=0 if core is None else core.log.last_index,
            snapshot_index=0 if core is None else core.log.snapshot.index,
            failed_commands=self._applier.failed,
            last_failures=tuple(self._applier.errors),
            takes_part=core is not None and not self._stall,
            error=self._error or self._stall or self._applier.blocked_reason,
        )

    def peers(self) -> tuple[PeerState, ...]:
        matches = {} if self._core is None else self._core.matches()
        return tuple(
            PeerState(
                member=name,
                address=str(peer.address),
                can_send=peer.connected,
                can_receive=self._peers.can_receive_from(name),
                error=peer.error,
                match_index=matches.get(name),
            )
            for name, peer in self._peers.members.items()
        )

    def connection_problems(self) -> tuple[str, ...]:
        """Members with a different configuration, and refused connections."""
        others = self._peers.differently_configured.items()
        lists = (f"{member} has other RaftNodes: {', '.join(sorted(theirs))}" for member, theirs in others)
        return (*lists, *self._peers.refused)

    async def query(self, query: bytes, *, seconds: float, on_reply: Callable[[str, bytes], bool]) -> None:
        """Query all other members, outside the log. See `MemberQueries.send`."""
        await self._send_query(self._peers.members, query, seconds, on_reply)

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
        result = self._applier.wait_for(entry)
        self._wake.set()
        try:
            return await asyncio.wait_for(result, timeout_seconds)
        except asyncio.TimeoutError:
            raise CommitUnconfirmedError(
                f"not committed within {timeout_seconds:g} s: it may still be, as entry {entry.index}"
            ) from None
        finally:
            self._applier.forget(entry)

    async def yield_to(self, member: str) -> None:
        """Hand the leadership over. Returns when this member does not lead any more; see ``leader`` then."""
        if member not in self.config.members:
            raise RaftError(
                f"{member} is not a raft member: these are {', '.join(sorted(self.config.members))}"
            )
        core = self._running_core()
        if member == self.config.node_id and core.role is Role.LEADER:
            return
        peer = self._peers.members.get(member)
        if core.role is Role.LEADER and peer is not None and not peer.connected:
            raise RaftError(
                f"{member} is not reached and cannot lead now: {peer.error or 'not connected yet'}"
            )
        self._command(lambda: core.transfer(member, self._clock()))
        deadline = self._clock() + _YIELD_SECONDS + round_trips.allowance(6)
        while core is self._core and core.role is Role.LEADER and self._clock() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(self.config.timing.heartbeat / 4)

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

    async def _adapt_voters(self) -> None:
        """While this member leads, it changes the voters to the members in its configuration."""
        while True:
            await asyncio.sleep(_ADAPT_SECONDS)
            core = self._core
            if core is None or not core.wants_other_voters or self.leadership() is None:
                continue
            if self._peers.differently_configured:
                continue
            if await have_same_members(core.configured, core.node_id, self._send_query):
                with contextlib.suppress(CoreNotLeadingError):
                    core.change_voters(self._clock())
                self._wake.set()

    async def _send_query(
        self, members: Iterable[str], query: bytes, seconds: float, on_reply: Callable[[str, bytes], bool]
    ) -> None:
        await self._peers.queries.send(members, query, seconds=seconds, on_reply=on_reply)

    # The core, from its start to an error

    async def _run(self) -> None:
        while True:
            try:
                await self._run_core()
            except StorageError as error:
                problem, repairable = str(error), error.repairable
            except ConsensusError as error:
                problem, repairable = (
                    f"{error}. This must not happen: keep {self.config.file}, report it",
                    False,
                )
            self._discard_core()
            if problem != self._error:
                _log.error("raft: this node takes no part", node=self.config.node_id, error=problem)
            self._error = problem
            with contextlib.suppress(StorageError):
                await self._storage.close()
            if not repairable:
                return
            await asyncio.sleep(_RESTART_SECONDS)

    async def _run_core(self) -> None:
        """Start from what is on the disk, then run the core until it or the disk fails."""
        stored = await self._storage.open()
        core = Raft(
            self.config.node_id,
            self.config.members,
            stored,
            self._clock(),
            random=SystemRandom(),
            timing=self.config.timing,
        )
        self._applier.begin(core, is_new=core.log.last_index == 0)
        self._core, self._error = core, ""
        while True:
            self._wake.clear()
            if self._failure is not None:
                raise self._failure
            if self._applier.is_ahead:
                raise self._storage.outdated(core.log.last_index, self._applier.at)
            if self._applier.blocked_reason:
                self._stand_back(core)
            core.set_round_trip(round_trips.allowance(1))
            core.tick(self._clock())
            ready = core.ready()
            if ready:
                await self._do(ready)
            self._report_changes()
            if ready:
                continue
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._wake.wait(), max(0.001, core.wake_at() - self._clock()))

    def _stand_back(self, core: Raft) -> None:
        """Let another member lead, if one can."""
        if core.role is not Role.LEADER:
            core.stand_back(self._clock())
            return
        matches = core.matches()
        able = [name for name, peer in self._peers.members.items() if peer.connected and name in matches]
        if able:
            core.transfer(max(able, key=lambda name: matches[name]), self._clock())

    def _report_changes(self) -> None:
        core = self._core
        state = (
            () if core is None else (core.role, core.hard.term, core.leader, self.leadership() is not None)
        )
        if state != self._reported:
            self._reported = state
            self._changed()

    async def _do(self, ready: Ready) -> None:
        """In the order of the contract in ``services.consensus.core``."""
        if ready.persist:
            self._writing_since = self._clock()
            try:
                await self._storage.write(ready.persist)
            finally:
                self._writing_since = None
        for envelope in ready.messages:
            self._peers.members[envelope.to].send(envelope.message)
        if ready.restore is not None:
            self._applier.put(ready.restore)
        if ready.apply:
            self._applier.put(*ready.apply)

    def _discard_core(self) -> None:
        self._core = None
        self._failure = None
        self._applier.end()
        self._report_changes()

    def _receive(self, sender: str, message: Message) -> None:
        core = self._core
        if core is None:
            return
        now = self._clock()
        if self._stall:
            return  # the answers would only pile up
        try:
            core.step(sender, message, now)
        except ConsensusError as error:
            self._failure = error
        self._wake.set()
