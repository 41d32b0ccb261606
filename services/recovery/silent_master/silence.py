"""Gathers evidence during one period in which a master does not respond to this node.

The *deadline* is ``UnresponsiveMasterSeconds`` after the last sign of life. Every check is timed to finish at
the deadline, so that a short stall causes as few changes as possible and a failover is not delayed:

- The replicas are read throughout. Any event or heartbeat that a replica receives extends the deadline.
- Witnesses are restarted so that their connections time out just before the deadline, ready to be re-pointed.
- Near the deadline, this node connects to the master repeatedly, as a lost SYN is resent only after a second.
  It also tries the master's admin port. A response there is no sign of life, but allows fencing.
- Commits that wait for a replica can fill a thread pool. If the admin port shows such commits, they extend
  the deadline for a limited time, in which the durability policy widens the pool.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from services.changes.cluster_states import ClusterStates, State
from services.changes.cluster_view import ClusterView
from services.changes.failover.witness_receiver import Report, WitnessVerdict, stop_seconds
from services.changes.witness_checks import Witnesses
from services.config import Settings, settings_for
from services.host import round_trips
from services.host.tasks import TaskSet
from services.host.times import utc_now
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry
from services.mysql.errors import ConnectError, MySQLError
from services.mysql.protocol.admin_port import AdminPort
from services.planning.failover.witness import Witness, choose_witnesses
from services.planning.semi_sync.waiting_commits import is_widening_due
from services.policies.analysis import durability_policy
from services.policies.logins import polling_login
from services.recovery.silent_master.signs_of_life import TrafficMonitor, has_waiting_commits, is_responding
from services.store.errors import StoreError
from services.store.store import Store

_TICK_SECONDS = 0.05
_READ_SECONDS = 0.15
_CONNECT_EVERY_SECONDS = 0.1
_CRASH_SECONDS = 0.5
"""The time that replicas get to notice a crash by themselves after a refused connection."""
_HEAD_START_SECONDS = 0.15
"""The head start of the first witness. If it connects, the other witnesses are not restarted."""
_MARGIN_SECONDS = 0.1
_PAUSE_SECONDS = 5.0
"""The pause after a witness has connected, and the interval at which a verdict is reported again."""
_RETRY_SECONDS = 1.5
"""The delay before an inconclusive test is repeated."""
_ADMIN_RETRY_SECONDS = 0.5
_STALE_SECONDS = 5.0
"""The watch ends after this long without an update. Topology reports an unresponsive master every second."""
_WIDENING_SECONDS = 20.0
"""If a master with waiting commits is silent for longer, widening its pool has failed, or does not help."""


class SilenceObserver(Protocol):
    def event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None: ...

    def poll_again(self, key: InstanceKey) -> None: ...

    def witnessed(self, master: InstanceKey, failed: bool = True) -> None:
        """Record whether the witnesses failed to reach this master, and re-evaluate its cluster at once."""
        ...


@dataclass(frozen=True, slots=True)
class SilenceContext:
    store: Store
    settings: Callable[[], Settings]
    observer: SilenceObserver
    states: ClusterStates
    witnesses: Witnesses


class SilentMasterWatch:
    """Watches one unresponsive master until `is_over` is set. Times use the monotonic clock."""

    def __init__(self, context: SilenceContext, view: ClusterView, master: Instance) -> None:
        self._context = context
        self.master = master
        self.is_over = False
        self._was_alive = False
        self.restarted: dict[InstanceKey, Instance] = {}
        self.update(view, may_test=True)
        # An older check does not prove that the master has been unresponsive ever since.
        self._since = max(master.checked_at, self._updated_at - 2 * self._heartbeat)
        self._not_before = 0.0
        self._is_confirmed = False  # by witnesses, since the last sign of life
        self._concluded_at = -math.inf
        self._connects: list[float] = []  # start times of the pending connection attempts
        self._admin_greeting = asyncio.Event()
        self._must_resume = False
        self._reported = ""
        self._tasks = TaskSet()
        self._read: set[InstanceKey] = set()

    def update(self, view: ClusterView, *, may_test: bool) -> None:
        self._view, self._may_test, self._updated_at = view, may_test, time.monotonic()
        self._is_view_outdated = False
        self._settings = settings_for(self._context.settings(), view.cluster.name, view.cluster.alias)
        self._heartbeat = self._settings.InstanceHeartbeatMilliseconds / 1000

    @property
    def is_past_deadline(self) -> bool:
        """Whether the master has shown no sign of life for ``UnresponsiveMasterSeconds``."""
        return not self.is_over and time.monotonic() >= self._deadline

    @property
    def awaits_witness_test(self) -> bool:
        """Whether the master has shown a sign of life since the last witness test that failed.

        The replica that gave the sign may merely be reconnecting, so its polled state is not enough.
        """
        return self._was_alive and self._may_test

    @property
    def is_connect_unanswered(self) -> bool:
        """Whether a connection attempt has hung for a heartbeat interval, and no later one got a response."""
        if self._admin_greeting.is_set():
            return False
        oldest = min(self._connects, default=math.inf)
        limit = self._heartbeat + round_trips.allowance(round_trips.LOGIN, self.master.key.hostname)
        return self.is_past_deadline and time.monotonic() - oldest >= limit

    @property
    def _deadline(self) -> float:
        return self._since + self._settings.UnresponsiveMasterSeconds

    @property
    def _wait_seconds(self) -> float:
        """The time allowed for a witness to log in. Its latency is unknown, so the worst measured is used."""
        return self._settings.WitnessWaitMilliseconds / 1000 + round_trips.allowance(round_trips.LOGIN)

    @property
    def _is_urgent(self) -> bool:
        """Whether the witness test alone takes the whole configured wait."""
        return self._settings.UnresponsiveMasterSeconds <= 1 and not self._was_alive

    def _unless_urgent(self, seconds: float) -> float:
        """Return a delay that spares witnesses, or 0 if there is no time for it."""
        return 0.0 if self._is_urgent else seconds

    async def run(self) -> None:
        try:
            if not self.master.last_check_outcome.is_timeout:
                await asyncio.sleep(_CRASH_SECONDS)
            self._not_before = time.monotonic() + self._unless_urgent(_READ_SECONDS + _TICK_SECONDS)
            self._tasks.start(self._connect_around_deadline())
            self._tasks.start(self._read_waiting_commits())
            while not self.is_over and time.monotonic() - self._updated_at < _STALE_SECONDS:
                await self._step()
                left = self._deadline - time.monotonic()
                await asyncio.sleep(left if 0 < left < _TICK_SECONDS else _TICK_SECONDS)
            master = self._view.instance(self._view.cluster.master_key)
            if master is not None and master.key == self.master.key and master.last_check_outcome.has_replied:
                await self._resume_witnesses()
        finally:
            self.is_over = True
            self._tasks.cancel()

    async def _step(self) -> None:
        context, cluster_id = self._context, self._view.cluster.id
        if cluster_id in context.states.recovering():
            self._is_view_outdated = True
        if self._is_view_outdated:
            return
        witnesses = choose_witnesses(self.master, self._view.replicas_of(self.master.key))
        for replica in (witness.replica for witness in witnesses if witness.replica.key not in self._read):
            self._read.add(replica.key)
            self._tasks.start(self._read_traffic(replica))
        if self._must_resume:
            await self._resume_witnesses()
        begin = min(map(self._restart_time, witnesses), default=self._deadline) - _HEAD_START_SECONDS
        is_due = not self._is_confirmed and time.monotonic() >= max(begin, self._not_before)
        if is_due and self._may_test and context.states.may_enter(cluster_id, State.CHECKING_BY_WITNESS):
            await self._test_witnesses(witnesses)
        if self.is_past_deadline and time.monotonic() - self._concluded_at >= _PAUSE_SECONDS:
            self._concluded_at = time.monotonic()
            if self._is_confirmed:
                self._report(f"{self.master.key} is dead: no replica receives data from it or can connect")
            context.observer.witnessed(self.master.key, self._is_confirmed)

    def _record_sign_of_life(self, sign: str) -> None:
        self._since, self._concluded_at = time.monotonic(), -math.inf
        self._not_before = max(self._not_before, self._since + 2 * _READ_SECONDS)
        self._must_resume = True
        if self._is_confirmed:
            self._context.observer.witnessed(self.master.key, False)
        if self._is_confirmed or not self._was_alive:
            self._report(f"{self.master.key} is alive: {sign}")
            self._context.observer.poll_again(self.master.key)
        self._is_confirmed, self._was_alive = False, True

    async def _read_traffic(self, replica: Instance) -> None:
        with contextlib.closing(TrafficMonitor(replica, polling_login(self._settings))) as traffic:
            while True:
                if await traffic.has_advanced():
                    self._record_sign_of_life(f"{replica.key} is receiving data from it")
                await asyncio.sleep(_READ_SECONDS)

    async def _read_waiting_commits(self) -> None:
        if (port := AdminPort.of(self.master)) is None:
            return
        end = time.monotonic() + _WIDENING_SECONDS
        while time.monotonic() < end:
            try:
                if self._awaits_widening() and await has_waiting_commits(port, polling_login(self._settings)):
                    self._record_sign_of_life("its admin port shows commits that wait for a replica")
            except MySQLError:
                await asyncio.sleep(_ADMIN_RETRY_SECONDS)
            await asyncio.sleep(_READ_SECONDS)

    def _awaits_widening(self) -> bool:
        view = self._view
        if view.cluster.id in self._context.states.recovering():  # its fence needs the admin port
            return False
        master = view.instance(self.master.key) or self.master
        return is_widening_due(master, view.with_strays, durability_policy(self._settings))

    async def _connect_around_deadline(self) -> None:
        """Connect only a few times, because aborted handshakes count towards ``max_connect_errors``."""
        last = -math.inf
        while True:
            now, left = time.monotonic(), self._deadline - time.monotonic()
            pause = max(_CONNECT_EVERY_SECONDS, self._heartbeat / 5)
            if -self._heartbeat / 2 < left <= self._heartbeat + _TICK_SECONDS and now - last >= pause:
                last = now
                self._tasks.start(self._connect(now))
                self._tasks.start(self._try_admin_port())
            await asyncio.sleep(_TICK_SECONDS)

    async def _connect(self, began: float) -> None:
        self._connects.append(began)
        try:
            if await is_responding(
                self.master.key, polling_login(self._settings), timeout=2 * self._heartbeat
            ):
                self._record_sign_of_life("it accepts connections")
        finally:
            self._connects.remove(began)

    async def _try_admin_port(self) -> None:
        if (port := AdminPort.of(self.master)) is not None and not self._admin_greeting.is_set():
            with contextlib.suppress(ConnectError):  # the failover reports it
                (await port.connect(polling_login(self._settings), self._admin_greeting.set)).abort()

    def _restart_time(self, witness: Witness) -> float:
        connect_seconds = math.ceil(self._wait_seconds)
        return self._deadline - _MARGIN_SECONDS - connect_seconds - stop_seconds(witness.replica)

    async def _test_witnesses(self, witnesses: tuple[Witness, ...]) -> None:
        began = time.monotonic()
        if self.is_past_deadline and self._was_alive:  # an idle master may have been up until now
            self._since, self._concluded_at = began, -math.inf
        since = self._since
        hold = self._context.states.enter(self._view.cluster.id, State.CHECKING_BY_WITNESS)
        try:
            earliest = began + self._unless_urgent(_HEAD_START_SECONDS)
            times = [max(self._restart_time(witness), earliest) for witness in witnesses]
            if times:
                times[0] = min(times) - _HEAD_START_SECONDS
            reports = await asyncio.gather(*map(self._test_witness_at, witnesses, times, strict=True))
        finally:
            hold.end()
        if any(report.found is WitnessVerdict.ALIVE for report in reports):
            self._not_before = time.monotonic() + _PAUSE_SECONDS
        if self._since != since or self.is_over:
            return
        # An already disconnected replica does not outweigh a connected one whose test was inconclusive.
        is_contested = any(
            report.found is WitnessVerdict.UNKNOWN
            and not witness.obstacle
            and witness.replica.receiver_state is ThreadState.RUNNING
            for witness, report in zip(witnesses, reports, strict=True)
        )
        failed = [report for report in reports if report.found is WitnessVerdict.DEAD]
        self._is_confirmed = any(report.was_restarted or not is_contested for report in failed)
        self._not_before = time.monotonic() + (0.0 if self._is_confirmed else _RETRY_SECONDS)
        self._concluded_at, self._was_alive = -math.inf, False
        text = "; ".join(report.text for report in reports) or "no reachable replica has a running IO thread"
        self._report(f"{self.master.key} is unreachable, testing it through its replicas: {text}")

    async def _test_witness_at(self, witness: Witness, at: float) -> Report:
        since = self._since
        while self._since == since and not self.is_over and (left := at - time.monotonic()) > 0:
            pause = min(_TICK_SECONDS, left)
            await asyncio.sleep(pause)
        if self._since != since or self.is_over:
            return Report(WitnessVerdict.UNKNOWN, "")
        report = await self._context.witnesses.test(
            self._view.cluster.id, self.master, witness, self._wait_seconds, is_urgent=self._is_urgent
        )
        if report.found is WitnessVerdict.ALIVE:
            self._record_sign_of_life(report.text)
        if report.was_restarted:
            self.restarted[witness.replica.key] = witness.replica
        return report

    async def _resume_witnesses(self) -> None:
        context, cluster_id = self._context, self._view.cluster.id
        if not context.states.may_enter(cluster_id, State.CHECKING_BY_WITNESS):
            return
        replicas, self.restarted, self._must_resume = self.restarted.values(), {}, False
        if not replicas:
            return
        hold = context.states.enter(cluster_id, State.CHECKING_BY_WITNESS)
        try:
            await asyncio.gather(
                *(context.witnesses.resume(cluster_id, self.master, replica) for replica in replicas)
            )
        finally:
            hold.end()
        context.observer.poll_again(self.master.key)

    def _report(self, text: str) -> None:
        if text != self._reported:
            self._reported = text
            self._context.observer.event("witness", text, self.master.key, self._view.cluster.name)
            self._tasks.start(self._audit(text))

    async def _audit(self, text: str) -> None:
        entry = AuditEntry(at=utc_now(), type="witness", instance=self.master.key, message=text)
        with contextlib.suppress(StoreError):
            await self._context.store.audit.add(entry)
