"""Monitors one server by polling it at regular intervals, and immediately when an event occurs.

Between polls, the idle connection stays registered with the event loop, so a reset or EOF is noticed as soon
as the kernel sees it. A server with replicas is also pinged at every heartbeat. A lost connection or an
overdue ping only triggers checks on a new connection, immediately and again after 25, 50, 100 … ms. The
watcher reports the results of those checks.

A watcher never hangs, because every check has a timeout. While a poll is overdue, the watcher opens a second
connection to distinguish a slow server from a dead one.

While only a server's positions move, the watcher leaves its routine polls and pings to a `QuietWatch`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace

import structlog

from services.host import round_trips
from services.model.commit_wait import DISK_FULL, is_waiting_for_ack
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.poll_reports import QuietPoll
from services.mysql.alarm import Alarm, ReplyTimeout
from services.mysql.classification import Classifier
from services.mysql.commit_look import CommitSampler, is_writable_master
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError, LostError, StatementError
from services.mysql.fair_timeouts import FairTimeouts
from services.mysql.lane import Lane
from services.mysql.last_addresses import LastAddress, remember_address, remember_server
from services.mysql.pacer import Pacer, Rank
from services.mysql.poll import PartialPollError, PolledServer
from services.mysql.quiet_polls import QuietPolls
from services.mysql.quiet_watch import QuietHooks, QuietWatch, SentCommand
from services.mysql.server_identity import ReportedNameVerifier
from services.mysql.server_socket import speaks_http
from services.mysql.watch_policy import DEAD_AT_ONCE, WatchPolicy

__all__ = ["DEAD_AT_ONCE", "WatchPolicy", "Watcher"]

_log = structlog.get_logger(__name__)

BURST_SECONDS = (0.0, 0.025, 0.05, 0.1, 0.2, 0.4)
"""The delay before each check in the burst that follows an event."""

_WATCHED_PAUSE_SECONDS = 0.1
"""A closed connection ends such a pause. Shorter ones limit the rate if a server closes every connection."""

_PING_OVERDUE = 0.25
"""A ping is overdue after this fraction of the heartbeat interval."""

_FULL_AFTER_SECONDS = 1.0
"""The maximum delay between a burst of light checks and the next full check."""

_STUCK_REPORT_SECONDS = 1.0

_QUIET_SECONDS_MAX = 600.0
"""A quiet poll does not repeat the verification of a self-reported name, which is due at this interval."""

_REGRANT_SECONDS = 15.0
"""The lifetime of a connection that lacks privileges: a global GRANT applies only to new connections."""

_URGENT_FIELDS = (
    "receiver_state", "applier_state", "last_io_errno", "last_sql_errno", "master_key", "read_only",
    "semi_sync_master_enabled", "semi_sync_master_status", "semi_sync_master_timeout_ms",
)  # fmt: skip
"""The fields that the analysis depends on and that can change between consecutive checks."""

Report = Callable[[Observation], None]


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
        self._timeouts = FairTimeouts(self._pacer)
        self._lane = Lane(lane or asyncio.Semaphore(DEAD_AT_ONCE))
        self._login = login
        self._policy = policy
        self._report = report
        self._report_quiet = report_quiet or (lambda poll: report(poll.as_observation()))
        self._server: PolledServer | None = None
        self._wake = Alarm()
        self._burst: list[float] = []
        self._light = False
        self._is_requested = False
        self._is_repeating = False  # the last check timed out while this process was late
        self._has_replicas = False
        self._has_responded = False
        self._contact_at: float | None = None
        self._lacks_grants = False
        self._reported: Instance | None = None
        self._last_polled: Instance | None = None  # result of the last poll on this connection
        self._speaks_http: bool | None = None
        self._commits = CommitSampler()
        self._failures = 0
        self._fast_reconnect = self._is_exempt = False
        self._phase: float | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._own_name = ReportedNameVerifier(key, login, policy.names, timeout=policy.connect_timeout)
        self._classifier = Classifier(
            key,
            login,
            policy.queries,
            pause=policy.poll,
            timeout=policy.read_timeout,
            on_change=self.check_now,
            lifetime=policy.lifetime,
        )

    @property
    def is_classifying(self) -> bool:
        """Return whether the server is up but the configured detection queries have not run on it yet."""
        return bool(self._policy.queries) and self._reported is not None and not self._classifier.has_run

    @property
    def is_newly_failing_source(self) -> bool:
        """Return whether the server has replicas, and has not failed more than one burst of checks."""
        return self._has_replicas and self._failures < len(BURST_SECONDS)

    def take_over(self, last: LastAddress) -> None:
        """Continue another process's watch: the first check has the short timeout of a verification."""
        if last.address:
            remember_address(self.key, last)
        if last.server_id:
            self._has_responded, self._burst = True, list(BURST_SECONDS[:2])

    def start(self) -> None:
        self._tasks.add(asyncio.ensure_future(self._run()))
        if self._policy.queries:
            self._tasks.add(asyncio.ensure_future(self._classifier.run()))

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=1.0)
        self._disconnect()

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
            self._light = burst and light and self._server is not None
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
            if self._server is not None and pause >= _WATCHED_PAUSE_SECONDS:
                self._server.connection.watch(self._on_closed_by_server)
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
            observation = await self._check(light=light, is_requested=requested, sent=sent)
        except Exception as error:
            # A bug in orchestray must not stop the monitoring, or be mistaken for a server failure.
            _log.exception("check failed", instance=str(self.key))
            observation = self._failure(CheckOutcome.UNKNOWN, f"internal error: {error}", time.monotonic())
        finally:
            if is_in_lane:
                self._lane.leave()
        self._is_repeating = not self._timeouts.is_evidence(observation, late_before)
        if self._is_repeating:
            self._is_requested |= requested
            self._burst = self._burst or [0.0] * is_urgent
            return None
        if _is_conclusive(observation):
            self._burst = []
        # Always report the last check of a burst, even if the next burst has been requested meanwhile.
        # Otherwise a caller that repeats its request would keep the server from being reported at all.
        if requested or ends_burst or not (self._burst and self._is_unchanged(observation)):
            observation = replace(observation, is_awaited=True) if requested or is_urgent else observation
            self._emit(observation)
        self._count_failure(observation)
        return None if light or is_urgent else observation

    async def _watch_quietly(self, polled: Observation, pause: float) -> tuple[SentCommand | None, float]:
        """Return the poll that is in flight when the quiet period ends, or the time until the next poll."""
        server, classifier = self._server, self._classifier if self._policy.queries else None
        if server is None or polled.instance is None:
            return None, pause
        until = min(time.monotonic() + _QUIET_SECONDS_MAX, server.connection.expiry(self._lifetime))
        polls = QuietPolls(server, polled, self._commits, classifier, self._report_quiet, until=until)
        if not polls.are_possible:
            return None, pause
        hooks = QuietHooks(polls.command, self._interval, self._rank)
        with closing(QuietWatch(server.connection, hooks, self._policy, self._pacer, self._wake)) as quiet:
            while not self._wake.rings:
                server.connection.watch(self._on_closed_by_server)
                ping = server.quiet_heartbeat() if self._has_replicas else None
                sent = await quiet.run(ping, self._contact_at or 0.0)
                self._contact_at = max(self._contact_at or 0.0, quiet.contact_at)
                if sent is None or sent.is_poll:
                    return sent, 0.0
                await self._ping(server, sent)
        return None, 0.0

    def _rank(self) -> Rank | None:
        if self._is_exempt:
            return None
        return Rank.HAS_FINDING if self.has_finding and not self._failures else _rank_of(self._reported)

    @property
    def _lifetime(self) -> float:
        return _REGRANT_SECONDS if self._lacks_grants else self._policy.lifetime

    def _count_failure(self, observation: Observation) -> None:
        """Count consecutive failures, and verify the first one with a burst."""
        self._failures = 0 if observation.outcome is CheckOutcome.OK else self._failures + 1
        is_confirmed = not self._has_replicas and observation.age_seconds >= self._policy.read_timeout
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
        if not self._failures and self._phase is not None:
            return self._policy.poll - (time.monotonic() - self._phase) % self._policy.poll
        return self._policy.interval(self._failures)

    async def _wait_for_next_poll(self, seconds: float) -> None:
        """Wait for the next poll, sending pings in the meantime. Return early if a check is triggered."""
        until = time.monotonic() + seconds
        while not self._wake.rings and (left := until - time.monotonic()) > 0:
            server = self._server
            if server is not None:
                server.connection.watch(self._on_closed_by_server)
            if server is None or not self._has_replicas:
                await self._wake.wait(left)
                continue
            since_contact = time.monotonic() - (self._contact_at or 0.0)
            await self._wake.wait(min(left, self._policy.ping_interval - since_contact))
            if self._wake.rings or until - time.monotonic() <= 0:
                return
            await self._ping(server)

    async def _ping(self, server: PolledServer, sent: SentCommand | None = None) -> None:
        """Ping the server. If the reply is overdue, also open a new connection to detect a hang sooner.

        The ping and the connection attempt each time out after one heartbeat. A failed attempt is reported.
        """
        heartbeat = self._policy.ping_timeout * self._timeouts.factor
        connecting: asyncio.Future[Connection] | None = None
        # A failure is dated from the start of the ping.
        _, began, waited, late_before = sent or (False, time.monotonic(), 0.0, self._pacer.late_seconds)

        def connect() -> None:
            nonlocal connecting
            connecting = asyncio.ensure_future(Connection.open(self.key, self._login, timeout=heartbeat))

        overdue = heartbeat * _PING_OVERDUE + round_trips.allowance(1, self.key.hostname)
        late = ReplyTimeout(overdue - waited, connect)
        try:
            has_changed = await server.heartbeat(timeout=heartbeat - waited)
            self._contact_at = time.monotonic()
            if has_changed:
                self.check_now()
        except (LostError, StatementError, ConnectError):
            self._on_connection_lost()
            if connecting is not None:
                try:
                    await connecting
                except ConnectError as error:
                    self._emit_connect_error(error, began, late_before)
        finally:
            late.cancel()
            if connecting is not None:
                connecting.add_done_callback(_close_test_connection)
                connecting.cancel()

    def _emit_connect_error(self, error: ConnectError, began: float, late_before: float) -> None:
        failure = self._failure(error.outcome, error.reason, began, errno=error.errno)
        if self._timeouts.is_evidence(failure, late_before):
            self._emit(failure)

    def _on_closed_by_server(self) -> None:
        self._contact_at = time.monotonic()  # the server process was running until now
        self._on_connection_lost()

    def _on_connection_lost(self) -> None:
        self._disconnect()
        self._burst = []  # the late pauses of a burst in progress are too long for a new failure
        self.check_now(burst=True)

    def _disconnect(self) -> None:
        if self._server is not None:
            self._server.connection.abort()
            self._server = self._last_polled = None

    def _emit(self, observation: Observation) -> None:
        if observation.outcome.has_replied:
            self._has_responded = True
        if (
            observation.outcome is not CheckOutcome.NOT_MYSQL
            and not observation.outcome.is_connection_failure
        ):
            self._speaks_http = None
        if observation.instance is not None:
            remember_server(observation.instance)
            self._reported = observation.instance
            self._has_replicas = _is_source(observation.instance)
        self._report(observation)

    def _is_unchanged(self, observation: Observation) -> bool:
        """Return whether the replication state is unchanged. Such checks are not reported during a burst."""
        last, now = self._reported, observation.instance
        if last is None or now is None or self._failures:
            return False
        return all(getattr(last, name) == getattr(now, name) for name in _URGENT_FIELDS)

    async def _check(self, *, light: bool, is_requested: bool, sent: SentCommand | None) -> Observation:
        began = time.monotonic() if sent is None else sent.began
        try:
            instance = await self._poll(light=light, is_requested=is_requested, sent=sent)
        except ConnectError as error:
            self._disconnect()
            return self._failure(*await self._diagnose(error), began, errno=error.errno)
        except LostError as error:
            self._disconnect()
            responds = error.timed_out and self._commits.looked_at > began  # on another connection
            return self._failure(CheckOutcome.FAILED if responds else error.outcome, error.reason, began)
        except StatementError as error:
            self._disconnect()
            return self._failure(CheckOutcome.FAILED, error.reason, began, errno=error.errno)
        except PartialPollError as error:
            self._lacks_grants = True
            return self._failure(CheckOutcome.FAILED, str(error), began, partial=error.basics_read)
        self._contact_at = time.monotonic()
        self._lacks_grants = bool(instance.lacking_privileges or (self._server and self._server.complaint))
        elapsed = self._contact_at - began
        if self._server is not None and not self._burst:
            await self._commits.after_poll(
                self._server.connection, self._server.dialect, instance, timeout=self._policy.connect_timeout
            )
        self._classifier.poll_succeeded()
        if round_trips.allowance(1, self.key.hostname):
            instance = with_fields(instance, {"is_distant": True})
        # Skip the name check while a suspected failure is being verified.
        own_key = None if self._burst else await self._own_name.of(instance)
        errors = (self._server.complaint if self._server is not None else "", self._classifier.complaint)
        return Observation(
            key=self.key,
            outcome=CheckOutcome.OK,
            error="; ".join(filter(None, errors)),
            partial_success=True,
            age_seconds=time.monotonic() - began,
            latency_seconds=elapsed,
            instance=self._classifier.applied(instance),
            detected_fields=self._classifier.detected_fields,
            own_key=own_key,
            commit_wait=self._commits.found,
        )

    def _failure(
        self, outcome: CheckOutcome, text: str, began: float, *, partial: bool = False, errno: int = 0
    ) -> Observation:
        elapsed, is_blocked = time.monotonic() - began, outcome in (CheckOutcome.FAILED, CheckOutcome.STALLED)
        return Observation(
            key=self.key,
            outcome=outcome,
            error=f"{text}: {DISK_FULL}" if is_blocked and self._commits.is_disk_full else text,
            errno=errno,
            commit_wait=self._commits.found if outcome.has_replied else None,
            partial_success=partial,
            silent_seconds=None if self._contact_at is None else time.monotonic() - self._contact_at,
            age_seconds=elapsed,
            latency_seconds=elapsed,
        )

    async def _diagnose(self, error: ConnectError) -> tuple[CheckOutcome, str]:
        """Return a connect error's outcome and reason. Try HTTP only if the port never responded as MySQL."""
        if error.outcome is CheckOutcome.SILENT and not self._has_responded:
            if self._speaks_http is None:
                self._speaks_http = await speaks_http(self.key, timeout=self._policy.heartbeat)
            if self._speaks_http:
                return CheckOutcome.NOT_MYSQL, "this is not a MySQL server: it speaks HTTP"
        return error.outcome, error.reason

    async def _poll(self, *, light: bool, is_requested: bool, sent: SentCommand | None) -> Instance:
        """Poll the server. With ``light``, read only the replication state if the rest is already known."""
        policy = self._policy
        if (
            self._server is not None
            and not (light or sent)
            and self._server.connection.is_older(self._lifetime)
        ):
            self._disconnect()
        if self._server is None:
            # While verifying a failure, allow a previously reachable server only one heartbeat to connect.
            timeout = policy.heartbeat if self._has_responded and self._burst else policy.connect_timeout
            timeout = min(timeout, policy.connect_timeout) * self._timeouts.factor
            self._server = await PolledServer.connect(
                self.key, self._login, timeout=timeout, policy=policy.discovery
            )
        side_check: asyncio.Task[None] | None = None

        def start_side_check() -> None:
            nonlocal side_check
            side_check = asyncio.ensure_future(self._check_during_slow_poll())

        overdue = policy.heartbeat + round_trips.allowance(2, self.key.hostname)
        late = ReplyTimeout(overdue - (sent.waited_seconds if sent else 0.0), start_side_check)
        try:
            if light and self._last_polled is not None:
                # Refresh the uptime too: if another connection reported since, a stale one implies a restart.
                self._last_polled = await self._server.poll_replica(
                    self._last_polled, timeout=policy.read_timeout, with_status=True
                )
            else:
                self._last_polled = await self._server.poll(
                    timeout=policy.read_timeout, with_settings=is_requested, sent_at=sent and sent.began
                )
        finally:
            late.cancel()
            if side_check is not None:
                side_check.cancel()
        return self._last_polled

    async def _check_during_slow_poll(self) -> None:
        """Open new connections while a poll is overdue, and report a failure as soon as an attempt fails.

        If the connections succeed, report the slow poll after ``late_after`` seconds, or as soon as a
        master's commits are stuck.
        """
        started_at = reported_at = time.monotonic()
        while True:
            if not self._has_replicas and (held := self._pacer.held_seconds):
                await asyncio.sleep(held)
            began, late_before = time.monotonic(), self._pacer.late_seconds
            try:
                timeout = self._policy.heartbeat * self._timeouts.factor
                second = await Connection.open(self.key, self._login, timeout=timeout)
            except ConnectError as error:
                self._emit_connect_error(error, began, late_before)
                if not self._has_replicas:  # no failover waits for it, and hundreds may be down at once
                    await self._wake.wait(self._policy.poll - self._policy.heartbeat)
            else:
                # On MariaDB, waiting commits can block even the first poll.
                may_be_master = self._reported is None or is_writable_master(self._reported)
                if may_be_master and self._server is not None:
                    await self._commits.take_sample(
                        second, self._server.dialect, timeout=self._policy.heartbeat
                    )
                elif self._server is not None and self._server.dialect.mariadb:
                    await self._commits.check_disk(
                        second, self._server.dialect, timeout=self._policy.heartbeat
                    )
                await second.close()
                is_stuck = self._commits.is_stuck_for(self._policy.stuck_after) or (
                    self._policy.discovery.watches_acknowledgements
                    and is_waiting_for_ack(self._commits.found)
                )
                report_after = _STUCK_REPORT_SECONDS if is_stuck else self._policy.late_after
                if time.monotonic() - reported_at > report_after:
                    reported_at = time.monotonic()
                    elapsed = reported_at - started_at
                    late = f"accepts connections, but has not responded to a poll for {elapsed:.0f} s"
                    self._emit(self._failure(CheckOutcome.FAILED, late, reported_at))
            await asyncio.sleep(self._policy.heartbeat)


def _close_test_connection(connected: asyncio.Future[Connection]) -> None:
    """Close a connection that was opened only to test whether the server is reachable."""
    if not connected.cancelled() and connected.exception() is None:
        connected.result().abort()


def _is_source(instance: Instance) -> bool:
    """Return whether the server has replicas, or is a semi-sync master that may gain one at any moment."""
    return bool(instance.replicas) or (instance.semi_sync_master_enabled and not instance.read_only)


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
