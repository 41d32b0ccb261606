"""Polls and pings a server from plain callbacks for as long as it is *quiet*: only its positions move.

That takes a fraction of a `Watcher`'s CPU time. It judges nothing: at the first reply that is unusual or
slow, it stops, and the watcher continues the same command as if it had sent it.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from typing import NamedTuple
from weakref import WeakKeyDictionary

from services.mysql.alarm import Alarm
from services.mysql.exchange import Exchange
from services.mysql.pacer import Pacer, Rank, Turn
from services.mysql.watch_policy import WatchPolicy

__all__ = ["QuietCommand", "QuietWatch", "SentCommand"]

_PING_PATIENCE, _POLL_PATIENCE = 1 / 8, 1 / 2
"""How long a reply may take, as a fraction of the heartbeat: half the time until a watcher would react."""
_PING_MOMENTS = 4
"""A process with many servers pings at only this many moments per interval, each a little early."""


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


class QuietWatch:
    """One quiet period of a server. It ends when ``alarm`` rings, and before the first poll after ``until``.

    ``ping`` is None for a server that needs no heartbeat. ``rank`` returns None if polls are not paced.
    """

    __slots__ = (
        "_alarm", "_exchange", "_late_before", "_pacer", "_patience", "_ping", "_policy", "_poll", "_rank",
        "_schedule", "_sent", "_sent_at", "_turn", "_until", "contact_at", "due_at", "poll_at",
    )  # fmt: skip

    def __init__(
        self,
        exchange: Exchange,
        poll: QuietCommand,
        ping: QuietCommand | None,
        *,
        policy: WatchPolicy,
        pacer: Pacer,
        rank: Callable[[], Rank | None],
        alarm: Alarm,
        until: float,
    ) -> None:
        self.poll_at = self.contact_at = self.due_at = self._sent_at = self._late_before = 0.0
        self._exchange, self._poll, self._ping = exchange, poll, ping
        self._policy, self._pacer, self._rank, self._alarm, self._until = policy, pacer, rank, alarm, until
        self._schedule = _schedules.setdefault(asyncio.get_running_loop(), _Schedule())
        self._sent: QuietCommand | None = None
        self._patience = 0.0
        self._turn: Turn | None = None

    async def run(self, poll_at: float, contact_at: float) -> SentCommand | None:
        """Watch the server while it is quiet, and return the command that is in flight at the end, if any."""
        self.poll_at, self.contact_at = poll_at, contact_at
        self._wait_for_next()
        try:
            await self._alarm.wait(math.inf)
        finally:
            self._stop()
        if self._sent is None:
            return None
        waited = min(time.monotonic() - self._sent_at, self._patience)
        return SentCommand(self._sent is self._poll, self._sent_at, waited, self._late_before)

    def _stop(self) -> None:
        self.due_at = -math.inf
        if self._turn is not None:
            self._turn.cancel()
        self._alarm.interrupt()

    def _wait_for_next(self) -> None:
        at = self.poll_at if self._turn is None else self.poll_at + self._policy.longest_turn
        if self._ping is not None:
            interval = self._policy.ping_interval
            ping_at = self.contact_at + interval
            if self._pacer.is_active:
                step = interval / _PING_MOMENTS
                ping_at = ping_at // step * step
            at = min(at, ping_at)
        self._schedule.add(self, at)

    def on_due(self, now: float) -> None:
        if self._sent is not None:
            self._exchange.look()  # the reply may have arrived while this process waited for the CPU
            if self._sent is not None:
                self._stop()
        elif self._alarm.rings:
            self._stop()
        elif now >= self.poll_at and self._has_turn(now):
            self._start_poll(now)
        elif self._ping is not None and now >= self.contact_at + self._policy.ping_interval / 2:
            self._send(self._ping, now, _PING_PATIENCE * self._policy.ping_timeout)
        else:
            self._wait_for_next()

    def _has_turn(self, now: float) -> bool:
        if self._turn is not None:
            return self._turn.wake is None or now >= self.poll_at + self._policy.longest_turn
        if (rank := self._rank()) is not None:
            self._turn = self._pacer.queue(self._take_turn, rank)
        return self._turn is None

    def _take_turn(self) -> None:
        assert self._turn is not None
        self._turn.cancel()
        if self._sent is None:
            self.on_due(time.monotonic())

    def _start_poll(self, now: float) -> None:
        if self._turn is not None:
            self._turn.cancel()
            self._turn = None
        if now >= self._until:
            self._alarm.wake_up()  # the watcher polls at once
            self._stop()
        else:
            self._send(self._poll, now, _POLL_PATIENCE * self._policy.heartbeat)

    def _send(self, command: QuietCommand, now: float, patience: float) -> None:
        self._sent, self._sent_at, self._patience = command, time.monotonic(), patience
        self._late_before = self._pacer.late_seconds
        self._schedule.add(self, now + patience)
        self._exchange.send_ahead(command.packet, self._on_reply)

    def _on_reply(self, reply: bytes | None) -> bool:
        """Return whether the bytes received so far have been dealt with. None stands for a network error."""
        command = self._sent
        if command is None or self.due_at < 0 or (reply is not None and not reply.endswith(command.end)):
            return False
        if reply is None or self._alarm.rings or not command.accept(reply, self._sent_at):
            self._stop()
            return False
        self._sent, self.contact_at = None, time.monotonic()
        if command is self._poll:
            interval = self._policy.poll
            self.poll_at += interval * (max(0.0, self.contact_at - self.poll_at) // interval + 1)
        if self._turn is not None and self._turn.wake is None:  # its turn came during a ping
            self._schedule.add(self, self.contact_at)
        else:
            self._wait_for_next()
        return True
