"""The state machine of a raft member: applies the commands of the log to this node's own store.

* Exactly once: see ``applied_index``.
* A change that the store refuses (a cluster that is being recovered, an older term) is refused on every
  member, and counts as applied. The caller gets the error as from a local store.
* So is a call with invalid arguments, for which the store raises ValueError: it depends on nothing but the
  command and the replicated tables.
* An error of this member only (a full disk, a server that hangs, lack of memory, a defect) stops it at the
  command, which is never skipped. So does a command that this version does not know: a member that is older
  than the leader applies nothing until it is upgraded.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, TypeVar

import structlog
from sqlalchemy import Connection, update

from services.leadership.raft.errors import CommitUnconfirmedError, MachineUnavailableError
from services.leadership.replicated_store.agreed_changes import OPERATIONS, PARTS
from services.leadership.replicated_store.applied_index import (
    AlreadyAppliedError,
    ApplyingDatabase,
    log_position,
)
from services.leadership.replicated_store.commands import UnknownCommandError, decode, encode
from services.leadership.replicated_store.raft_state import RaftStateStore, RecordedLeader
from services.leadership.replicated_store.snapshot import dump, pack, replace_all, unpack
from services.store.database import Database
from services.store.errors import StoreError, StoreRefusedError
from services.store.schema import RAFT_STATE

__all__ = ["CommandResult", "StoreMachine"]

T = TypeVar("T")

_log = structlog.get_logger(__name__)
_WHOLE_SECONDS = 60.0  # for all of the state at once


@dataclass(frozen=True, slots=True)
class CommandResult:
    """What the store's method returned, or raised."""

    value: Any = None
    error: Exception | None = None

    def result(self) -> Any:
        if self.error is not None:
            raise self.error
        return self.value


class StoreMachine:
    """``changed`` is called with the part of the store that a command changed; after a snapshot with each."""

    def __init__(
        self, database: Database, member: str, *, changed: Callable[[str], None] = lambda part: None
    ) -> None:
        self.leader = RecordedLeader()
        """As of the last applied command."""
        self.log_id = ""
        self._database = database
        self._member = member
        self._changed = changed
        self._applying = ApplyingDatabase(database, member)
        self._raft_state = RaftStateStore(database)
        self._parts = {name: store(self._applying) for name, (store, _) in PARTS.items()}

    # what a leader proposes first

    async def first_command(self) -> bytes | None:
        """The command with which a log begins; None if it has begun. Raises StoreError."""
        if await self._raft_state.log_id():
            return None
        state = await self._raft_state.initial_state()
        return encode(OPERATIONS["founding.found"], secrets.token_hex(16), state)

    def term_command(self, term: int, uri: str) -> bytes:
        """The command with which a leader begins its term."""
        return encode(OPERATIONS["founding.lead"], self._member, term, uri)

    # the interface for raft

    async def begin(self, *, is_new: bool) -> int:
        def work(connection: Connection) -> int:
            applied, _ = log_position(connection, self._database.path, self._member)
            if not is_new:
                return applied
            connection.execute(update(RAFT_STATE).values(applied_index=0, log_id=""))
            return 0

        applied = await self._locally(lambda: self._database.write(work))
        await self._locally(self._read_leader)
        return applied

    async def apply(self, index: int, command: bytes) -> CommandResult:
        try:
            operation, bound = decode(command)
        except UnknownCommandError as error:
            raise MachineUnavailableError(
                f"entry {index} was written by another version of orchestray, upgrade this node: {error}"
            ) from error
        self._applying.begin(index)
        method = getattr(self._parts[operation.part], operation.method)
        outcome = await self._outcome(method, bound.args, bound.kwargs)
        if not self._applying.is_written:
            await self._advance()
        if operation.part == "raft":
            await self._locally(self._read_leader)
        if outcome.error is None:
            self._changed(operation.part)
        return outcome

    async def _outcome(self, method: Any, arguments: Any, named: Any) -> CommandResult:
        try:
            return CommandResult(await method(*arguments, **named))
        except AlreadyAppliedError:
            self._applying.is_written = True
            return CommandResult(error=CommitUnconfirmedError("it was applied; its result was lost"))
        except StoreRefusedError as error:
            return CommandResult(error=error)
        except StoreError as error:
            raise MachineUnavailableError(str(error)) from error
        except ValueError as error:  # invalid arguments: the same on every member
            return CommandResult(error=error)

    async def _advance(self) -> None:
        """Count a command without effect as applied."""
        try:
            await self._applying.write(lambda connection: None)
        except AlreadyAppliedError:
            return
        except StoreError as error:
            raise MachineUnavailableError(str(error)) from error

    async def check(self) -> None:
        same = update(RAFT_STATE).values(applied_index=RAFT_STATE.c.applied_index)
        await self._locally(lambda: self._database.write(lambda connection: connection.execute(same)))

    async def snapshot(self) -> bytes:
        def work(connection: Connection) -> dict[str, Any]:
            applied, log_id = log_position(connection, self._database.path, self._member)
            return {**dump(connection), "log_id": log_id, "applied_index": applied}

        dumped = await self._locally(lambda: self._database.read(work, limit_seconds=_WHOLE_SECONDS))
        return await asyncio.to_thread(pack, dumped)

    async def restore(self, index: int, data: bytes) -> None:
        dumped = await asyncio.to_thread(unpack, data)

        def work(connection: Connection) -> None:
            log_position(connection, self._database.path, self._member)
            replace_all(connection, dumped)
            connection.execute(update(RAFT_STATE).values(applied_index=index, log_id=dumped["log_id"]))

        await self._locally(lambda: self._database.write(work, limit_seconds=_WHOLE_SECONDS))
        _log.info("installed the state of another member", index=index)
        await self._locally(self._read_leader)
        for part in PARTS:
            self._changed(part)

    async def _read_leader(self) -> None:
        self.leader, self.log_id = await self._raft_state.leader(), await self._raft_state.log_id()

    @staticmethod
    async def _locally(work: Callable[[], Awaitable[T]]) -> T:
        try:
            return await work()
        except StoreError as error:
            raise MachineUnavailableError(str(error)) from error
