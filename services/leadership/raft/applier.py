"""Applies committed entries to the state machine, one by one, in order, each once.

A command that is not valid, for which the state machine raises ValueError, is recorded and skipped: this is
the same on every member. A state machine that cannot work *here and now* (its store's disk is full, memory is
short, it has a defect) is different: the entry is tried again until it works. Until then the member reports
itself as *blocked*, and does not lead.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol, TypeVar

import structlog

from services.host.timeouts import wait_for
from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import Entry, Snapshot
from services.leadership.consensus.voters import is_list, split_snapshot_data
from services.leadership.raft.errors import (
    CommandFailedError,
    CommitUnconfirmedError,
    MachineUnavailableError,
    ProposalLostError,
)
from services.leadership.raft.wire import SNAPSHOT_BYTES_MAX

__all__ = ["Applier", "StateMachine"]

T = TypeVar("T")

_log = structlog.get_logger(__name__)
_ERRORS_KEPT = 10
_RETRY_SECONDS = 0.5
_CHECK_SECONDS = 1.0
_STUCK_SECONDS = 2.0
"""No command takes longer to apply on a member that works properly."""


class StateMachine(Protocol):
    """Deterministic: the same commands in the same order give the same state on every member.

    Each method may raise MachineUnavailableError before it has changed anything, for a problem that can be
    repaired. It is then called again.
    """

    log_id: str
    """Identifies the log that the state comes from. Empty before ``begin``, and until an entry has set it."""

    async def begin(self, *, is_new: bool) -> int:
        """The index up to which the state contains all entries. Later ones are applied, some of them perhaps
        again.

        ``is_new``: this member's log is empty, so the state is of another log and must be discarded.
        """

    async def apply(self, index: int, command: bytes) -> object:
        """The result is returned to the proposer. So is a ValueError, which is recorded and never retried.

        After any other error the same entry is applied again, until this returns: no entry is skipped on one
        member only.
        """

    async def check(self) -> None:
        """Raise an error if no entry could be applied now. Called when there has been none for a while."""

    async def snapshot(self) -> bytes:
        """The whole state."""

    async def restore(self, index: int, data: bytes) -> None:
        """Replace the state by this one, which is that after entry ``index``."""


@dataclass(frozen=True, slots=True)
class _Begin:
    is_new: bool
    is_learner: bool
    log_end: int


class Applier:
    """Calls the state machine. When the core is discarded and made anew from the disk, this object stays,
    because the state does."""

    def __init__(
        self, machine: StateMachine, *, snapshot_every: int, keep: int, wake: Callable[[], None]
    ) -> None:
        self.at = 0  # the index of the last entry in the state
        self.is_ahead = False  # whether the state has entries that the log lacks: the log is an older copy
        self.has_begun = False
        self.failed = 0
        self.errors: deque[str] = deque(maxlen=_ERRORS_KEPT)
        self._machine = machine
        self._snapshot_every, self._keep = snapshot_every, keep
        self._wake = wake
        self._core: Raft | None = None
        self._queue: deque[Entry | Snapshot | _Begin] = deque()
        self._blocked_by = ""
        self._working_since: float | None = None
        self._arrived = asyncio.Event()
        self._wants_snapshot = False
        self._waiting: dict[int, tuple[int, asyncio.Future[object]]] = {}

    @property
    def blocked_reason(self) -> str:
        """Why no entry can be applied now, or empty."""
        if self._blocked_by or self._working_since is None:
            return self._blocked_by
        for_seconds = asyncio.get_running_loop().time() - self._working_since
        if for_seconds < _STUCK_SECONDS:
            return ""
        return f"nothing could be applied for {for_seconds:.0f} s: does the store's disk or server hang?"

    def begin(self, core: Raft, *, is_new: bool) -> None:
        """Start with a new core: first its snapshot, then the entries that it commits."""
        self._core, self.has_begun = core, False
        self._queue.clear()
        self.put(_Begin(is_new, core.is_learner, core.log.last_index))
        if core.log.snapshot.index:
            self.put(core.log.snapshot)

    def end(self) -> None:
        """The core is discarded. The outcome of commands that still wait is unknown."""
        self._core = None
        waiting, self._waiting = self._waiting, {}
        for _, future in waiting.values():
            _fail(
                future,
                CommitUnconfirmedError("this member's raft stopped: the command may still be committed"),
            )

    def put(self, *due: Entry | Snapshot | _Begin) -> None:
        self._queue.extend(due)
        self._arrived.set()

    @property
    def backlog(self) -> int:
        return len(self._queue) + len(self._waiting)

    def wait_for(self, entry: Entry) -> asyncio.Future[object]:
        """The result of an entry that has just been proposed."""
        future: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        _, before = self._waiting.pop(entry.index, (0, None))
        if before is not None:
            _fail(before, CommitUnconfirmedError("another term began: the command may still be committed"))
        self._waiting[entry.index] = (entry.term, future)
        return future

    def forget(self, entry: Entry) -> None:
        """The proposer does not wait any longer."""
        term, _ = self._waiting.get(entry.index, (0, None))
        if term == entry.term:
            del self._waiting[entry.index]

    async def run(self) -> None:
        while True:
            try:
                await wait_for(self._arrived.wait(), _CHECK_SECONDS)
            except asyncio.TimeoutError:
                await self._until_it_works(self._machine.check, "check")
                continue
            self._arrived.clear()  # before the work: what arrives meanwhile belongs to the next round
            while self._queue:
                await self._do(self._queue.popleft())
            if self._wants_snapshot and self._core is not None:
                await self._compact(self._core)

    async def _do(self, due: Entry | Snapshot | _Begin) -> None:
        core = self._core
        match due:
            case _Begin():
                await self._begin(due, core)
            case Snapshot():
                if due.index > self.at:
                    await self._restore(due)
            case Entry():
                await self._apply(due)
        if core is not None and core is self._core:
            core.applied(self.at)
            await self._compact(core)
        self._wake()

    async def _begin(self, due: _Begin, core: Raft | None) -> None:
        self.at = await self._until_it_works(lambda: self._machine.begin(is_new=due.is_new), "begin")
        is_ahead = self.at > due.log_end
        if is_ahead and due.is_learner:  # it starts from the beginning; the state is of its former log
            self.at = await self._until_it_works(lambda: self._machine.begin(is_new=True), "begin")
        elif core is self._core:
            self.is_ahead = is_ahead
        self.has_begun = core is self._core

    async def _until_it_works(self, work: Callable[[], Awaitable[T]], what: str) -> T:
        """Repeat ``work`` until it succeeds. Until then no entry can be applied, and this member is
        blocked."""
        while True:
            try:
                done = await self._timed(work)
            except MachineUnavailableError as error:
                self._set_blocked_by(str(error))
            except Exception as error:
                self._set_blocked_by(f"{what}: {error!r}")
                _log.exception("the state machine fails", what=what)
            else:
                self._set_blocked_by("")
                return done
            await asyncio.sleep(_RETRY_SECONDS)

    async def _timed(self, work: Callable[[], Awaitable[T]]) -> T:
        self._working_since = asyncio.get_running_loop().time()
        try:
            return await work()
        finally:
            self._working_since = None

    def _set_blocked_by(self, why: str) -> None:
        if why != self._blocked_by:
            if why:
                _log.error("no entry can be applied", reason=why, after=self.at)
            else:
                _log.info("entries are applied again", after=self.at)
            self._blocked_by = why
            self._wake()

    async def _restore(self, snapshot: Snapshot) -> None:
        await self._until_it_works(
            lambda: self._machine.restore(snapshot.index, split_snapshot_data(snapshot.data)[1]),
            f"restoring the snapshot at {snapshot.index}",
        )
        self.at = snapshot.index
        self._restored(snapshot.index)

    async def _apply(self, entry: Entry) -> None:
        term, future = self._waiting.pop(entry.index, (entry.term, None))
        if future is not None and term != entry.term:
            _fail(future, ProposalLostError("another leader's entry has replaced this command: not done"))
            future = None
        if entry.index <= self.at:
            return
        result: object = None
        if entry.command is not None and not is_list(entry.command):
            try:
                result = await self._apply_patiently(entry.index, entry.command)
            except ValueError as error:
                self.failed += 1
                self.errors.append(f"entry {entry.index}: {error!r}")
                _log.exception("a committed command cannot be applied", index=entry.index)
                if future is not None:
                    _fail(
                        future, CommandFailedError(f"committed as entry {entry.index}, but failed: {error!r}")
                    )
                future = None
        self.at = entry.index
        if future is not None and not future.done():
            future.set_result(result)

    async def _apply_patiently(self, index: int, command: bytes) -> object:
        while True:
            try:
                result = await self._timed(lambda: self._machine.apply(index, command))
            except MachineUnavailableError as error:
                self._set_blocked_by(str(error))
            except ValueError:
                self._set_blocked_by("")
                raise
            except Exception as error:
                why = f"entry {index} cannot be applied here, and none after it: {error!r}"
                if self._blocked_by != why:
                    _log.exception("an entry cannot be applied here", index=index)
                self._set_blocked_by(why)
            else:
                self._set_blocked_by("")
                return result
            await asyncio.sleep(_RETRY_SECONDS)

    def _restored(self, index: int) -> None:
        for known in [known for known in self._waiting if known <= index]:
            _, future = self._waiting.pop(known)
            _fail(
                future, CommitUnconfirmedError("a snapshot has replaced its entry: the command may be in it")
            )

    def request_snapshot(self) -> None:
        """Take a snapshot as soon as the queue is empty."""
        self._wants_snapshot = True
        self._arrived.set()

    async def _compact(self, core: Raft) -> None:
        """Take a snapshot, between two entries, if one is due or requested."""
        if not self._wants_snapshot and self.at < core.log.snapshot.index + self._snapshot_every:
            return
        if self.at > core.commit_index:
            return  # the state was ahead at the start; the core will learn that its entries are committed
        self._wants_snapshot = False
        try:
            data = await self._machine.snapshot()
        except Exception as error:
            self.errors.append(f"snapshot at {self.at}: {error!r}")
            _log.exception("no snapshot of the state", index=self.at)
            return
        if len(data) > SNAPSHOT_BYTES_MAX:
            self.errors.append(f"a snapshot of {len(data)} bytes, at most {SNAPSHOT_BYTES_MAX} are allowed")
            return
        if core is self._core:
            core.compact(self.at, data, keep=self._keep)


def _fail(future: asyncio.Future[object], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)
