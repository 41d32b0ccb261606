"""Orders the start of recoveries when many clusters fail at once.

Recoveries run in parallel but share the CPUs, so if all start together, all finish late. Only a few start at
a time, most urgent first. The next starts when one finishes or exceeds its time slice, in which case that
recovery is waiting for a server and does not slow down the others.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from enum import IntEnum
from itertools import count

from services.analysis import ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.config import EffectiveSettings
from services.planning.failover.rehearsal import rehearse
from services.planning.plan import FailoverPlan
from services.policies.recovery import promotion_policy

_SLOTS = 6
_SLICE_SECONDS = 0.25


class Urgency(IntEnum):
    """The priority of a recovery. Lower values start first, and ties start in order of failure."""

    SAFE_SUCCESSOR = 1
    """The cluster has no writable master, and has a replica that can be promoted."""
    NO_MASTER = 2
    """No replica is known to be promotable. The recovery reads the replicas again and then decides."""
    NO_PROMOTION = 3
    """The master is healthy, and only a repair is needed, such as re-pointing orphaned replicas."""


def failover_urgency(view: ClusterView, finding: ReplicationAnalysis, settings: EffectiveSettings) -> Urgency:
    """Return the priority of a master failover, based on the last polls."""
    failed = view.instance(finding.analyzed_instance_key)
    if failed is None:
        return Urgency.NO_MASTER
    policy = promotion_policy(settings)
    planned = rehearse(view.cluster.id, failed, view.replicas_of(failed.key), policy)
    return Urgency.SAFE_SUCCESSOR if isinstance(planned.decided, FailoverPlan) else Urgency.NO_MASTER


@dataclass(order=True)
class _Waiter:
    urgency: Urgency
    number: int
    begins: asyncio.Future[None] = field(compare=False)


class StartQueue:
    """A priority queue that limits how many recoveries start at once. Use it from one event loop only."""

    def __init__(self, at_once: int = _SLOTS, turn_seconds: float = _SLICE_SECONDS) -> None:
        self._free = at_once
        self._turn_seconds = turn_seconds
        self._waiting: list[_Waiter] = []
        self._numbers = count()

    @asynccontextmanager
    async def take(self, urgency: Callable[[], Urgency]) -> AsyncIterator[None]:
        """Wait for a start slot, and then run the body. ``urgency`` is called only if no slot is free."""
        if not self._free:
            await self._wait(urgency())
        else:
            self._free -= 1
        is_released = False

        def release() -> None:
            nonlocal is_released
            if not is_released:
                is_released = True
                self._release_slot()

        timer = asyncio.get_running_loop().call_later(self._turn_seconds, release)
        try:
            yield
        finally:
            timer.cancel()
            release()

    async def _wait(self, urgency: Urgency) -> None:
        waiter = _Waiter(urgency, next(self._numbers), asyncio.get_running_loop().create_future())
        heapq.heappush(self._waiting, waiter)
        try:
            await waiter.begins
        except asyncio.CancelledError:
            if waiter.begins.done() and not waiter.begins.cancelled():
                self._release_slot()  # the slot was granted just as the task was cancelled
            raise

    def _release_slot(self) -> None:
        """Pass a slot to the next waiter, or mark it as free."""
        while self._waiting:
            waiter = heapq.heappop(self._waiting)
            if not waiter.begins.done():  # skip cancelled waiters
                waiter.begins.set_result(None)
                return
        self._free += 1
