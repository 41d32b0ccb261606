"""Writes instances to the store in the background, so that polls never wait for the store.

The queue is bounded, and holds only the latest state of each server. If a write fails, the entries stay
queued and are retried while polling continues.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence

import structlog

from services.host.timeouts import wait_for
from services.model.keys import InstanceKey
from services.store.instances import KnownInstance

_log = structlog.get_logger(__name__)


class WriteBehind:
    """Queues instances and passes them to ``save`` in batches from a background task.

    ``put`` and ``discard`` never block. ``healthy`` says whether the last write succeeded, and ``last_error``
    holds its error. ``dropped`` counts the servers that were evicted from a full queue.
    """

    def __init__(
        self,
        save: Callable[[Sequence[KnownInstance]], Awaitable[None]],
        *,
        limit: int = 20_000,
        batch: int = 500,
        pause_seconds: float = 0.2,
        retry_seconds: float = 1.0,
    ) -> None:
        assert limit > 0 and batch > 0
        self.last_error = ""
        self.dropped = 0
        self.on_write: Callable[[int, float, float], None] | None = None
        """Called after each written batch with its size, its longest wait and its duration, in seconds."""
        self._save = save
        self._limit = limit
        self._batch = batch
        self._pause_seconds = pause_seconds
        self._retry_seconds = retry_seconds
        self._waiting: dict[InstanceKey, KnownInstance] = {}  # longest waiting first
        self._in_flight: dict[InstanceKey, KnownInstance] = {}
        self._waits_since = 0.0
        self._has_work = asyncio.Event()
        self._closing = asyncio.Event()
        self._writing = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None

    @property
    def healthy(self) -> bool:
        return not self.last_error

    @property
    def pending(self) -> int:
        """Return the number of servers that have not been written yet."""
        return len(self._waiting.keys() | self._in_flight.keys())

    def put(self, known: KnownInstance) -> None:
        """Queue an instance for writing, replacing any queued state of the same server."""
        if known.key not in self._waiting and len(self._waiting) >= self._limit:
            del self._waiting[next(iter(self._waiting))]
            self.dropped += 1
        if not self._waiting:
            self._waits_since = time.monotonic()
        self._waiting[known.key] = known
        self._has_work.set()

    def discard(self, key: InstanceKey) -> None:
        """Drop a server's queued state. Call this before deleting it from the store, or it may reappear."""
        self._waiting.pop(key, None)
        self._in_flight.pop(key, None)

    def start(self) -> None:
        assert self._task is None, "started twice"
        self._task = asyncio.create_task(self._run(), name="write-behind")

    async def close(self, limit_seconds: float = 5.0) -> None:
        """Flush as much of the queue as the time limit allows, then stop the background task."""
        self._closing.set()
        self._has_work.set()
        if self._task is not None:
            await asyncio.wait({self._task}, timeout=limit_seconds)
            self._task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._task
            self._task = None

    async def flush(self) -> None:
        """Write the queued states now. After a failure they stay queued."""
        for _ in range(len(self._waiting) // self._batch + 1):
            if not await self._flush():
                return

    async def _run(self) -> None:
        while True:
            await self._has_work.wait()
            self._has_work.clear()
            await self._sleep(self._pause_seconds)  # let the rest of the polling round arrive
            while self._waiting:
                if await self._flush():
                    await self._sleep(self._pause_seconds)  # give recoveries priority on the store
                elif self._closing.is_set():
                    break
                else:
                    await self._sleep(self._retry_seconds)
            if self._closing.is_set():
                return

    async def _sleep(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            await wait_for(self._closing.wait(), seconds)

    async def _flush(self) -> bool:
        """Write one batch. Returns False if the write failed and the batch was queued again."""
        async with self._writing:
            return not self._waiting or await self._write_batch()

    async def _write_batch(self) -> bool:
        for key in list(self._waiting)[: self._batch]:
            self._in_flight[key] = self._waiting.pop(key)
        began, since = time.monotonic(), self._waits_since  # a put() during the write resets _waits_since
        try:
            await self._save(tuple(self._in_flight.values()))
        except Exception as error:
            self._set_last_error(f"{type(error).__name__}: {error}")
            # Requeue the batch. Newer states take precedence, and discarded servers are in neither dict.
            self._waiting = {**self._in_flight, **self._waiting}
            self._waits_since = since
            while len(self._waiting) > self._limit:
                del self._waiting[next(iter(self._waiting))]
                self.dropped += 1
            return False
        else:
            self._set_last_error("")
            if self.on_write is not None and self._in_flight:
                self.on_write(len(self._in_flight), began - since, time.monotonic() - began)
            return True
        finally:
            self._in_flight = {}

    def _set_last_error(self, error: str) -> None:
        if error and not self.last_error:
            _log.warning("cannot write instances to the store", error=error)
        if self.last_error and not error:
            _log.info("resumed writing instances to the store")
        self.last_error = error
