"""Monitors one server by polling it at regular intervals, and immediately when an event occurs.

Between polls, the idle connection stays registered with the event loop, so a reset or EOF is noticed as soon
as the kernel sees it. A server with replicas is also pinged at every heartbeat. A lost connection or an
overdue ping only triggers checks on a new connection, immediately and again after 25, 50, 100 … ms. The
watcher reports the results of those checks.

The watcher decides when to check, and `ServerChecks` does it. While only a server's positions move, the
watcher leaves its routine polls and pings to a `QuietWatch`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace

import structlog

from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.model.poll_reports import QuietPoll
from services.mysql.connection import Login
from services.mysql.protocol.last_addresses import LastAddress, remember_address
from services.mysql.watching.alarm import Alarm
from services.mysql.watching.lane import Lane
from services.mysql.watching.pacer import Pacer, Rank
from services.mysql.watching.quiet_watch import QuietHooks, QuietWatch, SentCommand
from services.mysql.watching.server_checks import CheckHooks, Report, ServerChecks
from services.mysql.watching.watch_policy import DEAD_AT_ONCE, WatchPolicy

__all__ = ["DEAD_AT_ONCE", "WatchPolicy", "Watcher"]

_log = structlog.get_logger(__name__)

BURST_SECONDS = (0.0, 0.025, 0.05, 0.1, 0.2, 0.4)
"""The delay before each check in the burst that follows an event."""

_WATCHED_PAUSE_SECONDS = 0.1
"""A closed connection ends such a pause. Shorter ones limit the rate if a server closes every connection."""

_FULL_AFTER_SECONDS = 1.0
"""The maximum delay between a burst of light checks and the next full check."""

_HELD_OFF_SECONDS = 1.0

_URGENT_FIELDS = (
    "receiver_state", "applier_state", "last_io_errno", "last_sql_errno", "master_key", "read_only",
    "semi_sync_master_enabled", "semi_sync_master_status", "semi_sync_master_timeout_ms",
)  # fmt: skip
"""The fields that the analysis depends on and that can change between consecutive checks."""


class Watcher:
    """Monitors one server until ``stop`` is called, and passes the result of each check to ``report``.

    All watchers of a process share ``lane``, which limits concurrent connections to unreachable servers, and
    ``pacer``, which delays routine polls while the process is overloaded. ``report_quiet`` takes the place
    of ``report`` for quiet polls.
    """

    def __init__(
        self,
        key: InstanceKey,
        login: Login,
        policy: WatchPolicy,
        report: Report,
        lane: asyncio.Semaphore | None = None,
        *,
        pacer: Pacer | None = None,
        report_quiet: Callable[[QuietPoll], None] | None = None,
    ) -> None:
        self.key = key
        self.has_finding = False
        """Whether its cluster has a finding, which makes its polls the last to slow down."""
        self.requested_at = 0.0
        """When a check was last requested for which a change may be waiting."""
        self._pacer = pacer or Pacer()
        self._lane = Lane(lane or asyncio.Semaphore(DEAD_AT_ONCE))
        self._policy = policy
        self._report_quiet = report_quiet or (lambda poll: report(poll.as_observation()))
        self._wake = Alarm()
        self._burst: list[float] = []
        self._light = False
        self._is_requested = False
        self._is_repeating = False  # the last check timed out while this process was late
        self._failures = 0
        self._fast_reconnect = self._is_exempt = False
        self._phase: float | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        hooks = CheckHooks(
            report, self.check_now, self._on_connection_lost, lambda: bool(self._burst), self._wake
        )
        self._checks = ServerChecks(key, login, policy, self._pacer, hooks)

    @property
    def is_classifying(self) -> bool:
        """Return whether the server is up but the configured detection queries have not run on it yet."""
        return (
            bool(self._policy.queries)
            and self._checks.reported is not None
            and not self._checks.classifier.has_run
        )

    @property
    def is_newly_failing_source(self) -> bool:
        """Return whether the server has replicas, and has not failed more than one burst of checks."""
        return self._checks.has_replicas and self._failures < len(BURST_SECONDS)

    def take_over(self, last: LastAddress) -> None:
        """Continue another process's watch: the first check has the short timeout of a verification."""
        if last.address:
            remember_address(self.key, last)
        if last.server_id:
            self._checks.has_responded, self._burst = True, list(BURST_SECONDS[:2])

    def start(self) -> None:
        self._tasks.add(asyncio.ensure_future(self._run()))
        if self._policy.queries:
            self._tasks.add(asyncio.ensure_future(self._checks.classifier.run()))

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=1.0)
        self._checks.disconnect()

    def check_now(self, *, burst: bool = False, light: bool = False) -> None:
        """Trigger an immediate check, or with ``burst`` a rapid series of checks.

        A ``light`` burst, meant for urgent cases, reads only the replication state if the rest is known and
        the connection is unchanged. A full check follows within a second. Without ``burst``, the check is a
        full one and is reported even if nothing has changed.
        """
        if not burst:
            self._is_requested = True
        else:
            self._lane.skip()
        if not self._burst:  # do not restart a burst in progress
            self._burst = list(BURST_SECONDS) if burst else []
            self._light = burst and light and self._checks.server is not None
        self._wake.wake_up()

    def align(self, phase: float) -> None:
        """Schedule polls at multiples of the poll interval on the monotonic clock, offset by ``phase``.

        A process then wakes up only once for all servers with the same phase, and reports them together.
        """
        self._phase = phase

    def set_fast_reconnect(self, enabled: bool) -> None:
        """Enable or disable reconnecting to an unreachable server at every heartbeat, without backoff."""
        if enabled and not self._fast_reconnect:
            self._lane.skip()
            self._wake.wake_up()
        self._fast_reconnect = enabled

    def set_exempt(self, is_exempt: bool) -> None:
        """Exempt the server's polls from pacing, or end that."""
        if is_exempt and not self._is_exempt:
            self._wake.wake_up()
        self._is_exempt = is_exempt

    async def _run(self) -> None:
        sent: SentCommand | None = None
        while True:
            polled = await (self._next_check() if sent is None else self._check_and_report(sent=sent))
            sent = None
            if self._burst or self._is_repeating:
                continue
            pause = min(self._interval(), _FULL_AFTER_SECONDS) if self._light else self._interval()
            is_routine, self._light = not (self._light or self._fast_reconnect), False
            if is_routine and polled is not None:
                try:
                    sent, pause = await self._watch_quietly(polled, pause)
                except Exception:  # a bug must not stop the monitoring
                    _log.exception("quiet polls failed", instance=str(self.key))
                if sent is not None:
                    continue
            await self._wait_for_next_poll(pause)
            if is_routine and not self._wake.rings:
                await self._wait_for_turn()

    async def _next_check(self) -> Observation | None:
        self._wake.reset()
        light = self._light or 0 < len(self._burst) < len(BURST_SECONDS)
        is_urgent, ends_burst = bool(self._burst), len(self._burst) == 1
        if self._burst:
            pause = self._burst.pop(0)
            if self._checks.server is not None and pause >= _WATCHED_PAUSE_SECONDS:
                self._checks.server.connection.watch(self._on_closed_by_server)
            await self._wake.wait(0.0 if self._is_requested else pause)
        requested, self._is_requested = self._is_requested, False
        return await self._check_and_report(
            light=light and not requested, requested=requested, is_urgent=is_urgent, ends_burst=ends_burst
        )

    async def _check_and_report(
        self,
        *,
        light: bool = False,
        requested: bool = False,
        is_urgent: bool = False,
        ends_burst: bool = False,
        sent: SentCommand | None = None,
    ) -> Observation | None:
        """Run one check, or continue the ``sent`` one. Return its report if that is of an ordinary poll."""
        is_limited = self._failures and not (is_urgent or self._burst or self._fast_reconnect)
        is_in_lane = is_limited and await self._lane.enter()
        late_before = self._pacer.late_seconds if sent is None else sent.late_before
        try:
            observation = await self._checks.check(light=light, is_requested=requested, sent=sent)
        except Exception as error:
            # A bug in orchestray must not stop the monitoring, or be mistaken for a server failure.
            _log.exception("check failed", instance=str(self.key))
            observation = self._checks.failure(
                CheckOutcome.UNKNOWN, f"internal error: {error}", time.monotonic()
            )
        finally:
            if is_in_lane:
                self._lane.leave()
        self._is_repeating = not self._checks.timeouts.is_evidence(observation, late_before)
        if self._is_repeating:
            self._is_requested |= requested
            if is_urgent and not self._burst:
                self._burst = [0.0]
            return None
        if _is_conclusive(observation):
            self._burst = []
        # Always report the last check of a burst, even if the next burst has been requested meanwhile.
        # Otherwise a caller that repeats its request would keep the server from being reported at all.
        if requested or ends_burst or not (self._burst and self._is_unchanged(observation)):
            observation = replace(observation, is_awaited=True) if requested or is_urgent else observation
            self._checks.emit(observation)
        self._count_failure(observation)
        return None if light or is_urgent else observation

    async def _watch_quietly(self, polled: Observation, pause: float) -> tuple[SentCommand | None, float]:
        """Return the poll that is in flight when the quiet period ends, or the time until the next poll."""
        server, polls = self._checks.server, self._checks.quiet_polls(polled, self._report_quiet)
        if server is None or polls is None:
            return None, pause
        hooks = QuietHooks(polls.command, self._interval, self._rank)
        with closing(QuietWatch(server.connection, hooks, self._policy, self._pacer, self._wake)) as quiet:
            while not self._wake.rings:
                server.connection.watch(self._on_closed_by_server)
                ping = server.quiet_heartbeat() if self._checks.has_replicas else None
                sent = await quiet.run(ping, self._checks.contact_at or 0.0)
                self._checks.contact_at = max(self._checks.contact_at or 0.0, quiet.contact_at)
                if sent is None or sent.is_poll:
                    return sent, 0.0
                await self._checks.ping(server, sent)
        return None, 0.0

    def _rank(self) -> Rank | None:
        if self._is_exempt:
            return None
        return (
            Rank.HAS_FINDING if self.has_finding and not self._failures else _rank_of(self._checks.reported)
        )

    def _count_failure(self, observation: Observation) -> None:
        """Count consecutive failures, and verify the first one with a burst."""
        self._failures = 0 if observation.outcome is CheckOutcome.OK else self._failures + 1
        is_confirmed = not self._checks.has_replicas and observation.age_seconds >= self._policy.read_timeout
        if self._failures == 1 and not (self._burst or is_confirmed or _is_conclusive(observation)):
            self._burst = list(BURST_SECONDS[1:])

    async def _wait_for_turn(self) -> None:
        if (rank := self._rank()) is not None and (
            turn := self._pacer.queue(self._wake.wake_up, rank)
        ) is not None:
            try:
                await self._wait_for_next_poll(self._policy.longest_turn)
            finally:
                turn.cancel()

    def _interval(self) -> float:
        if self._failures and self._fast_reconnect:
            return self._policy.heartbeat
        if self._checks.is_held_off:
            return min(self._policy.poll, _HELD_OFF_SECONDS)
        if not self._failures and self._phase is not None:
            return self._policy.poll - (time.monotonic() - self._phase) % self._policy.poll
        return self._policy.interval(self._failures)

    async def _wait_for_next_poll(self, seconds: float) -> None:
        """Wait for the next poll, sending pings in the meantime. Return early if a check is triggered."""
        until = time.monotonic() + seconds
        while not self._wake.rings and (left := until - time.monotonic()) > 0:
            server = self._checks.server
            if server is not None:
                server.connection.watch(self._on_closed_by_server)
            if server is None or not self._checks.has_replicas:
                await self._wake.wait(left)
                continue
            since_contact = time.monotonic() - (self._checks.contact_at or 0.0)
            await self._wake.wait(min(left, self._policy.ping_interval - since_contact))
            if self._wake.rings or until - time.monotonic() <= 0:
                return
            await self._checks.ping(server)

    def _on_closed_by_server(self) -> None:
        self._checks.contact_at = time.monotonic()  # the server process was running until now
        self._on_connection_lost()

    def _on_connection_lost(self) -> None:
        self._checks.disconnect()
        self._burst = []  # the late pauses of a burst in progress are too long for a new failure
        self.check_now(burst=True)

    def _is_unchanged(self, observation: Observation) -> bool:
        """Return whether the replication state is unchanged. Such checks are not reported during a burst."""
        last, now = self._checks.reported, observation.instance
        if last is None or now is None or self._failures:
            return False
        return all(getattr(last, name) == getattr(now, name) for name in _URGENT_FIELDS)


def _rank_of(server: Instance | None) -> Rank:
    is_plain = server is not None and server.is_replica and not server.semi_sync_replica_enabled
    return Rank.CANNOT_ACKNOWLEDGE if server and is_plain and not server.replicas else Rank.ORDINARY


def _is_conclusive(observation: Observation) -> bool:
    """Return whether rechecking is pointless: the connection was refused, or the IO thread is down."""
    if observation.outcome is CheckOutcome.REFUSED:
        return True
    instance = observation.instance
    if instance is None:
        return False
    connecting = instance.receiver_state is ThreadState.OTHER
    return instance.receiver_state is ThreadState.STOPPED or (connecting and bool(instance.last_io_errno))
