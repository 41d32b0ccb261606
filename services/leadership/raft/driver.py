"""Connects the raft core to the clock, the disk and the peers, following the core's contract.

* ``leadership()`` checks the clock on every call, so the leases of two members never overlap.
* While the state machine is unavailable, the member applies nothing, but still votes and stores the log. It
  transfers leadership if it is the leader, and starts no elections.
* If the disk fails, the core and its in-memory state are discarded, and no more messages are sent. The member
  tries to restart from disk once a second. ``state().error`` describes the problem.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import replace
from random import SystemRandom

import structlog

from services.host import round_trips
from services.host.tasks import cancel_and_wait
from services.host.timeouts import wait_for
from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import AppendEntries, AppendReply, InstallSnapshot, Message
from services.leadership.consensus.state import ConsensusError, Leadership, Ready, Role
from services.leadership.delays import Delays
from services.leadership.raft.admission import AnnouncedStatus, original_cluster_id
from services.leadership.raft.applier import Applier, StateMachine
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.errors import StorageError
from services.leadership.raft.member_changes import MemberChanges
from services.leadership.raft.member_queries import QueryHandler
from services.leadership.raft.own_end import LocalEndpoint
from services.leadership.raft.peers import Peers
from services.leadership.raft.state import CatchUpTracker, PeerState, RaftState
from services.leadership.raft.storage import Storage
from services.version import VERSION

_log = structlog.get_logger(__name__)

_RESTART_SECONDS = 1.0
_DISK_STALL_SECONDS = 1.0


class Driver:
    """Keeps a member running and reports its state. `RaftNode` adds the commands."""

    def __init__(
        self,
        config: RaftConfig,
        machine: StateMachine,
        *,
        clock: Callable[[], float],
        changed: Callable[[], None],
        answer: QueryHandler,
    ) -> None:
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
        self._machine = machine
        self._own = LocalEndpoint(config, self._on_superseded)
        self._superseded_by = ""
        self._credential_warnings: tuple[str, ...] = ()
        self._peers = Peers(self._own, self._receive, answer)
        self._changes = MemberChanges(self._leading_core, self._peers, clock, self._wake.set)
        self._catching_up = CatchUpTracker()
        self._delays = Delays(config.timing.heartbeat)
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Start the member. Raises RaftConfigurationError; disk errors are reported by ``state`` instead."""
        await self._peers.start()
        loops = (self._run(), self._applier.run(), self._changes.run())
        self._tasks = [asyncio.ensure_future(loop) for loop in loops]

    async def stop(self) -> None:
        """Stop the member. Peers treat this as a crash, so call ``yield_to`` first to avoid a period
        without a leader."""
        self._error = "stopped"
        await cancel_and_wait(self._tasks)
        await self._peers.stop()
        self._discard_core()
        with contextlib.suppress(StorageError):
            await self._storage.close()
        self._storage.end()

    # State

    def leadership(self) -> Leadership | None:
        """Return the leader lease, or None if there is none. Its deadline uses the ``boottime`` clock."""
        if self._core is None or self._failure is not None or self._blocked_reason:
            return None
        return self._core.leadership(self._clock())

    @property
    def leader(self) -> str | None:
        """Return the id of the last known leader, or None."""
        return None if self._core is None or self._stall_reason else self._core.leader

    @property
    def members(self) -> frozenset[str]:
        return self._own.standing.members

    @property
    def voters(self) -> frozenset[str]:
        return frozenset() if self._core is None else self._core.voters

    @property
    def _stall_reason(self) -> str:
        """Return an error message if a stalled disk write keeps this member from replying, or else ""."""
        stalls = self._clock() - self._writing_since if self._writing_since is not None else 0.0
        if stalls <= _DISK_STALL_SECONDS:
            return ""
        return f"the disk holding {self.config.file} hangs: a write has been pending for {stalls:.0f} s"

    @property
    def _blocked_reason(self) -> str:
        """Return why this member must not be the leader, or "" if it may."""
        return self._applier.blocked_reason or self._own.rival_cluster_error()

    @property
    def _problem(self) -> str:
        return self._error or self._stall_reason or self._blocked_reason

    def state(self) -> RaftState:
        core = self._core
        return RaftState(
            node_id=self.config.node_id,
            role=Role.FOLLOWER if core is None else core.role,
            term=0 if core is None else core.hard.term,
            leader=self.leader,
            members=tuple(sorted(self.members)),
            voters=tuple(sorted(self.voters)),
            cluster=self._storage.cluster,
            has_member_list=core is not None and core.log.member_history.at(core.commit_index) is not None,
            is_behind=self._catching_up.is_behind(self._clock()),
            is_learner=core is not None and core.is_learner,
            waits_for=tuple(sorted(core.inquiries.unanswered))
            if core is not None and core.is_learner
            else (),
            commit_index=0 if core is None else core.commit_index,
            applied_index=self._applier.at,
            last_index=0 if core is None else core.log.last_index,
            failed_commands=self._applier.failed,
            last_failures=tuple(self._applier.errors),
            takes_part=core is not None and not self._stall_reason,
            error=self._problem,
        )

    def peers(self) -> tuple[PeerState, ...]:
        matches = {} if self._core is None else self._core.match_indexes()
        return tuple(
            PeerState(
                member=name,
                address=str(peer.address),
                can_send=peer.connected,
                can_receive=self._peers.can_receive_from(name),
                error=peer.error,
                match_index=matches.get(name),
                version=standing.version,
                is_learner=standing.is_learner,
                answers=peer.answers,
                problem=standing.problem,
                has_leader=standing.has_leader if self._peers.can_receive_from(name) else peer.had_leader,
            )
            for name, peer in sorted(self._peers.members.items())
            for standing in (self._peers.announced_status(name) or AnnouncedStatus(),)
            if name in self.members
        )

    def has_secret_mismatch(self) -> bool:
        return self._peers.has_secret_mismatch

    def connection_problems(self) -> tuple[str, ...]:
        """Return warnings about mismatched member lists, refused connections and unusable TLS files."""
        others = self._peers.mismatched_member_lists.items()
        lists = (f"{member} has other RaftNodes: {', '.join(sorted(theirs))}" for member, theirs in others)
        return (*lists, *self._peers.refused, *self._credential_warnings)

    def _successors(self, core: Raft) -> list[str]:
        """Return the members that could take over leadership, the most up-to-date first."""
        up = core.answering(self._clock()) & core.voters
        able = [peer for peer in self.peers() if peer.member in up and peer.can_send and not peer.is_learner]
        return [peer.member for peer in sorted(able, key=lambda peer: -(peer.match_index or 0))]

    def _leading_core(self) -> Raft | None:
        return None if self.leadership() is None else self._core

    # Main loop

    async def _run(self) -> None:
        while True:
            try:
                await self._run_core()
            except StorageError as error:
                problem, repairable = str(error), error.repairable
            except ConsensusError as error:
                problem, repairable = (
                    f"{error}. This is a bug: keep {self.config.file} and report it",
                    False,
                )
            self._discard_core()
            if problem != self._error:
                _log.error("raft: this node cannot participate", node=self.config.node_id, error=problem)
            self._error = problem
            self._announce_problem()
            with contextlib.suppress(StorageError):
                await self._storage.close()
            if not repairable:
                return
            await asyncio.sleep(_RESTART_SECONDS)

    async def _run_core(self) -> None:
        """Load the state from disk, and run the core until the core or the disk fails."""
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
        self._core, self._error, self._catching_up = core, "", CatchUpTracker()
        while True:
            self._wake.clear()
            if self._failure is not None:
                raise self._failure
            if self._applier.is_ahead:
                raise self._storage.outdated(core.log.last_index, self._applier.at)
            await self._check_cluster()
            if self._applier.blocked_reason:
                self._avoid_leadership(core)
            self._size_lease(core)
            core.tick(self._clock())
            ready = core.ready()
            self._announce_status(core)
            self._record_progress(core)  # state() may be called during the disk write
            if ready or not self._storage.is_cluster_saved:
                await self._process_ready(ready)
            self._record_progress(core)
            self._report_changes()
            if ready:
                continue
            with contextlib.suppress(TimeoutError):
                await wait_for(self._wake.wait(), max(0.001, core.wake_at() - self._clock()))

    def _size_lease(self, core: Raft) -> None:
        """A busy host delays messages as distance does."""
        now = self._clock()
        if core.role is Role.LEADER:
            self._delays.note(now - core.wake_at(), now)
        core.set_round_trip(round_trips.allowance(1) + self._delays.worst(now))

    def _on_superseded(self, member: str) -> None:
        self._superseded_by = member
        self._wake.set()

    async def _check_cluster(self) -> None:
        """Raise StorageError if the cluster was superseded, or the store belongs to a different log."""
        if self._superseded_by:
            raise await self._storage.retire(self._superseded_by)
        log_id = self._machine.log_id if self._applier.has_begun else ""
        self._storage.cluster = self._storage.cluster or log_id
        if log_id and log_id != original_cluster_id(self._storage.cluster):
            raise self._storage.cluster_mismatch_error()

    def _announce_status(self, core: Raft) -> None:
        if self._storage.cluster or self._applier.has_begun or not core.log.last_index:
            standing = AnnouncedStatus(
                members=core.configured,
                stamp=core.members_stamp,
                cluster=self._storage.cluster,
                version=VERSION,
                is_learner=core.is_learner,
                has_leader=core.leader is not None,
                problem=self._problem,
            )
            self._peers.stand(standing)

    def _announce_problem(self) -> None:
        if self._own.is_ready.is_set():
            self._peers.stand(replace(self._own.standing, has_leader=False, problem=self._problem))

    def _avoid_leadership(self, core: Raft) -> None:
        """Transfer leadership if a successor is available, or postpone elections if not the leader."""
        if core.role is not Role.LEADER:
            core.postpone_election(self._clock())
            return
        if able := self._successors(core):
            core.transfer(able[0], self._clock())

    def _record_progress(self, core: Raft) -> None:
        if core.leader is not None:
            committed = core.commit_index if core.role is Role.LEADER else core.leader_commit
            self._catching_up.note(self._applier.at, committed, self._clock())

    def _report_changes(self) -> None:
        core = self._core
        state = (
            ()
            if core is None
            else (
                core.role,
                core.hard.term,
                core.leader,
                core.voters,
                self._own.standing,
                self.leadership() is not None,
                self._catching_up.is_behind(self._clock()),
            )
        )
        if state != self._reported:
            self._reported = state
            self._changed()

    async def _process_ready(self, ready: Ready) -> None:
        """Persist, send and apply, in the order required by ``services.leadership.consensus.core``."""
        if ready.persist or not self._storage.is_cluster_saved:
            self._writing_since = self._clock()
            try:
                await self._storage.write(ready.persist)
            finally:
                self._writing_since = None
        for envelope in ready.messages:
            self._peers.send(envelope.to, envelope.message)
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
        if self._stall_reason:
            if not self._own.standing.problem:
                self._announce_problem()
            return  # replies would only accumulate until the write finishes
        if not self._storage.cluster and isinstance(message, AppendEntries | InstallSnapshot):
            self._storage.cluster = (self._peers.announced_status(sender) or AnnouncedStatus()).cluster
        if isinstance(message, AppendEntries | AppendReply) and message.term == core.hard.term:
            self._delays.note_heartbeat(message.term, now)
        try:
            core.step(sender, message, now)
            self._announce_status(core)
        except ConsensusError as error:
            self._failure = error
        self._wake.set()
