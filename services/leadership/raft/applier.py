"""Applies committed entries to the state machine in order, exactly once each.

An invalid command, for which the state machine raises ValueError, fails on every member, so it is recorded
and skipped. A *local* failure (a full disk, low memory or a bug) is retried until the entry is applied. In
the meantime the member reports itself as *blocked*, and cannot be the leader.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol

import structlog

from services.host.timeouts import wait_for
from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import Entry, Snapshot
from services.leadership.consensus.voters import is_membership_command, split_snapshot_data
from services.leadership.raft.errors import (
    CommandFailedError,
    CommitUnconfirmedError,
    ProposalLostError,
    StateMachineUnavailableError,
)
from services.leadership.raft.wire import SNAPSHOT_BYTES_MAX

_log = structlog.get_logger(__name__)
_ERRORS_KEPT = 10
_RETRY_SECONDS = 0.5
_CHECK_SECONDS = 1.0
_STUCK_SECONDS = 2.0
"""A healthy member applies any command within this time."""


class StateMachine(Protocol):
    """A deterministic state machine: the same sequence of commands gives the same state on every member.

    On a recoverable problem, any method may raise StateMachineUnavailableError, provided that it has not
    changed anything yet. The call is then retried.
    """

    log_id: str
    """The id of the log that produced the state. It is empty before ``begin``, and until an entry sets it."""

    async def begin(self, *, is_new: bool) -> int:
        """Return the index up to which all entries are applied. Some later entries may be applied twice.

        If ``is_new`` is true, the log is empty, so any existing state is from another log: discard it.
        """

    async def apply(self, index: int, command: bytes) -> object:
        """Apply a command, and return its result for the proposer.

        A ValueError is recorded, reported to the proposer and never retried. After any other error the entry
        is retried until it succeeds, so that no entry is skipped on just one member.
        """

    async def check(self) -> None:
        """Raise an error if entries cannot currently be applied. This is called periodically while idle."""

    async def snapshot(self) -> bytes:
        """Serialize the entire state."""

    async def restore(self, index: int, data: bytes) -> None:
        """Replace the state with a snapshot that was taken after entry ``index``."""


@dataclass(frozen=True, slots=True)
class _StartRequest:
    is_new: bool
    is_learner: bool
    log_end: int


class Applier:
    """Feeds committed entries to the state machine. Like the state, it survives restarts of the core."""

    def __init__(
        self, machine: StateMachine, *, snapshot_every: int, keep: int, wake: Callable[[], None]
    ) -> None:
        self.at = 0  # the index of the last applied entry
        self.is_ahead = False  # the state has entries that the log lacks, so the log is an older copy
        self.has_begun = False
        self.failed = 0
        self.errors: deque[str] = deque(maxlen=_ERRORS_KEPT)
        self._machine = machine
        self._snapshot_every, self._keep = snapshot_every, keep
        self._wake = wake
        self._core: Raft | None = None
        self._queue: deque[Entry | Snapshot | _StartRequest] = deque()
        self._blocked_by = ""
        self._working_since: float | None = None
        self._arrived = asyncio.Event()
        self._wants_snapshot = False
        self._waiting: dict[int, tuple[int, asyncio.Future[object]]] = {}

    @property
    def blocked_reason(self) -> str:
        """Return why entries cannot currently be applied, or "" if they can."""
        if self._blocked_by or self._working_since is None:
            return self._blocked_by
        for_seconds = asyncio.get_running_loop().time() - self._working_since
        if for_seconds < _STUCK_SECONDS:
            return ""
        return f"applying entries has stalled for {for_seconds:.0f} s: check the store's disk or server"

    def begin(self, core: Raft, *, is_new: bool) -> None:
        """Attach a new core, and queue its snapshot ahead of the entries that it will commit."""
        self._core, self.has_begun = core, False
        self._queue.clear()
        self.put(_StartRequest(is_new, core.is_learner, core.log.last_index))
        if core.log.snapshot.index:
            self.put(core.log.snapshot)

    def end(self) -> None:
        """Detach the core, and fail all pending proposals, whose outcome is unknown."""
        self._core = None
        waiting, self._waiting = self._waiting, {}
        for _, future in waiting.values():
            _fail(
                future,
                CommitUnconfirmedError("raft stopped on this node: the command may still be committed"),
            )

    def put(self, *items: Entry | Snapshot | _StartRequest) -> None:
        self._queue.extend(items)
        self._arrived.set()

    @property
    def backlog(self) -> int:
        return len(self._queue) + len(self._waiting)

    def wait_for(self, entry: Entry) -> asyncio.Future[object]:
        """Return a future for the result of a newly proposed entry."""
        future: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        _, before = self._waiting.pop(entry.index, (0, None))
        if before is not None:
            _fail(before, CommitUnconfirmedError("a new term started: the command may still be committed"))
        self._waiting[entry.index] = (entry.term, future)
        return future

    def forget(self, entry: Entry) -> None:
        """Stop tracking the result of an entry whose proposer has stopped waiting."""
        term, _ = self._waiting.get(entry.index, (0, None))
        if term == entry.term:
            del self._waiting[entry.index]

    async def run(self) -> None:
        while True:
            try:
                await wait_for(self._arrived.wait(), _CHECK_SECONDS)
            except TimeoutError:
                await self._retry_until_success(self._machine.check, "check")
                continue
            self._arrived.clear()  # clear first, so that new arrivals trigger another round
            while self._queue:
                await self._process(self._queue.popleft())
            if self._wants_snapshot and self._core is not None:
                await self._compact(self._core)

    async def _process(self, item: Entry | Snapshot | _StartRequest) -> None:
        core = self._core
        match item:
            case _StartRequest():
                await self._begin(item, core)
            case Snapshot():
                if item.index > self.at:
                    await self._restore(item)
            case Entry():
                await self._apply(item)
        if core is not None and core is self._core:
            core.applied(self.at)
            await self._compact(core)
        self._wake()

    async def _begin(self, item: _StartRequest, core: Raft | None) -> None:
        self.at = await self._retry_until_success(lambda: self._machine.begin(is_new=item.is_new), "begin")
        is_ahead = self.at > item.log_end
        if is_ahead and item.is_learner:  # the state comes from a former log, so start from scratch
            self.at = await self._retry_until_success(lambda: self._machine.begin(is_new=True), "begin")
        elif core is self._core:
            self.is_ahead = is_ahead
        self.has_begun = core is self._core

    async def _retry_until_success[T](self, work: Callable[[], Awaitable[T]], what: str) -> T:
        """Retry ``work`` until it succeeds. The member is blocked and applies no entries in the meantime."""
        while True:
            try:
                result = await self._run_timed(work)
            except StateMachineUnavailableError as error:
                self._set_blocked_by(str(error))
            except Exception as error:
                self._set_blocked_by(f"{what}: {error!r}")
                _log.exception("the state machine failed", what=what)
            else:
                self._set_blocked_by("")
                return result
            await asyncio.sleep(_RETRY_SECONDS)

    async def _run_timed[T](self, work: Callable[[], Awaitable[T]]) -> T:
        self._working_since = asyncio.get_running_loop().time()
        try:
            return await work()
        finally:
            self._working_since = None

    def _set_blocked_by(self, why: str) -> None:
        if why != self._blocked_by:
            if why:
                _log.error("cannot apply raft entries", reason=why, after=self.at)
            else:
                _log.info("resumed applying raft entries", after=self.at)
            self._blocked_by = why
            self._wake()

    async def _restore(self, snapshot: Snapshot) -> None:
        await self._retry_until_success(
            lambda: self._machine.restore(snapshot.index, split_snapshot_data(snapshot.data)[1]),
            f"restoring the snapshot at {snapshot.index}",
        )
        self.at = snapshot.index
        self._fail_proposals_up_to(snapshot.index)

    async def _apply(self, entry: Entry) -> None:
        term, future = self._waiting.pop(entry.index, (entry.term, None))
        if future is not None and term != entry.term:
            _fail(future, ProposalLostError("the command was not applied: another leader overwrote it"))
            future = None
        if entry.index <= self.at:
            return
        result: object = None
        if entry.command is not None and not is_membership_command(entry.command):
            try:
                result = await self._apply_with_retries(entry.index, entry.command)
            except ValueError as error:
                self.failed += 1
                self.errors.append(f"entry {entry.index}: {error!r}")
                _log.exception("a committed command cannot be applied", index=entry.index)
                if future is not None:
                    _fail(
                        future, CommandFailedError(f"entry {entry.index} was committed but failed: {error!r}")
                    )
                future = None
        self.at = entry.index
        if future is not None and not future.done():
            future.set_result(result)

    async def _apply_with_retries(self, index: int, command: bytes) -> object:
        while True:
            try:
                result = await self._run_timed(lambda: self._machine.apply(index, command))
            except StateMachineUnavailableError as error:
                self._set_blocked_by(str(error))
            except ValueError:
                self._set_blocked_by("")
                raise
            except Exception as error:
                why = f"entry {index} cannot be applied on this node, and blocks all later entries: {error!r}"
                if self._blocked_by != why:
                    _log.exception("cannot apply a raft entry on this node", index=index)
                self._set_blocked_by(why)
            else:
                self._set_blocked_by("")
                return result
            await asyncio.sleep(_RETRY_SECONDS)

    def _fail_proposals_up_to(self, index: int) -> None:
        for pending in [pending for pending in self._waiting if pending <= index]:
            _, future = self._waiting.pop(pending)
            _fail(future, CommitUnconfirmedError("the command's outcome is unknown after a snapshot restore"))

    def request_snapshot(self) -> None:
        """Take a snapshot as soon as the queue is empty."""
        self._wants_snapshot = True
        self._arrived.set()

    async def _compact(self, core: Raft) -> None:
        """Take a snapshot if one is due or was requested. This runs between entries."""
        if not self._wants_snapshot and self.at < core.log.snapshot.index + self._snapshot_every:
            return
        if self.at > core.commit_index:
            return  # the state was ahead at startup; wait until the core learns that it is committed
        self._wants_snapshot = False
        try:
            data = await self._machine.snapshot()
        except Exception as error:
            self.errors.append(f"snapshot at {self.at}: {error!r}")
            _log.exception("cannot take a snapshot of the state", index=self.at)
            return
        if len(data) > SNAPSHOT_BYTES_MAX:
            self.errors.append(f"the snapshot has {len(data)} bytes, above the limit of {SNAPSHOT_BYTES_MAX}")
            return
        if core is self._core:
            core.compact(self.at, data, keep=self._keep)


def _fail(future: asyncio.Future[object], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)
