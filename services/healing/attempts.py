"""Background attempts at automatic operations: one at a time for each subject, with growing pauses."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from typing import Any

import structlog

from services.model.request_errors import NodeError
from services.store.errors import StoreError

__all__ = ["Attempts"]

_FORGET_SECONDS = 15.0
"""A subject that was not tried again this long after its pause starts with the shortest pause again."""
_log = structlog.get_logger(__name__)


class Attempts:
    """``spawn`` runs a task in the background."""

    def __init__(self, spawn: Callable[[Coroutine[Any, Any, None]], None]) -> None:
        self._spawn = spawn
        self._running: set[Hashable] = set()
        self._pauses: dict[Hashable, tuple[float, float]] = {}  # end and length

    def is_due(self, subject: Hashable) -> bool:
        return subject not in self._running and time.monotonic() >= self._pauses.get(subject, (0.0, 0.0))[0]

    def postpone(self, subject: Hashable, longest: float) -> None:
        now = time.monotonic()
        self._pauses = {name: one for name, one in self._pauses.items() if now < one[0] + _FORGET_SECONDS}
        length = min(2 * self._pauses.get(subject, (0.0, 0.5))[1], longest)
        self._pauses[subject] = now + length, length

    def succeeded(self, subject: Hashable) -> None:
        self._pauses.pop(subject, None)

    def start(self, subject: Hashable, work: Callable[[], Awaitable[None]]) -> None:
        """Does nothing unless it is due."""
        if self.is_due(subject):
            self._running.add(subject)
            self._spawn(self._run(subject, work))

    async def _run(self, subject: Hashable, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except (NodeError, StoreError) as error:  # the subject is reported again
            _log.warning("automatic operation postponed", subject=str(subject), reason=str(error))
        finally:
            self._running.discard(subject)
