"""An event that a signal handler can set."""

import queue
import threading
from contextlib import suppress
from typing import override


class SignalEvent(threading.Event):
    """An event for one waiting thread.

    A plain event deadlocks if its handler interrupts ``wait``, because both take the same lock.
    ``SimpleQueue.put`` is reentrant.
    """

    def __init__(self) -> None:
        super().__init__()
        self._is_set = False
        self._wakeups: queue.SimpleQueue[None] = queue.SimpleQueue()

    @override
    def is_set(self) -> bool:
        return self._is_set

    @override
    def set(self) -> None:
        self._is_set = True
        self._wakeups.put(None)

    @override
    def clear(self) -> None:
        for _ in range(self._wakeups.qsize()):
            self._wakeups.get()
        self._is_set = False

    @override
    def wait(self, timeout: float | None = None) -> bool:
        if not self._is_set:
            with suppress(queue.Empty):
                self._wakeups.get(timeout=None if timeout is None else max(timeout, 0))
        return self._is_set
