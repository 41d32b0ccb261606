"""The checks of one server: a poll or a ping on its connection, and second connections if one is overdue.

A check never hangs, because it has a timeout. The second connection distinguishes a slow server from a dead
one. A `Watcher` decides when to check.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from services.host import round_trips
from services.model.channel import TOO_MANY_CONNECTIONS
from services.model.commit_wait import is_waiting_for_ack
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.poll_reports import QuietPoll
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError, LostError, StatementError
from services.mysql.polling.classification import Classifier
from services.mysql.polling.commit_look import CommitSampler, is_writable_master
from services.mysql.polling.poll import PartialPollError, PolledServer
from services.mysql.polling.quiet_polls import QuietPolls
from services.mysql.protocol.last_addresses import remember_server
from services.mysql.protocol.reserved_connection import is_reserved
from services.mysql.protocol.server_identity import ReportedNameVerifier
from services.mysql.protocol.server_socket import speaks_http
from services.mysql.watching.alarm import Alarm, ReplyTimeout
from services.mysql.watching.fair_timeouts import FairTimeouts
from services.mysql.watching.pacer import Pacer
from services.mysql.watching.quiet_watch import SentCommand
from services.mysql.watching.watch_policy import WatchPolicy

_PING_OVERDUE = 0.25
"""A ping is overdue after this fraction of the heartbeat interval."""

_STUCK_REPORT_SECONDS = 1.0
_LOG_LOCKED = "accepts connections, but cannot be polled while its commits wait for a semi-sync replica"

_CONTESTED_SECONDS = 5.0
"""This soon after a login to a full master, a refusal only means that a client was quicker."""

_QUIET_SECONDS_MAX = 600.0
"""A quiet poll does not repeat the verification of a self-reported name, which is due at this interval."""

_REGRANT_SECONDS = 15.0
"""The lifetime of a connection that lacks privileges: a global GRANT applies only to new connections."""

Report = Callable[[Observation], None]


class _LogLockedError(Exception):
    """Raised instead of sending a poll that would hang."""


class CheckHooks(NamedTuple):
    """What the checks tell and ask their watcher."""

    report: Report
    on_change: Callable[[], None]
    """Asks for a poll."""
    on_connection_lost: Callable[[], None]
    is_in_burst: Callable[[], bool]
    wake: Alarm
    """Rings when a check is due at once."""


class ServerChecks:
    """Holds the connection to one server, and what its checks have found so far."""

    def __init__(
        self, key: InstanceKey, login: Login, policy: WatchPolicy, pacer: Pacer, hooks: CheckHooks
    ) -> None:
        self.key = key
        self.server: PolledServer | None = None
        self.reported: Instance | None = None
        self.has_replicas = False
        self.has_responded = False
        self.contact_at: float | None = None
        self.timeouts = FairTimeouts(pacer)
        self.classifier = Classifier(
            key,
            login,
            policy.queries,
            pause=policy.poll,
            timeout=policy.read_timeout,
            on_change=hooks.on_change,
            lifetime=policy.lifetime,
        )
        self._login, self._policy, self._pacer, self._hooks = login, policy, pacer, hooks
        self.is_held_off = False
        """Whether the last check gave up its connection to a full server, or could not send its poll."""
        self._has_reserved_place = self._is_shutting_down = self._is_down = False
        self._lacks_grants = False
        self._last_polled: Instance | None = None  # result of the last poll on this connection
        self._speaks_http: bool | None = None
        self._commits = CommitSampler()
        self._own_name = ReportedNameVerifier(key, login, policy.names, timeout=policy.connect_timeout)

    @property
    def _lifetime(self) -> float:
        return _REGRANT_SECONDS if self._lacks_grants else self._policy.lifetime

    def quiet_polls(self, polled: Observation, report: Callable[[QuietPoll], None]) -> QuietPolls | None:
        """Return the quiet polls that may follow this poll, or None if there can be none."""
        server, classifier = self.server, self.classifier if self._policy.queries else None
        if server is None or polled.instance is None:
            return None
        until = min(time.monotonic() + _QUIET_SECONDS_MAX, server.connection.expiry(self._lifetime))
        polls = QuietPolls(server, polled, self._commits, classifier, report, until=until)
        return polls if polls.are_possible else None

    async def ping(self, server: PolledServer, sent: SentCommand | None = None) -> None:
        """Ping the server. If the reply is overdue, also open a new connection to detect a hang sooner.

        The ping and the connection attempt each time out after one heartbeat. A failed attempt is reported.
        """
        heartbeat = self._policy.ping_timeout * self.timeouts.factor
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
            self.contact_at = time.monotonic()
            if has_changed:
                self._hooks.on_change()
        except (LostError, StatementError, ConnectError) as lost:
            self._is_shutting_down |= isinstance(lost, LostError) and lost.is_shutdown
            self._hooks.on_connection_lost()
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
        failure = self.failure(error.outcome, error.reason, began, errno=error.errno)
        if self.timeouts.is_evidence(failure, late_before):
            self.emit(failure)

    def disconnect(self) -> None:
        if self.server is not None:
            self.server.connection.abort()
            self.server = self._last_polled = None

    def emit(self, observation: Observation) -> None:
        if observation.outcome.has_replied:
            self.has_responded = True
        if (
            observation.outcome is not CheckOutcome.NOT_MYSQL
            and not observation.outcome.is_connection_failure
        ):
            self._speaks_http = None
        if observation.instance is not None:
            remember_server(observation.instance)
            self.reported = observation.instance
            self.has_replicas = _is_source(observation.instance)
        self._hooks.report(observation)

    async def check(self, *, light: bool, is_requested: bool, sent: SentCommand | None) -> Observation:
        """Poll the server, or continue the ``sent`` poll. The caller decides whether to `emit` the result."""
        self.is_held_off = False
        try:
            return await self._check(light=light, is_requested=is_requested, sent=sent)
        finally:
            if self._has_reserved_place:
                self._has_reserved_place, self.is_held_off = False, True
                self.disconnect()

    async def _check(self, *, light: bool, is_requested: bool, sent: SentCommand | None) -> Observation:
        began = time.monotonic() if sent is None else sent.began
        try:
            instance = await self._poll(light=light, is_requested=is_requested, sent=sent)
        except ConnectError as error:
            self.disconnect()
            return self.failure(*await self._diagnose(error), began, errno=error.errno)
        except LostError as error:
            self.disconnect()
            self._is_shutting_down |= error.is_shutdown
            responds = error.timed_out and self._commits.looked_at > began  # on another connection
            return self.failure(CheckOutcome.FAILED if responds else error.outcome, error.reason, began)
        except StatementError as error:
            self.disconnect()
            return self.failure(CheckOutcome.FAILED, error.reason, began, errno=error.errno)
        except _LogLockedError:
            self.is_held_off = True
            return self.failure(CheckOutcome.FAILED, _LOG_LOCKED, began)
        except PartialPollError as error:
            self._lacks_grants = True
            return self.failure(CheckOutcome.FAILED, str(error), began, partial=error.basics_read)
        self.contact_at, self._is_shutting_down = time.monotonic(), False
        self._lacks_grants = bool(instance.lacking_privileges or (self.server and self.server.complaint))
        elapsed = self.contact_at - began
        if self.server is not None:
            await self._commits.after_poll(
                self.server,
                instance,
                timeout=self._policy.connect_timeout,
                may_sample=not self._hooks.is_in_burst(),
            )
        self.classifier.poll_succeeded()
        if round_trips.allowance(1, self.key.hostname):
            instance = with_fields(instance, {"is_distant": True})
        # Skip the name check while a suspected failure is being verified.
        own_key = None if self._hooks.is_in_burst() else await self._own_name.of(instance)
        errors = (self.server.complaint if self.server is not None else "", self.classifier.complaint)
        return Observation(
            key=self.key,
            outcome=CheckOutcome.OK,
            error="; ".join(filter(None, errors)),
            partial_success=True,
            age_seconds=time.monotonic() - began,
            latency_seconds=elapsed,
            instance=self.classifier.applied(instance),
            detected_fields=self.classifier.detected_fields,
            own_key=own_key,
            commit_wait=self._commits.found,
        )

    def failure(
        self, outcome: CheckOutcome, text: str, began: float, *, partial: bool = False, errno: int = 0
    ) -> Observation:
        self._is_down = outcome is CheckOutcome.REFUSED
        is_contested = errno == TOO_MANY_CONNECTIONS and began - self._commits.looked_at < _CONTESTED_SECONDS
        if is_contested and is_waiting_for_ack(self._commits.found):
            outcome, text, errno = CheckOutcome.FAILED, _LOG_LOCKED, 0
        elapsed, is_blocked = time.monotonic() - began, outcome in (CheckOutcome.FAILED, CheckOutcome.STALLED)
        awaits_disk = is_blocked and self._commits.is_disk_full
        is_sample_newer = self._commits.looked_at > (self.contact_at or 0.0)
        return Observation(
            key=self.key,
            outcome=outcome,
            error=f"{text}: it is waiting for disk space" if awaits_disk else text,
            awaits_disk=awaits_disk,
            errno=errno,
            commit_wait=self._commits.found if outcome.has_replied else None,
            is_writable=outcome.has_replied and is_sample_newer and self._commits.was_writable,
            partial_success=partial,
            is_shut_down=self._is_shutting_down,
            silent_seconds=None if self.contact_at is None else time.monotonic() - self.contact_at,
            age_seconds=elapsed,
            latency_seconds=elapsed,
        )

    async def _diagnose(self, error: ConnectError) -> tuple[CheckOutcome, str]:
        """Return a connect error's outcome and reason. Try HTTP only if the port never responded as MySQL."""
        if error.outcome is CheckOutcome.SILENT and not self.has_responded:
            if self._speaks_http is None:
                self._speaks_http = await speaks_http(
                    self.key, self._login.allowed_networks, timeout=self._policy.heartbeat
                )
            if self._speaks_http:
                return CheckOutcome.NOT_MYSQL, "this is not a MySQL server: it speaks HTTP"
        return error.outcome, error.reason

    async def _poll(self, *, light: bool, is_requested: bool, sent: SentCommand | None) -> Instance:
        """Poll the server. With ``light``, read only the replication state if the rest is already known."""
        policy = self._policy
        if (
            self.server is not None
            and not (light or sent)
            and self.server.connection.is_older(self._lifetime)
        ):
            self.disconnect()
        is_new, was_down, self._is_down = self.server is None, self._is_down, False
        if self.server is None:
            # While verifying a failure, allow a previously reachable server only one heartbeat to connect.
            timeout = (
                policy.heartbeat
                if self.has_responded and self._hooks.is_in_burst()
                else policy.connect_timeout
            )
            timeout = min(timeout, policy.connect_timeout) * self.timeouts.factor
            self.server = await PolledServer.connect(
                self.key, self._login, timeout=timeout, policy=policy.discovery
            )
        side_check: asyncio.Task[None] | None = None

        def start_side_check() -> None:
            nonlocal side_check
            side_check = asyncio.ensure_future(self._check_during_slow_poll())

        overdue = policy.heartbeat + round_trips.allowance(2, self.key.hostname)
        late = ReplyTimeout(overdue - (sent.waited_seconds if sent else 0.0), start_side_check)
        before = self._last_polled
        try:
            if is_new and not was_down:  # a server that has just started is not full, and may need a fence
                self._has_reserved_place = await is_reserved(
                    self.server.connection, timeout=policy.read_timeout
                )
            if sent is None and await self._would_hang(self.server):
                raise _LogLockedError
            if light and self._last_polled is not None:
                # Refresh the uptime too: if another connection reported since, a stale one implies a restart.
                self._last_polled = await self.server.poll_replica(
                    self._last_polled, timeout=policy.read_timeout, with_status=True
                )
            else:
                self._last_polled = await self.server.poll(
                    timeout=policy.read_timeout, with_settings=is_requested, sent_at=sent and sent.began
                )
            if before is not None and _may_have_gone_offline(before, self._last_polled):
                self._last_polled = await self.server.poll(timeout=policy.read_timeout, with_settings=True)
        finally:
            late.cancel()
            if side_check is not None:
                side_check.cancel()
        return self._last_polled

    async def _would_hang(self, server: PolledServer) -> bool:
        """Check before a poll that might use up the reserved connection, or that a wait may have prompted."""
        last = self._last_polled
        is_suspect = last is None or (
            last.semi_sync_master_enabled and self._policy.discovery.watches_acknowledgements
        )
        return (
            is_suspect
            and server.dialect.mariadb
            and await self._commits.is_log_locked(
                server.connection, server.dialect, timeout=self._policy.read_timeout
            )
        )

    async def _check_during_slow_poll(self) -> None:
        """Open new connections while a poll is overdue, and report a failure as soon as an attempt fails.

        If the connections succeed, report the slow poll after ``late_after`` seconds, or as soon as a
        master's commits are stuck.
        """
        started_at = reported_at = time.monotonic()
        while True:
            if not self.has_replicas and (held := self._pacer.held_seconds):
                await asyncio.sleep(held)
            began, late_before = time.monotonic(), self._pacer.late_seconds
            try:
                timeout = self._policy.heartbeat * self.timeouts.factor
                second = await Connection.open(self.key, self._login, timeout=timeout)
            except ConnectError as error:
                self._emit_connect_error(error, began, late_before)
                if not self.has_replicas:  # no failover waits for it, and hundreds may be down at once
                    await self._hooks.wake.wait(self._policy.poll - self._policy.heartbeat)
            else:
                # On MariaDB, waiting commits can block even the first poll.
                may_be_master = self.reported is None or is_writable_master(self.reported)
                if may_be_master and self.server is not None:
                    await self._commits.take_sample(
                        second, self.server.dialect, timeout=self._policy.heartbeat
                    )
                elif self.server is not None and self.server.dialect.mariadb:
                    await self._commits.check_disk(
                        second, self.server.dialect, timeout=self._policy.heartbeat
                    )
                    await self._sample_if_promoted(second)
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
                    self.emit(self.failure(CheckOutcome.FAILED, late, reported_at))
            await asyncio.sleep(self._policy.heartbeat)

    async def _sample_if_promoted(self, connection: Connection) -> None:
        """Notice the waiting commits of a MariaDB successor that was last polled as a replica."""
        if self.server is not None and self._policy.discovery.watches_acknowledgements:
            with suppress(LostError):
                await self._commits.is_log_locked(
                    connection, self.server.dialect, timeout=self._policy.heartbeat
                )


def _close_test_connection(connected: asyncio.Future[Connection]) -> None:
    """Close a connection that was opened only to test whether the server is reachable."""
    if not connected.cancelled() and connected.exception() is None:
        connected.result().abort()


def _may_have_gone_offline(before: Instance, now: Instance) -> bool:
    """Return whether a MySQL master has just lost semi-sync replicas that it needs, as in ``offline_mode``.

    That setting is otherwise read once a minute, and until then the advice would be to disable semi-sync.
    """
    needed = min(before.semi_sync_master_clients, now.required_ack_count)
    return not now.is_mariadb and now.semi_sync_master_status and now.semi_sync_master_clients < needed


def _is_source(instance: Instance) -> bool:
    """Return whether the server has replicas, or is a semi-sync master that may gain one at any moment."""
    return bool(instance.replicas) or (instance.semi_sync_master_enabled and not instance.read_only)
