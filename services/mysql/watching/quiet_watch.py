"""Polls and pings a server from plain callbacks for as long as it is *quiet*: only its positions move.

That takes a fraction of a `Watcher`'s CPU time. It judges nothing: at the first reply that is unusual or
slow, it stops, and the watcher continues the same command as if it had sent it.
"""

from __future__ import annotations

import asyncio
import math
import re
import time
from collections.abc import Callable
from typing import NamedTuple
from weakref import WeakKeyDictionary

import structlog

from services.host import round_trips
from services.mysql.connection import Connection
from services.mysql.watching.alarm import Alarm
from services.mysql.watching.pacer import Pacer, Rank, Turn
from services.mysql.watching.watch_policy import WatchPolicy

_PING_PATIENCE, _POLL_PATIENCE = 1 / 8, 1 / 2
"""How long a reply may take, as a fraction of the heartbeat: half the time until a watcher would react."""
_PING_MOMENTS = 4
"""A process with many servers pings at only this many moments per interval, each a little early."""
_ERROR_PACKET = re.compile(rb"\xff..#[0-9A-Z]{5}", re.DOTALL)
_STOPPED = -math.inf
_log = structlog.get_logger(__name__)


class QuietCommand(NamedTuple):
    packet: bytes
    end: bytes
    """The last bytes of the usual reply."""
    accept: Callable[[bytes, float], bool]
    """Takes a reply and the time of the command, and returns False unless it has dealt with the reply."""


class SentCommand(NamedTuple):
    """A command whose reply is left to the watcher."""

    is_poll: bool
    began: float
    waited_seconds: float
    """The part of its timeouts that has passed. It omits any time by which this process was late."""
    late_before: float
    """`Pacer.late_seconds` when it was sent."""


class _Schedule:
    """Wakes the watches of one event loop. All that are due in the same millisecond share one timer."""

    def __init__(self) -> None:
        self._due: dict[float, list[QuietWatch]] = {}

    def add(self, watch: QuietWatch, at: float) -> None:
        watch.due_at = at = math.ceil(at * 1000) / 1000
        if (waiting := self._due.get(at)) is not None:
            waiting.append(watch)
        else:
            self._due[at] = [watch]
            asyncio.get_running_loop().call_later(at - time.monotonic(), self._wake, at)

    def _wake(self, at: float) -> None:
        now = max(at, time.monotonic())
        for watch in self._due.pop(at):
            if watch.due_at == at:
                watch.on_due(now)


_schedules: WeakKeyDictionary[asyncio.AbstractEventLoop, _Schedule] = WeakKeyDictionary()


class QuietHooks(NamedTuple):
    """What a quiet watch asks its watcher."""

    poll: Callable[[float], QuietCommand | None]
    """Returns the poll to send at this time, or None to leave it to the watcher."""
    interval: Callable[[], float]
    """Returns the seconds until the next poll."""
    rank: Callable[[], Rank | None]
    """Returns None if the server's polls are not paced."""


