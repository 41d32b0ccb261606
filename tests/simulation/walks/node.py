"""The node of a simulated walk. It runs the product's coordinator, self-healing and operations.

A restart keeps only what is in the store.
"""

from __future__ import annotations

import asyncio
import contextvars
import random
from collections.abc import Callable, Coroutine
from typing import Any

from services.changes.errors import ChangeRefusedError
from services.changes.step_errors import ExecutionError
from services.config import Settings
from services.healing.self_healing import SelfHealing
from services.host.tasks import TaskSet, cancel_and_wait
from services.host.times import utc_now
from services.model.records.recoveries import OPERATION
from services.mysql.errors import MySQLError
from services.operations.operation_change import AlreadyDoneError
from services.operations.service import OperationService
from services.registrations.request import Request, RequestContext
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter
from tests.simulation.recoveries.node import LeaderLease
from tests.simulation.walks.monitor import Monitor
from tests.simulation.walks.site import Site
from tests.simulation.walks.store import open_store
from tests.support.changes.coordinators import build_coordinator

_POLL_SECONDS = 1.0
_IDLE_POLLS = 3
"""While nothing changes, only every third poll is made, which saves much of the CPU time."""
_SYNCHRONISE_SECONDS = 5.0
_HANDLED = (AlreadyDoneError, ChangeRefusedError, ExecutionError, MySQLError, StoreError)
_TASKS: contextvars.ContextVar[TaskSet | None] = contextvars.ContextVar("tasks", default=None)
"""The tasks of the run of the node that the current task belongs to."""


class WalkNode:
    """``monitor``, ``coordinator`` and ``operations`` are created anew at each start."""

    def __init__(
        self,
        settings: Settings,
        site: Site,
        rng: random.Random,
        *,
        now: Callable[[], float],
        log: Callable[[str], None],
    ) -> None:
        self.settings, self.is_up, self.lease = settings, False, LeaderLease()
        self.store = open_store()
        """The DBA's connection to the store, which stays open while the node is down."""
        self._site, self._rng, self._now, self._log = site, rng, now, log
        self._tasks = TaskSet()
        self._failure: BaseException | None = None

    @property
    def is_busy(self) -> bool:
        return self.is_up and bool(self.coordinator.runner._active)

    # Tasks

    def create_task[T](
        self, loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T], **options: Any
    ) -> asyncio.Task[T]:
        """Act as the loop's task factory, so that a kill ends every task that the product has started."""
        task = asyncio.Task(work, loop=loop, **options)
        if (tasks := _TASKS.get()) is not None:
            tasks.start(task).add_done_callback(self._note_failure)
            task.add_done_callback(lambda _: work.close())  # a task that is cancelled early never awaits it
        return task

    def _note_failure(self, task: asyncio.Task[Any]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None and not isinstance(error, _HANDLED):
            self._failure = self._failure or error

    def raise_failures(self) -> None:
        """Raise a violation or a bug, which the product's background tasks would only log."""
        if self._failure is not None:
            raise self._failure

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        token = _TASKS.set(self._tasks)
        try:
            return asyncio.ensure_future(work)
        finally:
            _TASKS.reset(token)

    # Starting and stopping

    async def start(self) -> None:
        if not self.is_up:
            self._log("the node starts")
            await self.spawn(self._start())

    async def _start(self) -> None:
        lease = self.lease = _next_term(self.lease)
        store = self._own_store = open_store()
        monitor = self.monitor = Monitor(
            self._site, store, self.settings, self._rng, now=self._now, log=self._log
        )
        coordinator = self.coordinator = build_coordinator(
            store, settings=lambda: self.settings, lease=lambda: lease, observer=monitor
        )
        self.operations = OperationService(coordinator)
        healing = SelfHealing(coordinator, lambda: self.settings, self.operations, self.spawn)
        monitor.receive_findings = lambda view: (
            *coordinator.start_due_recoveries(view),
            *healing.start_due_healing(view, lease),
        )
        monitor.fence_deposed = lambda server: healing.returning.answered(server, lease)
        await monitor.load()
        coordinator.elected()
        self.is_up = True
        self.spawn(self._watch())

    async def stop(self, *, cleanly: bool = False) -> None:
        if not self.is_up:
            return
        self._log(f"the node is {'stopped' if cleanly else 'killed'}")
        self.is_up = False
        await (self.monitor.store_sync.close() if cleanly else self._own_store.close())
        self._tasks.cancel()
        await self.coordinator.stop()
        await cancel_and_wait(self._tasks)

    async def _watch(self) -> None:
        await asyncio.sleep(self._rng.uniform(0.0, _POLL_SECONDS))
        last, unchanged, synchronised_at = None, 0, self._now()
        while True:
            state = self._site.summary(), self.is_busy
            last, unchanged = state, unchanged + 1 if state == last else 0
            if unchanged == 0 or unchanged % _IDLE_POLLS == 1:
                await self.coordinator.resume_open()
                await self.monitor.tick()
            if self._now() - synchronised_at >= _SYNCHRONISE_SECONDS:
                synchronised_at = self._now()
                await self.monitor.store_sync.synchronise()
            await asyncio.sleep(_POLL_SECONDS)

    # Requests

    async def register(self, request: Request[Any]) -> None:
        """Store a downtime or the like. If the node is down, the DBA has done that just before or after."""
        await request.carry_out(RequestContext(self.store, self.settings))
        if self.is_up:
            await asyncio.wait({self.spawn(self._synchronise())})

    async def _synchronise(self) -> None:
        await self.coordinator.synchronise()
        await self.monitor.synchronise()

    async def findings(self) -> list[str]:
        """Return what an operator reads: the reasons of all findings, and the errors of the last recovery."""
        if not self.is_up:
            return []
        views, reasons = self.monitor.views(), self.monitor.handover.not_acted_upon
        found = [
            f"{finding.analysis} {finding.analyzed_instance_key}: {reason}"
            for view in views
            for finding in view.findings
            for reason in (*finding.reasons, reasons.get(finding.analyzed_instance_key))
            if reason
        ]
        changes = await self.store.recoveries.page(RecoveryFilter(), now=utc_now())
        last = next((change for change in changes if change.recovery_type != OPERATION), None)
        return [*found, *filter(None, last.all_errors if last is not None else ())]


def _next_term(last: LeaderLease) -> LeaderLease:
    lease = LeaderLease()
    lease.term = last.term + 1
    return lease
