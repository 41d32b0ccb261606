"""Remembers how late timers, heartbeats and replies have been, so that timeouts can outlast such delays."""

from __future__ import annotations

_NOTICED_SECONDS = 0.15
"""The lease covers shorter delays, which an idle host has too."""
_OUTAGE_SECONDS = 10.0
"""A longer one was a pause or a partition, which no lease could outlast."""
_MEMORY_SECONDS = 30.0


class Delays:
    """``heartbeat`` is the interval at which a leader sends, and so at which its followers reply."""

    def __init__(self, heartbeat: float = 0.0) -> None:
        self._heartbeat = heartbeat
        self._recent: list[tuple[float, float]] = []
        self._heard = (0, 0.0)

    def note(self, seconds: float, now: float) -> None:
        if _NOTICED_SECONDS <= seconds <= _OUTAGE_SECONDS:
            self._recent = [*(entry for entry in self._recent if entry[0] > seconds), (seconds, now)]

    def note_heartbeat(self, term: int, now: float) -> None:
        """Note one that was received or answered. The silence between two leaders is no delay."""
        (last_term, last_at), self._heard = self._heard, (term, now)
        if term == last_term:
            self.note(now - last_at - self._heartbeat, now)

    def worst(self, now: float) -> float:
        self._recent = [entry for entry in self._recent if now - entry[1] < _MEMORY_SECONDS]
        return self._recent[0][0] if self._recent else 0.0
