"""Group commit: writes that arrive while another write is running share one transaction.

Writes are serialized and each commit waits for the disk. Without grouping, the lease would be renewed too
late when many clusters are recovered at once. A single write runs as an ordinary transaction.

If one write raises, the group is rolled back and each write is retried alone, so failures stay isolated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, cast

from sqlalchemy import Connection

from services.store.database import DeadlineExceededError, Limit
from services.store.errors import StoreRefusedError

Transact = Callable[[Callable[[Connection], Any], Limit], Awaitable[Any]]
"""A callable that runs a function in one transaction, and checks the time limit before the commit."""

_MAX_GROUP_SIZE = 64  # limits how long a write waits for the rest of its group


@dataclass(slots=True, eq=False)
class _Write:
    work: Callable[[Connection], Any]
    limit: Limit
    result: Any = None
    error: BaseException | None = None
    is_done: bool = False

    def finish(self, result: Any = None, error: BaseException | None = None) -> None:
        self.result, self.error, self.is_done = result, error, True


class _GroupLimit(Limit):
    """The earliest time limit in a group. When it expires, each write runs alone and the late one fails."""

    def __init__(self, limits: Sequence[Limit]) -> None:
        super().__init__(max(limit.deadline for limit in limits))
        self._limits = limits

    @property
    def left_seconds(self) -> float:
        return min(limit.left_seconds for limit in self._limits)


class GroupedWrites:
    """A write queue for use in a single event loop. Writes take effect in order of arrival."""

    def __init__(self, transact: Transact) -> None:
        self._transact = transact
        self._lock = asyncio.Lock()
        self._waiting: list[_Write] = []

    async def run[T](self, work: Callable[[Connection], T], limit: Limit) -> T:
        """Queue a write and return its result. Raises its errors, or DeadlineExceededError on timeout."""
        write = _Write(work, limit)
        self._waiting.append(write)
        async with self._lock:  # the lock holder runs the queued writes, starting with its own
            if not write.is_done:
                group, self._waiting = self._waiting[:_MAX_GROUP_SIZE], self._waiting[_MAX_GROUP_SIZE:]
                await self._write(group)
        if write.error is not None:
            raise write.error
        return cast(T, write.result)

    async def _write(self, group: Sequence[_Write]) -> None:
        try:
            if len(group) > 1 and await self._try_group_commit(group):
                return
            for write in group:
                await self._write_single(write)
        finally:
            for write in group:
                if not write.is_done:  # this task was cancelled
                    write.finish(error=DeadlineExceededError())

    async def _write_single(self, write: _Write) -> None:
        try:
            write.limit.check()
            write.finish(await self._transact(write.work, write.limit))
        except Exception as error:
            write.finish(error=error)

    async def _try_group_commit(self, group: Sequence[_Write]) -> bool:
        """Run the writes in one transaction. Returns False if it was rolled back because a write failed."""
        limit, is_committing = _GroupLimit([write.limit for write in group]), False

        def run_all(connection: Connection) -> list[Any]:
            nonlocal is_committing
            results = []
            for write in group:
                limit.check()
                results.append(write.work(connection))
            limit.check()
            is_committing = True
            return results

        try:
            results = await self._transact(run_all, limit)
        except Exception as error:
            if not is_committing or isinstance(error, StoreRefusedError):  # a deferred statement was refused
                return False
            for write in group:
                write.finish(error=error)
        else:
            for write, result in zip(group, results, strict=True):
                write.finish(result)
        return True
