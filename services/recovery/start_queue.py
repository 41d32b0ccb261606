"""The order in which recoveries begin when many clusters fail at once.

All run side by side, but on the same processors: if all begin together, all end late. So a few begin at a
time, the most urgent first. The next begins as soon as one has ended, or has taken longer than such work
takes: then it waits for a server, and delays nobody.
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

__all__ = ["StartQueue", "Urgency", "urgency_of"]

_AT_ONCE = 6
_TURN_SECONDS = 0.25


class Urgency(IntEnum):
    """The lowest goes first. Among equals the one that failed first does."""

    SAFE_SUCCESSOR = 1
    """The cluster has no master that takes writes, and a replica that can be promoted."""
    NO_MASTER = 2
    """As far as is known no replica can be promoted: the recovery reads them, and decides."""
    NO_PROMOTION = 3
    """The master works: replicas of a dead server get another source, and the like."""


def urgency_of(view: ClusterView, finding: ReplicationAnalysis, settings: EffectiveSettings) -> Urgency:
    """Of a failed master, by what was polled last."""
    failed = view.instance(finding.analyzed_instance_key)
    if failed is None:
        return Urgency.NO_MASTER
    policy = promotion_policy(settings)
    planned = rehearse(view.cluster.id, failed, view.replicas_of(failed.key), policy)
    return Urgency.SAFE_SUCCESSOR if isinstance(planned.decided, FailoverPlan) else Urgency.NO_MASTER


@dataclass(order=True)
class _Waiting:
    urgency: Urgency
    number: int
    begins: asyncio.Future[None] = field(compare=False)


class StartQueue:
    """Belongs to one event loop."""

    def __init__(self, at_once: int = _AT_ONCE, turn_seconds: float = _TURN_SECONDS) -> None:
        self._free = at_once
        self._turn_seconds = turn_seconds
        self._waiting: list[_Waiting] = []
        self._numbers = count()

    @asynccontextmanager
    async def take(self, urgency: Callable[[], Urgency]) -> AsyncIterator[None]:
        """The body begins when it is its turn. ``urgency`` is only called if it has to wait."""
        if not self._free:
            await self._wait(urgency())
        else:
            self._free -= 1
        is_over = False

        def over() -> None:
            nonlocal is_over
            if not is_over:
                is_over = True
                self._next()

        late = asyncio.get_running_loop().call_later(self._turn_seconds, over)
        try:
            yield
        finally:
            late.cancel()
            over()

    async def _wait(self, urgency: Urgency) -> None:
        mine = _Waiting(urgency, next(self._numbers), asyncio.get_running_loop().create_future())
        heapq.heappush(self._waiting, mine)
        try:
            await mine.begins
        except asyncio.CancelledError:
            if mine.begins.done() and not mine.begins.cancelled():
                self._next()  # it was given the turn in the same moment
            raise

    def _next(self) -> None:
        """One turn is free."""
        while self._waiting:
            following = heapq.heappop(self._waiting)
            if not following.begins.done():  # done: it was cancelled
                following.begins.set_result(None)
                return
        self._free += 1
