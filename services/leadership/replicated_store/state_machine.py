"""The raft state machine, which applies log commands to this node's store.

* Each command is applied exactly once (see ``applied_index``).
* A command that the store rejects (a recovery is already running, or the term is stale) is rejected on every
  member and counts as applied. The caller gets the same error as from a local store.
* The same applies to a ValueError for invalid arguments, which depends only on the command and the
  replicated tables.
* A local error (a full disk, a hung backend, lack of memory, a bug) halts this member at the command, which
  is never skipped. So does an unknown command: a member older than the leader halts until it is upgraded.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import structlog
from sqlalchemy import Connection, update

from services.leadership.raft.errors import CommitUnconfirmedError, StateMachineUnavailableError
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

_log = structlog.get_logger(__name__)
_SNAPSHOT_SECONDS = 60.0  # timeout for dumping or restoring the full state


@dataclass(frozen=True, slots=True)
class CommandResult:
    value: Any = None
    error: Exception | None = None

    def result(self) -> Any:
        if self.error is not None:
            raise self.error
        return self.value


class StoreStateMachine:
    """Applies commands, and calls ``changed`` for each modified store part (every part after a snapshot)."""

    def __init__(
        self, database: Database, member: str, *, changed: Callable[[str], None] = lambda part: None
    ) -> None:
        self.leader = RecordedLeader()
        """The leader as of the last applied command."""
        self.log_id = ""
        self._database = database
        self._member = member
        self._changed = changed
        self._applying = ApplyingDatabase(database, member)
        self._raft_state = RaftStateStore(database)
        self._parts = {name: store(self._applying) for name, (store, _) in PARTS.items()}

    # the first commands of a new leader

    async def has_data(self) -> bool:
        """Raises StoreError."""
        return await self._raft_state.has_data()

    async def first_commands(self) -> list[bytes]:
        """Return the commands that initialize the log, unless that is done. Raises StoreError."""
        if await self._raft_state.log_id():
            return []
        *parts, last = await self._raft_state.initial_state()
        flag = {"has_parts": True} if parts else {}
        return [
            *(encode(OPERATIONS["raft.add_part"], number, part) for number, part in enumerate(parts)),
            encode(OPERATIONS["founding.found"], secrets.token_hex(16), last, **flag),
        ]

    def term_command(self, term: int, uri: str) -> bytes:
        return encode(OPERATIONS["founding.lead"], self._member, term, uri)

    # the interface for raft

    async def begin(self, *, is_new: bool) -> int:
        def work(connection: Connection) -> int:
            applied, _ = log_position(connection, self._database.path, self._member)
            if not is_new:
                return applied
            connection.execute(update(RAFT_STATE).values(applied_index=0, log_id=""))
            return 0

        applied = await _call_store(self._database.write(work))
        await _call_store(self._read_leader())
        return applied

    async def apply(self, index: int, command: bytes) -> CommandResult:
        try:
            operation, bound = decode(command)
        except UnknownCommandError as error:
            raise StateMachineUnavailableError(
                f"entry {index} was written by another version of orchestray, upgrade this node: {error}"
            ) from error
        self._applying.begin(index)
        method = getattr(self._parts[operation.part], operation.method)
        outcome = await self._call_method(method, bound.args, bound.kwargs)
        if not self._applying.is_written:
            await self._mark_applied()
        if operation.part == "raft":
            await _call_store(self._read_leader())
        if outcome.error is None:
            self._changed(operation.part)
        return outcome

    async def _call_method(self, method: Any, arguments: Any, named: Any) -> CommandResult:
        try:
            return CommandResult(await method(*arguments, **named))
        except AlreadyAppliedError:
            self._applying.is_written = True
            return CommandResult(error=CommitUnconfirmedError("change applied, but its result was lost"))
        except StoreRefusedError as error:
            return CommandResult(error=error)
        except StoreError as error:
            raise StateMachineUnavailableError(str(error)) from error
        except ValueError as error:  # invalid arguments fail identically on every member
            return CommandResult(error=error)

    async def _mark_applied(self) -> None:
        """Advance the applied index for a command that wrote nothing."""
        with contextlib.suppress(AlreadyAppliedError):
            await _call_store(self._applying.write(lambda connection: None))

    async def check(self) -> None:
        same = update(RAFT_STATE).values(applied_index=RAFT_STATE.c.applied_index)
        await _call_store(self._database.write(lambda connection: connection.execute(same)))

    async def snapshot(self) -> bytes:
        def work(connection: Connection) -> dict[str, Any]:
            applied, log_id = log_position(connection, self._database.path, self._member)
            return {**dump(connection), "log_id": log_id, "applied_index": applied}

        dumped = await _call_store(self._database.read(work, limit_seconds=_SNAPSHOT_SECONDS))
        return await asyncio.to_thread(pack, dumped)

    async def restore(self, index: int, data: bytes) -> None:
        dumped = await asyncio.to_thread(unpack, data)

        def work(connection: Connection) -> None:
            log_position(connection, self._database.path, self._member)
            replace_all(connection, dumped)
            connection.execute(update(RAFT_STATE).values(applied_index=index, log_id=dumped["log_id"]))

        await _call_store(self._database.write(work, limit_seconds=_SNAPSHOT_SECONDS))
        _log.info("installed a snapshot from another member", index=index)
        await _call_store(self._read_leader())
        for part in PARTS:
            self._changed(part)

    async def _read_leader(self) -> None:
        self.leader, self.log_id = await self._raft_state.leader(), await self._raft_state.log_id()


async def _call_store[T](call: Awaitable[T]) -> T:
    try:
        return await call
    except StoreError as error:
        raise StateMachineUnavailableError(str(error)) from error