class QuietWatch:
    """One quiet period of a server, which ends when ``alarm`` rings. Call `close` afterwards."""

    __slots__ = (
        "_alarm", "_exchange", "_hooks", "_late_before", "_pacer", "_patience", "_ping", "_policy",
        "_poll_at", "_round_trip", "_schedule", "_sent", "_sent_at", "_turn", "contact_at", "due_at",
    )  # fmt: skip

    def __init__(
        self, connection: Connection, hooks: QuietHooks, policy: WatchPolicy, pacer: Pacer, alarm: Alarm
    ) -> None:
        self.contact_at, self.due_at = 0.0, _STOPPED
        self._exchange, self._hooks, self._policy = connection.exchange, hooks, policy
        self._pacer, self._alarm = pacer, alarm
        self._round_trip = round_trips.allowance(1, connection.key.hostname)
        self._schedule = _schedules.setdefault(asyncio.get_running_loop(), _Schedule())
        self._poll_at = time.monotonic() + hooks.interval()
        self._ping: QuietCommand | None = None
        self._sent: QuietCommand | None = None
        self._sent_at = self._late_before = self._patience = 0.0
        self._turn: Turn | None = None

    async def run(self, ping: QuietCommand | None, contact_at: float) -> SentCommand | None:
        """Watch the server while it is quiet, and return the command that is in flight at the end, if any.

        ``ping`` is None if the server needs no heartbeat. Call this again after continuing a ping.
        """
        self._ping, self.contact_at, self._sent = ping, contact_at, None
        self._wait_for_next()
        try:
            await self._alarm.wait(math.inf)
        finally:
            self.due_at = _STOPPED
        return self._in_flight()

    def _in_flight(self) -> SentCommand | None:
        if self._sent is None:
            return None
        waited = min(time.monotonic() - self._sent_at, self._patience)
        return SentCommand(self._sent is not self._ping, self._sent_at, waited, self._late_before)

    def close(self) -> None:
        """Give up the place in the pacer's queue."""
        if self._turn is not None:
            self._turn.cancel()
            self._turn = None

    def _stop(self) -> None:
        self.due_at = _STOPPED
        self._alarm.interrupt()

    def _stop_after_bug(self) -> None:
        _log.exception("a quiet poll failed")
        self._stop()

    @property
    def _latest_poll_at(self) -> float:
        is_queued = self._turn is not None and self._turn.wake is not None
        return self._poll_at + self._policy.longest_turn if is_queued else self._poll_at

    def _wait_for_next(self) -> None:
        at = self._latest_poll_at
        if self._ping is not None:
            interval = self._policy.ping_interval
            ping_at = self.contact_at + interval
            if self._pacer.is_active:
                step = interval / _PING_MOMENTS
                ping_at = ping_at // step * step
            at = min(at, ping_at)
        self._schedule.add(self, at)

    def on_due(self, now: float) -> None:
        try:
            if self._sent is not None:
                self._exchange.look()  # the reply may have arrived while this process waited for the CPU
                if self._sent is not None:
                    self._stop()
            elif self._alarm.rings:
                self._stop()
            elif now >= self._latest_poll_at and self._has_turn():
                self._send_poll(now)
            elif self._ping is not None and now >= self.contact_at + self._policy.ping_interval / 2:
                self._sent_at = time.monotonic()
                self._send(self._ping, now, _PING_PATIENCE * self._policy.ping_timeout)
            else:
                self._wait_for_next()
        except Exception:
            self._stop_after_bug()

    def _has_turn(self) -> bool:
        if self._turn is not None or (rank := self._hooks.rank()) is None:
            return True
        self._turn = self._pacer.queue(self._take_turn, rank)
        return self._turn is None

    def _take_turn(self) -> None:
        assert self._turn is not None
        self._turn.cancel()
        if self._sent is None and self.due_at != _STOPPED:
            self.on_due(time.monotonic())

    def _send_poll(self, now: float) -> None:
        self.close()
        self._sent_at = time.monotonic()
        if (poll := self._hooks.poll(self._sent_at)) is not None:
            self._send(poll, now, _POLL_PATIENCE * self._policy.heartbeat)
        else:
            self._alarm.wake_up()  # the watcher polls at once
            self._stop()

    def _send(self, command: QuietCommand, now: float, patience: float) -> None:
        self._sent, self._patience = command, patience + self._round_trip
        self._late_before = self._pacer.late_seconds
        self._schedule.add(self, now + self._patience)
        self._exchange.send_ahead(command.packet, self._on_reply)

    def _on_reply(self, reply: bytes | None) -> bool:
        """Return whether the bytes received so far have been dealt with. None stands for a network error."""
        command = self._sent
        if command is None or self.due_at == _STOPPED:
            return False
        if reply is not None and not reply.endswith(command.end) and not _ERROR_PACKET.search(reply):
            return False
        try:
            is_accepted = reply is not None and not self._alarm.rings and command.accept(reply, self._sent_at)
        except Exception:
            self._stop_after_bug()
            return False
        if not is_accepted:
            self._stop()
            return False
        self._sent, self.contact_at = None, time.monotonic()
        if command is not self._ping:
            self._poll_at = self.contact_at + self._hooks.interval()
        self._wait_for_next()
        return True
