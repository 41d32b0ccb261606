"""Schedules automatic operations in the background, one at a time per subject, with exponential backoff."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from typing import Any

import structlog

from services.model.request_errors import NodeError
from services.store.errors import StoreError

_RESET_SECONDS = 15.0
"""The backoff is reset if a subject is not retried within this time after its pause has ended."""
_log = structlog.get_logger(__name__)


class Attempts:
    """Tracks the running attempt and the backoff of each subject. ``spawn`` starts a background task."""

    def __init__(self, spawn: Callable[[Coroutine[Any, Any, None]], None]) -> None:
        self._spawn = spawn
        self._running: set[Hashable] = set()
        self._pauses: dict[Hashable, tuple[float, float]] = {}  # (end time, duration)

    def is_due(self, subject: Hashable) -> bool:
        return subject not in self._running and time.monotonic() >= self._pauses.get(subject, (0.0, 0.0))[0]

    def is_retrying(self, subject: Hashable) -> bool:
        """Return whether the subject was postponed so recently that its backoff has not been reset."""
        return subject in self._pauses and time.monotonic() < self._pauses[subject][0] + _RESET_SECONDS

    def postpone(self, subject: Hashable, longest: float, first: float = 1.0) -> None:
        now = time.monotonic()
        self._pauses = {key: pause for key, pause in self._pauses.items() if now < pause[0] + _RESET_SECONDS}
        length = min(2 * self._pauses.get(subject, (0.0, first / 2))[1], longest)
        self._pauses[subject] = now + length, length

    def succeeded(self, subject: Hashable) -> None:
        self._pauses.pop(subject, None)

    def start(self, subject: Hashable, work: Callable[[], Awaitable[None]]) -> None:
        """Start ``work`` in the background, unless the subject has a running attempt or is backing off."""
        if self.is_due(subject):
            self._running.add(subject)
            self._spawn(self._run(subject, work))

    async def _run(self, subject: Hashable, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except (NodeError, StoreError) as error:  # the subject will be reported again, which retries it
            _log.warning("automatic operation postponed", subject=str(subject), reason=str(error))
        finally:
            self._running.discard(subject)
