"""Watches for the return of a failed master while its failover waits for a replica."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Sequence

from services.model.instance import Instance
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.returned_master import may_stay_master
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

PollCluster = Callable[[], Awaitable[Sequence[Instance]]]
"""Polls the cluster and its strays. It returns no servers if the master could not be reopened now."""

_PATIENCE_SECONDS = 3.0
"""A candidate that is ready within this time is promoted sooner than the master could be reopened."""
_POLL_SECONDS = 1.0


class MasterReturnedError(Exception):
    """Ends all waiting steps of a failover, optional ones too, so that it is rolled back."""


class ReturnWatch:
    """Polls in the background, so that a hung master never delays the promotion."""

    def __init__(self, poll: PollCluster | None) -> None:
        self._poll = poll
        self._polling: asyncio.Future[Sequence[Instance]] | None = None
        self._polled_at = -math.inf
        self._waits_since = math.inf
        self._has_returned = False

    def check(
        self, step: Step, waited: float, frozen: FrozenCluster, policy: PromotionPolicy, done: Sequence[Step]
    ) -> None:
        """Raise MasterReturnedError if the failover is better undone. ``done`` are the steps so far."""
        # FenceProcesses may have had effects that no poll shows, such as a shutdown that is still to come.
        if self._poll is None or policy.forced or any(one.kind is StepKind.FENCE for one in done):
            return
        now = time.monotonic()
        self._waits_since = min(self._waits_since, now - waited)
        if self._polling is not None and self._polling.done():
            polled, self._polling = self._polling.result(), None
            self._has_returned = may_stay_master(frozen, policy, polled)
        if self._has_returned:
            raise MasterReturnedError(
                f"{frozen.failed.key} is back with all its data, while {step.instance} is still applying "
                "transactions: the failover is undone, and the master stays the same"
            )
        is_due = now - self._waits_since >= _PATIENCE_SECONDS and now - self._polled_at >= _POLL_SECONDS
        if is_due and self._polling is None:
            self._polling, self._polled_at = asyncio.ensure_future(self._poll()), now

    def close(self) -> None:
        if self._polling is not None:
            self._polling.cancel()
