"""ClusterLocks on a topology, such as a planned takeover: each holds its cluster while it runs."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from services.lifecycle.cluster_states import ClusterStates, State
from services.lifecycle.reasons import WhyNot
from services.store.times import utc_now
from services.topology.keys import NO_KEY, InstanceKey

__all__ = ["ClusterHeldError", "ClusterLock", "ClusterLocks"]


class ClusterHeldError(Exception):
    """A recovery or another operation has the cluster; the text says which."""


@dataclass(slots=True, eq=False)
class ClusterLock:
    """``what`` names it for operators."""

    what: str
    since: str
    recovery_due: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a recovery of the cluster waits for the end of the operation, which should then stop early."""
    failed: InstanceKey = NO_KEY
    cancelled_by: str = ""

    @property
    def stop_reason(self) -> str:
        """Why it has to end before its next step; "" if it may go on."""
        if self.cancelled_by:
            return f"cancelled by {self.cancelled_by}"
        return "a recovery of the cluster is due" if self.recovery_due.is_set() else ""

    def __str__(self) -> str:
        return f"held by {self.what} since {self.since}"


class ClusterLocks:
    """Belongs to the leader's event loop."""

    def __init__(self, states: ClusterStates, poll_again: Callable[[InstanceKey], None]) -> None:
        self._states = states
        self._poll_again = poll_again
        self._running: dict[str, ClusterLock] = {}

    @contextmanager
    def hold(self, cluster_id: str, what: str) -> Iterator[ClusterLock]:
        """While the body runs, no recovery, witness or other operation touches the cluster.

        A recovery that became due meanwhile is considered at the end. Raises ClusterHeldError.
        """
        assert cluster_id, "a cluster without an id cannot be held"
        if not self._states.may_enter(cluster_id, State.OPERATING):
            raise ClusterHeldError(self._holder_of(cluster_id))
        hold = self._states.enter(cluster_id, State.OPERATING)
        operation = self._running[cluster_id] = ClusterLock(what, utc_now())
        try:
            yield operation
        finally:
            del self._running[cluster_id]
            hold.end()
            if operation.failed != NO_KEY:
                self._poll_again(operation.failed)

    def _holder_of(self, cluster_id: str) -> str:
        if cluster_id in self._running:
            return f"the cluster is {self._running[cluster_id]}"
        if cluster_id in self._states.recovering():
            return "a recovery of the cluster is running"
        return "a witness is testing the cluster's master: try again in a few seconds"

    def may_hold(self, cluster_id: str) -> bool:
        return self._states.may_enter(cluster_id, State.OPERATING)

    def on(self, cluster_id: str) -> ClusterLock | None:
        return self._running.get(cluster_id)

    def delay(self, cluster_id: str, failed: InstanceKey) -> WhyNot | None:
        """Why the recovery of this server, which is due, has to wait; None if it need not."""
        operation = self._running.get(cluster_id)
        if operation is None:
            return None
        operation.failed = failed
        operation.recovery_due.set()
        return WhyNot("held", str(operation))
