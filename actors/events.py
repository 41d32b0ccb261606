"""Events for operators, on their way from one actor to another: in order, not lost while that restarts."""

from __future__ import annotations

import asyncio
from collections import deque

import structlog

from actors.clients import TopologyClient
from services.host.times import utc_now
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError

__all__ = ["EVENTS_KEPT", "EventQueue", "EventRecord"]

EventRecord = tuple[str, str, str, InstanceKey, str, str]
"""When (UTC), kind, message; server, cluster and recovery that it is about."""

EVENTS_KEPT = 1000
_KEPT_FOR_A_RESTART = 100
_RETRY_SECONDS = 0.1
_log = structlog.get_logger(__name__)


class EventQueue:
    """From the Leader to Topology. Beyond EVENTS_KEPT the oldest are dropped.

    A Topology that dies takes with it what it has not passed on: its successor gets the last events
    again, and gateways skip those that they have.
    """

    def __init__(self, topology: TopologyClient) -> None:
        self._topology = topology
        self._waiting: deque[EventRecord] = deque(maxlen=EVENTS_KEPT)
        self._sent: deque[EventRecord] = deque(maxlen=_KEPT_FOR_A_RESTART)
        self._run = ""
        self._some = asyncio.Event()

    def topology_is(self, run: str) -> None:
        """Which run of Topology lives now."""
        if self._run and run != self._run:
            self._waiting = deque((*self._sent, *self._waiting), EVENTS_KEPT)
            self._sent.clear()
            self._some.set()
        self._run = run

    def report(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None:
        """Log an event, and send it."""
        _log.info(kind, message=message, instance=str(instance), cluster=cluster)
        recovery = structlog.contextvars.get_contextvars().get("recovery", "")
        self._waiting.append((utc_now(), kind, message, instance, cluster, recovery))
        self._some.set()

    async def send(self) -> None:
        """Run this for ever. What may have been received is sent again: better twice than never."""
        while True:
            await self._some.wait()
            self._some.clear()
            events = tuple(self._waiting)
            self._waiting.clear()
            try:
                await self._topology.events(events)
            except NodeError:
                self._waiting = deque((*events, *self._waiting), EVENTS_KEPT)
                self._some.set()
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                self._sent.extend(events)
