"""Keeps references to background tasks, and cancels them reliably."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable
from typing import Any

_CANCEL_AGAIN_SECONDS = 0.1


class TaskSet(set[asyncio.Task[Any]]):
    """Holds references to running tasks, which the event loop does not protect from garbage collection."""

    def start[T](self, work: Awaitable[T]) -> asyncio.Task[T]:
        """Run ``work`` as a task, and remove the task from the set when it finishes."""
        task = asyncio.ensure_future(work)
        self.add(task)
        task.add_done_callback(self.discard)
        return task

    def cancel(self) -> None:
        for task in self:
            task.cancel()


async def cancel_and_wait(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancel the tasks repeatedly until they finish, because library code may swallow a cancellation."""
    running = set(tasks)
    while running:
        for task in running:
            task.cancel()
        ended, running = await asyncio.wait(running, timeout=_CANCEL_AGAIN_SECONDS)
        await asyncio.gather(*ended, return_exceptions=True)
