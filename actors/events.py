"""Delivers operator events between actors, in order and without loss while the receiver restarts."""

from __future__ import annotations

import asyncio
from collections import deque

import structlog

from actors.clients import TopologyClient
from services.host.times import utc_now
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError

EventRecord = tuple[str, str, str, InstanceKey, str, str]
"""An event: its time (UTC), kind and message, and the server, cluster and recovery that it concerns."""

EVENTS_KEPT = 1000
_RESENT_AFTER_RESTART = 100
_RETRY_SECONDS = 0.1
_log = structlog.get_logger(__name__)


class EventQueue:
    """Sends events from the Leader to Topology. Drops the oldest if more than `EVENTS_KEPT` are queued.

    If Topology dies, events that it has not forwarded are lost. The most recent events are therefore resent
    to the restarted actor, and gateways skip the duplicates.
    """

    def __init__(self, topology: TopologyClient) -> None:
        self._topology = topology
        self._waiting: deque[EventRecord] = deque(maxlen=EVENTS_KEPT)
        self._sent: deque[EventRecord] = deque(maxlen=_RESENT_AFTER_RESTART)
        self._run = ""
        self._has_events = asyncio.Event()

    def set_topology_run(self, run: str) -> None:
        """Record Topology's current run id, and resend recent events if Topology has restarted."""
        if self._run and run != self._run:
            self._waiting = deque((*self._sent, *self._waiting), EVENTS_KEPT)
            self._sent.clear()
            self._has_events.set()
        self._run = run

    def report(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None:
        """Log an event and queue it for delivery."""
        log = _log.debug if kind == "debug" else _log.info
        log(kind, message=message, instance=str(instance), cluster=cluster)
        recovery = structlog.contextvars.get_contextvars().get("recovery", "")
        self._waiting.append((utc_now(), kind, message, instance, cluster, recovery))
        self._has_events.set()

    async def send(self) -> None:
        """Send queued events forever. Unconfirmed events are resent: a duplicate is better than a loss."""
        while True:
            await self._has_events.wait()
            self._has_events.clear()
            events = tuple(self._waiting)
            self._waiting.clear()
            try:
                await self._topology.events(events)
            except NodeError:
                self._waiting = deque((*events, *self._waiting), EVENTS_KEPT)
                self._has_events.set()
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                self._sent.extend(events)
