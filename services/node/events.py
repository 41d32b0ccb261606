"""Keeps the numbered events of a node for ``GET /api/events``."""

from __future__ import annotations

import asyncio
from collections import deque
from dataclasses import dataclass

from services.host.timeouts import wait_for
from services.model.keys import NO_KEY, InstanceKey

_EVENTS_KEPT = 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """An entry in the event log. Within one process, ``seq`` increases by one for each event."""

    seq: int
    at: str  # UTC, 2026-11-22T20:46:24Z
    kind: str  # discovered, forgotten, analysis, detection, recovery, leader, ...
    message: str
    instance: InstanceKey = NO_KEY
    cluster: str = ""
    recovery: str = ""
    """The UID of the recovery or operation to which the event belongs."""


class EventLog:
    """A bounded log of a node's recent events, for clients that poll. Use it from one event loop only.

    The oldest events are dropped, which a client sees as a gap in ``seq``. Numbering continues from
    ``start``, which after a restart must exceed the previous process's numbers, or clients would miss events.
    A client whose ``since`` is beyond the newest event gets all retained events.
    """

    def __init__(self, kept: int = _EVENTS_KEPT, *, start: int = 0) -> None:
        self._events: deque[Event] = deque(maxlen=kept)
        self.last_seq = start
        """The sequence number of the newest event."""
        self._arrived = asyncio.Event()

    @property
    def first_seq(self) -> int:
        """The sequence number of the oldest retained event, or of the next event if the log is empty."""
        return self._events[0].seq if self._events else self.last_seq + 1

    def append(
        self,
        kind: str,
        message: str,
        *,
        at: str,
        instance: InstanceKey = NO_KEY,
        cluster: str = "",
        recovery: str = "",
    ) -> Event:
        self.last_seq += 1
        event = Event(
            seq=self.last_seq,
            at=at,
            kind=kind,
            message=message,
            instance=instance,
            cluster=cluster,
            recovery=recovery,
        )
        self._events.append(event)
        self._arrived.set()
        self._arrived = asyncio.Event()
        return event

    def since(self, seq: int) -> tuple[Event, ...]:
        """Return the retained events with a sequence number above ``seq``, oldest first."""
        after = 0 if seq > self.last_seq else seq
        return tuple(event for event in self._events if event.seq > after)

    async def wait(self, seq: int, timeout_seconds: float) -> tuple[Event, ...]:
        """Return the events after ``seq``, waiting up to ``timeout_seconds`` if there are none yet."""
        events = self.since(seq)
        if not events and timeout_seconds > 0:
            arrived = self._arrived
            try:
                await wait_for(arrived.wait(), timeout_seconds)
            except TimeoutError:
                return ()
            events = self.since(seq)
        return events
