"""Watches one server: polls it regularly, and at once when something happens.

Between its polls a watcher keeps the idle connection registered with the event loop, so that it notices a
reset or an end of file as soon as the kernel does. A server that has replicas also gets a ping every
heartbeat. A lost connection or a late ping is only a reason to check: the watcher reports what checks on a
new connection find, at once and again after 25, 50, 100 … ms.

Nothing here can hang. Every check has a time limit, and while a poll has no answer, the watcher opens a
second connection, so that a slow server and a dead one can be distinguished.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import replace

import structlog

from services.host import round_trips
from services.model.commit_wait import lacks_acknowledgement
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.mysql.alarm import Alarm, ReplyTimeout
from services.mysql.classification import Classifier
from services.mysql.commit_look import CommitLook, takes_writes
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError, LostError, StatementError
from services.mysql.poll import PartialPollError, PolledServer
from services.mysql.server_identity import OwnName
from services.mysql.server_socket import speaks_http
from services.mysql.watch_policy import DEAD_AT_ONCE, WatchPolicy

__all__ = ["DEAD_AT_ONCE", "WatchPolicy", "Watcher"]

_log = structlog.get_logger(__name__)

BURST_SECONDS = (0.0, 0.025, 0.05, 0.1, 0.2, 0.4)
"""Pauses before each of the checks that follow an event."""

_LATE = 0.25
"""A ping that is not answered within this part of the heartbeat is late."""

_FULL_AFTER_SECONDS = 1.0
"""After a series of light checks, the full one follows after this time."""

_STUCK_REPORT_SECONDS = 1.0

_REGRANT_SECONDS = 15.0
"""The lifetime of a connection that lacks privileges: a global GRANT applies only to new connections."""

_URGENT_FIELDS = (
    "receiver_state", "applier_state", "last_io_errno", "last_sql_errno", "master_key", "read_only",
)  # fmt: skip
"""Fields on which the analysis depends and that may change from one check to the next."""

Report = Callable[[Observation], None]


class Watcher:
    """Polls and watches one server until ``stop``; ``report`` is called with each finished check."""

    def __init__(
        self,
        key: InstanceKey,
        login: Login,
        policy: WatchPolicy,
        report: Report,
        lane: asyncio.Semaphore | None = None,
    ) -> None:
        """``lane`` is shared by the watchers of a process: it limits connections to servers that do not
        answer."""
        self.key = key
        self._lane = lane or asyncio.Semaphore(DEAD_AT_ONCE)
        self._login = login
        self._policy = policy
        self._report = report
        self._server: PolledServer | None = None
        self._wake = Alarm()
        self._burst: list[float] = []
        self._light = False
        self._is_requested = False
        self._has_replicas = False
        self._has_answered = False
        self._contact_at: float | None = None
        self._lacks_rights = False
        self._reported: Instance | None = None
        self._read: Instance | None = None  # by the last poll on this connection
        self._speaks_http: bool | None = None
        self._commits = CommitLook()
        self._failures = 0
        self._redial = False
        self._phase: float | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._own_name = OwnName(key, login, policy.names, timeout=policy.connect_timeout)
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
        """The server is up, and the queries of the configuration have not been run on it yet."""
        return bool(self._policy.queries) and self._reported is not None and not self._classifier.has_run

    def start(self) -> None:
        self._tasks.add(asyncio.ensure_future(self._run()))
        if self._policy.queries:
            self._tasks.add(asyncio.ensure_future(self._classifier.run()))

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=1.0)
        self._drop()

    def check_now(self, *, burst: bool = False, light: bool = False) -> None:
        """Check at once, and with ``burst`` several times again shortly after.

        The checks of a ``light`` burst read only what replication changes, if the rest is known and the
        connection is still the same. This is for urgent cases; the full check follows within a second.
        A check without ``burst`` is a full one, and reported even if it finds nothing new.
        """
        if not burst:
            self._is_requested = True
        if not self._burst:  # a series that has begun is not started again
            self._burst = list(BURST_SECONDS) if burst else []
            self._light = burst and light and self._server is not None
        self._wake.ring()

    def align(self, phase: float) -> None:
        """Poll when the monotonic clock is a multiple of the interval plus ``phase``.

        A process that polls several servers at once is woken once for them, and reports them together.
        """
        self._phase = phase

    def redial(self, enabled: bool) -> None:
        """While enabled, connect to a server that does not answer at every heartbeat, without backoff."""
        if enabled and not self._redial:
            self._wake.ring()
        self._redial = enabled

    async def _run(self) -> None:
        while True:
            self._wake.reset()
            light = self._light or 0 < len(self._burst) < len(BURST_SECONDS)
            is_urgent = bool(self._burst)
            if self._burst:
                pause = self._burst.pop(0)
                await self._wake.wait(0.0 if self._is_requested else pause)
            requested, self._is_requested = self._is_requested, False
            try:
                async with self._own_lane():
                    observation = await self._check(light=light and not requested)
            except Exception as error:
                # A defect in this program must neither end the watching of a server nor look like the
                # server's death.
                _log.exception("check failed", instance=str(self.key))
                observation = self._failed(CheckOutcome.UNKNOWN, f"internal error: {error}", time.monotonic())
            if _is_conclusive(observation):
                self._burst = []
            # The last check is always reported: a caller may wait for it, and repeat its request before the
            # next poll.
            if requested or not (self._burst and self._is_unchanged(observation)):
                is_awaited = requested or is_urgent
                self._emit(replace(observation, is_awaited=True) if is_awaited else observation)
            if observation.outcome is CheckOutcome.OK:
                self._failures = 0
            else:
                self._failures += 1
                if self._failures == 1 and not self._burst and not _is_conclusive(observation):
                    self._burst = list(BURST_SECONDS[1:])
            if not self._burst:
                pause = min(self._interval(), _FULL_AFTER_SECONDS) if self._light else self._interval()
                self._light = False
                await self._idle(pause)

    def _own_lane(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Servers that do not answer wait for each other, except one whose failure is being verified."""
        if self._failures and not self._burst and not self._redial:
            return self._lane
        return contextlib.nullcontext()

    def _interval(self) -> float:
        if self._failures and self._redial:
            return self._policy.heartbeat
        if not self._failures and self._phase is not None:
            return self._policy.poll - (time.monotonic() - self._phase) % self._policy.poll
        return self._policy.interval(self._failures)

    async def _idle(self, seconds: float) -> None:
        """Wait for the next poll, with pings meanwhile. Returns early when there is a reason to check."""
        until = time.monotonic() + seconds
        while not self._wake.rings and (left := until - time.monotonic()) > 0:
            server = self._server
            if server is not None:
                server.connection.watch(self._closed_by_server)
            if server is None or not self._has_replicas:
                await self._wake.wait(left)
                continue
            await self._wake.wait(min(left, self._policy.heartbeat))
            if self._wake.rings or until - time.monotonic() <= 0:
                return
            await self._ping(server)

    async def _ping(self, server: PolledServer) -> None:
        """If the answer is late, open a new connection already, to recognise a hanging server sooner.

        Both have the time of one heartbeat. A failure of the new connection is reported.
        """
        heartbeat = self._policy.heartbeat
        connecting: asyncio.Future[Connection] | None = None
        began = time.monotonic()  # the server has been silent since the ping

        def connect() -> None:
            nonlocal connecting
            connecting = asyncio.ensure_future(Connection.open(self.key, self._login, timeout=heartbeat))

        late = ReplyTimeout(heartbeat * _LATE + round_trips.allowance(1, self.key.hostname), connect)
        try:
            has_changed = await server.heartbeat(timeout=heartbeat)
            self._contact_at = time.monotonic()
            if has_changed:
                self.check_now()
        except (LostError, StatementError, ConnectError):
            self._event()
            if connecting is not None:
                try:
                    await connecting
                except ConnectError as error:
                    self._emit(self._failed(error.outcome, error.reason, began, errno=error.errno))
        finally:
            late.cancel()
            if connecting is not None:
                connecting.add_done_callback(_close)
                connecting.cancel()

    def _closed_by_server(self) -> None:
        self._contact_at = time.monotonic()  # its process ran until now
        self._event()

    def _event(self) -> None:
        self._drop()
        self.check_now(burst=True)

    def _drop(self) -> None:
        if self._server is not None:
            self._server.connection.abort()
            self._server = self._read = None

    def _emit(self, observation: Observation) -> None:
        if observation.outcome.is_answer:
            self._has_answered = True
        if observation.outcome is not CheckOutcome.NOT_MYSQL and not observation.outcome.is_silence:
            self._speaks_http = None
        if observation.instance is not None:
            self._reported = observation.instance
            self._has_replicas = _is_source(observation.instance)
        self._report(observation)

    def _is_unchanged(self, observation: Observation) -> bool:
        """Whether replication is as it was. Such a check within a series is not reported."""
        last, now = self._reported, observation.instance
        if last is None or now is None or self._failures:
            return False
        return all(getattr(last, name) == getattr(now, name) for name in _URGENT_FIELDS)

    async def _check(self, *, light: bool) -> Observation:
        began = time.monotonic()
        try:
            instance = await self._poll(light=light)
        except ConnectError as error:
            self._drop()
            return self._failed(*await self._explained(error), began, errno=error.errno)
        except LostError as error:
            self._drop()
            answers = error.timed_out and self._commits.looked_at > began  # in another session
            return self._failed(CheckOutcome.FAILED if answers else error.outcome, error.reason, began)
        except StatementError as error:
            self._drop()
            return self._failed(CheckOutcome.FAILED, error.reason, began, errno=error.errno)
        except PartialPollError as error:
            self._lacks_rights = True
            return self._failed(CheckOutcome.FAILED, str(error), began, partial=error.basics_read)
        self._contact_at = time.monotonic()
        self._lacks_rights = bool(instance.lacking_privileges or (self._server and self._server.complaint))
        elapsed = self._contact_at - began
        if self._server is not None and not self._burst:
            await self._commits.after_poll(
                self._server.connection, self._server.dialect, instance, timeout=self._policy.connect_timeout
            )
        self._classifier.poll_succeeded()
        if round_trips.allowance(1, self.key.hostname):
            instance = with_fields(instance, {"is_distant": True})
        own_key = (
            None if self._burst else await self._own_name.of(instance)
        )  # not while its failure is being verified
        complaints = (
            self._server.complaint if self._server is not None else "",
            self._classifier.complaint,
        )
        return Observation(
            key=self.key,
            outcome=CheckOutcome.OK,
            error="; ".join(filter(None, complaints)),
            partial_success=True,
            age_seconds=time.monotonic() - began,
            latency_seconds=elapsed,
            instance=self._classifier.applied(instance),
            detected_fields=self._classifier.detected_fields,
            own_key=own_key,
            commit_wait=self._commits.found,
        )

    def _failed(
        self, outcome: CheckOutcome, text: str, began: float, *, partial: bool = False, errno: int = 0
    ) -> Observation:
        elapsed = time.monotonic() - began
        return Observation(
            key=self.key,
            outcome=outcome,
            error=text,
            errno=errno,
            commit_wait=self._commits.found if outcome.is_answer else None,
            partial_success=partial,
            silent_seconds=None if self._contact_at is None else time.monotonic() - self._contact_at,
            age_seconds=elapsed,
            latency_seconds=elapsed,
        )

    async def _explained(self, error: ConnectError) -> tuple[CheckOutcome, str]:
        """Tries HTTP on a port that never answered as MySQL. A MySQL server never gets such a request."""
        if error.outcome is CheckOutcome.SILENT and not self._has_answered:
            if self._speaks_http is None:
                self._speaks_http = await speaks_http(self.key, timeout=self._policy.heartbeat)
            if self._speaks_http:
                return CheckOutcome.NOT_MYSQL, "this is not a MySQL server: it speaks HTTP"
        return error.outcome, error.reason

    async def _poll(self, *, light: bool) -> Instance:
        """A full poll; with ``light`` only what replication changes, if the rest is known."""
        policy = self._policy
        lifetime = _REGRANT_SECONDS if self._lacks_rights else policy.lifetime
        if self._server is not None and not light and self._server.connection.is_older(lifetime):
            self._drop()
        if self._server is None:
            # A server that has answered before gets one heartbeat to answer again: its failure is being
            # verified.
            patience = policy.heartbeat if self._has_answered and self._burst else policy.connect_timeout
            self._server = await PolledServer.connect(
                self.key,
                self._login,
                timeout=min(patience, policy.connect_timeout),
                policy=policy.discovery,
            )
        meanwhile: asyncio.Task[None] | None = None

        def watch_meanwhile() -> None:
            nonlocal meanwhile
            meanwhile = asyncio.ensure_future(self._connect_meanwhile())

        late = ReplyTimeout(policy.heartbeat + round_trips.allowance(2, self.key.hostname), watch_meanwhile)
        try:
            if light and self._read is not None:
                # Another connection may have reported since: an older uptime would look like a restart.
                self._read = await self._server.poll_replica(
                    self._read, timeout=policy.read_timeout, with_status=True
                )
            else:
                self._read = await self._server.poll(timeout=policy.read_timeout)
        finally:
            late.cancel()
            if meanwhile is not None:
                meanwhile.cancel()
        return self._read

    async def _connect_meanwhile(self) -> None:
        """While a poll has no answer, report the server as silent as soon as a new connection gets no answer
        either.

        If new connections succeed and the poll takes longer than ``late_after``, report that; of a master as
        soon as its commits are stuck.
        """
        started_at = reported_at = time.monotonic()
        while True:
            began = time.monotonic()
            try:
                beside = await Connection.open(self.key, self._login, timeout=self._policy.heartbeat)
            except ConnectError as error:
                self._emit(self._failed(error.outcome, error.reason, began, errno=error.errno))
            else:
                if self._reported is not None and takes_writes(self._reported) and self._server is not None:
                    await self._commits.look(beside, self._server.dialect, timeout=self._policy.heartbeat)
                await beside.close()
                is_stuck = self._commits.is_stuck_for(self._policy.stuck_after) or (
                    self._policy.discovery.watches_acknowledgements
                    and lacks_acknowledgement(self._commits.found)
                )
                patience = _STUCK_REPORT_SECONDS if is_stuck else self._policy.late_after
                if time.monotonic() - reported_at > patience:
                    reported_at = time.monotonic()
                    elapsed = reported_at - started_at
                    late = f"accepts connections, but has not responded to a poll for {elapsed:.0f} s"
                    self._emit(self._failed(CheckOutcome.FAILED, late, reported_at))
            await asyncio.sleep(self._policy.heartbeat)


def _close(connected: asyncio.Future[Connection]) -> None:
    """For a connection that only had to show whether the server answers."""
    if not connected.cancelled() and connected.exception() is None:
        connected.result().abort()


def _is_source(instance: Instance) -> bool:
    """A semi-sync master counts even while no replica is connected: one may connect at any moment."""
    return bool(instance.replicas) or (instance.semi_sync_master_enabled and not instance.read_only)


def _is_conclusive(observation: Observation) -> bool:
    """Whether another check in some milliseconds would show nothing new: the connection was refused, or the
    receiver has stopped."""
    if observation.outcome is CheckOutcome.REFUSED:
        return True
    instance = observation.instance
    if instance is None:
        return False
    connecting = instance.receiver_state is ThreadState.OTHER
    return instance.receiver_state is ThreadState.STOPPED or (connecting and bool(instance.last_io_errno))
